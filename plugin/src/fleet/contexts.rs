//! Selects the kubeconfig contexts that use Gatepass, and connects to their servers.
//!
//! A wrapper around the plugin, such as `env`, is not run: only its `NAME=VALUE` arguments apply.
//! If a script hides the plugin's arguments, the context fails, and the user needs `--context` for
//! it.

use std::collections::BTreeMap;
use std::path::Path;

use gatepass_client::auth::batch::Batch;
use gatepass_client::config::settings::{IssuerUrl, SettingsError};
use gatepass_client::error::{CommandError, Error};
use gatepass_client::exec_credential::ExecCredential;
use gatepass_client::os::terminal::{Terminal, Ui as _};
use gatepass_client::text::escape::{Escaped, argument};
use gatepass_client::text::server::same_url;
use reqwest::StatusCode;
use reqwest::header::{HeaderMap, HeaderValue};

use super::Task;
use super::membership::{is_from_fleet, labels};
use super::receipt::{Outcome, Reply};
use crate::cli::{ConnectionArgs, SelectionArgs};
use crate::credential::invocation::{Invocation, Services};
use crate::credential::recovery;
use crate::kubernetes::api::{Api, ApiSettings};
use crate::kubernetes::endpoint::Endpoint;
use crate::kubernetes::kubeconfig::{self, Config, User};
use crate::kubernetes::target::Resolver;

pub struct FleetContext {
    pub name: String,
    /// Whether `name` is the server of a cluster that no context reaches.
    pub is_hidden: bool,
    /// An error here is reported for this context only, and does not stop the command in other
    /// contexts.
    access: Result<Access, Error>,
}

/// What a command needs to call a context's server.
struct Access {
    invocation: Invocation,
    server: ApiSettings,
    provides_cluster_info: bool,
    namespace: Option<String>,
    emergency_credential: Option<ExecCredential>,
}

#[derive(Debug, thiserror::Error)]
enum SelectionError {
    #[error(
        "the kubeconfig has no context {} that uses Gatepass; no cluster was contacted",
        Escaped(.0)
    )]
    UnknownContext(String),
    #[error("no context that uses Gatepass matches the selection; no cluster was contacted")]
    NoMatch,
}

impl CommandError for SelectionError {
    fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::UnknownContext(_) => "list the contexts: kubectl config get-contexts",
            Self::NoMatch => {
                "list a fleet's contexts and labels: kubectl gatepass setup --fleet SOURCE \
                 --dry-run"
            }
        };
        Some(hint.into())
    }

    fn is_usage_error(&self) -> bool {
        true
    }
}

/// A context that connects to a Gatepass cluster, but whose credential only kubectl can get.
#[derive(Debug, thiserror::Error)]
#[error(
    "the context's user does not pass `get-credential` as an argument, so only kubectl can get its \
     credential"
)]
struct OpaqueUser {
    context: String,
}

impl CommandError for OpaqueUser {
    fn hint(&self) -> Option<String> {
        let context = argument(&self.context, "NAME");
        Some(format!(
            "run the command for this cluster alone, with --context={context}"
        ))
    }
}

/// A Gatepass cluster that no context reaches, because another entry has taken its name.
#[derive(Debug, thiserror::Error)]
#[error(
    "the kubeconfig has the name {} more than once, and only its first entry is used",
    Escaped(.0)
)]
struct HiddenCluster(String);

impl CommandError for HiddenCluster {
    fn hint(&self) -> Option<String> {
        Some("rename or delete one of the entries, and run the command again".into())
    }
}

/// Returns the selected contexts, sorted by name, and the names of the Gatepass contexts that were
/// not selected. No other context is contacted, and no program that a kubeconfig names is run.
/// `issuers` are the URLs of the trusted issuers. A hidden cluster is named by its server, and fails.
pub fn select(
    selection: &SelectionArgs,
    connection: &ConnectionArgs,
    resolver: Resolver<'_>,
    issuers: &[String],
    emergency_credential: impl Fn(&Invocation) -> Option<ExecCredential>,
) -> Result<(Vec<FleetContext>, Vec<String>), Error> {
    let path = connection.kubeconfig.as_ref().map(Path::new);
    let config = Config::read(path, resolver.env)?;
    let hidden = hidden_clusters(&config.contexts, &config.shadowed, issuers);

    let mut contexts = config.contexts;
    contexts.retain(|context| is_gatepass(context, issuers));

    let names: Vec<_> = contexts
        .iter()
        .map(|context| context.name.as_str())
        .collect();
    let requested_names = requested_names(selection, &names)?;

    let mut selected = Vec::new();
    let mut unlabelled = Vec::new();
    let mut opaque = Vec::new();
    for context in &contexts {
        let name = context.name.as_str();
        if !requested_names.is_empty() && !requested_names.contains(&name) {
            continue;
        }

        let labels = labels(&context.other);
        if let Some(selector) = &selection.selector
            && !selector.matches(&labels)
        {
            if labels.is_empty() {
                unlabelled.push(name);
            }
            continue;
        }

        if context.user.exec.plugin_args().is_none() {
            opaque.push((name, context.cluster.server()));
            continue;
        }
        let access = Access::read(context, connection, resolver).map(|access| Access {
            emergency_credential: emergency_credential(&access.invocation),
            ..access
        });

        match access {
            // Skip a break-glass-only context unless the user named it, because it has no
            // credential without an emergency session.
            Ok(Access {
                invocation,
                emergency_credential: None,
                ..
            }) if invocation.settings.issuer.is_none() && requested_names.is_empty() => {}
            access => selected.push(FleetContext {
                name: name.into(),
                is_hidden: false,
                access,
            }),
        }
    }

    for (name, server) in opaque {
        add_opaque_context(&mut selected, name, server);
    }

    let mut skipped = Vec::new();
    for (server, entry) in hidden {
        let labels = labels(&entry.other);
        let is_selected = requested_names.is_empty()
            && (selection.selector.as_ref()).is_none_or(|selector| selector.matches(&labels));
        if is_selected {
            selected.push(FleetContext {
                name: server.into(),
                is_hidden: true,
                access: Err(HiddenCluster(entry.name.clone()).into()),
            });
        } else {
            skipped.push(server.to_owned());
        }
    }
    selected.sort_by(|a, b| a.name.cmp(&b.name));

    if !unlabelled.is_empty() {
        let names = Escaped(unlabelled.join(", "));
        Terminal::NON_INTERACTIVE.say(&format!(
            "kubectl-gatepass: --selector skips these contexts, because they have no labels: \
             {names}"
        ));
    }
    if selected.is_empty() {
        return Err(SelectionError::NoMatch.into());
    }

    let is_skipped = |name: &&str| selected.iter().all(|context| context.name != *name);
    skipped.extend(names.into_iter().filter(is_skipped).map(str::to_owned));
    Ok((selected, skipped))
}

/// Whether the context connects to a cluster of a Gatepass issuer, with any credential. This is
/// lenient, because `revoke` must not overlook a cluster.
fn is_gatepass(context: &kubeconfig::Context, issuers: &[String]) -> bool {
    let cluster = &context.cluster;
    context.user.exec.mentions_plugin()
        || cluster.setting("issuer").is_some()
        || is_from_fleet(&cluster.other)
        || issuers
            .iter()
            .any(|issuer| same_url(issuer, cluster.server()))
}

/// By server, the `shadowed` entries of the Gatepass clusters that none of the `contexts` reaches.
fn hidden_clusters<'a>(
    contexts: &[kubeconfig::Context],
    shadowed: &'a [kubeconfig::Context],
    issuers: &[String],
) -> BTreeMap<&'a str, &'a kubeconfig::Context> {
    let is_reached = |server| {
        contexts.iter().any(|context| {
            same_url(context.cluster.server(), server) && is_gatepass(context, issuers)
        })
    };

    let entries = shadowed.iter().filter(|entry| is_gatepass(entry, issuers));
    let entries = entries.map(|entry| (entry.cluster.server(), entry));
    entries.filter(|(server, _)| !is_reached(server)).collect()
}

/// The names given with `--contexts`. Fails if one of them is not among `known`.
fn requested_names<'a>(
    selection: &'a SelectionArgs,
    known: &[&str],
) -> Result<Vec<&'a str>, SelectionError> {
    let mut names = Vec::new();
    for value in &selection.contexts {
        // The name of a context may itself contain a comma.
        if known.contains(&value.as_str()) {
            names.push(value.as_str());
        } else {
            names.extend(value.split(','));
        }
    }

    if let Some(&unknown) = names.iter().find(|name| !known.contains(name)) {
        return Err(SelectionError::UnknownContext(unknown.into()));
    }
    Ok(names)
}

/// Adds a context that fails with [`OpaqueUser`], unless a selected context covers the same server,
/// as when an administrator's context shares its cluster entry.
fn add_opaque_context(selected: &mut Vec<FleetContext>, name: &str, server: &str) {
    let is_covered = selected
        .iter()
        .filter_map(|context| context.access.as_ref().ok())
        .filter_map(|access| access.invocation.info.cluster.server.as_ref())
        .any(|url| same_url(url, server));
    if is_covered {
        return;
    }

    let error = OpaqueUser {
        context: name.into(),
    };
    selected.push(FleetContext {
        name: name.into(),
        is_hidden: false,
        access: Err(error.into()),
    });
}

/// Returns every context that runs this plugin, including those that are only for break-glass.
pub fn all(config: &Config, resolver: Resolver<'_>) -> Vec<FleetContext> {
    config
        .contexts
        .iter()
        .filter(|context| context.user.exec.mentions_plugin())
        .filter(|context| context.user.exec.plugin_args().is_some())
        .map(|context| FleetContext {
            name: context.name.clone(),
            is_hidden: false,
            access: Access::read(context, &ConnectionArgs::default(), resolver),
        })
        .collect()
}

impl Access {
    fn read(
        context: &kubeconfig::Context,
        connection: &ConnectionArgs,
        resolver: Resolver<'_>,
    ) -> Result<Self, Error> {
        let invalid = |name: &str| SettingsError::InvalidValue {
            name: format!("{name} in the kubeconfig"),
            problem: "it is missing or malformed".into(),
        };

        let target = resolver.resolve_context(context)?;
        let server = ApiSettings {
            endpoint: Endpoint::for_cluster(&target.info.cluster)
                .ok_or_else(|| invalid("server"))?,
            headers: impersonation_headers(&context.user, connection)
                .ok_or_else(|| invalid("the user or group to impersonate"))?,
        };

        Ok(Self {
            invocation: target.into(),
            server,
            provides_cluster_info: context.user.exec.provide_cluster_info,
            namespace: context.namespace.clone(),
            emergency_credential: None,
        })
    }
}

/// The impersonation headers for a kubeconfig user entry. As in kubectl, `--as` and `--as-group`
/// override the entry's values.
fn impersonation_headers(user: &User, connection: &ConnectionArgs) -> Option<HeaderMap> {
    let groups = match connection.impersonate_groups.as_slice() {
        [] => &user.as_groups,
        groups => groups,
    };
    let user_headers = [
        (
            "impersonate-user",
            connection
                .impersonate
                .as_deref()
                .or(user.as_user.as_deref()),
        ),
        ("impersonate-uid", user.as_uid.as_deref()),
    ];
    let groups = groups
        .iter()
        .map(|group: &String| ("impersonate-group", Some(group.as_str())));

    let mut headers = HeaderMap::new();
    for (name, value) in user_headers.into_iter().chain(groups) {
        if let Some(value) = value.filter(|value| !value.is_empty()) {
            headers.append(name, HeaderValue::from_bytes(value.as_bytes()).ok()?);
        }
    }
    Some(headers)
}

impl FleetContext {
    /// Whether kubectl tells the plugin this context's server and CA.
    pub fn provides_cluster_info(&self) -> bool {
        self.access
            .as_ref()
            .is_ok_and(|access| access.provides_cluster_info)
    }

    pub fn namespace(&self) -> Option<&str> {
        self.access.as_ref().ok()?.namespace.as_deref()
    }

    pub fn invocation(&self) -> Option<&Invocation> {
        self.try_invocation().ok()
    }

    pub fn try_invocation(&self) -> Result<&Invocation, &Error> {
        Ok(&self.access.as_ref()?.invocation)
    }

    pub fn issuer(&self) -> Option<&IssuerUrl> {
        self.invocation()?.settings.issuer.as_ref()
    }

    /// How kubectl reaches the context's server.
    pub fn endpoint(&self) -> Result<Endpoint, &Error> {
        Ok(self.access.as_ref()?.server.endpoint.clone())
    }

    /// Runs `task` with this context's credential, and after a 401 once more with a renewed one.
    pub async fn run<T>(
        &self,
        services: Services<'_>,
        batch: &Batch,
        task: &impl Task<T>,
    ) -> Result<Reply<T>, Reply<T>> {
        let access = self.access.as_ref()?;
        let invocation = &access.invocation;
        let run_with = async |credential: &ExecCredential| {
            let api = Api::new(&access.server, credential, invocation.is_direct())?;
            task(&api).await
        };

        // The login's credential never replaces an emergency session.
        if let Some(emergency) = &access.emergency_credential {
            return Ok(run_with(emergency).await?);
        }

        let credential = invocation
            .credential(services, batch)
            .await
            .map_err(|error| Reply::from(&error))?;
        let rejection = match run_with(&credential).await {
            Err(error) if error.has_status(StatusCode::UNAUTHORIZED) => error,
            result => return Ok(result?),
        };

        let ctx = invocation
            .auth_context(services)
            .map_err(|error| Reply::from(&error))?;
        match recovery::renew_rejected(invocation, &ctx, &credential).await {
            Ok(Some(renewed)) => Ok(run_with(&renewed).await?),
            Ok(None) => Err(rejection.into()),
            // Never `Outcome::LoginRequired`, which would open a browser.
            Err(error) => {
                let message = format!("{rejection}; the credential could not be renewed: {error}");
                Err(Reply::failure(
                    Outcome::Failed,
                    message,
                    error.hint().as_deref(),
                ))
            }
        }
    }
}

#[cfg(test)]
mod tests;

//! Selects the kubeconfig contexts that use Gatepass, and connects to their servers.

use std::collections::HashMap;
use std::path::Path;

use data_encoding::BASE64;
use gatepass_client::auth::batch::Batch;
use gatepass_client::clients::exec_credential::ExecCredential;
use gatepass_client::config::settings::{
    ConfigFile, Environment, IssuerUrl, SettingsError, read_text,
};
use gatepass_client::error::{CommandError, Error};
use gatepass_client::os::terminal::{Terminal, Ui as _};
use gatepass_client::text::escape::{Escaped, argument};
use gatepass_client::text::server::{same_url, server_url};
use reqwest::StatusCode;
use reqwest::header::{HeaderMap, HeaderValue};
use serde::Deserialize as _;
use serde_json::Value;

use super::Task;
use super::api::{Api, Server};
use super::receipt::{Outcome, Reply};
use super::recognition::{is_gatepass, may_use_plugin, unwrapped_exec};
use crate::break_glass::probe::Endpoint;
use crate::cli::{ConnectionArgs, SelectionArgs};
use crate::commands::get_credential::invocation::{Invocation, Services};
use crate::commands::get_credential::recovery;
use crate::commands::setup::fleet::ownership::labels;
use crate::commands::setup::kubeconfig::{Kubeconfig, List};

pub struct Context {
    pub name: String,
    /// An error here is reported for this context only, and does not stop the command in other
    /// contexts.
    target: Result<Target, Error>,
}

struct Target {
    invocation: Invocation,
    server: Server,
    provides_cluster_info: bool,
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

/// Returns the selected contexts, sorted by name, and the names of the Gatepass contexts that were
/// not selected. No other context is contacted, and no program that a kubeconfig names is run.
/// `issuers` are the URLs of the trusted issuers.
pub fn select(
    selection: &SelectionArgs,
    connection: &ConnectionArgs,
    env: &Environment,
    config_file: &ConfigFile,
    issuers: &[String],
    emergency_credential: impl Fn(&Invocation) -> Option<ExecCredential>,
) -> Result<(Vec<Context>, Vec<String>), Error> {
    let kubeconfig = Kubeconfig::read(connection.kubeconfig.as_ref().map(Path::new), env)?;
    let users: HashMap<_, _> = kubeconfig.entries(List::Users).into_iter().collect();
    let clusters: HashMap<_, _> = kubeconfig.entries(List::Clusters).into_iter().collect();

    let mut contexts = Vec::new();
    for (name, context) in kubeconfig.entries(List::Contexts) {
        let user = entry(&users, &context["user"]);
        if is_gatepass(entry(&clusters, &context["cluster"]), user, issuers) {
            contexts.push((name, context, user));
        }
    }
    contexts.sort_by_key(|(name, ..)| *name);

    let names: Vec<_> = contexts.iter().map(|(name, ..)| *name).collect();
    let requested_names = requested_names(selection, &names)?;

    let mut selected = Vec::new();
    let mut unlabelled = Vec::new();
    let mut opaque = Vec::new();
    for &(name, context, user) in &contexts {
        if !requested_names.is_empty() && !requested_names.contains(&name) {
            continue;
        }

        let labels = labels(context);
        if let Some(selector) = &selection.selector
            && !selector.matches(&labels)
        {
            if labels.is_empty() {
                unlabelled.push(name);
            }
            continue;
        }

        let Some(exec) = unwrapped_exec(user) else {
            opaque.push((name, &entry(&clusters, &context["cluster"])["server"]));
            continue;
        };
        let target = Target::read(
            &kubeconfig,
            context,
            user,
            &exec,
            connection,
            env,
            config_file,
        )
        .map(|target| Target {
            emergency_credential: emergency_credential(&target.invocation),
            ..target
        });

        match target {
            // Skip a break-glass-only context unless the user named it, because it has no
            // credential without an emergency session.
            Ok(Target {
                invocation,
                emergency_credential: None,
                ..
            }) if invocation.settings.issuer.is_none() && requested_names.is_empty() => {}
            target => selected.push(Context {
                name: name.into(),
                target,
            }),
        }
    }

    for (name, server) in opaque {
        add_opaque_context(&mut selected, name, server.as_str().unwrap_or_default());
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

    let skipped = names
        .into_iter()
        .filter(|name| selected.iter().all(|context| context.name != *name))
        .map(str::to_owned)
        .collect();
    Ok((selected, skipped))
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
fn add_opaque_context(selected: &mut Vec<Context>, name: &str, server: &str) {
    let is_covered = selected
        .iter()
        .filter_map(|context| context.target.as_ref().ok())
        .any(|target| same_url(target.server.url.as_str(), server));
    if is_covered {
        return;
    }

    let error = OpaqueUser {
        context: name.into(),
    };
    selected.push(Context {
        name: name.into(),
        target: Err(error.into()),
    });
}

/// Returns every context that runs this plugin, including those that are only for break-glass.
pub fn all(kubeconfig: &Kubeconfig, env: &Environment, config_file: &ConfigFile) -> Vec<Context> {
    let users: HashMap<_, _> = kubeconfig.entries(List::Users).into_iter().collect();
    let connection = ConnectionArgs::default();

    let mut contexts = Vec::new();
    for (name, context) in kubeconfig.entries(List::Contexts) {
        let user = entry(&users, &context["user"]);
        if may_use_plugin(user)
            && let Some(exec) = unwrapped_exec(user)
        {
            contexts.push(Context {
                name: name.into(),
                target: Target::read(
                    kubeconfig,
                    context,
                    user,
                    &exec,
                    &connection,
                    env,
                    config_file,
                ),
            });
        }
    }
    contexts
}

impl Target {
    fn read(
        kubeconfig: &Kubeconfig,
        context: &Value,
        user: &Value,
        exec: &Value,
        connection: &ConnectionArgs,
        env: &Environment,
        config_file: &ConfigFile,
    ) -> Result<Self, Error> {
        let mut cluster = kubeconfig.cluster(context["cluster"].as_str().unwrap_or_default())?;
        let server = read_server(&mut cluster, user, connection)?;
        Ok(Self {
            invocation: Invocation::from_kubeconfig(exec, &cluster, env, config_file.clone())?,
            server,
            provides_cluster_info: exec["provideClusterInfo"] == true,
            emergency_credential: None,
        })
    }
}

/// The settings of the entry with this name, or null if there is none.
fn entry<'a>(entries: &HashMap<&str, &'a Value>, name: &Value) -> &'a Value {
    let settings = name.as_str().and_then(|name| entries.get(name));
    settings.copied().unwrap_or(&Value::Null)
}

/// Reads the settings of a cluster entry, and writes its CA back into the entry as
/// `certificate-authority-data`. `insecure-skip-tls-verify` is ignored.
fn read_server(
    cluster: &mut Value,
    user: &Value,
    connection: &ConnectionArgs,
) -> Result<Server, SettingsError> {
    let invalid = |name: &str| SettingsError::InvalidValue {
        name: format!("{name} in the kubeconfig"),
        problem: "it is missing or malformed".into(),
    };
    let string_field = |cluster: &Value, key: &str| {
        cluster[key]
            .as_str()
            .filter(|text| !text.is_empty())
            .map(str::to_owned)
    };

    let url = string_field(cluster, "server")
        .and_then(|url| server_url(&url))
        .ok_or_else(|| invalid("server"))?;

    let ca = if let Some(data) = string_field(cluster, "certificate-authority-data") {
        let data: String = data.split_whitespace().collect();
        let pem = BASE64
            .decode(data.as_bytes())
            .map_err(|_| invalid("certificate-authority-data"))?;
        Some(String::from_utf8_lossy(&pem).into_owned())
    } else if let Some(path) = string_field(cluster, "certificate-authority") {
        Some(read_text(Path::new(&path))?)
    } else {
        None
    };
    cluster["certificate-authority-data"] =
        ca.as_ref().map(|ca| BASE64.encode(ca.as_bytes())).into();

    Ok(Server {
        url,
        ca,
        tls_server_name: string_field(cluster, "tls-server-name"),
        proxy: string_field(cluster, "proxy-url"),
        headers: impersonation_headers(user, connection)
            .ok_or_else(|| invalid("the user or group to impersonate"))?,
    })
}

/// The impersonation headers for a kubeconfig user entry. As in kubectl, `--as` and `--as-group`
/// override the entry's values.
fn impersonation_headers(user: &Value, connection: &ConnectionArgs) -> Option<HeaderMap> {
    let groups = match connection.impersonate_groups.as_slice() {
        [] => Vec::deserialize(&user["as-groups"]).unwrap_or_default(),
        groups => groups.to_vec(),
    };
    let user_headers = [
        (
            "impersonate-user",
            connection.impersonate.as_deref().or(user["as"].as_str()),
        ),
        ("impersonate-uid", user["as-uid"].as_str()),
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

impl Context {
    /// Whether kubectl tells the plugin this context's server and CA.
    pub fn provides_cluster_info(&self) -> bool {
        self.target
            .as_ref()
            .is_ok_and(|target| target.provides_cluster_info)
    }

    pub fn invocation(&self) -> Option<&Invocation> {
        self.try_invocation().ok()
    }

    pub(super) fn try_invocation(&self) -> Result<&Invocation, &Error> {
        Ok(&self.target.as_ref()?.invocation)
    }

    pub(super) fn issuer(&self) -> Option<&IssuerUrl> {
        self.invocation()?.settings.issuer.as_ref()
    }

    /// How kubectl reaches the context's server.
    pub fn endpoint(&self) -> Result<Endpoint, &Error> {
        Ok(self.target.as_ref()?.server.endpoint())
    }

    /// Runs `task` with this context's credential, and after a 401 once more with a renewed one.
    pub(super) async fn run<T>(
        &self,
        services: Services<'_>,
        batch: &Batch,
        task: &impl Task<T>,
    ) -> Result<Reply<T>, Reply<T>> {
        let target = self.target.as_ref()?;
        let invocation = &target.invocation;
        let run_with = async |credential: &ExecCredential| {
            let api = Api::new(&target.server, credential, invocation.is_direct())?;
            task(&api).await
        };

        // The login's credential never replaces an emergency session.
        if let Some(emergency) = &target.emergency_credential {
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

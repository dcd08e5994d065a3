//! Checks that the break-glass group is bound to a role. A drill has no certificate, so this runs
//! kubectl with the user's own credentials. It starts no login, because a drill rehearses an outage
//! of the identity provider.

use std::time::Duration;

use gatepass_api::Code;
use gatepass_break_glass::certificate::GROUP;
use gatepass_client::auth::batch::Batch;
use gatepass_client::config::trusted_issuers::TrustedIssuersFile;
use gatepass_client::error::Error;
use gatepass_client::os::terminal::Terminal;
use gatepass_client::store::{Store, StoreError};
use gatepass_client::text::escape::{Escaped, argument};
use gatepass_client::text::server::same_url;
use serde_json::Value;
use url::Url;

use super::BreakGlassContext;
use crate::break_glass::hints::BIND_GROUP;
use crate::break_glass::route::Obstacle;
use crate::cli::ConnectionArgs;
use crate::credential::invocation::Services;
use crate::fleet::contexts::FleetContext;
use crate::kubernetes::kubeconfig::Config;
use crate::kubernetes::kubectl::{self, Failure, KubectlError};
use crate::readiness::targets::{KitTarget, KitTargets};
use crate::scoped::ancestor;

/// Long enough for the ten retries after which kubectl reports that a gateway is unavailable.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct BindingCheck<'a> {
    targets: &'a KitTargets<'a>,
    ctx: &'a BreakGlassContext<'a>,
    store: Result<Store, StoreError>,
    /// Lets the clusters of a fleet share one refresh of the session.
    batch: Option<Batch>,
}

enum Binding {
    /// Describes the group's permissions.
    Found(String),
    /// Says why the bindings could not be read.
    NotChecked(String),
}

impl<'a> BindingCheck<'a> {
    pub(super) fn new(targets: &'a KitTargets<'a>, ctx: &'a BreakGlassContext<'a>) -> Self {
        let issuers = targets
            .all
            .iter()
            .filter_map(|target| target.context?.invocation()?.settings.issuer.as_ref());
        let file = TrustedIssuersFile::new(ctx.paths.state_dir());
        Self {
            targets,
            ctx,
            store: ctx.settings.store(ctx.paths),
            batch: Batch::new(file, &issuers.collect::<Vec<_>>()).ok(),
        }
    }

    /// Describes the group's permissions in the target's cluster, or why they were not checked.
    pub(super) async fn check(&self, target: &KitTarget<'_>) -> Result<String, Obstacle> {
        let reachable_context = || {
            let mut reachable = self
                .targets
                .all
                .iter()
                .filter(|other| other.has_responded());
            reachable.find_map(|other| other.context)
        };
        let mut binding = match target.context.or_else(reachable_context) {
            Some(context) => self.check_with_session(context).await?,
            None => Binding::NotChecked("no context for this cluster works without a login".into()),
        };

        if let Binding::NotChecked(_) = binding
            && let Some(context) = self.static_context()
        {
            binding = check_with_kubectl(&context).await?;
        }

        Ok(match binding {
            Binding::Found(description) => description,
            Binding::NotChecked(cause) => format!("not checked, because {cause}"),
        })
    }

    pub(super) fn finish(self) {
        if let Some(batch) = self.batch {
            batch.finish();
        }
    }

    /// Gets the credential first, because kubectl would start a login if there is none.
    async fn check_with_session(&self, context: &FleetContext) -> Result<Binding, Obstacle> {
        let (Some(invocation), Some(batch), Ok(())) = (
            context.invocation(),
            &self.batch,
            ancestor::refuse_under_lend(self.ctx.env),
        ) else {
            return Ok(Binding::NotChecked(
                "your login session cannot be used here".into(),
            ));
        };
        let services = Services {
            paths: self.ctx.paths,
            store: self.store.as_ref(),
            clock: self.ctx.clock,
            ui: &Terminal::NON_INTERACTIVE,
        };

        match invocation.credential(services, batch).await {
            Ok(_) => check_with_kubectl(&context.name).await,
            Err(Error::LoginRequired { .. }) => {
                Ok(Binding::NotChecked("you are not logged in".into()))
            }
            // A gateway in this state refuses emergency sessions too.
            Err(Error::Issuer(error))
                if !invocation.is_direct() && error.code() == Some(&Code::RevocationViewStale) =>
            {
                Err(unavailable(&error))
            }
            Err(error) => Ok(Binding::NotChecked(format!(
                "you have no credential: {error}"
            ))),
        }
    }

    /// A context for the kit's server that runs no credential plugin, such as an administrator's.
    fn static_context(&self) -> Option<String> {
        let server = self.targets.kit.server()?;
        let config = Config::read(None, self.ctx.env).ok()?;

        let context = config.contexts.into_iter().find(|context| {
            same_url(context.cluster.server(), &server.url) && context.user.exec.command.is_empty()
        });
        Some(context?.name)
    }
}

async fn check_with_kubectl(context: &str) -> Result<Binding, Obstacle> {
    match find_binding(context).await {
        Ok(Some(description)) => Ok(Binding::Found(description)),
        Ok(None) => Err(Obstacle::new(
            format!(
                "the group {GROUP} is not bound to a role that exists and has rules, so an \
                 emergency session would have no permissions"
            ),
            BIND_GROUP,
        )),
        Err(error) => match error.failure() {
            // The cluster would probably not serve an emergency session either.
            Failure::Unavailable | Failure::Timeout => Err(unavailable(&error)),
            Failure::Forbidden => Ok(Binding::NotChecked(
                "you may not read bindings and roles".into(),
            )),
            // Other failures, such as a failed login, need not affect an emergency session.
            _ => Ok(Binding::NotChecked(format!(
                "this command fails: kubectl get clusterrolebindings --context={}",
                argument(context, "CONTEXT")
            ))),
        },
    }
}

fn unavailable(error: &dyn std::error::Error) -> Obstacle {
    Obstacle::new(
        format!("the cluster does not serve requests: {error}"),
        "check the API server and any gateway in front of it. An emergency session may still work \
         if the gateway only cannot read revocations: docs/troubleshooting.md#the-cluster-is-sick",
    )
}

/// Describes the first binding that gives the group any permissions.
async fn find_binding(context: &str) -> Result<Option<String>, KubectlError> {
    for resource in ["clusterrolebindings", "rolebindings"] {
        let list = match get(context, &[resource]).await {
            // RoleBindings are unusual for this group, so hidden ones do not excuse a missing
            // ClusterRoleBinding.
            Err(error) if resource == "rolebindings" && error.failure() == Failure::Forbidden => {
                break;
            }
            list => list?,
        };
        for binding in items(&list["items"]).filter(|binding| binds_group(binding)) {
            let role = binding["roleRef"]["name"].as_str().unwrap_or_default();
            let namespace = binding["metadata"]["namespace"].as_str();
            let is_namespaced = binding["roleRef"]["kind"] == "Role";
            let path = match namespace {
                Some(namespace) if is_namespaced => vec!["namespaces", namespace, "roles", role],
                _ => vec!["clusterroles", role],
            };
            let has_rules = match get(context, &path).await {
                Err(error) if error.failure() == Failure::NotFound => false,
                role => items(&role?["rules"]).next().is_some(),
            };
            if has_rules {
                let scope = namespace.map_or("the whole cluster".into(), |name| {
                    format!("the namespace {name} (use `open` in a context with that namespace)")
                });
                return Ok(Some(Escaped(format!("{role}, in {scope}")).to_string()));
            }
        }
    }
    Ok(None)
}

/// `--raw` skips discovery, in which kubectl hides the server's errors.
async fn get(context: &str, path: &[&str]) -> Result<Value, KubectlError> {
    let mut url =
        Url::parse("https://server/apis/rbac.authorization.k8s.io/v1").expect("the URL is valid");
    url.path_segments_mut()
        .expect("the URL has a path")
        .extend(path);
    let connection = ConnectionArgs::new(Some(context), None);
    let stdout = kubectl::query(&connection, &["get", "--raw", url.path()], TIMEOUT).await?;
    Ok(serde_json::from_slice(&stdout).unwrap_or_default())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn binds_group(binding: &Value) -> bool {
    items(&binding["subjects"])
        .any(|subject| subject["kind"] == "Group" && subject["name"] == GROUP)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn matches_only_exact_group_subject() {
        let binding = |kind, name| {
            json!({"subjects": [
                {"kind": "User", "name": "x"},
                {"kind": kind, "name": name},
            ]})
        };
        assert!(binds_group(&binding("Group", GROUP)));
        assert!(!binds_group(&binding("User", GROUP)));
        assert!(!binds_group(&binding("Group", "gatepass:break-glas")));
        assert!(!binds_group(&json!({})));
    }
}

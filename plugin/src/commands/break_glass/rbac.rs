//! Checks that the break-glass group is bound to a role. A drill has no certificate, so this runs kubectl with the user's own credentials.

use std::time::Duration;

use gatepass_api::Code;
use gatepass_break_glass::certificate::GROUP;
use serde_json::Value;
use url::Url;

use crate::{
    break_glass::route::{BIND_REMEDY, Problem},
    clients::kubectl::{self, KubectlError},
    text::escape::{Escaped, argument},
};

/// Long enough for a login, and for the ten retries after which kubectl reports that a gateway is unavailable.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Why kubectl could not read an object.
#[derive(Debug, PartialEq, Eq)]
enum Failure {
    Forbidden,
    NotFound,
    /// The cluster would not serve an emergency session either.
    Unavailable,
    /// A failure that need not affect an emergency session, such as a failed login.
    Other,
}

impl Failure {
    fn classify(error: &KubectlError) -> Self {
        let stderr = match error {
            KubectlError::Failed(stderr) => stderr,
            KubectlError::Timeout(_) => return Self::Unavailable,
            KubectlError::Spawn(_) => return Self::Other,
        };
        let has_reason = |reason: &str| stderr.contains(&format!("Error from server ({reason})"));
        if has_reason("Forbidden") {
            Self::Forbidden
        } else if has_reason("NotFound") {
            Self::NotFound
        } else if ["ServiceUnavailable", "InternalError", "Timeout"]
            .into_iter()
            .any(has_reason)
            || stderr.contains(&Code::RevocationViewStale.to_string())
        {
            Self::Unavailable
        } else {
            Self::Other
        }
    }
}

/// Describes the group's permissions in the context's cluster, or why they were not checked.
pub(super) async fn check(context: &str) -> Result<String, Problem> {
    match find_binding(context).await {
        Ok(Some(description)) => Ok(description),
        Ok(None) => Err(Problem::new(
            format!(
                "the group {GROUP} is not bound to a role that exists and has rules, so an emergency session would have no permissions"
            ),
            BIND_REMEDY,
        )),
        Err(error) => match Failure::classify(&error) {
            Failure::Unavailable => Err(Problem::new(
                format!("the cluster does not serve requests: {error}"),
                "check the gateway and its API server, and complete any login that kubectl has started",
            )),
            Failure::Forbidden => Ok("not checked, because you may not read bindings and roles".into()),
            Failure::NotFound | Failure::Other => Ok(format!(
                "not checked, because this command fails: kubectl get clusterrolebindings --context={}",
                argument(context, "CONTEXT")
            )),
        },
    }
}

/// Describes the first binding that gives the group any permissions.
async fn find_binding(context: &str) -> Result<Option<String>, KubectlError> {
    for resource in ["clusterrolebindings", "rolebindings"] {
        let list = match get(context, &[resource]).await {
            // RoleBindings are unusual for this group, so hidden ones do not excuse a missing ClusterRoleBinding.
            Err(error) if resource == "rolebindings" && Failure::classify(&error) == Failure::Forbidden => {
                break;
            }
            list => list?,
        };
        for binding in items(&list["items"]).filter(|binding| binds_group(binding)) {
            let role = binding["roleRef"]["name"].as_str().unwrap_or_default();
            let namespace = binding["metadata"]["namespace"].as_str();
            let path = match namespace.filter(|_| binding["roleRef"]["kind"] == "Role") {
                Some(namespace) => vec!["namespaces", namespace, "roles", role],
                None => vec!["clusterroles", role],
            };
            let has_rules = match get(context, &path).await {
                Err(error) if Failure::classify(&error) == Failure::NotFound => false,
                role => items(&role?["rules"]).next().is_some(),
            };
            if has_rules {
                let scope =
                    namespace.map_or("the whole cluster".into(), |name| format!("the namespace {name}"));
                return Ok(Some(Escaped(format!("{role}, in {scope}")).to_string()));
            }
        }
    }
    Ok(None)
}

/// `--raw` skips discovery, in which kubectl hides the server's errors.
async fn get(context: &str, path: &[&str]) -> Result<Value, KubectlError> {
    let mut url = Url::parse("https://server/apis/rbac.authorization.k8s.io/v1").expect("the URL is valid");
    url.path_segments_mut().expect("the URL has a path").extend(path);
    let args = ["get", "--raw", url.path(), "--context", context];
    Ok(serde_json::from_slice(&kubectl::run_within(TIMEOUT, &args).await?).unwrap_or_default())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn binds_group(binding: &Value) -> bool {
    items(&binding["subjects"]).any(|subject| subject["kind"] == "Group" && subject["name"] == GROUP)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn matches_only_exact_group_subject() {
        let binding =
            |kind, name| json!({"subjects": [{"kind": "User", "name": "x"}, {"kind": kind, "name": name}]});
        assert!(binds_group(&binding("Group", GROUP)));
        assert!(!binds_group(&binding("User", GROUP)));
        assert!(!binds_group(&binding("Group", "gatepass:break-glas")));
        assert!(!binds_group(&json!({})));
    }

    #[test]
    fn classifies_kubectl_errors() {
        for (stderr, expected) in [
            (
                r#"Error from server (Forbidden): clusterrolebindings.rbac.authorization.k8s.io is forbidden: User "alice" cannot list"#,
                Failure::Forbidden,
            ),
            (
                r#"Error from server (NotFound): clusterroles.rbac.authorization.k8s.io "gone" not found"#,
                Failure::NotFound,
            ),
            (
                "Error from server (ServiceUnavailable): Gatepass: the API server is not responding",
                Failure::Unavailable,
            ),
            (
                "kubectl-gatepass: the issuer is temporarily unable to issue credentials (revocation_view_stale, request 1)",
                Failure::Unavailable,
            ),
            (
                "kubectl-gatepass: the issuer is temporarily unable to issue credentials (idp_unavailable, request 1)",
                Failure::Other,
            ),
            (
                "error: You must be logged in to the server (Unauthorized)",
                Failure::Other,
            ),
        ] {
            assert_eq!(
                Failure::classify(&KubectlError::Failed(stderr.into())),
                expected,
                "{stderr}"
            );
        }
        assert_eq!(
            Failure::classify(&KubectlError::Timeout(TIMEOUT)),
            Failure::Unavailable
        );
    }
}

//! Asks the API server who the user is and which cluster it serves. kubectl sends the requests, so
//! they take the same route and use the same credentials as the user's own commands.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::time::Duration;

use gatepass_api::GROUP_PREFIX;
use serde_json::{Value, json};
use tempfile::{NamedTempFile, TempPath};

use super::error::{ReplaceError, Side};
use crate::cli::ConnectionArgs;
use crate::kubernetes::kubectl::{self, Failure, KubectlError, Show};

const REVIEWS_PATH: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
const SYSTEM_NAMESPACE: &str = "kube-system";
const NAMESPACE_TIMEOUT: Duration = Duration::from_secs(90);

/// The context in the temporary kubeconfig. If a script named kubectl insists on its own
/// kubeconfig, this name makes it fail instead of answering for another context.
const TRIAL_CONTEXT: &str = "gatepass-setup-trial";

/// A way to the API server.
pub(super) struct Connection {
    side: Side,
    args: ConnectionArgs,
    _kubeconfig: Option<TempPath>,
}

pub(super) struct Identity {
    pub(super) username: String,
    pub(super) groups: BTreeSet<String>,
}

pub(super) struct Difference {
    pub(super) changes_username: bool,
    pub(super) lost_groups: Vec<String>,
    pub(super) gained_groups: Vec<String>,
}

/// The response to a request for a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Namespace {
    Uid(String),
    Forbidden,
    NotFound,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Responses {
    pub(super) namespace: String,
    pub(super) old: Namespace,
    pub(super) new: Namespace,
}

#[must_use]
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ClusterMatch {
    /// This namespace has the same UID on both sides.
    Same(String),
    Different(Responses),
    /// No UID is readable on both sides, but the responses differ. One cluster would give one user
    /// the same response twice.
    OtherAccess(Responses),
    Unknown,
}

impl Connection {
    /// Uses the kubelogin context.
    pub(super) fn to_context(name: &str, kubeconfig: Option<&str>) -> Self {
        Self {
            side: Side::Kubelogin,
            args: ConnectionArgs::new(Some(name), kubeconfig),
            _kubeconfig: None,
        }
    }

    /// Uses Gatepass's entries, which are not in the user's kubeconfig yet.
    pub(super) fn to_entries(cluster: &Value, user: &Value) -> Result<Self, ReplaceError> {
        let name = TRIAL_CONTEXT;
        let kubeconfig = temporary_file(&json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": name, "cluster": cluster}],
            "users": [{"name": name, "user": user}],
            "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
        }))?;

        Ok(Self {
            side: Side::Gatepass,
            args: ConnectionArgs::new(Some(name), Some(&kubeconfig.to_string_lossy())),
            _kubeconfig: Some(kubeconfig),
        })
    }

    /// Logs in if necessary. Unlike `kubectl auth whoami`, this works with every supported kubectl,
    /// and runs a failing credential plugin only once.
    pub(super) async fn identity(&self) -> Result<Identity, ReplaceError> {
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
        let review = temporary_file(&review)?;
        let args = [
            "create",
            "--raw",
            REVIEWS_PATH,
            "-f",
            &review.to_string_lossy(),
        ];

        let output = kubectl::run_with_retry(&self.args, &args, Show::Messages).await;
        let output = output.map_err(|error| ReplaceError::no_identity(self.side, error))?;
        Identity::parse(&output).ok_or(ReplaceError::Malformed(self.side))
    }

    async fn namespace(&self, name: &str) -> Result<Namespace, ReplaceError> {
        let url = format!("--raw=/api/v1/namespaces/{name}");
        let output = kubectl::query(&self.args, &["get", &url], NAMESPACE_TIMEOUT).await;

        match output.as_ref().map_err(KubectlError::failure) {
            Err(Failure::Forbidden) => return Ok(Namespace::Forbidden),
            Err(Failure::NotFound) => return Ok(Namespace::NotFound),
            _ => {}
        }
        let output = output.map_err(|error| ReplaceError::NoNamespace(self.side, error))?;

        let object = kubectl::find_json(&output, |json| json["kind"] == "Namespace");
        let uid = object.and_then(|object| object["metadata"]["uid"].as_str().map(str::to_owned));
        uid.map(Namespace::Uid)
            .ok_or(ReplaceError::Malformed(self.side))
    }
}

impl Identity {
    fn parse(output: &[u8]) -> Option<Self> {
        let review = kubectl::find_json(output, |json| json["kind"] == "SelfSubjectReview")?;
        let user = &review["status"]["userInfo"];
        let groups = user["groups"].as_array().into_iter().flatten();

        Some(Self {
            username: user["username"].as_str()?.into(),
            groups: groups
                .filter_map(Value::as_str)
                .map(str::to_owned)
                .collect(),
        })
    }

    /// The groups that Gatepass adds do not count as gained.
    pub(super) fn difference_to(&self, new: &Self) -> Difference {
        let gained = new.groups.difference(&self.groups);
        let gained = gained.filter(|group| !group.starts_with(GROUP_PREFIX));

        Difference {
            changes_username: self.username != new.username,
            lost_groups: self.groups.difference(&new.groups).cloned().collect(),
            gained_groups: gained.cloned().collect(),
        }
    }
}

impl Difference {
    pub(super) fn is_empty(&self) -> bool {
        !self.changes_username && self.lost_groups.is_empty() && self.gained_groups.is_empty()
    }
}

/// Two clusters can give a user the same identity, but their namespaces have different UIDs.
pub(super) async fn compare_clusters(
    old: &Connection,
    new: &Connection,
    context_namespace: &str,
) -> Result<ClusterMatch, ReplaceError> {
    let mut result = ClusterMatch::Unknown;
    for namespace in [SYSTEM_NAMESPACE, context_namespace] {
        let responses = Responses {
            namespace: namespace.into(),
            old: old.namespace(namespace).await?,
            new: new.namespace(namespace).await?,
        };

        match (&responses.old, &responses.new) {
            (Namespace::Uid(old), Namespace::Uid(new)) if old == new => {
                return Ok(ClusterMatch::Same(responses.namespace));
            }
            (Namespace::Uid(_), Namespace::Uid(_)) => {
                return Ok(ClusterMatch::Different(responses));
            }
            (old, new) if old != new => result = ClusterMatch::OtherAccess(responses),
            _ => {}
        }
    }
    Ok(result)
}

/// Only the user can read the file. It is closed, so that kubectl can open it on Windows.
fn temporary_file(content: &Value) -> Result<TempPath, ReplaceError> {
    let write = || -> io::Result<TempPath> {
        let mut file = NamedTempFile::with_prefix("gatepass-setup-")?;
        file.write_all(content.to_string().as_bytes())?;
        Ok(file.into_temp_path())
    };
    write().map_err(ReplaceError::TemporaryFile)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(username: &str, groups: &[&str]) -> Identity {
        let user = json!({"username": username, "groups": groups});
        let review = json!({"kind": "SelfSubjectReview", "status": {"userInfo": user}});
        Identity::parse(format!("a script's banner\n{review}").as_bytes()).unwrap()
    }

    #[test]
    fn order_and_groups_that_gatepass_adds_are_no_difference() {
        let old = identity("alice", &["dev", "ops"]);
        let new = identity("alice", &["ops", "gatepass:session:1", "dev", "dev"]);

        assert!(old.difference_to(&new).is_empty());
    }

    #[test]
    fn any_other_change_is_a_difference() {
        let old = identity("alice", &["dev"]);

        for new in [
            identity("Alice", &["dev"]),
            identity("alice", &[]),
            identity("alice", &["dev", "admins"]),
        ] {
            assert!(!old.difference_to(&new).is_empty());
        }
    }

    #[test]
    fn groups_with_reserved_prefixes_can_be_lost() {
        let groups = ["gatepass:admins", "system:masters"];

        let difference = identity("alice", &groups).difference_to(&identity("alice", &[]));

        assert_eq!(difference.lost_groups, groups);
    }
}

//! Asks the API server who the user is and which cluster it serves. kubectl sends the requests, so
//! they take the same route and use the same credentials as the user's own commands.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::iter::once;

use gatepass_api::GROUP_PREFIX;
use serde_json::{Value, json};
use tempfile::{NamedTempFile, TempPath};
use url::{Position, Url};

use super::error::{ReplaceError, Side};
use crate::cli::ConnectionArgs;
use crate::kubernetes::kubectl::{self, Failure, KubectlError, Show};

const REVIEWS_PATH: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
const SYSTEM_NAMESPACE: &str = "kube-system";

/// The context in the temporary kubeconfig. If a script named kubectl insists on its own
/// kubeconfig, this name makes it fail instead of answering for another context.
const TRIAL_CONTEXT: &str = "gatepass-setup-trial";

/// A way to the API server.
pub(super) struct Connection {
    side: Side,
    args: ConnectionArgs,
    prefix: PathPrefix,
    temporary_files: Vec<TempPath>,
}

/// The path of a server such as `https://proxy.example.com/prod`. With `--raw`, kubectl drops it
/// before version 1.34, and would reach another cluster. So the path moves from the server to each
/// request. Without `--raw`, kubectl would run a failing credential plugin several times.
#[derive(Debug, Default, PartialEq, Eq)]
struct PathPrefix {
    path: String,
    flags: Vec<String>,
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
    /// Uses the kubelogin context, whose cluster entry has the settings `cluster`.
    pub(super) fn to_context(
        name: &str,
        kubeconfig: Option<&str>,
        cluster: &Value,
        kuberc: Option<&str>,
    ) -> Result<Self, ReplaceError> {
        let args = ConnectionArgs::new(Some(name), kubeconfig);
        Self::new(Side::Kubelogin, args, cluster, kuberc)
    }

    /// Uses Gatepass's entries, which are not in the user's kubeconfig yet.
    pub(super) fn to_entries(
        cluster: &Value,
        user: &Value,
        kuberc: Option<&str>,
    ) -> Result<Self, ReplaceError> {
        let name = TRIAL_CONTEXT;
        let kubeconfig = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": name, "cluster": cluster}],
            "users": [{"name": name, "user": user}],
            "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
        });
        let kubeconfig = temporary_file(&kubeconfig.to_string())?;

        let args = ConnectionArgs::new(Some(name), Some(&kubeconfig.to_string_lossy()));
        let mut connection = Self::new(Side::Gatepass, args, cluster, kuberc)?;
        connection.temporary_files.push(kubeconfig);
        Ok(connection)
    }

    fn new(
        side: Side,
        mut args: ConnectionArgs,
        cluster: &Value,
        kuberc: Option<&str>,
    ) -> Result<Self, ReplaceError> {
        let kuberc = kuberc.map(temporary_file).transpose()?;
        args.kuberc = kuberc.as_deref().map(Into::into);

        Ok(Self {
            side,
            args,
            prefix: PathPrefix::of(cluster),
            temporary_files: kuberc.into_iter().collect(),
        })
    }

    /// Logs in if necessary. Unlike `kubectl auth whoami`, this works with every supported kubectl,
    /// and runs a failing credential plugin only once.
    pub(super) async fn identity(&self) -> Result<Identity, ReplaceError> {
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
        let review = temporary_file(&review.to_string())?;
        let command = ["create", "-f", &review.to_string_lossy()];

        let output = self.request(&command, REVIEWS_PATH, Show::Messages).await;
        let output = output.map_err(|error| ReplaceError::no_identity(self.side, error))?;
        Identity::parse(&output).ok_or(ReplaceError::Malformed(self.side))
    }

    /// kubectl always gets the terminal, because kubelogin may need it for every request.
    async fn request(
        &self,
        command: &[&str],
        path: &str,
        show: Show,
    ) -> Result<Vec<u8>, KubectlError> {
        let raw = format!("--raw={}{path}", self.prefix.path);
        let flags = once(&raw).chain(&self.prefix.flags).map(String::as_str);
        let args: Vec<_> = command.iter().copied().chain(flags).collect();
        kubectl::run_with_retry(&self.args, &args, show).await
    }

    async fn namespace(&self, name: &str) -> Result<Namespace, ReplaceError> {
        let path = format!("/api/v1/namespaces/{name}");
        let output = self.request(&["get"], &path, Show::Login).await;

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

impl PathPrefix {
    fn of(cluster: &Value) -> Self {
        let url = Url::parse(cluster["server"].as_str().unwrap_or_default()).ok();
        let Some(url) = url.filter(|url| url.has_host() && url.path() != "/") else {
            return Self::default();
        };

        // `--server` alone would clear the entry's `tls-server-name`.
        let tls_name = cluster["tls-server-name"].as_str().unwrap_or_default();
        Self {
            path: url.path().trim_end_matches('/').into(),
            flags: vec![
                format!("--server={}", &url[..Position::BeforePath]),
                format!("--tls-server-name={tls_name}"),
            ],
        }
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
    context_namespaces: &[String],
) -> Result<ClusterMatch, ReplaceError> {
    let mut result = ClusterMatch::Unknown;
    let others = context_namespaces.iter().map(String::as_str);
    for namespace in once(SYSTEM_NAMESPACE).chain(others.filter(|name| *name != SYSTEM_NAMESPACE)) {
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
fn temporary_file(content: &str) -> Result<TempPath, ReplaceError> {
    let write = || -> io::Result<TempPath> {
        let mut file = NamedTempFile::with_prefix("gatepass-setup-")?;
        file.write_all(content.as_bytes())?;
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
    fn path_moves_from_the_server_to_the_request() {
        for server in ["https://api", "https://api:6443/", "api:6443"] {
            let prefix = PathPrefix::of(&json!({"server": server}));
            assert_eq!(prefix, PathPrefix::default(), "{server}");
        }

        let cluster = json!({"server": "https://[::1]:8443/k8s/c-1/", "tls-server-name": "proxy"});
        let prefix = PathPrefix::of(&cluster);
        assert_eq!(prefix.path, "/k8s/c-1");
        assert_eq!(
            prefix.flags,
            ["--server=https://[::1]:8443", "--tls-server-name=proxy"]
        );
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

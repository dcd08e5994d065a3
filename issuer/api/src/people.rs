//! `GET /v1/people`: the gateway's active sessions, recently refused requests and closed streams.
//! Timestamps are RFC 3339.

use serde::{Deserialize, Serialize};

/// The sessions, refused requests and cuts of one replica, or of all replicas combined.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Activity {
    /// Sessions that have an open request or sent one in the last ten minutes.
    pub sessions: Vec<ActiveSession>,
    /// The most recent requests of authenticated users that were refused, newest first.
    pub refused: Vec<Refused>,
    /// The last cut of each session that had one in the past day, newest first.
    #[serde(default)]
    pub cuts: Vec<Cut>,
    /// The replicas that did not respond, with the reason. Their users are not listed.
    pub missing: Vec<String>,
    /// When each replica started, newest first. A replica knows no earlier activity.
    #[serde(default)]
    pub started: Vec<String>,
}

/// An active session.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ActiveSession {
    /// The username.
    pub user: String,
    /// The groups in the credential of the latest request, or `None` if the replica did not report
    /// them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub groups: Option<Vec<String>>,
    /// The version that the plugin reported with the session's latest certificate request, if a
    /// replica remembers it. The client chooses this text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plugin_version: Option<String>,
    /// The session ID.
    pub session: String,
    /// The kind of access: `kubectl`, `browser`, `workload`, `lent to …` or `sudo ROLE: REASON`.
    pub by: String,
    /// When the user logged in.
    pub since: String,
    /// When the user last sent a request.
    pub last_seen: String,
    /// The source addresses of recent requests.
    pub from: Vec<String>,
    /// The paths of open watches, log streams, shells and port forwards.
    pub open: Vec<String>,
}

/// A request that Gatepass refused. Requests that the API server denied are not included; see its
/// audit log.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Refused {
    /// When the user was last refused for this reason. Repeated refusals share one entry.
    pub time: String,
    /// The username or, for a login, the name in the ID token.
    pub user: String,
    /// The source address.
    pub from: String,
    /// The error message that the user received.
    pub why: String,
}

/// A watch, log stream, shell or port forward that the gateway closed.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Cut {
    /// When the stream was closed.
    pub time: String,
    /// The username.
    pub user: String,
    /// The session ID.
    pub session: String,
    /// The path of the request.
    pub path: String,
    /// The kind of reason, as in `closed.reason` of the audit record.
    pub reason: String,
    /// The reason in words.
    pub why: String,
}

impl Cut {
    /// Describes the stream, such as `shell in shop/web`.
    pub fn stream_in_words(&self) -> String {
        PodStream::parse(&self.path).map_or("watch".into(), |stream| stream.describe())
    }
}

impl ActiveSession {
    /// Whether the session has an open `exec` or `attach` to a pod.
    pub fn has_shell(&self) -> bool {
        self.open
            .iter()
            .filter_map(|path| PodStream::parse(path))
            .any(|stream| stream.is_shell())
    }

    /// Summarizes the open requests, such as `shell in shop/web, 3 watches`.
    pub fn open_in_words(&self) -> String {
        let mut descriptions: Vec<_> = self
            .open
            .iter()
            .filter_map(|path| PodStream::parse(path))
            .map(|stream| stream.describe())
            .collect();
        match self.open.len() - descriptions.len() {
            0 => {}
            1 => descriptions.push("1 watch".into()),
            watches => descriptions.push(format!("{watches} watches")),
        }
        descriptions.join(", ")
    }
}

/// An open request to a subresource of a pod.
struct PodStream<'a> {
    namespace: &'a str,
    pod: &'a str,
    subresource: &'a str,
}

impl<'a> PodStream<'a> {
    fn parse(path: &'a str) -> Option<Self> {
        let parts: Vec<_> = path.split('/').filter(|part| !part.is_empty()).collect();
        let [
            "api",
            "v1",
            "namespaces",
            namespace,
            "pods",
            pod,
            subresource,
            ..,
        ] = parts[..]
        else {
            return None;
        };

        Some(Self {
            namespace,
            pod,
            subresource,
        })
    }

    fn is_shell(&self) -> bool {
        matches!(self.subresource, "exec" | "attach")
    }

    fn describe(&self) -> String {
        let label = match self.subresource {
            _ if self.is_shell() => "shell in",
            "log" => "log of",
            _ => "connection to",
        };
        format!("{label} {}/{}", self.namespace, self.pod)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session_with(open: &[&str]) -> ActiveSession {
        ActiveSession {
            user: "alice".into(),
            groups: None,
            plugin_version: None,
            session: "1".into(),
            by: "browser".into(),
            since: "2026-09-14T14:00:00Z".into(),
            last_seen: "2026-09-14T14:05:00Z".into(),
            from: Vec::new(),
            open: open.iter().map(ToString::to_string).collect(),
        }
    }

    #[test]
    fn reads_the_activity_of_a_replica_that_remembers_no_cuts() {
        let json = r#"{"sessions": [], "refused": [], "missing": []}"#;

        assert_eq!(serde_json::from_str::<Activity>(json).unwrap().cuts, []);
    }

    #[test]
    fn only_exec_and_attach_are_shells() {
        for (path, is_shell) in [
            ("/api/v1/namespaces/shop/pods/web/exec", true),
            ("/api/v1/namespaces/shop/pods/web/attach", true),
            ("/api/v1/namespaces/shop/pods/web/log", false),
            ("/api/v1/namespaces/shop/pods/web/portforward", false),
            ("/api/v1/namespaces/shop/pods/web/proxy/exec", false),
            ("/api/v1/namespaces/shop/pods/exec", false),
        ] {
            assert_eq!(session_with(&[path]).has_shell(), is_shell, "{path}");
        }
    }

    #[test]
    fn summary_names_pod_streams_and_counts_watches() {
        let session = session_with(&[
            "/api/v1/pods",
            "/api/v1/namespaces/shop/pods/web/exec",
            "/api/v1/namespaces/shop/pods/web/log",
            "/api/v1/namespaces/shop/pods/db/portforward",
            "/api/v1/nodes",
        ]);
        assert_eq!(
            session.open_in_words(),
            "shell in shop/web, log of shop/web, connection to shop/db, 2 watches"
        );
    }
}

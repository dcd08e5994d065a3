//! `GET /v1/people`: the gateway's active sessions and recently refused requests. Timestamps are
//! RFC 3339.

use serde::{Deserialize, Serialize};

/// The sessions and refused requests of one replica, or of all replicas combined.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Activity {
    /// Sessions that have an open request or sent one in the last ten minutes.
    pub sessions: Vec<ActiveSession>,
    /// The most recent requests of authenticated users that were refused, newest first.
    pub refused: Vec<Refused>,
    /// The replicas that did not respond, with the reason. Their users are not listed.
    pub missing: Vec<String>,
}

/// An active session.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ActiveSession {
    /// The username.
    pub user: String,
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

/// The former name of [`Activity`].
pub type People = Activity;
/// The former name of [`ActiveSession`].
pub type Present = ActiveSession;

impl ActiveSession {
    /// Whether the session has an open `exec` or `attach` to a pod.
    pub fn has_shell(&self) -> bool {
        self.open
            .iter()
            .filter_map(|path| describe_pod_stream(path))
            .any(|description| description.starts_with("shell"))
    }

    /// Summarizes the open requests, such as `shell in shop/web, 3 watches`.
    pub fn open_in_words(&self) -> String {
        let mut descriptions: Vec<_> = self
            .open
            .iter()
            .filter_map(|path| describe_pod_stream(path))
            .collect();
        match self.open.len() - descriptions.len() {
            0 => {}
            1 => descriptions.push("1 watch".into()),
            watches => descriptions.push(format!("{watches} watches")),
        }
        descriptions.join(", ")
    }
}

fn describe_pod_stream(path: &str) -> Option<String> {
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

    let label = match subresource {
        "exec" | "attach" => "shell in",
        "log" => "log of",
        _ => "connection to",
    };
    Some(format!("{label} {namespace}/{pod}"))
}

//! Tracks open requests and closes them when their user loses access. The API server authorizes a request only when it starts.

use std::collections::{HashMap, HashSet};
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use gatepass_core::flows::credential::{AuthMethod, GatewayCredential};
use tokio::sync::oneshot;

use super::rejection::Rejection;
use crate::server::CancelHandle;
use crate::telemetry::activity::OpenPaths;

/// Maximum number of open requests per user. The same limit applies to a user's connections. An IDE keeps about a hundred requests open.
const MAX_OPEN_PER_USER: usize = 1000;

/// All open requests, by user.
pub(super) struct Streams {
    /// The maximum time that a request may stay open, in seconds.
    max_age: i64,
    /// Each user's requests are sorted by credential.
    by_user: Mutex<HashMap<String, Vec<Arc<Stream>>>>,
    /// All connections of a user share one `Arc`, whose reference count is the number of connections.
    connections_by_user: Mutex<HashMap<String, Weak<()>>>,
}

/// An open request of any kind, not only a long-running one.
pub(super) struct Stream {
    pub(super) credential: Arc<GatewayCredential>,
    connection: CancelHandle,
    /// The path of a watch, log or shell.
    stream_path: Option<String>,
    /// When the request started, in Unix seconds.
    opened_at: i64,
    /// Sends a rejection to the request's handler. `None` once the API server has responded or a rejection has been sent.
    rejection_sender: Mutex<Option<oneshot::Sender<Rejection>>>,
    close_reason: OnceLock<Rejection>,
}

/// Receives the rejection of a request to which the API server has not yet responded.
pub(super) struct PendingRejection(oneshot::Receiver<Rejection>);

impl Streams {
    pub(super) fn new(max_age: Option<Duration>) -> Self {
        Self {
            max_age: max_age
                .and_then(|age| age.as_secs().try_into().ok())
                .unwrap_or(i64::MAX),
            by_user: Mutex::default(),
            connections_by_user: Mutex::default(),
        }
    }

    /// Counts a connection against the user's limit until the returned value is dropped. Idle connections count too.
    pub(super) fn count_connection(&self, credential: &GatewayCredential) -> Result<Arc<()>, Rejection> {
        self.take_slot(user_id(credential))
            .ok_or_else(Rejection::user_limit)
    }

    /// Like [`Self::count_connection`], with a separate limit, so that a proxy's idle connections never lock a user out.
    pub(super) fn count_shared_connection(&self, credential: &GatewayCredential) -> Option<Arc<()>> {
        self.take_slot(format!("{} shared", user_id(credential)))
    }

    fn take_slot(&self, key: String) -> Option<Arc<()>> {
        let mut connections_by_user = lock(&self.connections_by_user);
        let user_slot = connections_by_user
            .get(&key)
            .and_then(Weak::upgrade)
            .unwrap_or_default();
        if Arc::strong_count(&user_slot) > MAX_OPEN_PER_USER {
            return None;
        }
        connections_by_user.insert(key, Arc::downgrade(&user_slot));
        Some(user_slot)
    }

    /// Registers a request, and closes the user's requests whose older credential has another username or a group that this one lacks.
    pub(super) fn add(
        &self,
        credential: Arc<GatewayCredential>,
        connection: CancelHandle,
        stream_path: Option<String>,
        now: i64,
    ) -> Result<(Arc<Stream>, PendingRejection), Rejection> {
        let (sender, receiver) = oneshot::channel();
        let stream = Arc::new(Stream {
            credential: Arc::clone(&credential),
            connection,
            stream_path,
            opened_at: now,
            rejection_sender: Mutex::new(Some(sender)),
            close_reason: OnceLock::new(),
        });
        let mut by_user = lock(&self.by_user);
        let streams = by_user.entry(user_id(&credential)).or_default();
        if streams.len() >= MAX_OPEN_PER_USER {
            return Err(Rejection::user_limit());
        }
        let outdated_streams =
            by_credential(streams).filter(|chunk| has_lost_permissions(&chunk[0].credential, &credential));
        for outdated in outdated_streams.flatten() {
            outdated.end(Rejection::unauthorized(
                "your groups or username have changed; retry the request",
            ));
        }
        let index = streams.partition_point(|other| sort_key(&other.credential) <= sort_key(&credential));
        streams.insert(index, Arc::clone(&stream));
        Ok((stream, PendingRejection(receiver)))
    }

    pub(super) fn remove(&self, stream: &Arc<Stream>) {
        let (id, mut by_user) = (user_id(&stream.credential), lock(&self.by_user));
        let Some(streams) = by_user.get_mut(&id) else {
            return;
        };
        streams.retain(|other| !Arc::ptr_eq(other, stream));
        if streams.is_empty() {
            by_user.remove(&id);
        }
    }

    pub(super) fn open_paths(&self) -> OpenPaths {
        let mut paths = OpenPaths::new();
        for stream in lock(&self.by_user).values().flatten() {
            paths
                .entry(stream.credential.session_id().to_owned())
                .or_default()
                .extend(stream.stream_path.clone());
        }
        paths
    }

    /// Closes requests whose credential `authorize` rejects, and those that exceed the maximum age.
    pub(super) fn reauthorize(
        &self,
        now: i64,
        authorize: impl Fn(&GatewayCredential) -> Result<(), Rejection>,
    ) {
        lock(&self.connections_by_user).retain(|_, user_slot| user_slot.strong_count() > 0);
        for streams in lock(&self.by_user)
            .values()
            .flat_map(|streams| by_credential(streams))
        {
            let outcome = authorize(&streams[0].credential);
            for stream in streams {
                match &outcome {
                    Err(rejection) => stream.end(rejection.clone()),
                    Ok(()) if now - stream.opened_at >= self.max_age => {
                        let reason =
                            "the request was open for longer than gateway.streams.maxAge allows; retry it";
                        stream.end(Rejection::unauthorized(reason));
                    }
                    Ok(()) => stream.connection.mark_used(),
                }
            }
        }
    }
}

impl Stream {
    /// Records that the API server has responded. From now on, the request can be stopped only by closing its connection.
    pub(super) fn mark_responded(&self) {
        // If a rejection was sent just as the response arrived, the handler will not receive it, so close the connection instead.
        if lock(&self.rejection_sender).take().is_none() {
            self.connection.cancel();
        }
    }

    /// Why the gateway has closed the request, if it has. The reason is set before the request is cancelled.
    pub(super) fn close_reason(&self) -> Option<&Rejection> {
        self.close_reason.get()
    }

    fn end(&self, rejection: Rejection) {
        self.close_reason.get_or_init(|| rejection.clone());
        let sender = lock(&self.rejection_sender).take();
        if sender.is_none_or(|sender| sender.send(rejection).is_err()) {
            self.connection.cancel();
        }
    }
}

impl PendingRejection {
    pub(super) async fn rejection(self) -> Rejection {
        match self.0.await {
            Ok(rejection) => rejection,
            Err(_) => pending().await,
        }
    }
}

/// Groups a user's requests by credential, so that each credential is authorized only once. Authorizing a credential with many groups is
/// slow, and an IDE opens many watches with the same credential.
fn by_credential(streams: &[Arc<Stream>]) -> impl Iterator<Item = &[Arc<Stream>]> {
    streams.chunk_by(|previous, next| sort_key(&previous.credential) == sort_key(&next.credential))
}

/// Identifies a credential by its ID and auth method. A certificate and its tokens share one ID, but `gateway.bearerTokens` can disallow
/// the bearer token while the certificate and the gateway token remain valid.
fn sort_key(credential: &GatewayCredential) -> (&str, AuthMethod) {
    (&credential.credential_id, credential.method)
}

/// Returns a user ID that is stable across logins. Each break-glass certificate counts as a separate user.
fn user_id(credential: &GatewayCredential) -> String {
    credential
        .parsed_marker()
        .map_or(credential.session_id(), |marker| marker.subject_id())
        .to_owned()
}

/// Whether `new` was issued after `old` to the same user or CI job, and has lost a group or changed its username. CI jobs can share a
/// subject and username but have different groups, so two workload credentials belong to the same job only if they have the same key.
fn has_lost_permissions(old: &GatewayCredential, new: &GatewayCredential) -> bool {
    let (Some(old_marker), Some(new_marker)) = (old.parsed_marker(), new.parsed_marker()) else {
        return false;
    };
    let lacks_a_group = || {
        let groups: HashSet<_> = new.groups.iter().collect();
        old.groups.iter().any(|group| !groups.contains(group))
    };
    let is_same_user_or_job = match new.is_workload {
        true => old.has_same_key(new),
        false => old_marker.session == new_marker.session || old.username == new.username,
    };
    // Lifetimes vary, so the credential that expires later is not necessarily the newer one.
    let is_newer = match (old.issued, new.issued) {
        (Some(old), Some(new)) => old < new,
        _ => old_marker.not_after < new_marker.not_after,
    };
    is_same_user_or_job
        && is_newer
        // Compare browser credentials only with each other, because the identity provider may report different groups for the browser's
        // OIDC client.
        && old.is_for_browser() == new.is_for_browser()
        && (old.username != new.username || old.groups != new.groups && lacks_a_group())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use gatepass_api::Marker;
    use serde_json::json;

    use super::*;

    const NOW: i64 = 1_790_000_000;

    fn credential(
        session: &str,
        expires_in: i64,
        groups: &[&str],
        is_workload: bool,
        key: &str,
    ) -> GatewayCredential {
        let id = "a".repeat(26);
        let marker = Marker {
            session: &format!("{id}-{}", session.repeat(26)),
            login_time: NOW,
            not_after: NOW + expires_in,
            tag: &id,
        };
        let credential = json!({
            "provider": "https://idp.test", "username": "deploy", "uid": "", "groups": groups, "marker": marker.to_string(),
            "credentialId": "", "bound": true, "isWorkload": is_workload, "key": key,
        });
        serde_json::from_value(credential).unwrap()
    }

    #[test]
    fn orders_credentials_by_issue_time() {
        let issued_credential = |seconds_ago: i64, expires_in, groups| {
            let mut credential = credential("b", expires_in, groups, false, "");
            credential.issued = Some(NOW - seconds_ago);
            credential
        };
        let long_lived = issued_credential(60, 3600, &["dev"]);
        assert!(has_lost_permissions(&long_lived, &issued_credential(0, 600, &[])));
        assert!(!has_lost_permissions(
            &issued_credential(0, 600, &["dev", "new"]),
            &long_lived
        ));
    }

    #[test]
    fn lost_group_affects_only_the_same_user_or_job() {
        // The two credentials have different sessions, because each workload certificate has its own.
        for (is_workload, key, has_lost) in [
            (false, "old", true),
            (false, "new", true),
            (true, "old", true),
            (true, "new", false),
        ] {
            let old = credential("b", 600, &["build", "production"], is_workload, "old");
            let new = credential("c", 700, &["build"], is_workload, key);
            assert_eq!(has_lost_permissions(&old, &new), has_lost, "{is_workload} {key}");
        }
    }

    #[test]
    fn only_newer_reduced_credential_closes_streams() {
        let old = credential("b", 600, &["dev"], false, "");
        for (session, expires_in, name, groups, has_lost) in [
            ("b", 700, "renamed", &["dev"][..], true),
            ("c", 700, "other-account", &[], false),
            ("b", 700, "deploy", &["dev", "new"], false),
            ("b", 600, "deploy", &[], false),
        ] {
            let mut new = credential(session, expires_in, groups, false, "");
            new.username = name.into();
            assert_eq!(has_lost_permissions(&old, &new), has_lost, "{new:?}");
        }
        let [mut old, mut new] = [old, credential("b", 700, &[], false, "")];
        (old.issued, new.issued) = (Some(NOW), Some(NOW));
        assert!(
            !has_lost_permissions(&old, &new),
            "neither credential is known to be newer"
        );
    }

    #[test]
    fn compares_browser_credentials_only_with_each_other() {
        let in_browser = |mut credential: GatewayCredential| {
            let scope = json!({"purpose": {"browser": "web"}, "session": credential.session_id()});
            credential.scope = serde_json::from_value(scope).unwrap();
            credential
        };
        let old = in_browser(credential("b", 600, &["dev"], false, ""));
        let new = credential("b", 700, &[], false, "");
        assert!(
            !has_lost_permissions(&old, &new),
            "the identity provider may report different groups for the plugin's OIDC client"
        );
        assert!(has_lost_permissions(&old, &in_browser(new)));
    }

    #[test]
    fn reauthorizes_each_credential_once() {
        let (streams, checked_ids) = (
            Streams::new(Some(Duration::from_secs(60))),
            Mutex::new(Vec::new()),
        );
        let pending_rejections = ["a", "b", "a", "b"].map(|id| {
            let mut credential = credential("b", 600, &[], false, "");
            credential.credential_id = id.into();
            streams
                .add(Arc::new(credential), CancelHandle::default(), None, NOW)
                .ok()
                .unwrap()
                .1
        });
        streams.reauthorize(NOW + 59, |credential| {
            lock(&checked_ids).push(credential.credential_id.clone());
            (credential.credential_id == "a")
                .then_some(())
                .ok_or_else(Rejection::connection_limit)
        });
        assert_eq!(*lock(&checked_ids), ["a", "b"]);
        let has_ended = pending_rejections
            .map(|pending_rejection| pending_rejection.rejection().now_or_never().is_some());
        assert_eq!(has_ended, [false, true, false, true]);
    }

    #[test]
    fn limits_open_connections_per_user() {
        let (streams, alice) = (Streams::new(None), credential("b", 600, &[], false, ""));
        let mut bob = alice.clone();
        bob.marker = bob.marker.replacen("aaaa", "bbbb", 1);
        let connections: Vec<_> = (0..MAX_OPEN_PER_USER)
            .map(|_| streams.count_connection(&alice))
            .collect();
        streams.reauthorize(NOW, |_| Ok(()));
        assert!(streams.count_connection(&alice).is_err() && streams.count_connection(&bob).is_ok());
        drop(connections);
        streams.reauthorize(NOW, |_| Ok(()));
        assert!(lock(&streams.connections_by_user).is_empty());
    }

    #[test]
    fn sends_no_rejection_after_response() {
        let (streams, credential) = (Streams::new(None), Arc::new(credential("b", 600, &[], false, "")));
        let (stream, pending_rejection) = streams
            .add(credential, CancelHandle::default(), None, NOW)
            .ok()
            .unwrap();
        stream.mark_responded();
        streams.reauthorize(NOW, |_| Err(Rejection::connection_limit()));
        assert_eq!(pending_rejection.rejection().now_or_never(), None);
    }
}

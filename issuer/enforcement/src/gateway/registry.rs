//! Tracks open requests and closes them when their user loses access. The API server authorizes a
//! request only when it starts. [`ending`] decides how a closed request ends.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use axum::extract::Request;
use axum::http::HeaderMap;
use gatepass_core::cluster::Cluster;
use gatepass_core::flows::credential::{AccessDenied, GatewayCredential, Origin};
use gatepass_core::timestamp::Timestamp;
use gatepass_transport::memory::{self, MemoryUse, Stopwatch};
use gatepass_transport::server::{ConnectionHandle, UserSlot};
use gatepass_transport::sync::lock;
use gatepass_transport::upload::{Upload, is_small};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::ending::{self, Action, CloseReason, Stage};
use super::headers;
use super::rejection::Rejection;
use super::settings::{Recording, ShellRecording};
use crate::activity::OpenPaths;

/// Maximum number of open requests per user. The same limit applies to a user's connections. An IDE
/// keeps about a hundred requests open.
const MAX_OPEN_PER_USER: usize = 1000;
/// How long the client of a closed request may take to read the reason. With two intervals of
/// reauthorization, this must stay below the two seconds in which a revocation takes effect.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// All open requests, by user.
pub(super) struct Registry {
    /// The maximum time that a request may stay open.
    max_age: Duration,
    users: Mutex<HashMap<String, Arc<User>>>,
}

#[derive(Default)]
struct User {
    /// A request is closed only under this lock, because once it is removed, its connection may
    /// serve another user.
    groups: Mutex<Vec<RequestGroup>>,
    /// See [`Registration::identity_headers`].
    identity_headers: Mutex<Option<(Arc<GatewayCredential>, HeaderMap)>>,
    direct_connections: Counter,
    /// The connections of TLS-terminating proxies have a separate limit, so that idle ones never
    /// lock a user out.
    shared_connections: Counter,
}

/// A user's open requests with one credential, which is authorized once for all of them.
/// Authorizing a user with many groups is slow, and an IDE opens many watches with the same
/// credential.
struct RequestGroup {
    credential: Arc<GatewayCredential>,
    requests: Vec<Arc<Registration>>,
}

/// Counts the slots that a user's connections hold.
#[derive(Default)]
struct Counter(UserSlot);

/// An open request of any kind, not only a long-running one.
pub(super) struct Registration {
    pub(super) credential: Arc<GatewayCredential>,
    user: Arc<User>,
    connection: ConnectionHandle,
    /// The decoded path if the request is long-running: a watch, a followed log, a shell or a
    /// forwarded port.
    pub(super) stream_path: Option<String>,
    /// Set if the request is a shell.
    recording: OnceLock<ShellRecording>,
    /// Whether the request is an established shell or port forward.
    is_pod_tunnel: AtomicBool,
    opened_at: Timestamp,
    /// The latest expiry of a renewal that applies to this request, in Unix seconds, or 0.
    renewed_until: AtomicI64,
    state: Mutex<State>,
    /// Why and when the request was closed.
    closed: OnceLock<(CloseReason, Instant)>,
    /// See [`Self::until_closed`].
    closing: Notify,
    /// See [`Self::time_upload`].
    upload: OnceLock<Upload>,
    /// Runs while the client does not take the next chunk of the response.
    pub(super) response_wait: Stopwatch,
}

struct State {
    stage: Stage,
    /// Notifies the request's handler, in [`Stage::AwaitingResponse`].
    denial_sender: Option<oneshot::Sender<AccessDenied>>,
    /// The renewal that keeps this request open for the longest time.
    sustained_by: Option<Arc<GatewayCredential>>,
}

/// Receives the denial of a request to which the API server has not yet responded. It fails once
/// the API server responds.
type PendingDenial = oneshot::Receiver<AccessDenied>;

impl Registry {
    pub(super) fn new(max_age: Option<Duration>) -> Self {
        Self {
            max_age: max_age.unwrap_or(Duration::MAX),
            users: Mutex::default(),
        }
    }

    /// Counts a connection against the user's limit until the returned value is dropped. Idle
    /// connections count too.
    pub(super) fn count_connection(
        &self,
        credential: &GatewayCredential,
    ) -> Result<UserSlot, Rejection> {
        let slot = self.user(credential).direct_connections.take_slot();
        slot.ok_or_else(Rejection::user_limit)
    }

    pub(super) fn count_shared_connection(
        &self,
        credential: &GatewayCredential,
    ) -> Option<UserSlot> {
        self.user(credential).shared_connections.take_slot()
    }

    /// Registers a request, and closes the user's requests whose older credential has another
    /// username or a group that this one lacks.
    pub(super) fn add(
        &self,
        credential: Arc<GatewayCredential>,
        connection: ConnectionHandle,
        stream_path: Option<String>,
        now: Timestamp,
    ) -> Result<(Arc<Registration>, PendingDenial), Rejection> {
        let (sender, receiver) = oneshot::channel();
        let user = self.user(&credential);
        let mut groups = lock(&user.groups);
        if groups
            .iter()
            .map(|group| group.requests.len())
            .sum::<usize>()
            >= MAX_OPEN_PER_USER
        {
            return Err(Rejection::user_limit());
        }

        for group in groups.iter() {
            if group.credential.has_lost_permissions(&credential) {
                group.close(&AccessDenied::LostPermissions);
            }
        }

        let index = groups
            .iter()
            .position(|group| group.has_credential(&credential));
        let index = index.unwrap_or_else(|| {
            let requests = Vec::new();
            groups.push(RequestGroup {
                credential,
                requests,
            });
            groups.len() - 1
        });

        let registration = Arc::new(Registration {
            credential: Arc::clone(&groups[index].credential),
            user: Arc::clone(&user),
            connection,
            stream_path,
            recording: OnceLock::new(),
            is_pod_tunnel: AtomicBool::new(false),
            opened_at: now,
            renewed_until: AtomicI64::new(0),
            state: Mutex::new(State {
                stage: Stage::AwaitingResponse,
                denial_sender: Some(sender),
                sustained_by: None,
            }),
            closed: OnceLock::new(),
            closing: Notify::new(),
            upload: OnceLock::new(),
            response_wait: Stopwatch::default(),
        });
        groups[index].requests.push(Arc::clone(&registration));
        Ok((registration, receiver))
    }

    /// Applies a verified renewal to the user's requests, and returns the number that it keeps
    /// open.
    pub(super) fn renew(
        &self,
        renewal: &GatewayCredential,
        earlier_session: Option<&str>,
    ) -> usize {
        let user = self.user(renewal);
        let shared = Arc::new(renewal.clone());
        let mut count = 0;
        for group in lock(&user.groups).iter() {
            if let Some(until) = group.credential.renewed_until(renewal, earlier_session) {
                count += group.requests.len();
                for request in &group.requests {
                    request.sustain(&shared, until);
                }
            } else if group.credential.has_lost_permissions(renewal) {
                group.close(&AccessDenied::LostPermissions);
            }
        }
        count
    }

    /// Closes the requests whose session has not renewed in time, or not since the rules changed.
    pub(super) fn close_unrenewed(&self, cluster: &Cluster, now: Timestamp) {
        for user in self.active_users() {
            for request in lock(&user.groups).iter().flat_map(|group| &group.requests) {
                if let Err(denied) = request.check_renewed(cluster, now) {
                    request.close(CloseReason::Denied(denied));
                }
            }
        }
    }

    /// Closes the requests whose latest renewal `check` denies.
    pub(super) fn recheck_renewals(
        &self,
        check: impl Fn(&GatewayCredential) -> Result<(), AccessDenied>,
    ) {
        for user in self.active_users() {
            // Many requests share a renewal, and checking a user with many groups is slow.
            let mut last_allowed = None;
            for request in lock(&user.groups).iter().flat_map(|group| &group.requests) {
                let Some(renewal) = lock(&request.state).sustained_by.clone() else {
                    continue;
                };
                if last_allowed
                    .as_ref()
                    .is_some_and(|it| Arc::ptr_eq(it, &renewal))
                {
                    continue;
                }

                match check(&renewal) {
                    Ok(()) => last_allowed = Some(renewal),
                    Err(denied) => request.close(CloseReason::Denied(denied)),
                }
            }
        }
    }

    /// Closes the shells that are not recorded as the current settings require.
    pub(super) fn close_misrecorded(&self, current: Option<&Recording>) {
        for user in self.active_users() {
            for request in lock(&user.groups).iter().flat_map(|group| &group.requests) {
                if let Some(recording) = request.recording.get()
                    && let Err(denied) = recording.check(current, &request.credential)
                {
                    request.close(CloseReason::Denied(denied));
                }
            }
        }
    }

    /// Calls `visit` with each request whose renewal is late, and the provider that it needs.
    pub(super) fn for_each_late(&self, now: Timestamp, mut visit: impl FnMut(&Registration, &str)) {
        for user in self.active_users() {
            for request in lock(&user.groups).iter().flat_map(|group| &group.requests) {
                let renewed_until = request.renewed_until();
                if let Some(provider) = request.credential.awaited_provider(renewed_until, now) {
                    visit(request, provider);
                }
            }
        }
    }

    pub(super) fn open_paths(&self) -> OpenPaths {
        let mut paths = OpenPaths::new();
        for user in self.active_users() {
            for request in lock(&user.groups).iter().flat_map(|group| &group.requests) {
                let session = request.credential.session_id().to_owned();
                paths
                    .entry(session)
                    .or_default()
                    .extend(request.stream_path.clone());
            }
        }
        paths
    }

    /// Closes requests whose credential `authorize` denies, and those that exceed the maximum age.
    pub(super) fn reauthorize(
        &self,
        now: Timestamp,
        authorize: impl Fn(&GatewayCredential) -> Result<(), AccessDenied>,
    ) {
        for user in self.active_users() {
            for group in lock(&user.groups).iter() {
                let outcome = authorize(&group.credential);
                for request in &group.requests {
                    if let Some(reason) = request.overdue_reason() {
                        request.abort(reason);
                        continue;
                    }

                    match &outcome {
                        Err(denied) => request.close(CloseReason::Denied(denied.clone())),
                        Ok(()) if now.since(request.opened_at) >= self.max_age => {
                            request.close(CloseReason::Denied(AccessDenied::OpenTooLong))
                        }
                        Ok(()) => request.connection.usage().mark_used(),
                    }
                }
            }
        }
    }

    /// While memory is short, closes the requests that have stalled for the longest time.
    pub(super) fn shed_stalled(&self, memory_use: MemoryUse) {
        let now = Instant::now();
        let mut stalls = Vec::new();
        for user in self.active_users() {
            for request in lock(&user.groups).iter().flat_map(|group| &group.requests) {
                let stall = request.stall(now);
                if !stall.is_zero() && request.close_reason().is_none() {
                    stalls.push((stall, Arc::clone(request)));
                }
            }
        }

        let Some(shedding) = memory::choose(stalls, memory_use) else {
            return;
        };
        for request in shedding.stalled {
            let groups = lock(&request.user.groups);
            let mut open_requests = groups.iter().flat_map(|group| &group.requests);
            if open_requests.any(|open| Arc::ptr_eq(open, &request)) {
                let is_socket_blocked =
                    request.connection.blocked_time(now) >= shedding.tolerated_stall;
                request.close(CloseReason::Stalled { is_socket_blocked });
            }
        }
    }

    /// Tells the users of shells that the replica stops. Returns whether there were any.
    pub(super) fn close_shells(&self) -> bool {
        let mut has_shells = false;
        for user in self.active_users() {
            for request in lock(&user.groups).iter().flat_map(|group| &group.requests) {
                let is_shell = lock(&request.state).stage == Stage::Shell;
                if is_shell {
                    request.close(CloseReason::Shutdown);
                }
                has_shells |= is_shell;
            }
        }
        has_shells
    }

    /// Closes every request but the shells and port forwards that depend on renewals.
    pub(super) fn close_for_drain(&self) {
        for user in self.active_users() {
            for request in lock(&user.groups).iter().flat_map(|group| &group.requests) {
                let is_pod_tunnel = request.is_pod_tunnel.load(Ordering::Relaxed);
                if !is_pod_tunnel || !request.credential.depends_on_renewals() {
                    request.close(CloseReason::Shutdown);
                }
            }
        }
    }

    /// A user is the same across logins. Each break-glass certificate counts as a separate user.
    fn user(&self, credential: &GatewayCredential) -> Arc<User> {
        let id = match credential.origin() {
            Origin::Login(login) => &login.subject_id,
            Origin::Emergency(_) => credential.credential_id(),
        };
        let mut users = lock(&self.users);
        match users.get(id) {
            Some(user) => Arc::clone(user),
            None => Arc::clone(users.entry(id.to_owned()).or_default()),
        }
    }

    /// Forgets the users who have no request or connection, and returns the others.
    fn active_users(&self) -> Vec<Arc<User>> {
        let mut users = lock(&self.users);
        users.retain(|_, user| {
            Arc::strong_count(user) > 1
                || user.direct_connections.count() + user.shared_connections.count() > 0
        });
        users.values().cloned().collect()
    }
}

impl RequestGroup {
    /// Compares the ID first only to save time. It does not identify a credential: a certificate
    /// and its tokens share one ID, and an attacker with a stolen key can copy any ID into a token.
    fn has_credential(&self, credential: &Arc<GatewayCredential>) -> bool {
        self.credential.credential_id() == credential.credential_id()
            && self.credential == *credential
    }

    fn close(&self, denied: &AccessDenied) {
        for request in &self.requests {
            request.close(CloseReason::Denied(denied.clone()));
        }
    }
}

impl Counter {
    fn count(&self) -> usize {
        self.0.count_others()
    }

    fn take_slot(&self) -> Option<UserSlot> {
        let slot = self.0.clone();
        (self.count() <= MAX_OPEN_PER_USER).then_some(slot)
    }
}

impl Registration {
    fn renewed_until(&self) -> Timestamp {
        Timestamp::from_unix(self.renewed_until.load(Ordering::Relaxed))
    }

    fn check_renewed(&self, cluster: &Cluster, now: Timestamp) -> Result<(), AccessDenied> {
        if cluster.requires_renewal {
            let (until, grace) = (self.renewed_until(), cluster.lifetimes.grace);
            self.credential.check_renewed(until, grace, now)?;
        }

        let state = lock(&self.state);
        let latest = state.sustained_by.as_ref().unwrap_or(&self.credential);
        cluster.check_rule_changes(latest, now)
    }

    /// Applies a renewal that expires at `until`. An older token sustains nothing, so its revocation
    /// must not close the request.
    fn sustain(&self, renewal: &Arc<GatewayCredential>, until: Timestamp) {
        let own_expiry = self.credential.login().map(|login| login.not_after);
        if Some(until) >= own_expiry && until >= self.renewed_until() {
            lock(&self.state).sustained_by = Some(Arc::clone(renewal));
        }
        self.renew_until(until);
    }

    /// Makes the grace period start no earlier than `time`.
    pub(super) fn renew_until(&self, time: Timestamp) {
        self.renewed_until
            .fetch_max(time.to_unix(), Ordering::Relaxed);
    }

    /// The headers that impersonate the user. They are cached for the user's latest credential, and
    /// not for each connection, because they can list a thousand groups.
    pub(super) fn identity_headers(&self) -> Result<HeaderMap, Rejection> {
        let mut cache = lock(&self.user.identity_headers);
        if let Some((credential, headers)) = &*cache
            && *credential == self.credential
        {
            return Ok(headers.clone());
        }
        let headers = headers::for_user(&self.credential)?;
        *cache = Some((Arc::clone(&self.credential), headers.clone()));
        Ok(headers)
    }

    /// Counts the request as stalled while the API server does not take the next chunk of its body.
    pub(super) fn time_upload(&self, request: &mut Request) {
        if !is_small(request.body()) {
            self.upload.get_or_init(|| Upload::of(request));
        }
    }

    /// Notes that the request is a shell, so that a reload can change what its recording requires.
    pub(super) fn mark_shell(&self, recording: ShellRecording) {
        self.recording.get_or_init(|| recording);
    }

    pub(super) fn mark_pod_tunnel(&self) {
        self.is_pod_tunnel.store(true, Ordering::Relaxed);
    }

    /// Records that the API server has responded. From now on, the request can be stopped only by
    /// aborting it.
    pub(super) fn mark_responded(&self) {
        let mut state = lock(&self.state);
        state.denial_sender = None;
        if state.stage == Stage::AwaitingResponse {
            state.stage = Stage::Relaying;
            return;
        }
        drop(state);

        // A denial was sent just as the response arrived, and the handler will not receive it.
        if let Some(reason) = self.close_reason() {
            self.close(reason.clone());
        }
    }

    pub(super) fn remove(self: &Arc<Self>) {
        lock(&self.user.groups).retain_mut(|group| {
            group.requests.retain(|other| !Arc::ptr_eq(other, self));
            !group.requests.is_empty()
        });

        // The request may have been shed together with another one on its connection.
        if self.connection.is_reset() {
            let reason = CloseReason::Stalled {
                is_socket_blocked: true,
            };
            self.closed.get_or_init(|| (reason, Instant::now()));
        }
    }

    /// How long the request has made no progress although data is waiting.
    fn stall(&self, now: Instant) -> Duration {
        let response_wait = self.response_wait.elapsed(now);
        let response_stall = self.connection.response_stall(response_wait, now);
        let upload_stall = self.upload.get().map(|upload| upload.stall(now));
        response_stall.max(upload_stall.unwrap_or_default())
    }

    /// Why the gateway has closed the request, if it has. The reason is set before the request is
    /// cancelled.
    pub(super) fn close_reason(&self) -> Option<&CloseReason> {
        self.closed.get().map(|(reason, _)| reason)
    }

    /// Enters `stage`, and waits until the gateway wants the caller to end the request. The caller
    /// has [`CLOSE_TIMEOUT`] to do so.
    pub(super) async fn until_closed(&self, stage: Stage) {
        lock(&self.state).stage = stage;
        self.closing.notified().await;
    }

    /// Why the request was closed, if it should have ended by now.
    fn overdue_reason(&self) -> Option<&CloseReason> {
        let (reason, time) = self.closed.get()?;
        (time.elapsed() >= CLOSE_TIMEOUT).then_some(reason)
    }

    fn close(&self, reason: CloseReason) {
        self.closed.get_or_init(|| (reason.clone(), Instant::now()));
        self.end(&mut lock(&self.state), &reason);
    }

    /// Closes a request that has not ended itself.
    fn abort(&self, reason: &CloseReason) {
        let mut state = lock(&self.state);
        state.stage = Stage::Overdue;
        self.end(&mut state, reason);
    }

    fn end(&self, state: &mut State, reason: &CloseReason) {
        match ending::action(state.stage, reason) {
            Action::Reject => {
                state.stage = Stage::Overdue;
                let is_sent = match (state.denial_sender.take(), reason) {
                    (Some(sender), CloseReason::Denied(denied)) => {
                        sender.send(denied.clone()).is_ok()
                    }
                    _ => false,
                };
                if !is_sent {
                    self.end(state, reason);
                }
            }
            Action::Explain | Action::EndCleanly => self.closing.notify_one(),
            Action::CancelRequest => self.connection.cancel_request(),
            Action::CancelConnection => self.connection.cancel(),
            Action::ResetRequest => self.connection.reset_request(),
            Action::ResetConnection => self.connection.reset(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gateway::tests::{ALICE, NOW, alice, credential};

    fn add(
        registry: &Registry,
        credential: &GatewayCredential,
    ) -> Result<(Arc<Registration>, PendingDenial), Rejection> {
        registry.add(
            Arc::new(credential.clone()),
            ConnectionHandle::default(),
            None,
            NOW,
        )
    }

    #[tokio::test]
    async fn reauthorizes_each_credential_once() {
        let registry = Registry::new(Some(Duration::from_secs(60)));
        let [a, b] = ["a", "b"].map(|id| credential(ALICE, &[], id));
        let pending_denials =
            [&a, &b, &a, &b].map(|credential| add(&registry, credential).unwrap().1);
        let checked_ids = Mutex::new(Vec::new());
        registry.reauthorize(NOW.add_seconds(59), |credential| {
            lock(&checked_ids).push(credential.credential_id().to_owned());
            (credential.credential_id() == "a")
                .then_some(())
                .ok_or(AccessDenied::SessionExpired)
        });
        assert_eq!(*lock(&checked_ids), ["a", "b"]);
        let is_closed = pending_denials.map(|mut denial| denial.try_recv().is_ok());
        assert_eq!(is_closed, [false, true, false, true]);
    }

    #[tokio::test]
    async fn authorizes_same_id_from_another_key_separately() {
        let registry = Registry::new(None);
        let [genuine, forged] = [alice(), alice()];
        let pending_denials =
            [&genuine, &forged].map(|credential| add(&registry, credential).unwrap().1);
        registry.reauthorize(NOW, |credential| {
            (*credential == genuine)
                .then_some(())
                .ok_or(AccessDenied::SessionExpired)
        });
        assert_eq!(
            pending_denials.map(|mut denial| denial.try_recv().is_ok()),
            [false, true]
        );
    }

    #[tokio::test]
    async fn identity_headers_follow_the_credential() {
        let registry = Registry::new(None);
        let [admins, dev] = ["admins", "dev"].map(|group| credential(ALICE, &[group], ""));
        for credential in [&admins, &admins, &dev, &admins] {
            let group = &credential.identity().groups[0];
            let (registration, _) = add(&registry, credential).unwrap();
            assert_eq!(
                registration.identity_headers().unwrap()[headers::GROUP],
                group
            );
        }
    }

    #[tokio::test]
    async fn enforces_stream_age_and_per_user_limits() {
        let registry = Registry::new(Some(Duration::from_secs(60)));
        let alice = alice();
        let (_, mut denial) = add(&registry, &alice).unwrap();
        registry.reauthorize(NOW.add_seconds(60), |_| Ok(()));
        assert_eq!(denial.try_recv().ok(), Some(AccessDenied::OpenTooLong));
        assert!((1..1000).all(|_| add(&registry, &alice).is_ok()));
        assert_eq!(add(&registry, &alice).err(), Some(Rejection::user_limit()));
    }

    #[tokio::test]
    async fn limits_open_connections_per_user() {
        let registry = Registry::new(None);
        let alice = alice();
        let bob = credential(&"b".repeat(26), &[], "");
        let connections: Vec<_> = (0..1000)
            .map(|_| registry.count_connection(&alice).unwrap())
            .collect();
        registry.reauthorize(NOW, |_| Ok(()));
        assert_eq!(
            registry.count_connection(&alice),
            Err(Rejection::user_limit())
        );
        assert!(registry.count_connection(&bob).is_ok());
        drop(connections);
        assert!(registry.count_connection(&alice).is_ok());
        add(&registry, &alice).unwrap().0.remove();
        assert!(registry.active_users().is_empty());
    }

    #[tokio::test]
    async fn sends_no_rejection_after_response() {
        let registry = Registry::new(None);
        let (registration, mut denial) = add(&registry, &alice()).unwrap();
        registration.mark_responded();
        registry.reauthorize(NOW, |_| Err(AccessDenied::SessionExpired));
        assert_eq!(denial.try_recv().ok(), None);
    }
}

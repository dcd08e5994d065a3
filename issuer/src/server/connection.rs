//! The per-connection state that request handlers use.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use futures_util::future::{AbortHandle, BoxFuture};
use gatepass_core::cluster::Cluster;
use gatepass_core::flows::credential::{CredentialError, GatewayCredential};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::proxies::{BodySlot, BodySlots};
use super::tls::ClientCertificate;
use super::{stream_reset, wait_for_stop};
use crate::sync::lock;

/// Maximum number of requests per connection that may wait for an earlier body to be read.
const MAX_WAITING_BODIES: usize = 4;

/// A request's connection, stored in its extensions. Handlers use it to keep the connection open or
/// to take it over.
#[derive(Clone)]
pub struct Connection {
    state: Arc<ConnectionState>,
    cancel_handle: CancelHandle,
    /// The request's client and the listener's body limits, if the connection is
    /// [shared](Self::is_shared).
    proxied: Option<(IpAddr, BodySlots)>,
}

/// Allows a request to read its body into memory.
pub enum BodyPermit<'a> {
    Connection {
        _guard: tokio::sync::MutexGuard<'a, ()>,
    },
    Client {
        _slot: BodySlot,
    },
}

/// The configuration that a credential was verified with, its token (`None` for a client
/// certificate alone), and the verified credential.
type CachedCredential = (Weak<Cluster>, Option<String>, Arc<GatewayCredential>);

struct ConnectionState {
    certificate: Option<ClientCertificate>,
    /// See [`Connection::credential`].
    credential: Mutex<Option<CachedCredential>>,
    /// See [`Connection::take_credential_change`].
    is_credential_changed: AtomicBool,
    /// The connection's slot in the listener's or the gateway's connection limit.
    slot: Mutex<Option<OwnedSemaphorePermit>>,
    /// See [`Connection::hold_window_slot`].
    window_slot: Mutex<Option<OwnedSemaphorePermit>>,
    /// A clone of the counter of the user's connections. `None` if the user had no free slot.
    user_slot: Mutex<Option<Arc<()>>>,
    tunnel: Mutex<Option<BoxFuture<'static, ()>>>,
    /// Held while a request body is read into memory.
    body_lock: tokio::sync::Mutex<()>,
    /// Limits the number of requests that wait for `body_lock`.
    body_queue: Semaphore,
}

/// Keeps a connection alive or closes it. The handle does not own the connection: a connection owns
/// its tunnel, which holds a handle, so ownership would create a reference cycle.
#[derive(Clone, Default)]
pub struct CancelHandle {
    is_authenticated: Arc<AtomicBool>,
    uses: Arc<AtomicU64>,
    cancel: watch::Sender<bool>,
    /// The HTTP/2 stream of the request that the handle came from.
    stream: Option<AbortHandle>,
    is_shared: bool,
}

impl CancelHandle {
    /// Records activity, which postpones the idle timeout.
    pub fn mark_used(&self) {
        self.uses.fetch_add(1, Ordering::Relaxed);
    }

    /// Closes the connection immediately, aborting all requests on it. Ending only the response
    /// would not affect a client that has stopped reading. If the connection is
    /// [shared](Connection::is_shared), this aborts only the request that the handle came from.
    pub fn cancel(&self) {
        if self.is_shared {
            return self.cancel_request();
        }
        self.cancel.send_replace(true);
    }

    /// Aborts only the request that the handle came from. Over HTTP/1.1, this closes the connection.
    pub fn cancel_request(&self) {
        if let Some(stream) = &self.stream {
            return stream.abort();
        }
        self.cancel.send_replace(true);
    }

    #[cfg(test)]
    pub(crate) fn is_cancelled(&self) -> bool {
        *self.cancel.borrow()
    }

    /// Whether [`Connection::mark_authenticated`] was called.
    pub fn is_authenticated(&self) -> bool {
        self.is_authenticated.load(Ordering::Acquire)
    }

    /// Whether the connection is still open and has not authenticated.
    pub(super) fn is_evictable(&self) -> bool {
        // After the connection closes, the handle in the eviction queue is the only one left.
        Arc::strong_count(&self.uses) > 1 && !self.is_authenticated()
    }

    pub(super) fn is_unused(&self) -> bool {
        self.uses.load(Ordering::Relaxed) == 0
    }

    pub(super) async fn cancelled(&self) {
        wait_for_stop(self.cancel.subscribe()).await;
    }

    /// Waits until the connection has been unused for a whole timeout period.
    pub(super) async fn until_idle(&self, timeout: impl Fn() -> Duration) {
        let mut previous_uses = 0;
        loop {
            tokio::time::sleep(timeout()).await;
            let uses = self.uses.load(Ordering::Relaxed);
            if std::mem::replace(&mut previous_uses, uses) == uses {
                return;
            }
        }
    }
}

impl Connection {
    pub(crate) fn new(
        certificate: Option<ClientCertificate>,
        slot: Option<OwnedSemaphorePermit>,
        cancel_handle: CancelHandle,
    ) -> Self {
        let state = Arc::new(ConnectionState {
            certificate,
            credential: Mutex::default(),
            is_credential_changed: AtomicBool::new(false),
            slot: Mutex::new(slot),
            window_slot: Mutex::default(),
            user_slot: Mutex::new(Some(Arc::default())),
            tunnel: Mutex::default(),
            body_lock: tokio::sync::Mutex::default(),
            body_queue: Semaphore::new(MAX_WAITING_BODIES),
        });
        Self {
            state,
            cancel_handle,
            proxied: None,
        }
    }

    #[cfg(test)]
    pub(crate) fn shared() -> Self {
        Self::new(None, None, CancelHandle::default())
            .for_proxied_request([127, 0, 0, 1].into(), BodySlots::default())
    }

    /// Returns the connection state for one request. Must be called in the request's own task.
    pub(super) fn for_request(&self) -> Self {
        let mut connection = self.clone();
        connection.cancel_handle.stream = stream_reset::reset_handle();
        connection
    }

    /// Marks a request as one from a TLS-terminating proxy.
    pub(super) fn for_proxied_request(mut self, client: IpAddr, body_slots: BodySlots) -> Self {
        self.cancel_handle.is_shared = true;
        self.proxied = Some((client, body_slots));
        self
    }

    /// Whether the peer is a TLS-terminating proxy, which sends many users' requests over one
    /// connection. Such a connection has no client certificate.
    pub fn is_shared(&self) -> bool {
        self.proxied.is_some()
    }

    /// Returns the ID (`gatepass_core::token::ids::key_id`) of the key that the client proved
    /// possession of in the handshake.
    pub fn key_id(&self) -> Option<&str> {
        Some(&self.state.certificate.as_ref()?.key_id)
    }

    /// Verifies a token, or the client certificate if there is no token. The last result is cached
    /// until the configuration in `cluster` is replaced, so consecutive requests with the same
    /// credential share one verification and one copy.
    pub fn credential(
        &self,
        cluster: &Arc<Cluster>,
        token: Option<&str>,
    ) -> Result<Arc<GatewayCredential>, CredentialError> {
        let mut cache = lock(&self.state.credential);
        if let Some((cached_cluster, cached_token, credential)) = &*cache
            && cached_cluster.as_ptr() == Arc::as_ptr(cluster)
            && is_same_token(cached_token.as_deref(), token)
        {
            return Ok(Arc::clone(credential));
        }

        let credential = Arc::new(match (token, &self.state.certificate) {
            (Some(token), _) => cluster.authenticate_token(token)?,
            (None, Some(certificate)) => cluster.authenticate_certificate(&certificate.der)?,
            (None, None) => return Err(CredentialError::Missing),
        });

        *cache = Some((
            Arc::downgrade(cluster),
            token.map(str::to_owned),
            Arc::clone(&credential),
        ));
        self.state
            .is_credential_changed
            .store(true, Ordering::Relaxed);
        Ok(credential)
    }

    /// Whether [`Self::credential`] has verified a credential since the last call.
    pub(crate) fn take_credential_change(&self) -> bool {
        self.state
            .is_credential_changed
            .swap(false, Ordering::Relaxed)
    }

    pub fn cancel_handle(&self) -> &CancelHandle {
        &self.cancel_handle
    }

    /// Holds a permit for wide flow-control windows until the connection authenticates or closes.
    pub(super) fn hold_window_slot(&self, slot: OwnedSemaphorePermit) {
        *lock(&self.state.window_slot) = Some(slot);
    }

    /// Exempts the connection from the maximum age, so it stays open while it is
    /// [used](CancelHandle::mark_used). Releases its slot in the listener's connection limit.
    /// Instead, it holds `slot` in the gateway's limit and `user_slot` in the user's limit.
    pub fn mark_authenticated(&self, slot: OwnedSemaphorePermit, user_slot: Arc<()>) {
        *lock(&self.state.slot) = Some(slot);
        *lock(&self.state.window_slot) = None;
        *lock(&self.state.user_slot) = Some(user_slot);
        self.cancel_handle
            .is_authenticated
            .store(true, Ordering::Release);
    }

    /// Counts a shared connection against the limit of the user who sent its latest request. A
    /// proxy cannot reuse an HTTP/1.1 connection until its client has read the response, so one
    /// user could otherwise occupy all of the proxy's connections. Such a connection looks the same
    /// as an idle one, so a user without a free slot is still served, but the connection is closed
    /// after the response.
    pub fn reassign_user_slot(&self, take_slot: impl FnOnce() -> Option<Arc<()>>) {
        let mut user_slot = lock(&self.state.user_slot);
        // Release the previous slot first. It may belong to the same user.
        drop(user_slot.take());
        *user_slot = take_slot();
    }

    /// Whether the connection may stay open after the current response. See
    /// [`Self::reassign_user_slot`].
    pub(crate) fn is_reusable(&self) -> bool {
        lock(&self.state.user_slot).is_some()
    }

    /// Waits for this request's turn to read a body into memory. Returns `None` if too many are
    /// already waiting: HTTP/2 lets a client start a hundred requests, and their headers use memory
    /// too. On a shared connection, this never waits, and returns `None` if too many bodies from
    /// the client's address are being read.
    pub async fn acquire_body_permit(&self) -> Option<BodyPermit<'_>> {
        if let Some((client, slots)) = &self.proxied {
            return slots
                .try_acquire(*client)
                .map(|slot| BodyPermit::Client { _slot: slot });
        }
        let _queue_slot = self.state.body_queue.try_acquire().ok()?;
        Some(BodyPermit::Connection {
            _guard: self.state.body_lock.lock().await,
        })
    }

    /// Runs `tunnel` after the protocol upgrade.
    pub fn set_tunnel(&self, tunnel: BoxFuture<'static, ()>) {
        *self.tunnel() = Some(tunnel);
    }

    pub(super) fn tunnel(&self) -> MutexGuard<'_, Option<BoxFuture<'static, ()>>> {
        lock(&self.state.tunnel)
    }
}

/// Compares in constant time, because behind a proxy the cached token may be another user's.
fn is_same_token(cached_token: Option<&str>, token: Option<&str>) -> bool {
    match (cached_token, token) {
        (Some(cached_token), Some(token)) => {
            verify_slices_are_equal(cached_token.as_bytes(), token.as_bytes()).is_ok()
        }
        (cached_token, token) => cached_token.is_none() && token.is_none(),
    }
}

//! The per-connection state that request handlers use.

use std::any::Any;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::future::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::handle::ConnectionHandle;
use super::proxies::{BodySlot, BodySlots};
use super::stream_reset;
use super::tls::ClientCertificate;
use crate::sync::lock;

/// Maximum number of requests per connection that may wait for an earlier body to be read.
const MAX_WAITING_BODIES: usize = 4;

/// A request's connection, stored in its extensions. Handlers use it to keep the connection open or
/// to take it over.
#[derive(Clone)]
pub struct Connection {
    state: Arc<ConnectionState>,
    handle: ConnectionHandle,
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

struct ConnectionState {
    certificate: Option<ClientCertificate>,
    /// See [`Connection::cache`].
    cache: Mutex<Option<Box<dyn Any + Send>>>,
    /// The connection's slot in the listener's or the gateway's connection limit.
    slot: Mutex<Option<OwnedSemaphorePermit>>,
    /// See [`Connection::hold_window_slot`].
    window_slot: Mutex<Option<OwnedSemaphorePermit>>,
    /// `None` if the user had no free slot.
    user_slot: Mutex<Option<UserSlot>>,
    tunnel: Mutex<Option<BoxFuture<'static, ()>>>,
    /// Held while a request body is read into memory.
    body_lock: tokio::sync::Mutex<()>,
    /// Limits the number of requests that wait for `body_lock`.
    body_queue: Semaphore,
}

/// A connection's place in its user's connection limit. The clones of one slot count against the
/// same limit, and a default slot counts against none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UserSlot(Arc<()>);

impl UserSlot {
    /// The number of other slots in the same limit.
    pub fn count_others(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }
}

impl Connection {
    pub fn new(
        certificate: Option<ClientCertificate>,
        slot: Option<OwnedSemaphorePermit>,
        handle: ConnectionHandle,
    ) -> Self {
        let state = Arc::new(ConnectionState {
            certificate,
            cache: Mutex::default(),
            slot: Mutex::new(slot),
            window_slot: Mutex::default(),
            user_slot: Mutex::new(Some(UserSlot::default())),
            tunnel: Mutex::default(),
            body_lock: tokio::sync::Mutex::default(),
            body_queue: Semaphore::new(MAX_WAITING_BODIES),
        });
        Self {
            state,
            handle,
            proxied: None,
        }
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn shared() -> Self {
        Self::new(None, None, ConnectionHandle::default())
            .for_proxied_request([127, 0, 0, 1].into(), BodySlots::default())
    }

    /// Returns the connection state for one request. Must be called in the request's own task.
    pub(super) fn for_request(&self) -> Self {
        let mut connection = self.clone();
        connection.handle.stream = stream_reset::reset_handle();
        connection
    }

    /// Marks a request as one from a TLS-terminating proxy.
    pub(super) fn for_proxied_request(mut self, client: IpAddr, body_slots: BodySlots) -> Self {
        self.handle.is_shared = true;
        self.proxied = Some((client, body_slots));
        self
    }

    /// Whether the peer is a TLS-terminating proxy, which sends many users' requests over one
    /// connection. Such a connection has no client certificate.
    ///
    /// The connection of a proxy that `listen.terminatingProxy` does not list counts as one user's.
    /// Identities stay separate, but a revocation closes the requests of everyone on that HTTP/2
    /// connection.
    pub fn is_shared(&self) -> bool {
        self.proxied.is_some()
    }

    /// Returns the [ID](gatepass_algorithm::key_id) of the key that the client proved
    /// possession of in the handshake.
    pub fn key_id(&self) -> Option<&str> {
        Some(&self.state.certificate.as_ref()?.key_id)
    }

    /// The client certificate in DER. The handshake proved possession of its key, and nothing else.
    pub fn certificate(&self) -> Option<&[u8]> {
        Some(&self.state.certificate.as_ref()?.der)
    }

    /// A place for one value that the requests of this connection share. The listener never reads
    /// it.
    pub fn cache(&self) -> MutexGuard<'_, Option<Box<dyn Any + Send>>> {
        lock(&self.state.cache)
    }

    pub fn handle(&self) -> &ConnectionHandle {
        &self.handle
    }

    /// Holds a permit for wide flow-control windows until the connection authenticates or closes.
    pub(super) fn hold_window_slot(&self, slot: OwnedSemaphorePermit) {
        *lock(&self.state.window_slot) = Some(slot);
    }

    /// Exempts the connection from the maximum age, so it stays open while it is
    /// [used](super::usage::Usage::mark_used). Releases its slot in the listener's connection limit.
    /// Instead, it holds `slot` in the gateway's limit and `user_slot` in the user's limit.
    pub fn mark_authenticated(&self, slot: OwnedSemaphorePermit, user_slot: UserSlot) {
        *lock(&self.state.slot) = Some(slot);
        *lock(&self.state.window_slot) = None;
        *lock(&self.state.user_slot) = Some(user_slot);
        self.handle.usage().mark_authenticated();
    }

    /// Counts a shared connection against the limit of the user who sent its latest request. A
    /// proxy cannot reuse an HTTP/1.1 connection until its client has read the response, so one
    /// user could otherwise occupy all of the proxy's connections. Such a connection looks the same
    /// as an idle one, so a user without a free slot is still served, but the connection is closed
    /// after the response.
    pub fn reassign_user_slot(&self, take_slot: impl FnOnce() -> Option<UserSlot>) {
        let mut user_slot = lock(&self.state.user_slot);
        // Release the previous slot first. It may belong to the same user.
        drop(user_slot.take());
        *user_slot = take_slot();
    }

    /// Whether the connection may stay open after the current response. See
    /// [`Self::reassign_user_slot`].
    pub fn is_reusable(&self) -> bool {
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

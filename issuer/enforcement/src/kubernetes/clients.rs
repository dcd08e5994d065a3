//! The clients with which a replica reads and writes Gatepass's objects.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use gatepass_api::revocation::KIND;
use gatepass_transport::api_server::{self, Connections, Endpoint};
use gatepass_transport::sync::lock;
use kube::Config;
use tower::util::rng::{HasherRng, Rng};

use super::resource::ResourceClient;

/// The read timeout for calls that must notice a failed API server quickly. It is longer than any
/// watch, because a watch may have no events.
pub const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The read timeout for all other calls, which may wait for a slow etcd or an admission webhook.
pub(crate) const SLOW_CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of attempts for a write that conflicts with concurrent updates.
pub const MAX_WRITE_ATTEMPTS: usize = 5;

/// Two clients for `Revocation` objects. Clones and the clients for other kinds share their
/// connections.
#[derive(Clone)]
pub struct Clients {
    pub connections: Arc<dyn Connections>,
    /// The client with [`READ_TIMEOUT`], on the connections of the watch on revocations.
    pub quick: ResourceClient,
    /// The client with [`SLOW_CALL_TIMEOUT`].
    pub slow: ResourceClient,
    rng: Arc<Mutex<dyn Rng + Send>>,
}

impl Clients {
    /// Creates the clients without connecting.
    pub fn new(mut config: Config) -> Result<Self, kube::Error> {
        config.connect_timeout = Some(api_server::connect_timeout(&config));
        config.read_timeout = Some(READ_TIMEOUT);

        let endpoint = Endpoint::new(&config)?;
        Ok(Self::with_connections(endpoint, HasherRng::new()))
    }

    pub(super) fn with_connections(
        connections: impl Connections + 'static,
        rng: impl Rng + Send + 'static,
    ) -> Self {
        Self {
            quick: ResourceClient::gatepass(connections.client(), KIND),
            slow: ResourceClient::gatepass(connections.slow_client(SLOW_CALL_TIMEOUT), KIND),
            connections: Arc::new(connections),
            rng: Arc::new(Mutex::new(rng)),
        }
    }

    /// Shortens the delay before a retry by up to half, because all replicas lose the API server at
    /// the same time.
    pub(crate) fn with_jitter(&self, delay: Duration) -> Duration {
        delay.mul_f64(lock(&self.rng).next_f64().midpoint(1.0))
    }
}

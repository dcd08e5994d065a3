//! Resolves the names in `listen.replicas`. While the name servers are slow or down, the replicas
//! are called at their last known addresses.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use gatepass_http::CONNECT_TIMEOUT;
use gatepass_transport::sync::lock;
use tokio::net::lookup_host;
use tokio::time::{Instant, timeout};

/// The minimum interval between the lookups of a name. A new replica is unknown for that long.
const COOLDOWN: Duration = Duration::from_secs(1);
/// How long a call waits for a lookup if it has earlier addresses to fall back on.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
/// After this time without a lookup, the earlier addresses may lack a replica. Name servers in a
/// cluster keep their responses for as long.
const MAX_COMPLETE_AGE: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Resolver {
    names: Mutex<HashMap<String, Arc<Name>>>,
}

#[derive(Default)]
struct Name {
    latest: Mutex<Option<Lookup>>,
    /// Held during a lookup, which occupies a thread and cannot be cancelled.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Clone)]
struct Lookup {
    finished_at: Instant,
    /// The addresses from the latest lookup that succeeded.
    addresses: Vec<SocketAddr>,
    error: Option<String>,
}

impl Resolver {
    /// Returns the addresses, and an error for each name whose addresses may be incomplete.
    pub(super) async fn resolve_all(
        &self,
        names: &[String],
    ) -> (BTreeSet<SocketAddr>, Vec<String>) {
        let results = join_all(names.iter().map(|name| self.resolve(name))).await;

        let mut addresses = BTreeSet::new();
        let mut errors = Vec::new();
        for (name, (resolved, error)) in names.iter().zip(results) {
            addresses.extend(resolved);
            errors.extend(error.map(|error| format!("{name}: {error}")));
        }
        (addresses, errors)
    }

    async fn resolve(&self, text: &str) -> (Vec<SocketAddr>, Option<String>) {
        if let Ok(address) = text.parse() {
            return (vec![address], None);
        }

        let name = Arc::clone(lock(&self.names).entry(text.to_owned()).or_default());
        let text = text.to_owned();
        name.resolve(async move { Ok(lookup_host(text).await?.collect()) })
            .await
    }
}

impl Name {
    async fn resolve(
        self: Arc<Self>,
        lookup: impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static,
    ) -> (Vec<SocketAddr>, Option<String>) {
        if !self.is_cooling_down() {
            let limit = if self.addresses().is_empty() {
                CONNECT_TIMEOUT
            } else {
                REFRESH_TIMEOUT
            };
            // A separate task lets a slow lookup finish for the next call.
            let task = tokio::spawn(Arc::clone(&self).refresh(lookup));
            let _timed_out = timeout(limit, task).await;
        }

        let latest = lock(&self.latest).clone();
        match latest.filter(|latest| latest.finished_at.elapsed() < MAX_COMPLETE_AGE) {
            Some(latest) => (latest.addresses, latest.error),
            None => (self.addresses(), Some("the DNS lookup timed out".into())),
        }
    }

    async fn refresh(self: Arc<Self>, lookup: impl Future<Output = io::Result<Vec<SocketAddr>>>) {
        let Ok(_turn) = timeout(CONNECT_TIMEOUT, self.turn.lock()).await else {
            return;
        };
        if self.is_cooling_down() {
            return;
        }

        let (addresses, error) = match lookup.await {
            Ok(addresses) => (addresses, None),
            Err(error) => (self.addresses(), Some(error.to_string())),
        };
        *lock(&self.latest) = Some(Lookup {
            finished_at: Instant::now(),
            addresses,
            error,
        });
    }

    fn is_cooling_down(&self) -> bool {
        let latest = lock(&self.latest);
        latest
            .as_ref()
            .is_some_and(|latest| latest.finished_at.elapsed() < COOLDOWN)
    }

    fn addresses(&self) -> Vec<SocketAddr> {
        let latest = lock(&self.latest).clone();
        latest.map(|latest| latest.addresses).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::sleep;

    use super::*;

    fn pod(number: u8) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([192, 0, 2, number], 8443))]
    }

    async fn find(number: u8, seconds: u64) -> io::Result<Vec<SocketAddr>> {
        sleep(Duration::from_secs(seconds)).await;
        Ok(pod(number))
    }

    #[tokio::test(start_paused = true)]
    async fn follows_a_new_pod_after_the_cooldown() {
        let name = Arc::new(Name::default());
        assert_eq!(name.clone().resolve(find(1, 0)).await, (pod(1), None));
        assert_eq!(name.clone().resolve(find(2, 0)).await, (pod(1), None));

        sleep(COOLDOWN).await;

        assert_eq!(name.resolve(find(2, 0)).await, (pod(2), None));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_lookup_serves_the_next_call() {
        let name = Arc::new(Name::default());
        assert_eq!(name.clone().resolve(find(1, 10)).await, (pod(1), None));
        sleep(COOLDOWN).await;

        assert_eq!(name.clone().resolve(find(2, 10)).await, (pod(1), None));
        sleep(Duration::from_secs(10)).await;

        assert_eq!(name.resolve(find(2, 10)).await, (pod(2), None));
    }

    #[tokio::test(start_paused = true)]
    async fn reports_a_failed_lookup_and_keeps_the_last_addresses() {
        let name = Arc::new(Name::default());
        name.clone().resolve(find(1, 0)).await;
        sleep(COOLDOWN).await;

        let failure = async { Err(io::Error::other("no name server")) };
        let resolved = name.clone().resolve(failure).await;
        assert_eq!(resolved, (pod(1), Some("no name server".into())));
        sleep(MAX_COMPLETE_AGE).await;

        let start = Instant::now();
        let resolved = name.resolve(pending()).await;
        assert_eq!(resolved, (pod(1), Some("the DNS lookup timed out".into())));
        assert_eq!(start.elapsed(), REFRESH_TIMEOUT);
    }
}

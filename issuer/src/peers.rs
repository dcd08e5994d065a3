//! Calls the other replicas. Every renewal does that, so their addresses and connections are kept
//! for the next call.

mod resolver;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::header::CONTENT_TYPE;
use axum::http::{Request, StatusCode};
use futures_util::future::{join, join_all};
use gatepass_api::Problem;
use gatepass_core::cluster::Replicas;
use gatepass_transport::api_server::{self, ApiServer};
use gatepass_transport::https;
use gatepass_transport::sync::lock;
use http_body_util::BodyExt as _;
use resolver::Resolver;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};
use tower::BoxError;
use tower::util::rng::{HasherRng, Rng as _};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a replica skips an address that has led to itself. An address can move to another
/// machine.
const OWN_ADDRESS_MAX_AGE: Duration = Duration::from_mins(1);

/// A random ID of this process, with which each response to a peer begins. It shows which address
/// is the caller's own, and which addresses lead to the same replica.
pub(crate) static REPLICA_ID: LazyLock<u64> = LazyLock::new(|| HasherRng::new().next_u64());

/// What is known about the replicas of one configuration. A reload starts anew, because it may
/// change their CA.
#[derive(Default)]
pub struct Peers {
    resolver: Resolver,
    /// The addresses that responded to their latest call.
    known: Mutex<HashMap<SocketAddr, Peer>>,
}

#[derive(Clone)]
enum Peer {
    Own { confirmed_at: Instant },
    Other(ApiServer),
}

pub(crate) struct Responses<T> {
    /// By replica ID, without this replica.
    pub(crate) others: BTreeMap<u64, T>,
    /// An error for each name or address of `listen.replicas` that failed.
    pub(crate) missing: Vec<String>,
}

impl Peers {
    /// Sends a request to the other replicas. It may arrive twice, so it must be idempotent.
    pub(crate) async fn call_all<T: DeserializeOwned>(
        &self,
        replicas: &Replicas,
        request: &Request<Bytes>,
    ) -> Responses<T> {
        let ((serving, mut missing), (draining, _)) = join(
            self.resolver.resolve_all(&replicas.addresses),
            self.resolver.resolve_all(&replicas.draining_addresses),
        )
        .await;
        let addresses = &serving | &draining;
        self.forget_all_but(&addresses);

        let calls = addresses
            .iter()
            .map(|address| self.call(*address, replicas, request));
        let outcomes = join_all(calls).await;

        let mut others = BTreeMap::new();
        for (address, outcome) in addresses.iter().zip(outcomes) {
            match outcome {
                Ok(response) => others.extend(response),
                // The replica has probably exited, or has not started yet. On a dead node, it
                // stays listed for good. If it is draining, it misses this renewal, and its streams
                // close unless the client presents the token again, as it normally does.
                Err(_) if !serving.contains(address) => {}
                Err(error) => missing.push(format!("{address}: {}", https::root_cause(&*error))),
            }
        }
        Responses { others, missing }
    }

    fn forget_all_but(&self, addresses: &BTreeSet<SocketAddr>) {
        lock(&self.known).retain(|address, peer| match peer {
            Peer::Own { confirmed_at } => confirmed_at.elapsed() < OWN_ADDRESS_MAX_AGE,
            Peer::Other(_) => addresses.contains(address),
        });
    }

    /// Returns the replica's ID and response, or `None` if the address is this replica's own.
    async fn call<T: DeserializeOwned>(
        &self,
        address: SocketAddr,
        replicas: &Replicas,
        request: &Request<Bytes>,
    ) -> Result<Option<(u64, T)>, BoxError> {
        let known = lock(&self.known).get(&address).cloned();
        let reply = match known {
            Some(Peer::Own { .. }) => return Ok(None),
            Some(Peer::Other(client)) => send(&client, request).await.ok(),
            None => None,
        };

        // A kept connection may have died while it was idle, so only a new one can show that the
        // replica is missing.
        let reply = match reply {
            Some(reply) => reply,
            None => {
                self.send_with_new_client(address, replicas, request)
                    .await?
            }
        };

        let (id, response) = reply.parse()?;
        if id == *REPLICA_ID {
            let confirmed_at = Instant::now();
            lock(&self.known).insert(address, Peer::Own { confirmed_at });
            return Ok(None);
        }
        Ok(Some((id, response)))
    }

    /// The client authenticates the replica by its serving certificate.
    async fn send_with_new_client(
        &self,
        address: SocketAddr,
        replicas: &Replicas,
        request: &Request<Bytes>,
    ) -> Result<Reply, BoxError> {
        lock(&self.known).remove(&address);

        let url = format!("https://{address}");
        let mut config = api_server::anonymous_config(&url, replicas.ca.as_deref())?;
        config.tls_server_name = Some(replicas.server_name.clone());
        let client = ApiServer::new(&config)?;

        let reply = send(&client, request).await?;
        lock(&self.known).insert(address, Peer::Other(client));
        Ok(reply)
    }
}

/// A request for [`Peers::call_all`] with a JSON body.
pub(crate) fn post(path: &'static str, body: &impl Serialize) -> Request<Bytes> {
    let body = serde_json::to_vec(body).expect("a request is plain JSON");
    let request = Request::post(path).header(CONTENT_TYPE, "application/json");
    request.body(body.into()).expect("the request is valid")
}

struct Reply {
    status: StatusCode,
    body: Bytes,
}

impl Reply {
    fn parse<T: DeserializeOwned>(&self) -> Result<(u64, T), BoxError> {
        if self.status.is_success() {
            return Ok(serde_json::from_slice(&self.body)?);
        }

        let status = self.status.as_u16();
        Err(match serde_json::from_slice::<Problem>(&self.body) {
            Ok(problem) => format!("HTTP status {status}: {}", problem.detail).into(),
            Err(_) => format!("HTTP status {status}").into(),
        })
    }
}

async fn send(client: &ApiServer, request: &Request<Bytes>) -> Result<Reply, BoxError> {
    let exchange = async {
        let response = client.send(request.clone().map(Body::from)).await?;
        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        Ok::<_, BoxError>(Reply { status, body })
    };
    timeout(REQUEST_TIMEOUT, exchange).await?
}

#[cfg(test)]
mod tests;

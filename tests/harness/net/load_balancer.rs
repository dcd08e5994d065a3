//! A TCP load balancer in front of the issuer's replicas. It also counts connections.

use std::io;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use tokio::net::{TcpSocket, TcpStream};

use crate::net::http::runtime;
use crate::net::server::listen;

/// The source address of client connections to an ingress. It differs from the ingress's own
/// address, so that a test can check which of the two an audit record contains.
pub const CLIENT_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 9);

/// Forwards connections unchanged and counts them, so that a test can assert that no network
/// request was made.
///
/// Connections are distributed round-robin, like a Kubernetes Service. A replica that refuses a
/// connection is skipped, like a terminating pod that has been removed from the Service's
/// endpoints. An accepted connection stays with its replica.
pub struct LoadBalancer {
    /// The port on which the load balancer listens.
    pub port: u16,
    connections: Arc<AtomicU64>,
    upstreams: Arc<Mutex<Vec<u16>>>,
    ingress_port: Arc<OnceLock<u16>>,
}

/// Connects to a loopback port from [`CLIENT_ADDRESS`].
pub async fn connect_as_client(port: u16) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((CLIENT_ADDRESS, 0).into())?;
    socket.connect((Ipv4Addr::LOCALHOST, port).into()).await
}

/// Connects to the next replica that listens.
async fn connect(upstreams: &Mutex<Vec<u16>>, next_index: &AtomicUsize) -> Option<TcpStream> {
    let upstreams = upstreams.lock().expect("the mutex is not poisoned").clone();
    let first = next_index.fetch_add(1, Ordering::Relaxed);
    for offset in 0..upstreams.len() {
        let port = upstreams[(first + offset) % upstreams.len()];
        if let Ok(stream) = TcpStream::connect(("127.0.0.1", port)).await {
            return Some(stream);
        }
    }
    None
}

impl LoadBalancer {
    /// Listens on a free port and forwards to the port `upstream`, which need not be listening yet.
    pub fn start(upstream: u16) -> Self {
        let (listener, port) = listen();
        let connections = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&connections);
        let upstreams = Arc::new(Mutex::new(vec![upstream]));
        let (replicas, next_index) = (Arc::clone(&upstreams), Arc::new(AtomicUsize::new(0)));
        let ingress_port = Arc::new(OnceLock::new());
        let shared_ingress_port = Arc::clone(&ingress_port);
        runtime().spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                count.fetch_add(1, Ordering::SeqCst);
                let (replicas, next_index, ingress_port) = (
                    Arc::clone(&replicas),
                    Arc::clone(&next_index),
                    shared_ingress_port.get().copied(),
                );
                tokio::spawn(async move {
                    let server = match ingress_port {
                        Some(port) => connect_as_client(port).await.ok(),
                        None => connect(&replicas, &next_index).await,
                    };
                    // If no replica is up, the client sees its connection close, as with any proxy.
                    let Some(mut server) = server else {
                        return;
                    };

                    // Nagle's algorithm could add 40 ms to a request that a benchmark times.
                    let _ = client.set_nodelay(true);
                    let _ = server.set_nodelay(true);
                    let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
                });
            }
        });
        Self {
            port,
            connections,
            upstreams,
            ingress_port,
        }
    }

    /// Forwards all new connections to an ingress instead of the replicas.
    pub fn forward_to_ingress(&self, port: u16) {
        self.ingress_port.set(port).expect("there is one ingress");
    }

    /// Adds a replica's port to the rotation.
    pub fn add_upstream(&self, upstream: u16) {
        self.upstreams
            .lock()
            .expect("the mutex is not poisoned")
            .push(upstream);
    }

    /// Forwards all new connections to this replica's port. Open connections stay with their
    /// replica.
    pub fn forward_only_to(&self, upstream: u16) {
        *self.upstreams.lock().expect("the mutex is not poisoned") = vec![upstream];
    }

    /// Connections accepted so far.
    pub fn connections(&self) -> u64 {
        self.connections.load(Ordering::SeqCst)
    }
}

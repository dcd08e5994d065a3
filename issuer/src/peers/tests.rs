//! Calls to a fake replica on a loopback listener, over real TLS.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use gatepass_transport::api_server::test_support::acceptor_and_ca;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::*;

const OTHER_ID: u64 = 7;

/// Responds to each request with its ID and the number of its connection.
#[derive(Clone)]
struct FakeReplica {
    id: u64,
    status: u16,
    /// After this many requests, it closes a connection as soon as another request arrives.
    requests_per_connection: usize,
    connections: Arc<AtomicUsize>,
    requests: Arc<AtomicUsize>,
}

impl FakeReplica {
    fn new(id: u64) -> Self {
        Self {
            id,
            status: 200,
            requests_per_connection: usize::MAX,
            connections: Arc::default(),
            requests: Arc::default(),
        }
    }

    async fn start(&self) -> Replicas {
        let (acceptor, ca) = acceptor_and_ca();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addresses = vec![listener.local_addr().unwrap().to_string()];

        let replica = self.clone();
        tokio::spawn(async move {
            while let Ok((tcp, _)) = listener.accept().await {
                tokio::spawn(replica.clone().serve(acceptor.clone(), tcp));
            }
        });
        Replicas {
            addresses,
            draining_addresses: Vec::new(),
            ca: Some(ca),
            server_name: "127.0.0.1".into(),
        }
    }

    async fn serve(self, acceptor: TlsAcceptor, tcp: TcpStream) -> std::io::Result<()> {
        let number = self.connections.fetch_add(1, Ordering::Relaxed) + 1;
        let body = format!("[{}, {number}]", self.id);
        let response = format!(
            "HTTP/1.1 {} Fake\r\ncontent-length: {}\r\n\r\n{body}",
            self.status,
            body.len()
        );

        let mut lines = BufReader::new(acceptor.accept(tcp).await?).lines();
        let mut served = 0;
        while let Some(line) = lines.next_line().await? {
            if !line.is_empty() {
                continue;
            }
            if served == self.requests_per_connection {
                break;
            }

            served += 1;
            self.requests.fetch_add(1, Ordering::Relaxed);
            lines.get_mut().write_all(response.as_bytes()).await?;
            lines.get_mut().flush().await?;
        }
        Ok(())
    }
}

async fn call(peers: &Peers, replicas: &Replicas) -> (Vec<(u64, usize)>, Vec<String>) {
    let responses = peers.call_all(replicas, &Request::default()).await;
    (responses.others.into_iter().collect(), responses.missing)
}

#[tokio::test]
async fn reuses_its_connection() {
    let replicas = FakeReplica::new(OTHER_ID).start().await;
    let peers = Peers::default();

    for _ in 0..3 {
        assert_eq!(call(&peers, &replicas).await, (vec![(OTHER_ID, 1)], vec![]));
    }
}

#[tokio::test]
async fn dead_connection_does_not_make_a_replica_missing() {
    let replica = FakeReplica {
        requests_per_connection: 1,
        ..FakeReplica::new(OTHER_ID)
    };
    let replicas = replica.start().await;
    let peers = Peers::default();

    for connection in 1..=3 {
        let expected = (vec![(OTHER_ID, connection)], vec![]);
        assert_eq!(call(&peers, &replicas).await, expected);
    }
}

#[tokio::test]
async fn replica_that_refuses_is_missing_and_keeps_its_connection() {
    let replica = FakeReplica {
        status: 400,
        ..FakeReplica::new(OTHER_ID)
    };
    let replicas = replica.start().await;
    let peers = Peers::default();
    let error = format!("{}: HTTP status 400", replicas.addresses[0]);

    for _ in 0..2 {
        assert_eq!(call(&peers, &replicas).await, (vec![], vec![error.clone()]));
    }
    assert_eq!(replica.connections.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn calls_its_own_address_only_once() {
    let replica = FakeReplica::new(*REPLICA_ID);
    let replicas = replica.start().await;
    let peers = Peers::default();

    for _ in 0..3 {
        assert_eq!(call(&peers, &replicas).await, (vec![], vec![]));
    }
    assert_eq!(replica.requests.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn forgets_a_replica_that_has_left() {
    let mut replicas = FakeReplica::new(OTHER_ID).start().await;
    let peers = Peers::default();
    call(&peers, &replicas).await;

    replicas.addresses.clear();
    call(&peers, &replicas).await;

    assert!(lock(&peers.known).is_empty());
}

#[tokio::test]
async fn replica_with_another_ca_is_missing() {
    let replicas = Replicas {
        ca: Some(acceptor_and_ca().1),
        ..FakeReplica::new(OTHER_ID).start().await
    };

    let (responses, missing) = call(&Peers::default(), &replicas).await;

    assert_eq!((responses.len(), missing.len()), (0, 1));
}

#[tokio::test]
async fn draining_replica_is_called_but_is_never_missing() {
    let mut replicas = FakeReplica::new(OTHER_ID).start().await;
    replicas.draining_addresses = std::mem::take(&mut replicas.addresses);
    replicas.draining_addresses.push("127.0.0.1:1".into());

    let responses = call(&Peers::default(), &replicas).await;

    assert_eq!(responses, (vec![(OTHER_ID, 1)], vec![]));
}

//! The view tells a slow or failed connection from a failed API server.

use axum::http::Request;
use gatepass_transport::api_server::anonymous_config;
use gatepass_transport::api_server::test_support::{acceptor_and_ca, hold_clock, pass, read_head};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::*;
use crate::kubernetes::fake::Incident;

/// A server whose TLS handshakes take six seconds.
struct SlowServer {
    listener: TcpListener,
    tls: TlsAcceptor,
}

impl SlowServer {
    async fn with_view() -> (Self, View) {
        let (tls, ca) = acceptor_and_ca();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}", listener.local_addr().unwrap());

        let config = anonymous_config(&url, Some(&ca)).unwrap();
        let (_, cache) = RevocationCache::new(Mode::BestEffort);
        let clients = Clients::new(config).unwrap();
        let view = View::new(&clients, cache.into(), Arc::new(|| NOW));
        (Self { listener, tls }, view)
    }

    async fn receive_request(&self) -> TlsStream<TcpStream> {
        let _clock_guard = hold_clock();
        let (tcp, _) = self.listener.accept().await.unwrap();
        tcp.peek(&mut [0]).await.unwrap();
        pass(6).await;

        let mut stream = self.tls.accept(tcp).await.unwrap();
        read_head(&mut stream).await;
        stream
    }
}

async fn respond_with_version(stream: &mut TlsStream<TcpStream>, version: &str) {
    let list = json!({"metadata": {"resourceVersion": version}, "items": []}).to_string();
    let response = format!(
        "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{list}",
        list.len()
    );
    stream.write_all(response.as_bytes()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn quick_read_is_repeated_on_a_connection_that_was_slow_to_open() {
    let (server, view) = SlowServer::with_view().await;
    let read = tokio::spawn(async move { view.quick_read().await });
    let _clock_guard = hold_clock();

    let mut stream = server.receive_request().await;
    respond_with_version(&mut stream, "7").await;
    read_head(&mut stream).await;
    respond_with_version(&mut stream, "8").await;

    assert_eq!(read.await.unwrap().unwrap(), 8);
}

#[tokio::test(start_paused = true)]
async fn quick_read_times_out_before_the_api_server_gives_up_on_its_cache() {
    let (server, view) = SlowServer::with_view().await;
    let read = tokio::spawn(async move { view.quick_read().await });

    let _silent_stream = server.receive_request().await;
    let sent_at = Instant::now();

    let error = read.await.unwrap().unwrap_err();
    assert!(error.to_string().contains("timed out waiting"), "{error}");
    assert_eq!(sent_at.elapsed().as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn busy_replica_does_not_take_a_late_response_for_a_quick_one() {
    let fixture = Fixture::new();
    fixture.api_server.set_incident(Incident {
        is_cache_stuck: true,
        ..Incident::default()
    });
    fixture.api_server.state().version += 1;

    // By the time that the replica looks, both the response and its timeout are due.
    let mut read = std::pin::pin!(fixture.view.quick_read());
    let outcome = loop {
        if let Ok(outcome) = tokio::time::timeout(Duration::from_millis(10), &mut read).await {
            break outcome;
        }
        tokio::time::sleep(Duration::from_secs(4)).await;
    };

    assert!(outcome.is_err(), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn silent_connection_fails_the_first_list_five_seconds_after_its_handshake() {
    let (server, view) = SlowServer::with_view().await;
    let list =
        tokio::spawn(async move { view.relist(&StatusQueue::new(|_| true, |_| true)).await });

    let _silent_stream = server.receive_request().await;
    let sent_at = Instant::now();

    let error = error_message(&list.await.unwrap().unwrap_err());
    assert!(error.contains("connection error: timed out"), "{error}");
    assert_eq!(sent_at.elapsed().as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn other_calls_wait_for_thirty_seconds() {
    let (server, view) = SlowServer::with_view().await;
    let list = tokio::spawn(async move { view.check().await });

    let _silent_stream = server.receive_request().await;
    let sent_at = Instant::now();

    let error = list.await.unwrap().unwrap_err();
    assert!(error.contains("connection error: timed out"), "{error}");
    assert_eq!(sent_at.elapsed().as_secs(), 30);
}

#[tokio::test(start_paused = true)]
async fn read_timeout_does_not_apply_to_the_webhook_probe() {
    let (server, view) = SlowServer::with_view().await;
    let client = view.clients.connections.separate_client();
    let request = tokio::spawn(async move { client.apiserver_version().await });

    let _silent_stream = server.receive_request().await;
    tokio::time::sleep(READ_TIMEOUT * 2).await;

    assert!(!request.is_finished());
}

#[tokio::test(start_paused = true)]
async fn read_that_cannot_connect_discards_no_connection_and_confirms_nothing() {
    let (_, ca) = acceptor_and_ca();
    let closed_port = TcpSocket::new_v4().unwrap();
    closed_port.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let url = format!("https://{}", closed_port.local_addr().unwrap());
    let unreachable = api_server::client(&anonymous_config(&url, Some(&ca)).unwrap()).unwrap();

    let fixture = Fixture::with_clients(|api_server, clients| {
        let reachable = api_server.client();
        let service = tower::service_fn(move |request: Request<kube::client::Body>| {
            let is_consistent_read = request.uri().to_string().contains("fieldSelector");
            let client = if is_consistent_read {
                unreachable.clone()
            } else {
                reachable.clone()
            };
            async move { client.send(request).await }
        });
        clients.quick = ResourceClient::gatepass(kube::Client::new(service, "default"), KIND);

        // The slow checks always need a new connection.
        let slow_link = api_server.new_link();
        slow_link.set_cut_off(true);
        clients.slow = ResourceClient::gatepass(slow_link.client(), KIND);
    });

    tokio::spawn(fixture.follow_forever());
    fixture.advance_clocks(20).await;

    assert_eq!(fixture.api_server.state().reconnects, 0);
    assert_eq!(fixture.cache_age(), Some(20));
}

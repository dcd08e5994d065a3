//! A TLS-terminating proxy sends the requests of several users over one HTTP/2 connection. These
//! tests use the real listener.

use std::future::{pending, poll_fn};

use arc_swap::ArcSwap;
use axum::body::Bytes;
use futures_util::{FutureExt as _, stream};
use gatepass_core::policy::revocation::ValidRevocation;
use gatepass_transport::memory::SPARED_STALLS;
use gatepass_transport::server::{
    self, ClientAuthMode, Limits, ListenerConfig, ListenerRole, TerminatingProxies, TlsVersion,
    TrustedProxies,
};
use gatepass_transport::workers::{self, Workers};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(60);

struct Proxy {
    fixture: GatewayFixture,
    connection: SendRequest<Bytes>,
}

impl Proxy {
    /// Connects to a gateway whose API server sends an endless response for `/endless`.
    async fn connect() -> Self {
        let issuer = TestIssuer::configured(|yaml| yaml + "gateway: {bearerTokens: always}\n");
        let endless = async || Body::from_stream(stream::repeat(Ok::<_, String>(vec![0; 10_000])));
        let fixture = GatewayFixture::with_connection_limit(issuer, 2000, |_| {
            Router::new().route("/endless", get(endless))
        })
        .await;

        let server_identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let (certificate, key) = (
            server_identity.cert.pem(),
            server_identity.signing_key.serialize_pem(),
        );
        let tls = server::server_config(
            &certificate,
            &key,
            TlsVersion::V1_3,
            ClientAuthMode::Disabled,
        )
        .unwrap();
        let trusted_proxies = TrustedProxies::new(vec!["127.0.0.1/32".parse().unwrap()]);
        let config = ArcSwap::from_pointee(ListenerConfig {
            terminating: Some(TerminatingProxies::new(trusted_proxies, Arc::clone(&tls))),
            proxy_protocol: TrustedProxies::default(),
            tls,
        });
        let limits = Limits {
            max_connections: 8,
            role: ListenerRole::Public,
            handshake_timeout: TIMEOUT,
            header_timeout: TIMEOUT,
            max_connection_age: TIMEOUT,
            shutdown_timeout: TIMEOUT,
            memory_use: || None,
            socket_memory: || None,
            clock: gatepass_enforcement::clock::system_time,
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        let router = router(
            fixture.issuer.app.clone(),
            Some(Arc::clone(&fixture.gateway)),
        );
        tokio::spawn(server::serve(
            listener,
            Some(config.into()),
            router,
            limits,
            Workers::start().unwrap(),
            pending(),
        ));
        tokio::spawn(Arc::clone(&fixture.gateway).reauthorize_streams());

        let mut tls = gatepass_http::tls::client_config(&certificate).unwrap();
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let stream =
            TlsConnector::from(Arc::new(tls)).connect("localhost".try_into().unwrap(), stream);
        let mut builder = h2::client::Builder::new();
        let handshake = builder
            .initial_connection_window_size(1 << 30)
            .handshake(stream.await.unwrap());
        let (connection, driver) = handshake.await.unwrap();
        tokio::spawn(driver);
        Self {
            fixture,
            connection,
        }
    }

    async fn bearer_token(&self, user: &str) -> String {
        let mut login =
            ExchangeRequest::with_claims(json!({"sub": user, "preferred_username": user}));
        login.proof_claims = json!({"bearerToken": true});
        let outcome = self.fixture.issuer.exchange(&login).await;
        outcome.assert_issued()["bearerToken"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    async fn open(
        &mut self,
        path: &str,
        token: &str,
        client_ip: &str,
    ) -> (u16, RecvStream, SendStream<Bytes>) {
        let request = Request::get(format!("https://h{path}"))
            .header("authorization", format!("Bearer {token}"))
            .header("x-forwarded-for", client_ip);
        let (response, send_stream) = self
            .connection
            .send_request(request.body(()).unwrap(), true)
            .unwrap();
        let response = response.await.unwrap();
        (
            response.status().as_u16(),
            response.into_body(),
            send_stream,
        )
    }

    /// Returns the user and the address that the API server sees, or the status of a refusal.
    async fn whoami(&mut self, token: &str, client_ip: &str) -> Result<Value, u16> {
        let (status, mut body, _) = self.open("/api", token, client_ip).await;
        if status != 200 {
            return Err(status);
        }
        let upstream_headers: Value =
            serde_json::from_slice(&body.data().await.unwrap().unwrap()).unwrap();
        Ok(json!([
            upstream_headers["impersonate-user"][0],
            upstream_headers["x-forwarded-for"][0]
        ]))
    }
}

#[tokio::test]
async fn each_request_has_its_own_identity() {
    let mut proxy = Proxy::connect().await;
    let (alice_token, bob_token) = (
        proxy.bearer_token("alice").await,
        proxy.bearer_token("bobby").await,
    );
    let gateway_token = proxy.fixture.gateway_token.clone();
    for _ in 0..2 {
        assert_eq!(
            proxy.whoami(&alice_token, "203.0.113.1").await,
            Ok(json!(["idp:alice", "203.0.113.1"]))
        );
        assert_eq!(
            proxy.whoami(&bob_token, "203.0.113.2").await,
            Ok(json!(["idp:bobby", "203.0.113.2"]))
        );
        for token in ["", &bob_token[..bob_token.len() - 1], &gateway_token] {
            assert_eq!(proxy.whoami(token, "203.0.113.2").await, Err(401));
        }
    }
}

#[tokio::test]
async fn revocation_resets_only_that_users_unread_stream() {
    let mut proxy = Proxy::connect().await;
    let (alice_token, bob_token) = (
        proxy.bearer_token("alice").await,
        proxy.bearer_token("bob").await,
    );
    let (_, mut unread_body, mut send_stream) =
        proxy.open("/endless", &alice_token, "203.0.113.1").await;
    let (_, mut bob_body, _) = proxy.open("/endless", &bob_token, "203.0.113.2").await;
    while unread_body.flow_control().available_capacity() > 0 {
        unread_body.data().await.unwrap().unwrap();
    }

    let spec = serde_json::from_value(json!({"target": {"user": "idp:alice"}})).unwrap();
    let revocation = ValidRevocation::new(&spec, Some(NOW)).unwrap();
    let cache = &proxy.fixture.issuer.cache;
    cache.update(|view| view.insert("revocation", &revocation));
    let reset = timeout(TIMEOUT, poll_fn(|context| send_stream.poll_reset(context))).await;
    assert_eq!(reset.unwrap().unwrap(), h2::Reason::CANCEL);

    for _ in 0..100 {
        let chunk = bob_body.data().await.unwrap().unwrap();
        bob_body
            .flow_control()
            .release_capacity(chunk.len())
            .unwrap();
    }
    assert_eq!(proxy.whoami(&alice_token, "203.0.113.1").await, Err(401));
    assert!(proxy.whoami(&bob_token, "203.0.113.2").await.is_ok());
}

#[tokio::test]
async fn shedding_resets_only_the_stalled_stream() {
    let mut proxy = Proxy::connect().await;
    let alice_token = proxy.bearer_token("alice").await;
    let bob_token = proxy.bearer_token("bob").await;
    let (_, mut bob_body, _) = proxy.open("/endless", &bob_token, "203.0.113.2").await;
    let mut unread = Vec::new();
    for _ in 0..=SPARED_STALLS {
        unread.push(proxy.open("/endless", &alice_token, "203.0.113.1").await);
    }

    // Bob keeps reading, which must not count as progress of Alice's streams.
    let mut read_as_bob = async || {
        let chunk = bob_body.data().await.unwrap().unwrap();
        let flow_control = bob_body.flow_control();
        flow_control.release_capacity(chunk.len()).unwrap();
    };
    let mut first_reset = || {
        let mut streams = unread.iter_mut();
        streams
            .find_map(|(_, _, stream)| poll_fn(|context| stream.poll_reset(context)).now_or_never())
    };
    let shed = async {
        loop {
            tokio::time::sleep(Duration::from_millis(10)).await;
            read_as_bob().await;
            proxy.fixture.gateway.shed_stalled(|| Some(0.85));
            if let Some(reset) = first_reset() {
                return reset;
            }
        }
    };
    assert_eq!(
        timeout(TIMEOUT, shed).await.unwrap().unwrap(),
        h2::Reason::CANCEL
    );

    for _ in 0..100 {
        read_as_bob().await;
    }
    assert!(proxy.whoami(&alice_token, "203.0.113.1").await.is_ok());
    let app = &proxy.fixture.issuer.app;
    let metrics = app.metrics.render(&app.revocations, NOW);
    let (_, count) = metrics.split_once(r#"{reason="stalled"} "#).unwrap();
    assert!(!count.starts_with('0'));
}

#[tokio::test]
async fn idle_connections_limit_reuse_but_not_requests() {
    let proxy = Proxy::connect().await;
    let alice_token = proxy.bearer_token("alice").await;
    let bob_token = proxy.bearer_token("bob").await;
    let stays_open = async |connection: &Connection, token: &str| {
        let request = Request::get("/api").header("authorization", format!("Bearer {token}"));
        let response = proxy
            .fixture
            .send_on(request, connection.clone(), Body::empty());
        assert_eq!(read_json(response.await).await.0, 200);
        connection.is_reusable()
    };
    let pool: Vec<_> = (0..1000).map(|_| Connection::shared()).collect();
    for connection in &pool {
        assert!(stays_open(connection, &alice_token).await);
    }
    assert!(!stays_open(&Connection::shared(), &alice_token).await);
    assert!(stays_open(&connection_with_key(None), &alice_token).await);
    assert!(stays_open(&pool[0], &alice_token).await);
    assert!(stays_open(&pool[0], &bob_token).await);
    assert!(stays_open(&Connection::shared(), &alice_token).await);
}

#[tokio::test]
async fn logins_do_not_run_on_a_worker() {
    let mut fixture = GatewayFixture::new().await;
    // The exchange reads the clock, which reports the thread that it runs on.
    let (report, threads) = std::sync::mpsc::channel();
    fixture.issuer.restart_with_clock(Arc::new(move || {
        report.send(workers::current()).unwrap();
        NOW
    }));
    let router = router(
        fixture.issuer.app.clone(),
        Some(Arc::clone(&fixture.gateway)),
    );
    let mut connections = tokio::task::JoinSet::new();
    Workers::start().unwrap().spawn(&mut connections, async {
        let request = Request::post(gatepass_api::path::CERTIFICATES).body(Body::empty());
        router.oneshot(request.unwrap()).await.unwrap();
    });
    connections.join_all().await;
    assert_eq!(threads.try_iter().max(), Some(0));
}

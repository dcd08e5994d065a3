//! What else ends when the gateway closes a request. These tests use the real listener.

use std::future::{pending, poll_fn};

use axum::body::Bytes;
use futures_util::stream;
use gatepass_transport::server::{self, Limits, ListenerRole};
use gatepass_transport::workers::Workers;
use h2::client::SendRequest;
use h2::{Reason, SendStream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(60);
const MAX_AGE: Duration = Duration::from_secs(900);
const LOG: &str = "/api/v1/namespaces/shop/pods/web/log";
const SHELL: &str = "/api/v1/namespaces/shop/pods/web/exec";

#[derive(Clone, Copy, Debug)]
pub(super) enum Cause {
    MaxAge,
    LostGroup,
    NoRenewal,
    Revocation,
}

/// A gateway whose API server has an endless log and a silent shell, and Alice's bearer token.
pub(super) struct Listener {
    fixture: GatewayFixture,
    pub(super) address: SocketAddr,
    login: ExchangeRequest,
    token: String,
}

async fn silent_shell(request: Request<Body>) -> Response {
    tokio::spawn(async {
        let _open_connection = hyper::upgrade::on(request).await;
        pending::<()>().await;
    });

    let response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header("connection", "upgrade")
        .header("upgrade", "SPDY/3.1");
    response.body(Body::empty()).unwrap()
}

impl Listener {
    async fn start() -> Self {
        Self::in_front_of(None).await
    }

    /// Like `start`, optionally with another API server.
    pub(super) async fn in_front_of(api_server: Option<SocketAddr>) -> Self {
        let issuer = TestIssuer::configured(|yaml| {
            yaml + "gateway: {bearerTokens: always, streams: {requireRenewal: true, renewalGrace: 30s}}\n"
        });
        let endless = async || Body::from_stream(stream::repeat(Ok::<_, String>(vec![0; 10_000])));
        let routes = Router::new()
            .route(LOG, get(endless))
            .route(SHELL, get(silent_shell));
        let mut fixture = GatewayFixture::with_issuer(issuer, |_| routes).await;
        if let Some(address) = api_server {
            fixture.client_config.cluster_url = format!("http://{address}").parse().unwrap();
        }

        let app = fixture.issuer.app.clone();
        let gateway = Gateway::new(app.for_gateway(), &fixture.client_config, 8, Some(MAX_AGE));
        fixture.gateway = Arc::new(gateway.unwrap());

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
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let router = router(app, Some(Arc::clone(&fixture.gateway)));
        tokio::spawn(server::serve(
            socket,
            None,
            router,
            limits,
            Workers::none(),
            pending(),
        ));

        let mut listener = Self {
            fixture,
            address,
            login: ExchangeRequest::new(),
            token: String::new(),
        };
        listener.renew_token(0).await;
        listener
    }

    /// Sets the clock to this many seconds after the login, and obtains a token for 600 seconds.
    async fn renew_token(&mut self, seconds: i64) {
        let (issuer, now) = (&self.fixture.issuer, NOW.add_seconds(seconds));
        issuer.clock.store(now.to_unix(), Ordering::Relaxed);
        issuer.cache.mark_synced(now);

        self.login.claims["iat"] = json!(now);
        self.login.claims["exp"] = json!(now.add_seconds(3600));
        self.login.proof_claims = json!({"iat": now, "bearerToken": true});
        let issued = issuer.exchange(&self.login).await;
        self.token = issued.assert_issued()["bearerToken"]
            .as_str()
            .unwrap()
            .into();
    }

    /// Keeps Alice's open requests alive until her current token expires.
    fn present_renewal(&self) {
        let config = self.fixture.issuer.app.config.load();
        let renewal = config.cluster.authenticate_token(&self.token).unwrap();
        self.fixture.gateway.renew(&renewal, None);
    }

    pub(super) async fn close_requests(&mut self, cause: Cause) {
        match cause {
            Cause::MaxAge => {
                self.renew_token(500).await;
                self.present_renewal();
                self.renew_token(900).await;
            }
            Cause::LostGroup => {
                self.login.claims["groups"] = json!(["dev"]);
                self.renew_token(10).await;
                self.present_renewal();
            }
            Cause::NoRenewal => self.renew_token(630).await,
            Cause::Revocation => drop(revoke_dev(&self.fixture.issuer.cache)),
        }
        self.fixture.gateway.reauthorize();
    }

    /// Opens a connection with a log that has used up its window, and is never read.
    async fn open_unread_log(&self) -> (SendRequest<Bytes>, SendStream<Bytes>, h2::RecvStream) {
        let stream = TcpStream::connect(self.address).await.unwrap();
        let mut builder = h2::client::Builder::new();
        let handshake = builder
            .initial_connection_window_size(1 << 30)
            .handshake(stream);
        let (mut client, driver) = handshake.await.unwrap();
        tokio::spawn(driver);

        let request = self.request(&format!("{LOG}?follow=true"));
        let (response, stream) = client.send_request(request, true).unwrap();
        let mut log = response.await.unwrap().into_body();
        while log.flow_control().available_capacity() > 0 {
            log.data().await.unwrap().unwrap();
        }
        (client, stream, log)
    }

    pub(super) fn request(&self, path: &str) -> Request<()> {
        Request::get(format!("https://h{path}"))
            .header("authorization", format!("Bearer {}", self.token))
            .body(())
            .unwrap()
    }

    pub(super) async fn open_shell(&self) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        let request = format!(
            "GET {SHELL}?command=sh HTTP/1.1\r\nHost: h\r\nAuthorization: Bearer {}\r\n\
             Connection: upgrade\r\nUpgrade: SPDY/3.1\r\n\r\n",
            self.token
        );
        stream.write_all(request.as_bytes()).await.unwrap();

        let mut status_line = [0; 12];
        stream.read_exact(&mut status_line).await.unwrap();
        assert_eq!(&status_line, b"HTTP/1.1 101");
        stream
    }
}

async fn wait_for_reset(stream: &mut SendStream<Bytes>) -> Result<Reason, h2::Error> {
    let reset = timeout(TIMEOUT, poll_fn(|context| stream.poll_reset(context))).await;
    reset.expect("the gateway ends the stream")
}

#[tokio::test]
async fn unread_log_ends_alone_if_the_user_keeps_access() {
    for cause in [Cause::MaxAge, Cause::LostGroup, Cause::NoRenewal] {
        let mut listener = Listener::start().await;
        let (mut client, mut stream, _log) = listener.open_unread_log().await;

        listener.close_requests(cause).await;

        let reset = wait_for_reset(&mut stream).await;
        assert_eq!(reset.ok(), Some(Reason::CANCEL), "{cause:?}");
        let (response, _) = client.send_request(listener.request("/api"), true).unwrap();
        assert_eq!(response.await.unwrap().status(), 200, "{cause:?}");
    }
}

#[tokio::test]
async fn revocation_closes_the_connection_of_an_unread_log() {
    let mut listener = Listener::start().await;
    let (_client, mut stream, _log) = listener.open_unread_log().await;

    listener.close_requests(Cause::Revocation).await;

    assert!(wait_for_reset(&mut stream).await.unwrap_err().is_io());
}

#[tokio::test]
async fn shell_ends_with_its_connection_for_every_cause() {
    for cause in [
        Cause::MaxAge,
        Cause::LostGroup,
        Cause::NoRenewal,
        Cause::Revocation,
    ] {
        let mut listener = Listener::start().await;
        let mut shell = listener.open_shell().await;

        listener.close_requests(cause).await;

        let closed = timeout(TIMEOUT, shell.read_to_end(&mut Vec::new())).await;
        assert!(closed.is_ok(), "{cause:?}");
    }
}

//! Helpers for tests that play the server's part on a real connection.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

use std::sync::{Arc, mpsc};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::task::{spawn_blocking, yield_now};
use tokio::time::advance;
use tokio_rustls::TlsAcceptor;

pub fn acceptor_and_ca() -> (TlsAcceptor, String) {
    drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
    let identity = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = identity.signing_key.serialize_der().try_into().unwrap();

    let tls = rustls::ServerConfig::builder_with_provider(
        rustls::crypto::aws_lc_rs::default_provider().into(),
    )
    .with_safe_default_protocol_versions()
    .unwrap()
    .with_no_client_auth();
    let mut tls = tls
        .with_single_cert(vec![identity.cert.der().clone()], key)
        .unwrap();
    tls.alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];
    (Arc::new(tls).into(), identity.cert.pem())
}

/// Reads the request line and headers of an HTTP/1.1 request.
pub async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    String::from_utf8(head).unwrap()
}

/// Until the result is dropped, a blocking task keeps a paused clock from skipping ahead during
/// network waits.
pub fn hold_clock() -> mpsc::Sender<()> {
    let (guard, released) = mpsc::channel();
    spawn_blocking(move || released.recv_timeout(Duration::from_secs(60)));
    guard
}

/// Moves the clock, and runs the tasks whose timers are then due.
pub async fn pass(seconds: u64) {
    advance(Duration::from_secs(seconds)).await;
    yield_now().await;
}

//! Streams need a connection with pings: a load balancer closes an idle connection, and TCP
//! keepalive does not notice an API server that hangs.

use std::convert::Infallible;
use std::future::pending;
use std::pin::pin;

use futures_util::stream;
use gatepass_transport::api_server::anonymous_config;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use tokio::sync::oneshot;
use tokio_rustls::TlsAcceptor;

use super::*;

/// Starts an API server whose responses never end. It hangs once the returned sender is dropped.
async fn start_api_server() -> (kube::Config, oneshot::Sender<()>) {
    let pair = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = pair.signing_key.serialize_der().try_into().unwrap();
    let tls = rustls::ServerConfig::builder_with_provider(
        rustls::crypto::aws_lc_rs::default_provider().into(),
    )
    .with_safe_default_protocol_versions()
    .unwrap()
    .with_no_client_auth();
    let mut tls = tls
        .with_single_cert(vec![pair.cert.der().clone()], key)
        .unwrap();
    tls.alpn_protocols = vec![b"h2".into(), b"http/1.1".into()];

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let (running, hang) = oneshot::channel();
    tokio::spawn(async move {
        let (tcp, _) = listener.accept().await.unwrap();
        let io = TokioIo::new(TlsAcceptor::from(Arc::new(tls)).accept(tcp).await.unwrap());
        let service = service_fn(|_| async {
            let body = Body::from_stream(stream::pending::<Result<String, Infallible>>());
            Ok::<_, Infallible>(Response::new(body))
        });
        let builder = auto::Builder::new(TokioExecutor::new());
        let mut connection = pin!(builder.serve_connection(io, service));
        tokio::select! {
            _ = &mut connection => {}
            _ = hang => pending().await,
        }
    });

    (
        anonymous_config(&url, Some(&pair.cert.pem())).unwrap(),
        running,
    )
}

#[tokio::test]
async fn first_stream_ends_when_the_api_server_hangs() {
    let mut fixture = GatewayFixture::new().await;
    for path in [
        "/api/v1/pods?watch=1",
        "/api/v1/namespaces/shop/pods/web/log?follow=true",
    ] {
        let (config, running) = start_api_server().await;
        let gateway = Gateway::new(
            fixture.issuer.app.for_gateway(),
            &config,
            MAX_CONNECTIONS,
            None,
        );
        fixture.gateway = Arc::new(gateway.unwrap());
        let response = fixture.start_request(Request::get(path), &[]).await;
        assert_eq!(response.status(), StatusCode::OK);

        drop(running);
        tokio::time::pause();
        let end =
            tokio::time::timeout(Duration::from_secs(65), response.into_body().collect()).await;
        assert!(end.is_ok(), "{path} is still open");
        tokio::time::resume();
    }
}

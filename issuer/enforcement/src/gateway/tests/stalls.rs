//! Which requests are shed while memory is short.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Response};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use gatepass_core::policy::request_info::{DecodedPath, RequestInfo};
use gatepass_transport::memory::SPARED_STALLS;
use gatepass_transport::server::{ConnectionHandle, RemoteAddr};
use http_body_util::BodyExt as _;
use tokio::time::advance;

use super::*;
use crate::gateway::Gateway;
use crate::gateway::open_request::OpenRequest;
use crate::gateway::registry::{Registration, Registry};
use crate::gateway::tests::{NOW, alice, services};

/// Returns an upload whose only chunk so far has been taken.
fn start_upload(registration: &Arc<Registration>) -> Body {
    let chunks = stream::iter([io::Result::Ok("chunk")]).chain(stream::pending());
    let mut request = Request::new(Body::from_stream(chunks));
    registration.time_upload(&mut request);

    let mut body = request.into_body();
    assert!(body.frame().now_or_never().is_some());
    body
}

#[tokio::test(start_paused = true)]
async fn sheds_only_the_upload_that_the_api_server_does_not_take() {
    let registry = Registry::new(None);
    let credential = Arc::new(alice());
    let register = |connection: &ConnectionHandle| {
        let added = registry.add(Arc::clone(&credential), connection.clone(), None, NOW);
        added.unwrap().0
    };
    let connections = [(); 3].map(|()| ConnectionHandle::default());
    let requests = connections.each_ref().map(register);
    let sibling = register(&connections[0]);

    let [_stalled, mut waiting_for_client, finished] = requests.each_ref().map(start_upload);
    assert!(waiting_for_client.frame().now_or_never().is_none());
    drop(finished);
    advance(Duration::from_secs(1)).await;
    let _newer =
        [(); SPARED_STALLS].map(|()| start_upload(&register(&ConnectionHandle::default())));
    advance(Duration::from_secs(60)).await;

    registry.shed_stalled(|| Some(0.5));
    assert!(!connections[0].is_reset());
    registry.shed_stalled(|| Some(0.7));
    assert_eq!(
        connections.map(|connection| connection.is_reset()),
        [true, false, false]
    );

    sibling.remove();
    for request in [&requests[0], &sibling] {
        assert_eq!(request.close_reason().unwrap().label(), "stalled");
    }
}

/// Opens a shell that has switched to `protocol`, and stalls it.
fn stalled_shell(gateway: &Arc<Gateway>, protocol: &str) -> (OpenRequest, Body) {
    let credential = Arc::new(alice());
    let registry = &gateway.registry;
    let added = registry.add(credential, ConnectionHandle::default(), None, NOW);

    let path = DecodedPath::new("/api/v1/namespaces/a/pods/b/exec");
    let mut shell = OpenRequest::new(
        Arc::clone(gateway),
        added.unwrap().0,
        &Request::default(),
        &RequestInfo::parse("POST", &path, ""),
        RemoteAddr("192.0.2.1:1".parse().unwrap()),
    );
    let response = Response::builder().status(101).header("upgrade", protocol);
    shell.record_response(&response.body(()).unwrap());

    let input = start_upload(shell.registration());
    (shell, input)
}

#[tokio::test(start_paused = true)]
async fn sheds_spdy_shells_last_but_spares_no_more_of_them() {
    let config = kube::Config::new("http://127.0.0.1:1".parse().unwrap());
    let gateway = Arc::new(Gateway::new(services(), &config, 1, None).unwrap());
    let is_shed = |(shell, _): &(OpenRequest, Body)| shell.registration().close_reason().is_some();

    let spdy_shells = [(); SPARED_STALLS].map(|()| stalled_shell(&gateway, "SPDY/3.1"));
    advance(Duration::from_secs(1)).await;
    let websocket_shell = stalled_shell(&gateway, "websocket");
    advance(Duration::from_secs(60)).await;
    gateway.registry.shed_stalled(|| Some(0.7));
    assert!(is_shed(&websocket_shell));
    assert!(!spdy_shells.iter().any(is_shed));

    let _one_too_many = stalled_shell(&gateway, "SPDY/3.1");
    advance(Duration::from_secs(60)).await;
    gateway.registry.shed_stalled(|| Some(0.7));
    assert_eq!(spdy_shells.iter().filter(|shell| is_shed(shell)).count(), 1);
}

//! Which requests are shed while memory is short.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use gatepass_transport::memory::SPARED_STALLS;
use gatepass_transport::server::ConnectionHandle;
use http_body_util::BodyExt as _;
use tokio::time::advance;

use super::*;
use crate::gateway::registry::{Registration, Registry};
use crate::gateway::tests::{NOW, alice};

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

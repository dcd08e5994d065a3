//! Tells the user why the gateway closes their watch. If the connection were just cut,
//! `kubectl get --watch` would print nothing.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, BodyDataStream, Bytes};
use axum::http::StatusCode;
use axum::http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE};
use axum::response::Response;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use serde_json::json;

use super::Rejection;
use super::ending::{self, Action, CloseReason, Stage};
use super::registry::Registration;

/// Makes a watch end with an `ERROR` event when its request is closed. Only an uncompressed stream
/// of JSON events can take one. The API server compresses only the streaming lists of informers,
/// which reconnect and then get the reason as a refusal.
pub(super) fn explain_closing(response: Response, registration: &Arc<Registration>) -> Response {
    let headers = response.headers();
    let media_type = headers.get(CONTENT_TYPE).map(|value| value.as_bytes());
    let is_json_stream = media_type
        .is_some_and(|media_type| media_type.starts_with(b"application/json"))
        && !headers.contains_key(CONTENT_ENCODING);
    if response.status() != StatusCode::OK || headers.contains_key(CONTENT_LENGTH) {
        return response;
    }

    let stage = if is_json_stream {
        Stage::JsonWatch
    } else {
        Stage::OpaqueWatch
    };
    response.map(|body| {
        let waiter = Arc::clone(registration);
        let mut watch = Watch {
            events: Some(body.into_data_stream()),
            stage,
            is_between_events: true,
            registration: Arc::clone(registration),
            closed: async move { waiter.until_closed(stage).await }.boxed(),
        };
        Body::from_stream(stream::poll_fn(move |context| watch.poll_chunk(context)))
    })
}

struct Watch {
    /// The API server's response, until the request is closed.
    events: Option<BodyDataStream>,
    stage: Stage,
    /// The API server ends each JSON event with a newline, and writes no others.
    is_between_events: bool,
    registration: Arc<Registration>,
    closed: BoxFuture<'static, ()>,
}

impl Watch {
    fn poll_chunk(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, axum::Error>>> {
        let Some(events) = &mut self.events else {
            return Poll::Ready(None);
        };

        if let Some(reason) = self.registration.close_reason() {
            self.events = None;
            return Poll::Ready(self.last_chunk(reason));
        }

        let chunk = events.poll_next_unpin(context);
        match &chunk {
            Poll::Ready(Some(Ok(data))) if !data.is_empty() => {
                self.is_between_events = data.ends_with(b"\n")
            }
            Poll::Pending if self.closed.poll_unpin(context).is_ready() => {
                return self.poll_chunk(context);
            }
            _ => {}
        }
        chunk
    }

    fn last_chunk(&self, reason: &CloseReason) -> Option<Result<Bytes, axum::Error>> {
        match (ending::action(self.stage, reason), reason) {
            (Action::EndCleanly, _) => None,
            (Action::Explain, CloseReason::Denied(denied)) if self.is_between_events => {
                let status = Rejection::from(denied.clone()).to_status();
                let event = json!({"type": "ERROR", "object": status});
                Some(Ok(format!("{event}\n").into()))
            }
            _ => {
                let aborted = io::Error::from(io::ErrorKind::ConnectionAborted);
                Some(Err(axum::Error::new(aborted)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use gatepass_core::flows::credential::AccessDenied;
    use gatepass_transport::server::ConnectionHandle;
    use serde_json::Value;
    use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

    use super::*;
    use crate::gateway::registry::{CLOSE_TIMEOUT, Registry};
    use crate::gateway::tests::{NOW, alice};

    const JSON: [(&str, &str); 1] = [("content-type", "application/json")];
    const OTHER_ENCODINGS: [&[(&str, &str)]; 2] = [
        &[(
            "content-type",
            "application/vnd.kubernetes.protobuf;stream=watch",
        )],
        &[JSON[0], ("content-encoding", "gzip")],
    ];

    struct OpenWatch {
        api_server: UnboundedSender<io::Result<&'static str>>,
        client: BodyDataStream,
        registry: Registry,
        connection: ConnectionHandle,
    }

    impl OpenWatch {
        /// Opens a watch whose client has read `received` and is waiting for more.
        fn after(received: &'static str, headers: &[(&str, &str)]) -> Self {
            let registry = Registry::new(None);
            let connection = ConnectionHandle::default();
            let credential = Arc::new(alice());
            let (registration, _) = registry
                .add(credential, connection.clone(), None, NOW)
                .unwrap();
            registration.mark_responded();
            let (api_server, mut chunks) = unbounded_channel();
            let body = Body::from_stream(stream::poll_fn(move |context| chunks.poll_recv(context)));
            let response = headers
                .iter()
                .fold(Response::builder(), |response, (name, value)| {
                    response.header(*name, *value)
                });
            let response = explain_closing(response.body(body).unwrap(), &registration);
            let mut client = response.into_body().into_data_stream();
            api_server.send(Ok(received)).unwrap();
            assert_eq!(
                client.next().now_or_never().unwrap().unwrap().unwrap(),
                received
            );
            assert!(client.next().now_or_never().is_none());
            Self {
                api_server,
                client,
                registry,
                connection,
            }
        }

        fn close(&self) {
            self.registry
                .reauthorize(NOW, |_| Err(AccessDenied::SessionExpired));
        }
    }

    #[tokio::test]
    async fn ends_with_the_reason_instead_of_the_next_event() {
        let mut watch = OpenWatch::after("{}\n", &JSON);
        watch.close();
        watch.api_server.send(Ok("{\"secret\":1}\n")).unwrap();
        let event: Value =
            serde_json::from_slice(&watch.client.next().await.unwrap().unwrap()).unwrap();
        assert_eq!(event["type"], "ERROR");
        assert_eq!(event["object"]["kind"], "Status");
        assert_eq!(event["object"]["code"], 401);
        assert_eq!(
            event["object"]["message"],
            "Gatepass: your session has expired; log in again"
        );
        assert!(watch.client.next().await.is_none());
        assert!(watch.api_server.is_closed());
        assert!(!watch.connection.is_cancelled());
    }

    #[tokio::test]
    async fn aborts_inside_an_event() {
        let mut watch = OpenWatch::after("{}\n{\"type\":", &JSON);
        watch.close();
        watch.api_server.send(Ok("\"ADDED\"}\n")).unwrap();
        assert!(watch.client.next().await.unwrap().is_err());
    }

    #[tokio::test]
    async fn cuts_other_encodings_at_once() {
        for headers in OTHER_ENCODINGS {
            let mut watch = OpenWatch::after("\n", headers);
            watch.close();
            assert!(watch.connection.is_cancelled());
            assert!(watch.client.next().await.unwrap().is_err());
        }
    }

    #[tokio::test]
    async fn ends_other_encodings_without_an_error_at_their_maximum_age() {
        for headers in OTHER_ENCODINGS {
            let mut watch = OpenWatch::after("\n", headers);
            watch
                .registry
                .reauthorize(NOW, |_| Err(AccessDenied::OpenTooLong));
            watch.api_server.send(Ok("later event")).unwrap();

            assert!(watch.client.next().await.is_none());
            assert!(!watch.connection.is_cancelled());
        }
    }

    #[tokio::test]
    async fn closing_the_shells_leaves_a_watch_open() {
        let watch = OpenWatch::after("{}\n", &JSON);
        assert!(!watch.registry.close_shells());
        assert!(!watch.connection.is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn cuts_a_client_that_does_not_read() {
        let watch = OpenWatch::after("{}\n", &JSON);
        watch.close();
        tokio::time::advance(CLOSE_TIMEOUT).await;
        // The request stays closed even if its user has regained access.
        watch.registry.reauthorize(NOW, |_| Ok(()));
        assert!(watch.connection.is_cancelled());
    }
}

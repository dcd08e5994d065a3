//! Streams a response to the client, and times how long the client leaves it waiting. hyper asks
//! for the next chunk only once it has passed on the previous one, so a body has stalled from the
//! moment that it returned a chunk until it is polled again. A body that has no data to offer, such
//! as a quiet watch, has not stalled.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use axum::response::Response;
use gatepass_transport::upload::is_small;
use hyper::body::Frame;
use tokio::sync::OwnedSemaphorePermit;

use super::headers;
use super::open_request::OpenRequest;

/// Streams the response without buffering it. The request ends with the body, which also releases
/// the permit for its connection to the API server.
pub(super) fn stream_response(
    mut response: Response,
    request: OpenRequest,
    permit: Option<OwnedSemaphorePermit>,
) -> Response {
    headers::filter_response(response.headers_mut());
    response.map(|body| {
        Body::new(ResponseBody {
            can_stall: !is_small(&body),
            body,
            request,
            _permit: permit,
        })
    })
}

/// It has no size hint, so only the API server's own `Content-Length` reaches the client.
struct ResponseBody {
    body: Body,
    can_stall: bool,
    request: OpenRequest,
    _permit: Option<OwnedSemaphorePermit>,
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(context);
        if self.can_stall {
            let stopwatch = &self.request.registration().response_wait;
            match frame {
                Poll::Ready(Some(Ok(_))) => stopwatch.restart(),
                _ => stopwatch.stop(),
            }
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

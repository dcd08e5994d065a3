//! Discards the part of an HTTP/1.1 request body that its handler has not read.
//!
//! hyper would instead close the connection, after a response that does not announce it. A client
//! that is still sending then loses the response. A proxy also loses its next request on that
//! connection, which may be another user's.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::http::Request;
use axum::http::header::EXPECT;
use futures_util::TryStreamExt as _;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::{Frame, Incoming, SizeHint};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::wait_for_stop;
use crate::sync::lock;

/// The maximum number of bytes to discard. The API server accepts objects of up to 3 MiB.
const MAX_LEN: usize = 4 * 1024 * 1024;
/// How long after the start of a request its response may wait for the body.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct UnreadBody {
    body: SharedBody,
    deadline: Instant,
    expects_continue: bool,
}

impl UnreadBody {
    /// Returns the request for the handler, and a handle to whatever the handler leaves unread.
    pub(super) fn track(request: Request<Incoming>) -> (Request<Body>, Self) {
        let request = request.map(|body| SharedBody(Arc::new(Mutex::new(body))));
        let unread = Self {
            body: request.body().clone(),
            deadline: Instant::now() + TIMEOUT,
            expects_continue: request.headers().contains_key(EXPECT),
        };
        (request.map(Body::new), unread)
    }

    /// Returns whether the body has ended. If it has not, the response must close the connection.
    pub(super) async fn discard(self, stopping: &watch::Receiver<bool>) -> bool {
        if self.body.is_end_stream() {
            return true;
        }

        // A pod can respond while an upload to it continues.
        let is_in_use = Arc::strong_count(&self.body.0) > 1;
        let is_too_large = self.body.size_hint().lower() > MAX_LEN as u64;
        if is_in_use || is_too_large {
            return false;
        }

        let chunks = Limited::new(self.body, MAX_LEN).into_data_stream();
        let read_all = chunks.try_for_each(|_chunk| async { Ok(()) });
        tokio::select! {
            biased;
            result = read_all => result.is_ok(),
            // While this waits, hyper would send `100 Continue` for a body that nobody needs.
            () = async {}, if self.expects_continue => false,
            () = sleep_until(self.deadline) => false,
            () = wait_for_stop(stopping.clone()) => false,
        }
    }
}

#[derive(Clone)]
struct SharedBody(Arc<Mutex<Incoming>>);

impl HttpBody for SharedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        Pin::new(&mut *lock(&self.0)).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        lock(&self.0).is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        lock(&self.0).size_hint()
    }
}

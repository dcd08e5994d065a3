//! Discards the part of an HTTP/1.1 request body that its handler has not read.
//!
//! hyper would instead close the connection, after a response that does not announce it. A client
//! that is still sending then loses the response. A proxy also loses its next request on that
//! connection, which may be another user's.
//!
//! A body that is too large or too slow still closes the connection, and a proxy may then report a
//! 502 in place of the response.

use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::http::Request;
use axum::http::header::EXPECT;
use futures_util::TryStreamExt as _;
use http_body_util::{BodyExt as _, Limited};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep_until};

use super::wait_for_stop;
use crate::upload::Upload;

/// The maximum number of bytes to discard. The API server accepts objects of up to 3 MiB.
const MAX_LEN: usize = 4 * 1024 * 1024;
/// How long after the start of a request its response may wait for the body.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct UnreadBody {
    upload: Upload,
    rest: oneshot::Receiver<Body>,
    deadline: Instant,
    expects_continue: bool,
}

impl UnreadBody {
    /// Returns a handle to whatever the handler leaves unread, unless the request has no body.
    pub(super) fn track(request: &mut Request<Body>) -> Option<Self> {
        if request.body().is_end_stream() {
            return None;
        }

        let upload = Upload::of(request);
        Some(Self {
            rest: upload.claim_rest(),
            upload,
            deadline: Instant::now() + TIMEOUT,
            expects_continue: request.headers().contains_key(EXPECT),
        })
    }

    /// Returns whether the body has ended. If it has not, the response must close the connection.
    pub(super) async fn discard(mut self, stopping: &watch::Receiver<bool>) -> bool {
        if self.upload.is_complete() {
            return true;
        }

        // A pod can respond while an upload to it continues.
        let Ok(rest) = self.rest.try_recv() else {
            return false;
        };
        if rest.size_hint().lower() > MAX_LEN as u64 {
            return false;
        }

        let chunks = Limited::new(rest, MAX_LEN).into_data_stream();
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

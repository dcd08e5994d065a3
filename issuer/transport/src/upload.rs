//! A request's body on its way from the client to its reader.
//!
//! The reader is a route, or hyper's connection to the API server. Others follow the same body
//! through an [`Upload`]: the listener discards what the reader leaves, and the gateway sheds an
//! upload that has stalled and cancels one whose request has ended.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use std::{io, mem};

use axum::body::{Body, Bytes, HttpBody};
use axum::http::Request;
use hyper::body::{Frame, SizeHint};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::sync::lock;

/// A body of this many bytes fits into the peer's socket buffer, even if nothing reads it.
const SMALL_BODY_LEN: u64 = 16 * 1024;

/// Whether a body is known to be too small to block its connection.
pub fn is_small(body: &Body) -> bool {
    body.is_end_stream() || matches!(body.size_hint().upper(), Some(..=SMALL_BODY_LEN))
}

/// The progress of a request's body. It does not keep the body alive.
#[derive(Clone)]
pub struct Upload(Arc<Mutex<State>>);

struct State {
    /// `None` once the upload was cancelled, or its reader has dropped it.
    body: Option<Body>,
    waiting_for: WaitingFor,
    /// Whether the reader has received the whole body.
    is_complete: bool,
    reader: Waker,
    /// See [`Upload::claim_rest`].
    claimant: Option<oneshot::Sender<Body>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WaitingFor {
    Nobody,
    Client,
    /// hyper asks for the next chunk only once it has passed on the previous one, which it received
    /// at this time.
    Reader(Instant),
}

/// The body that the reader gets.
struct UploadBody(Arc<Mutex<State>>);

impl Upload {
    /// Returns the upload of a request. The first call wraps the body, and stores the upload in the
    /// request's extensions. Whoever replaces the body must remove it from there.
    pub fn of(request: &mut Request<Body>) -> Self {
        if let Some(upload) = request.extensions().get::<Self>() {
            return upload.clone();
        }

        let upload = Self(Arc::new(Mutex::new(State {
            body: Some(mem::take(request.body_mut())),
            waiting_for: WaitingFor::Nobody,
            is_complete: false,
            reader: Waker::noop().clone(),
            claimant: None,
        })));
        *request.body_mut() = Body::new(UploadBody(Arc::clone(&upload.0)));
        request.extensions_mut().insert(upload.clone());
        upload
    }

    pub(crate) fn is_complete(&self) -> bool {
        lock(&self.0).is_complete
    }

    pub fn is_waiting_for_client(&self) -> bool {
        lock(&self.0).waiting_for == WaitingFor::Client
    }

    /// How long the reader has not taken the next chunk.
    pub fn stall(&self, now: Instant) -> Duration {
        match lock(&self.0).waiting_for {
            WaitingFor::Reader(since) => now.duration_since(since),
            WaitingFor::Nobody | WaitingFor::Client => Duration::ZERO,
        }
    }

    /// Takes an incomplete body from its reader, who then gets an error. Returns whether the body
    /// was incomplete.
    pub(crate) fn cancel(&self) -> bool {
        let mut state = lock(&self.0);
        if state.is_complete {
            return false;
        }

        state.release();
        state.reader.wake_by_ref();
        true
    }

    /// Receives the unread part of the body once the reader no longer has it.
    pub(crate) fn claim_rest(&self) -> oneshot::Receiver<Body> {
        let (sender, receiver) = oneshot::channel();
        lock(&self.0).claimant = Some(sender);
        receiver
    }
}

impl State {
    /// Passes the body to its claimant, or else drops it. The request may last much longer.
    fn release(&mut self) {
        self.waiting_for = WaitingFor::Nobody;
        if let (Some(body), Some(claimant)) = (self.body.take(), self.claimant.take()) {
            let _unwanted = claimant.send(body);
        }
    }
}

impl HttpBody for UploadBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let state = &mut *lock(&self.0);
        // A cancelled body must never just end: the first half of a YAML document can be valid.
        let Some(body) = &mut state.body else {
            let cancelled = io::Error::from(io::ErrorKind::ConnectionAborted);
            return Poll::Ready(Some(Err(axum::Error::new(cancelled))));
        };

        state.reader.clone_from(context.waker());
        let Poll::Ready(frame) = Pin::new(&mut *body).poll_frame(context) else {
            state.waiting_for = WaitingFor::Client;
            return Poll::Pending;
        };

        (state.waiting_for, state.is_complete) = match &frame {
            None => (WaitingFor::Nobody, true),
            Some(Err(_)) => (WaitingFor::Nobody, false),
            Some(Ok(frame)) => {
                // hyper does not ask for the end after trailers, or after the announced length.
                let is_last = frame.is_trailers()
                    || body.is_end_stream()
                    || body.size_hint().exact() == Some(0);
                (WaitingFor::Reader(Instant::now()), is_last)
            }
        };
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        lock(&self.0).body.as_ref().is_some_and(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let state = lock(&self.0);
        state.body.as_ref().map(Body::size_hint).unwrap_or_default()
    }
}

impl Drop for UploadBody {
    fn drop(&mut self) {
        lock(&self.0).release();
    }
}

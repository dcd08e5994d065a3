//! Stops the input of an upload or a tunnel when its request ends.
//!
//! While a pod does not read, hyper keeps the request's body and waits to flush its socket, even
//! after the request was dropped. The body keeps the client's HTTP/2 stream open, and its buffered
//! data uses up the window of the client's connection. The socket holds megabytes, which the kernel
//! still delivers after a normal close.
//!
//! Only a socket that is never reused is reset, because a pooled one may already carry another
//! user's request. Pooled connections carry no large input to a pod, and have a `TCP_USER_TIMEOUT`.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};
use std::{io, mem};

use axum::body::{Body, Bytes, HttpBody};
use axum::http::Request;
use axum::http::header::UPGRADE;
use hyper::body::{Frame, SizeHint};

use super::tcp::SocketHandle;
use crate::sync::lock;

/// A body of this many bytes fits into the peer's socket buffer, even if nothing reads it.
const SMALL_BODY_LEN: u64 = 16 * 1024;

/// Whether a body is known to be too small to block its connection.
pub(crate) fn is_small(body: &Body) -> bool {
    body.is_end_stream() || matches!(body.size_hint().upper(), Some(..=SMALL_BODY_LEN))
}

/// What a client sends to the API server. Dropping this cancels an unfinished upload.
pub(crate) struct Input {
    upload: Option<Arc<Mutex<UploadState>>>,
    socket: SocketHandle,
}

struct UploadState {
    /// `None` once the upload was cancelled, or hyper has dropped it.
    body: Option<Body>,
    /// Whether hyper has received the whole body.
    is_complete: bool,
    waker: Waker,
}

/// The body that hyper sends.
struct CancellableBody(Arc<Mutex<UploadState>>);

impl Input {
    /// Returns `None` for a request that has too little input to wait in a queue.
    pub(crate) fn track(request: &mut Request<Body>) -> Option<Self> {
        let is_upload = !is_small(request.body());
        if !is_upload && !request.headers().contains_key(UPGRADE) {
            return None;
        }

        let socket = SocketHandle::default();
        request.extensions_mut().insert(socket.clone());

        let upload = is_upload.then(|| {
            let state = Arc::new(Mutex::new(UploadState {
                body: Some(mem::take(request.body_mut())),
                is_complete: false,
                waker: Waker::noop().clone(),
            }));
            *request.body_mut() = Body::new(CancellableBody(Arc::clone(&state)));
            state
        });
        Some(Self { upload, socket })
    }

    /// Discards the bytes that have not left this machine, even if the client has sent all of them.
    pub(crate) fn discard(&self) {
        self.socket.reset();
    }
}

impl Drop for Input {
    fn drop(&mut self) {
        let Some(upload) = &self.upload else {
            return;
        };

        let mut upload = lock(upload);
        if !upload.is_complete {
            upload.body = None;
            upload.waker.wake_by_ref();
            self.discard();
        }
    }
}

impl HttpBody for CancellableBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let upload = &mut *lock(&self.0);
        // A cancelled body must never just end: the first half of a YAML document can be valid.
        let Some(body) = &mut upload.body else {
            let cancelled = io::Error::from(io::ErrorKind::ConnectionAborted);
            return Poll::Ready(Some(Err(axum::Error::new(cancelled))));
        };

        upload.waker.clone_from(context.waker());
        let frame = ready!(Pin::new(&mut *body).poll_frame(context));
        upload.is_complete = match &frame {
            None => true,
            Some(Err(_)) => false,
            // hyper does not ask for the end after trailers, or after the announced length.
            Some(Ok(frame)) => {
                frame.is_trailers() || body.is_end_stream() || body.size_hint().exact() == Some(0)
            }
        };
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        lock(&self.0).body.as_ref().is_some_and(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        let upload = lock(&self.0);
        upload
            .body
            .as_ref()
            .map(Body::size_hint)
            .unwrap_or_default()
    }
}

impl Drop for CancellableBody {
    fn drop(&mut self) {
        // The server reuses the client's HTTP/1.1 connection only if nothing holds its body.
        lock(&self.0).body = None;
    }
}

#[cfg(test)]
mod tests;

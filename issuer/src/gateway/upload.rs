//! Tells a client's failed upload from a failure of the API server, which raises an alert.

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use gatepass_http::causes;
use hyper::body::{Frame, SizeHint};

/// Whether a request to the API server failed because its body could not be read from the client.
pub(super) fn was_interrupted(error: &(dyn Error + 'static)) -> bool {
    // On the way to the API server, only the request's body has errors of this type.
    causes(error).any(|cause| cause.is::<axum::Error>())
}

/// The progress of a request's body.
#[derive(Clone, Default)]
pub(super) struct Upload {
    is_waiting_for_client: Arc<AtomicBool>,
}

impl Upload {
    pub(super) fn track(request: Request) -> (Request, Self) {
        let upload = Self::default();
        let request = request.map(|body| Body::new(TrackedBody(body, upload.clone())));
        (request, upload)
    }

    pub(super) fn is_waiting_for_client(&self) -> bool {
        self.is_waiting_for_client.load(Ordering::Relaxed)
    }
}

struct TrackedBody(Body, Upload);

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self(body, upload) = self.get_mut();
        let frame = Pin::new(body).poll_frame(context);
        upload
            .is_waiting_for_client
            .store(frame.is_pending(), Ordering::Relaxed);
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

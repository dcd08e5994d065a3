//! Reads request bodies, enforcing a media type, a size limit and a timeout.

use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, header};
use gatepass_api::Code;
use http_body_util::BodyExt;
use hyper::body::Body as _;

use super::problem::Problem;

/// The maximum number of bytes beyond the size limit that are read and discarded. If the connection
/// were closed while the client is still sending, the client would get a TCP reset instead of the
/// response. The value is large because the API server must receive the denial of an oversized
/// SubjectAccessReview, and a 1 MiB URL produces a review of about 16 MiB.
const MAX_DISCARDED: usize = 32 * 1024 * 1024;

#[derive(Clone, Copy, Debug)]
pub(super) struct BodyLimits {
    pub(super) media_type: &'static str,
    /// Maximum size in bytes.
    pub(super) max_len: usize,
    pub(super) timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Error {
    #[error("`Content-Type` must be {0}")]
    MediaType(&'static str),
    #[error("the request body is larger than {} KiB", .0 / 1024)]
    TooLarge(usize),
    #[error("the connection closed before the request body was complete")]
    Incomplete,
    #[error("timed out reading the request body")]
    Timeout,
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let code = match error {
            Error::MediaType(_) => Code::UnsupportedMediaType,
            Error::TooLarge(_) => Code::TooLarge,
            Error::Incomplete | Error::Timeout => Code::MalformedRequest,
        };
        Self::new(code, error)
    }
}

pub(super) async fn read(
    headers: &HeaderMap,
    body: Body,
    limits: BodyLimits,
) -> Result<Vec<u8>, Error> {
    // Reserve the whole declared length when the first chunk arrives: a vector that grows
    // incrementally uses up to twice as much memory.
    let declared_len = body
        .size_hint()
        .exact()
        .and_then(|length| length.try_into().ok());
    let declared_len: usize = declared_len
        .filter(|length| *length <= limits.max_len)
        .unwrap_or_default();
    let mut bytes = Vec::new();
    let mut append = |chunk: &[u8]| {
        bytes.reserve_exact(declared_len.saturating_sub(bytes.len()));
        bytes.extend_from_slice(chunk);
    };
    read_chunks(headers, body, limits, &mut append).await?;
    Ok(bytes)
}

/// Reads a body and passes each chunk to `on_chunk` as it arrives. Chunks are not retained, because
/// the client chooses their size and a one-byte chunk uses about thirty bytes of memory.
pub(super) async fn read_chunks(
    headers: &HeaderMap,
    mut body: Body,
    limits: BodyLimits,
    on_chunk: &mut (impl FnMut(&[u8]) + Send),
) -> Result<(), Error> {
    if !has_media_type(limits.media_type, headers) {
        return Err(Error::MediaType(limits.media_type));
    }

    let mut length = 0_usize;
    let read_all = async {
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame?.into_data() else {
                continue;
            };
            length = length.saturating_add(data.len());
            if length <= limits.max_len {
                on_chunk(&data);
            } else if length - limits.max_len > MAX_DISCARDED {
                break;
            }
        }
        Ok::<_, axum::Error>(())
    };

    match tokio::time::timeout(limits.timeout, read_all).await {
        _ if length > limits.max_len => Err(Error::TooLarge(limits.max_len)),
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) => Err(Error::Incomplete),
        Err(_) => Err(Error::Timeout),
    }
}

fn has_media_type(media_type: &str, headers: &HeaderMap) -> bool {
    let mut values = headers.get_all(header::CONTENT_TYPE).iter();
    let (Some(value), None) = (values.next(), values.next()) else {
        return false;
    };
    let Ok(value) = value.to_str() else {
        return false;
    };
    let mut parts = value.split(';').map(str::trim);
    let essence = parts.next().unwrap_or_default();
    essence.eq_ignore_ascii_case(media_type)
        && parts.all(|parameter| parameter.eq_ignore_ascii_case("charset=utf-8"))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::pin::Pin;
    use std::sync::Arc;
    use std::task::{Context, Poll};

    use axum::body::Bytes;
    use axum::http::HeaderValue;
    use hyper::body::Frame;

    use super::*;

    const CHUNK_COUNT: usize = 1000;

    /// A body of many chunks. It records the highest number of its chunks that were in memory at
    /// the same time.
    struct ChunkedBody {
        remaining: usize,
        live_chunks: Arc<()>,
        max_live_chunks: Arc<std::sync::Mutex<usize>>,
    }

    struct Chunk(#[expect(dead_code, reason = "held only to raise the reference count")] Arc<()>);

    impl AsRef<[u8]> for Chunk {
        fn as_ref(&self) -> &[u8] {
            b"x"
        }
    }

    impl hyper::body::Body for ChunkedBody {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            let mut max_live_chunks = self.max_live_chunks.lock().unwrap();
            *max_live_chunks = (*max_live_chunks).max(Arc::strong_count(&self.live_chunks) - 1);
            drop(max_live_chunks);
            Poll::Ready(self.remaining.checked_sub(1).map(|remaining| {
                self.remaining = remaining;
                Ok(Frame::data(Bytes::from_owner(Chunk(Arc::clone(
                    &self.live_chunks,
                )))))
            }))
        }
    }

    #[tokio::test]
    async fn does_not_retain_body_chunks() {
        let max_live_chunks = Arc::default();
        let chunks = ChunkedBody {
            remaining: CHUNK_COUNT,
            live_chunks: Arc::new(()),
            max_live_chunks: Arc::clone(&max_live_chunks),
        };
        let headers =
            HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"))]);
        let limits = BodyLimits {
            media_type: "text/plain",
            max_len: CHUNK_COUNT,
            timeout: Duration::MAX,
        };
        let bytes = read(&headers, Body::new(chunks), limits).await.unwrap();
        assert_eq!(bytes, [b'x'; CHUNK_COUNT]);
        assert!(*max_live_chunks.lock().unwrap() <= 1, "{max_live_chunks:?}");
    }
}

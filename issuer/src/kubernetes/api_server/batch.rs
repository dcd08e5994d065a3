//! Buffers responses that contain one object or list, and forwards them in large batches.
//!
//! The API server writes a list item by item. Forwarding each item as it arrives would cost a system call, a TLS record and a wakeup of the
//! client, which cannot use a partial list anyway. Watches, logs and other streams are never batched.

use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::Frame;
use tokio::time::{Sleep, sleep};

/// A batch is sent once it has this many bytes.
const BATCH_SIZE: usize = 48 * 1024;
/// An incomplete batch is sent after this time, in case an aggregated API streams from a path that looks like a list.
const MAX_DELAY: Duration = Duration::from_millis(250);

type Item = Option<Result<Frame<Bytes>, axum::Error>>;

pub(crate) fn batched(body: Body) -> Body {
    // A body of known length needs no batching, because the API server sets `Content-Length` only if it writes the body all at once.
    if body.size_hint().exact().is_some() {
        return body;
    }
    Body::new(Batched {
        body,
        batch: Vec::new(),
        deadline: None,
        after_batch: None,
    })
}

struct Batched {
    body: Body,
    batch: Vec<u8>,
    deadline: Option<Pin<Box<Sleep>>>,
    /// The item to return after the current batch: the end of the body, its trailers or an error.
    after_batch: Option<Item>,
}

impl HttpBody for Batched {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Item> {
        let this = self.get_mut();
        while this.after_batch.is_none() && this.batch.len() < BATCH_SIZE {
            match Pin::new(&mut this.body).poll_frame(context) {
                Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) => this.batch.extend_from_slice(&data),
                    Err(trailers) => this.after_batch = Some(Some(Ok(trailers))),
                },
                Poll::Ready(end) => this.after_batch = Some(end),
                Poll::Pending if this.batch.is_empty() => return Poll::Pending,
                Poll::Pending => {
                    let deadline = this.deadline.get_or_insert_with(|| Box::pin(sleep(MAX_DELAY)));
                    ready!(deadline.as_mut().poll(context));
                    break;
                }
            }
        }
        if this.batch.is_empty() {
            return Poll::Ready(this.after_batch.take().flatten());
        }
        this.deadline = None;
        Poll::Ready(Some(Ok(Frame::data(mem::take(&mut this.batch).into()))))
    }

    /// Lets hyper send the last batch and the end of the body together.
    fn is_end_stream(&self) -> bool {
        self.batch.is_empty() && matches!(self.after_batch, Some(None))
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use axum::http::HeaderMap;
    use futures_util::{StreamExt as _, stream};
    use http_body_util::BodyExt as _;
    use tokio::task::yield_now;
    use tokio::time::Instant;

    use super::*;

    /// Returns a body that is pending before each piece, like the body of a response from hyper's client.
    fn chunked_body(pieces: Vec<io::Result<Vec<u8>>>) -> Body {
        Body::from_stream(stream::iter(pieces).then(|piece| async {
            yield_now().await;
            piece
        }))
    }

    async fn next_data(body: &mut Body) -> Bytes {
        body.frame().await.unwrap().unwrap().into_data().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn joins_pieces_and_ends_without_delay() {
        let list: Vec<u8> = (0..=250).cycle().take(2 * BATCH_SIZE + 1).collect();
        let pieces = list.chunks(1024).map(|piece| Ok(piece.to_vec()));
        let (mut body, started) = (batched(chunked_body(pieces.collect())), Instant::now());
        for expected in list.chunks(BATCH_SIZE) {
            assert!(!body.is_end_stream());
            assert!(next_data(&mut body).await == expected);
        }
        assert!(body.is_end_stream() && body.frame().await.is_none());
        assert_eq!(started.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn sends_incomplete_batch_after_max_delay() {
        let piece = stream::iter([io::Result::Ok("piece")]).chain(stream::pending());
        let (mut body, started) = (batched(Body::from_stream(piece)), Instant::now());
        let sent = tokio::time::timeout(2 * MAX_DELAY, next_data(&mut body)).await;
        assert_eq!(sent.unwrap(), "piece");
        assert_eq!(started.elapsed(), MAX_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn reports_error_after_the_data() {
        let mut body = batched(chunked_body(vec![
            Ok("start".into()),
            Err(io::Error::other("closed")),
        ]));
        assert_eq!(next_data(&mut body).await, "start");
        assert!(!body.is_end_stream());
        assert!(body.frame().await.unwrap().is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn sends_trailers_after_the_data() {
        let trailers = async { Some(Ok(HeaderMap::new())) };
        let mut body = batched(Body::new(
            chunked_body(vec![Ok("list".into())]).with_trailers(trailers),
        ));
        assert_eq!(next_data(&mut body).await, "list");
        assert!(body.frame().await.unwrap().unwrap().is_trailers());
    }
}

//! Buffers responses that contain one object or list, and forwards them in large batches.
//!
//! The API server writes a list item by item. Forwarding each item as it arrives would cost a
//! system call, a TLS record and a wakeup of the client, which cannot use a partial list anyway.
//! Watches, logs and other streams are never batched.

use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::Frame;
use tokio::time::{Sleep, sleep};

/// A batch is sent once it has this many bytes.
const BATCH_SIZE: usize = 48 * 1024;
/// An incomplete batch is sent after this time, in case an aggregated API streams from a path that
/// looks like a list.
const MAX_DELAY: Duration = Duration::from_millis(250);

type Item = Option<Result<Frame<Bytes>, axum::Error>>;

/// Returns once the first batch is ready, so that the response headers are sent together with it.
pub async fn batched(body: Body) -> Body {
    // A body of known length needs no batching, because the API server sets `Content-Length` only
    // if it writes the body all at once.
    if body.size_hint().exact().is_some() {
        return body;
    }

    let mut batched = Batched {
        body,
        batch: Vec::new(),
        deadline: None,
        after_batch: None,
    };
    poll_fn(|context| match batched.poll_fill(context) {
        Poll::Ready(()) => Poll::Ready(()),
        Poll::Pending => batched.poll_deadline(context),
    })
    .await;

    if matches!(batched.after_batch, Some(None)) {
        return batched.batch.into();
    }
    Body::new(batched)
}

struct Batched {
    body: Body,
    batch: Vec<u8>,
    deadline: Option<Pin<Box<Sleep>>>,
    /// The item to return after the current batch: the end of the body, its trailers or an error.
    after_batch: Option<Item>,
}

impl Batched {
    /// Reads until the batch is full or the body has no more data.
    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while self.after_batch.is_none() && self.batch.len() < BATCH_SIZE {
            match ready!(Pin::new(&mut self.body).poll_frame(context)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.batch.extend_from_slice(&data),
                    Err(trailers) => self.after_batch = Some(Some(Ok(trailers))),
                },
                end => self.after_batch = Some(end),
            }
        }
        Poll::Ready(())
    }

    fn poll_deadline(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let deadline = self
            .deadline
            .get_or_insert_with(|| Box::pin(sleep(MAX_DELAY)));
        deadline.as_mut().poll(context)
    }
}

impl HttpBody for Batched {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Item> {
        let this = self.get_mut();
        if this.poll_fill(context).is_pending() {
            if this.batch.is_empty() {
                return Poll::Pending;
            }
            ready!(this.poll_deadline(context));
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

    /// Returns a body that is pending before each piece, like the body of a response from hyper's
    /// client.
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
        let started = Instant::now();
        let mut body = batched(chunked_body(pieces.collect())).await;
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
        let started = Instant::now();
        let mut body = batched(Body::from_stream(piece)).await;
        let sent = tokio::time::timeout(2 * MAX_DELAY, next_data(&mut body)).await;
        assert_eq!(sent.unwrap(), "piece");
        assert_eq!(started.elapsed(), MAX_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn short_body_gets_a_length() {
        let mut body = batched(chunked_body(vec![Ok("one ".into()), Ok("pod".into())])).await;
        assert_eq!(body.size_hint().exact(), Some(7));
        assert_eq!(next_data(&mut body).await, "one pod");
    }

    #[tokio::test(start_paused = true)]
    async fn releases_headers_of_silent_body_after_max_delay() {
        let started = Instant::now();
        let silent = Body::from_stream(stream::pending::<io::Result<Bytes>>());
        let body = tokio::time::timeout(2 * MAX_DELAY, batched(silent)).await;
        assert!(!body.unwrap().is_end_stream());
        assert_eq!(started.elapsed(), MAX_DELAY);
    }

    #[tokio::test(start_paused = true)]
    async fn reports_error_after_the_data() {
        let mut body = batched(chunked_body(vec![
            Ok("start".into()),
            Err(io::Error::other("closed")),
        ]))
        .await;
        assert_eq!(next_data(&mut body).await, "start");
        assert!(!body.is_end_stream());
        assert!(body.frame().await.unwrap().is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn sends_trailers_after_the_data() {
        let trailers = async { Some(Ok(HeaderMap::new())) };
        let mut body = batched(Body::new(
            chunked_body(vec![Ok("list".into())]).with_trailers(trailers),
        ))
        .await;
        assert_eq!(next_data(&mut body).await, "list");
        assert!(body.frame().await.unwrap().unwrap().is_trailers());
    }
}

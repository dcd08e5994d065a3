//! The body of a response on a shared connection.
//!
//! While the client is waiting for data, its own task reads from h2 and receives the data
//! immediately. While the client is not reading, a background task, the collector, copies the data
//! into a few buffers. If the data stayed in h2, each line of a pod's log would retain kilobytes of
//! memory.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use axum::body::{Body, Bytes};
use futures_util::stream;
use h2::RecvStream;

use crate::sync::lock;

/// The maximum chunk size passed to a client. This limits the memory that a slow client uses beyond
/// the flow-control window, because a delivered chunk no longer counts against the window but may
/// still be in memory.
pub(super) const MAX_CHUNK: usize = 32 * 1024;

/// Returns a body that releases flow-control capacity as the client consumes it. `guard` is dropped
/// with the body.
pub(super) fn new(response: RecvStream, guard: impl Send + 'static) -> Body {
    let backlog = Backlog::start(response);
    Body::from_stream(stream::poll_fn(move |context| {
        let _guard = &guard;
        lock(&backlog).poll_chunk(context)
    }))
}

/// The data that the client has not read yet. h2 wakes only the task that polled it last, which
/// must be the client's task while the client is waiting, and the collector at all other times.
struct Backlog {
    response: RecvStream,
    chunks: VecDeque<Vec<u8>>,
    has_ended: bool,
    /// Delivered after the last chunk.
    error: Option<h2::Error>,
    is_client_waiting: bool,
    collector_waker: Waker,
}

impl Backlog {
    /// Spawns the collector, which runs until the backlog is dropped.
    fn start(response: RecvStream) -> Arc<Mutex<Self>> {
        let backlog = Arc::new(Mutex::new(Self {
            response,
            chunks: VecDeque::new(),
            has_ended: false,
            error: None,
            is_client_waiting: false,
            collector_waker: Waker::noop().clone(),
        }));
        let weak_backlog = Arc::downgrade(&backlog);
        tokio::spawn(poll_fn(move |context| match weak_backlog.upgrade() {
            Some(backlog) => lock(&backlog).poll_collect(context),
            None => Poll::Ready(()),
        }));
        backlog
    }

    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        self.receive(context.waker());
        let Some(chunk) = self.chunks.pop_front() else {
            self.is_client_waiting = true;
            return if self.has_ended {
                Poll::Ready(self.error.take().map(Err))
            } else {
                Poll::Pending
            };
        };
        // Ignore the error, which is possible once the stream has ended.
        let _result = self.response.flow_control().release_capacity(chunk.len());
        // Make h2 wake the collector from here on, because the client may never poll for another
        // chunk.
        self.is_client_waiting = false;
        self.receive(&self.collector_waker.clone());
        Poll::Ready(Some(Ok(chunk.into())))
    }

    fn poll_collect(&mut self, context: &Context<'_>) -> Poll<()> {
        self.collector_waker.clone_from(context.waker());
        if !self.is_client_waiting {
            self.receive(context.waker());
        }
        Poll::Pending
    }

    /// Moves all available data from h2 into `chunks`, and registers `waker` to be woken when more
    /// arrives.
    fn receive(&mut self, waker: &Waker) {
        while !self.has_ended
            && let Poll::Ready(frame) = self.response.poll_data(&mut Context::from_waker(waker))
        {
            match frame {
                Some(Ok(data)) => match self.chunks.back_mut() {
                    Some(last) if last.len() + data.len() <= MAX_CHUNK => {
                        last.extend_from_slice(&data)
                    }
                    _ => self.chunks.push_back(data.to_vec()),
                },
                end => (self.has_ended, self.error) = (true, end.and_then(Result::err)),
            }
        }
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        // Let the collector exit.
        self.collector_waker.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use axum::http::{Request, Response};
    use futures_util::StreamExt as _;
    use h2::client::SendRequest;
    use h2::{Reason, SendStream};
    use tokio::runtime::Handle;
    use tokio::time::{Instant, sleep, timeout};

    use super::*;

    /// Returns both ends of a response body, and a handle that keeps the connection open.
    async fn open_response() -> (SendStream<Bytes>, RecvStream, SendRequest<Bytes>) {
        let (client_io, server_io) = tokio::io::duplex(64 * 1024);
        let (mut sender, connection) = h2::client::handshake(client_io).await.unwrap();
        tokio::spawn(connection);
        let request = Request::get("https://api.test/").body(()).unwrap();
        let (response, _) = sender.send_request(request, true).unwrap();
        let mut connection = h2::server::handshake(server_io).await.unwrap();
        let (_, mut responder) = connection.accept().await.unwrap().unwrap();
        tokio::spawn(async move { connection.accept().await });
        let api_server = responder.send_response(Response::new(()), false).unwrap();
        (api_server, response.await.unwrap().into_body(), sender)
    }

    /// The paused clock advances once all tasks are idle.
    async fn until_idle() {
        sleep(Duration::from_secs(1)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn delivers_each_event_without_delay() {
        let (mut api_server, response, _connection) = open_response().await;
        let (mut body, started) = (new(response, ()).into_data_stream(), Instant::now());
        for event in ["added", "modified", "deleted"] {
            api_server.send_data(event.into(), false).unwrap();
            let chunk = timeout(Duration::from_secs(1), body.next()).await;
            assert_eq!(chunk.unwrap().unwrap().unwrap(), event);
        }
        assert_eq!(started.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn collects_while_client_is_not_reading() {
        let (mut api_server, response, _connection) = open_response().await;
        let backlog = Backlog::start(response);
        let read = || poll_fn(|context| lock(&backlog).poll_chunk(context));
        // In the first round, the client has not started reading. In the second round, it has
        // stopped reading.
        for _ in 0..2 {
            for _ in 0..20 {
                api_server.send_data("line\n".into(), false).unwrap();
                until_idle().await;
            }
            assert_eq!(lock(&backlog).chunks, ["line\n".repeat(20).into_bytes()]);
            assert_eq!(read().await.unwrap().unwrap().len(), 100);
            api_server.send_data("awaited".into(), false).unwrap();
            assert_eq!(read().await.unwrap().unwrap(), "awaited");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn reports_reset_after_the_data() {
        let (mut api_server, response, _connection) = open_response().await;
        let mut body = new(response, ()).into_data_stream();
        api_server.send_data("event".into(), false).unwrap();
        until_idle().await;
        api_server.send_reset(Reason::INTERNAL_ERROR);
        until_idle().await;
        assert_eq!(body.next().await.unwrap().unwrap(), "event");
        assert!(body.next().await.unwrap().is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn dropping_cancels_request_and_collector() {
        let (mut api_server, response, _connection) = open_response().await;
        let task_count = || Handle::current().metrics().num_alive_tasks();
        let (initial_count, body) = (task_count(), new(response, ()));
        until_idle().await;
        drop(body);
        let reset = timeout(
            Duration::from_secs(1),
            poll_fn(|context| api_server.poll_reset(context)),
        );
        assert_eq!(reset.await.unwrap().unwrap(), Reason::CANCEL);
        until_idle().await;
        assert_eq!(task_count(), initial_count);
    }
}

//! Chooses the connection for each request, and repeats a read that a frozen server has received.
//!
//! There is no general deadline, because a slow request cannot be told from a lost one.
//!
//! If the server fails after a request was sent:
//!
//! - A watch or a followed log ends when the pings of its shared connection time out. On a server
//!   that has only lost etcd, it receives no changes, as without the gateway.
//! - If the server's address goes silent, other requests fail after a minute on Linux. A shell or an
//!   upload with its own connection does so only if it is idle, and otherwise waits for the
//!   system's TCP timeout.
//! - If the server freezes behind a load balancer, a read is sent once more on a new connection,
//!   and the first response wins. Writes, shells, other logs, `proxy` and `pprof` requests, and
//!   responses that have begun wait for the load balancer's timeout.

use std::pin::pin;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::http::header::UPGRADE;
use axum::http::{Method, Request, Response};
use futures_util::future::{Either, select_ok};
use hyper_util::client::legacy::ResponseFuture;
use kube::Config;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tower::BoxError;

use super::dedicated::Http1Pool;
use super::multiplex::{self, Http2Pool};
use super::tcp::USER_TIMEOUT;
use crate::upload::is_small;

/// How long a read waits for response headers before it is sent once more. By default, a working
/// API server responds within 60 seconds, if only with a timeout.
const REPEAT_DELAY: Duration = Duration::from_secs(75);
/// A pooled connection cannot be [reset](super::Input), so after its write was shed, it keeps its
/// buffers for another minute. More large writes than this at once suggest that the API server has
/// stopped reading, and the others get connections of their own.
pub(super) const MAX_POOLED_UPLOADS: usize = 32;

type Outcome = Result<Response<Body>, BoxError>;

/// Marks a request that the API server never times out, such as a watch or a shell.
#[derive(Clone, Copy)]
pub struct NoDeadline;

/// Marks the response to a read that was sent twice, for a caller that knows whose read it was.
#[derive(Clone, Copy)]
pub struct Repeated;

pub(super) struct Transport {
    pub(super) http1: Http1Pool,
    http2: Http2Pool,
    pooled_uploads: Semaphore,
}

impl Transport {
    pub(super) fn new(config: &Config, tls: &ClientConfig, name: &ServerName<'static>) -> Self {
        Self {
            http1: Http1Pool::new(config, tls, name, USER_TIMEOUT),
            http2: Http2Pool::new(config, tls.clone(), name.clone()),
            pooled_uploads: Semaphore::new(MAX_POOLED_UPLOADS),
        }
    }

    pub(super) async fn send(&self, request: Request<Body>) -> Outcome {
        if pod_may_stop_reading(&request) {
            return receive(self.http1.send_on_new_connection(request)).await;
        }

        if !is_small(request.body()) {
            return match self.pooled_uploads.try_acquire() {
                Ok(_permit) => receive(self.http1.send(request)).await,
                Err(_) => receive(self.http1.send_on_new_connection(request)).await,
            };
        }

        let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
        if !is_read || !request.body().is_end_stream() {
            return receive(self.http1.send(request)).await;
        }

        let head = copy_head(&request);
        let may_repeat = !has_no_deadline(&request);
        let mut first = pin!(if multiplex::may_share(&request) {
            // Box the future, or that of every request would include kilobytes of handshake state.
            Either::Left(Box::pin(self.send_shared(request)))
        } else {
            Either::Right(receive(self.http1.send(request)))
        });
        if let Ok(outcome) = timeout(REPEAT_DELAY, &mut first).await {
            return outcome;
        }
        if !may_repeat {
            return first.await;
        }

        tracing::warn!(
            "the API server has not responded to a read; repeating it on a new connection"
        );
        let second = self
            .http1
            .send_on_new_connection(head.map(|()| Body::empty()));
        let second = pin!(receive(second));
        let (mut response, _) = select_ok([Either::Left(first), Either::Right(second)]).await?;
        response.extensions_mut().insert(Repeated);
        Ok(response)
    }

    async fn send_shared(&self, request: Request<Body>) -> Outcome {
        if let Some(response) = self.http2.send(copy_head(&request)).await {
            return Ok(response);
        }

        // A pooled connection may lead to the server that has just failed, and nothing would end a
        // watch there.
        if has_no_deadline(&request) {
            return receive(self.http1.send_on_new_connection(request)).await;
        }
        receive(self.http1.send(request)).await
    }
}

/// Whether this is a shell or an upload, which the `TCP_USER_TIMEOUT` of a pooled connection
/// would close while its pod is busy.
fn pod_may_stop_reading(request: &Request<Body>) -> bool {
    if request.headers().contains_key(UPGRADE) {
        return true;
    }

    !is_small(request.body()) && has_no_deadline(request)
}

fn has_no_deadline(request: &Request<Body>) -> bool {
    request.extensions().get::<NoDeadline>().is_some()
}

async fn receive(response: ResponseFuture) -> Outcome {
    Ok(response.await?.map(Body::new))
}

fn copy_head(request: &Request<Body>) -> Request<()> {
    let mut head = Request::new(());
    *head.method_mut() = request.method().clone();
    *head.uri_mut() = request.uri().clone();
    *head.headers_mut() = request.headers().clone();
    head
}

#[cfg(test)]
mod tests;

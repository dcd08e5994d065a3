//! An HTTPS webhook receiver with scripted replies, so that a test can simulate a hang, an outage
//! or rate limiting.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{AppendHeaders, IntoResponse};
use axum::routing::post;
use serde_json::Value;
use tokio::net::TcpListener;

use crate::net::http::{free_port, runtime};
use crate::net::pki::TestCa;
use crate::net::server::serve;
use crate::system::process::until;

/// The secret part of a receiver's URL.
pub const URL_SECRET: &str = "s3cret-T0KEN";

/// How the receiver responds to one request.
#[derive(Clone, Copy)]
pub enum Reply {
    /// A response with this status and these headers.
    Status(u16, &'static [(&'static str, &'static str)]),
    /// No response at all.
    Never,
}

#[derive(Clone)]
pub struct Received {
    pub at: Instant,
    pub headers: HeaderMap,
    pub body: String,
}

impl Received {
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).expect("the body is JSON")
    }
}

#[derive(Default)]
struct Script {
    replies: VecDeque<Reply>,
    received: Vec<Received>,
}

/// A webhook receiver. It refuses connections until [`Receiver::start`] is called.
pub struct Receiver {
    pub address: SocketAddr,
    pub ca: TestCa,
    script: Arc<Mutex<Script>>,
}

impl Default for Receiver {
    fn default() -> Self {
        Self::at(Ipv4Addr::LOCALHOST.into())
    }
}

impl Receiver {
    pub fn at(ip: IpAddr) -> Self {
        Self {
            address: SocketAddr::new(ip, free_port()),
            ca: TestCa::new("webhook receiver"),
            script: Arc::default(),
        }
    }

    pub fn url(&self) -> String {
        format!(
            "https://{}/hooks/{URL_SECRET}?sig={URL_SECRET}",
            self.address
        )
    }

    pub fn start(&self) {
        let listener = runtime().block_on(TcpListener::bind(self.address));
        let router = Router::new()
            .fallback(post(receive))
            .with_state(Arc::clone(&self.script));
        let identity = self.ca.server();
        let (certificate, key) = (identity.certificate.as_bytes(), identity.key.as_bytes());
        serve(
            listener.expect("the port is free"),
            router,
            certificate,
            key,
        );
    }

    /// Queues the next responses. After those, the receiver responds with 200.
    pub fn queue_replies(&self, replies: &[Reply]) {
        lock(&self.script).replies.extend(replies);
    }

    pub fn received(&self) -> Vec<Received> {
        lock(&self.script).received.clone()
    }

    /// Waits for the request with this index.
    #[track_caller]
    pub fn wait_for_request(&self, index: usize) -> Received {
        until("the webhook is called", || {
            self.received().into_iter().nth(index)
        })
    }
}

fn lock(script: &Mutex<Script>) -> MutexGuard<'_, Script> {
    script.lock().expect("the mutex is not poisoned")
}

/// Records a request and sends the next scripted reply. The response body echoes the URL, as the
/// error pages of many web frameworks do, so a client that logs the body leaks [`URL_SECRET`].
async fn receive(
    State(script): State<Arc<Mutex<Script>>>,
    uri: Uri,
    headers: HeaderMap,
    body: String,
) -> impl IntoResponse {
    let reply = {
        let (mut script, at) = (lock(&script), Instant::now());
        script.received.push(Received { at, headers, body });
        script
            .replies
            .pop_front()
            .unwrap_or(Reply::Status(200, &[]))
    };
    let Reply::Status(status, headers) = reply else {
        return std::future::pending().await;
    };
    let status = StatusCode::from_u16(status).expect("a valid status");
    (status, AppendHeaders(headers.to_vec()), uri.to_string())
}

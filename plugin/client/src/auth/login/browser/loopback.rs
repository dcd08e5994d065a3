//! The loopback listener for a browser login (RFC 8252 section 7.3).
//!
//! It accepts one request: a `GET` on the callback path, with the literal loopback address and port
//! as `Host` and with this login's `state`. Any other request gets an empty 404 and has no effect,
//! so stray or malicious requests cannot abort a login.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::BASE64;
use gatepass_api::page::{STYLE, policy};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode, header};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::{AbortHandle, JoinSet};
use url::Url;

use crate::oidc::Redirect;

const PATH: &str = "/callback";
/// Maximum concurrent connections. At the limit the oldest is closed, so that idle connections
/// cannot lock out the browser.
const MAX_CONNECTIONS: usize = 32;
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REQUEST_BYTES: usize = 32 * 1024;
/// How long to wait for the browser to receive the page.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Listens on one port of 127.0.0.1.
pub(super) struct Loopback {
    listener: TcpListener,
    /// The value that a browser sends as `Host`.
    address: SocketAddr,
}

/// The browser's request, waiting for the result page.
pub(in crate::auth::login) struct PendingResponse {
    page_sender: oneshot::Sender<String>,
    connections: JoinSet<Delivered>,
}

/// Whether a connection delivered the result page before it closed.
type Delivered = bool;

impl Loopback {
    /// Binds `port`, or a free port if `port` is `None`.
    pub(super) async fn bind(port: Option<u16>) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port.unwrap_or(0))).await?;
        let address = listener.local_addr()?;
        Ok(Self { listener, address })
    }

    pub(super) fn port(&self) -> u16 {
        self.address.port()
    }

    /// Waits for the redirect that carries `state`. The caller must apply a timeout.
    pub(super) async fn wait_for_redirect(
        self,
        state: &str,
    ) -> io::Result<(Redirect, PendingResponse)> {
        let (sender, mut callback) = oneshot::channel();
        let expected = Arc::new(ExpectedRequest {
            state: state.to_owned(),
            host: self.address.to_string(),
            redirect_sender: Mutex::new(Some(sender)),
        });

        let mut abort_handles: VecDeque<AbortHandle> = VecDeque::new();
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                // Check for the redirect first, so that a new connection cannot evict the
                // connection that delivered it.
                biased;
                received = &mut callback => {
                    let (redirect, page_sender) = received.map_err(io::Error::other)?;
                    return Ok((redirect, PendingResponse { page_sender, connections }));
                }
                Some(_) = connections.join_next() => continue,
                accepted = self.listener.accept() => accepted,
            };
            let stream = match accepted {
                Ok((stream, _)) => stream,
                // A connection that fails before it is accepted must not abort the login.
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a connection to the loopback listener");
                    continue;
                }
            };

            abort_handles.retain(|connection| !connection.is_finished());
            if abort_handles.len() >= MAX_CONNECTIONS
                && let Some(oldest) = abort_handles.pop_front()
            {
                oldest.abort();
            }
            abort_handles.push_back(connections.spawn(serve(stream, Arc::clone(&expected))));

            // Let the open connections make progress before the next one is accepted.
            tokio::task::yield_now().await;
        }
    }
}

/// Builds the redirect URI. It uses the literal IP address, because `localhost` may resolve to
/// another address (RFC 8252 section 8.3).
pub(super) fn redirect_uri(port: u16) -> Url {
    Url::parse(&format!("http://127.0.0.1:{port}{PATH}")).expect("the loopback URL is valid")
}

impl PendingResponse {
    /// Responds with an HTML page and waits briefly for the browser to receive it.
    pub(super) async fn respond(mut self, page: String) {
        if self.page_sender.send(page).is_ok() {
            let delivery = async {
                while let Some(closed) = self.connections.join_next().await {
                    let has_delivered_page = closed.unwrap_or(false);
                    if has_delivered_page {
                        break;
                    }
                }
            };
            let _ = tokio::time::timeout(RESPONSE_TIMEOUT, delivery).await;
        }
    }
}

/// A parsed redirect, and the channel on which to send the result page for it.
type ReceivedRedirect = (Redirect, oneshot::Sender<String>);

struct ExpectedRequest {
    state: String,
    host: String,
    /// Passes the redirect to the login. The first matching request takes the sender, so later
    /// requests get a 404.
    redirect_sender: Mutex<Option<oneshot::Sender<ReceivedRedirect>>>,
}

async fn serve(stream: TcpStream, expected: Arc<ExpectedRequest>) -> Delivered {
    let delivered = AtomicBool::new(false);
    let expected = &*expected;
    let delivered_flag = &delivered;
    let service = service_fn(|request| {
        let redirect = expected.parse_redirect(&request);
        async move {
            let page = expected.wait_for_page(redirect).await;
            delivered_flag.store(page.is_some(), Ordering::Relaxed);
            Ok::<_, Infallible>(page.map_or_else(not_found, html_response))
        }
    });

    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(MAX_REQUEST_BYTES)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);
    if let Err(error) = connection.await {
        tracing::debug!(%error, "a connection to the loopback listener failed");
    }
    delivered.into_inner()
}

impl ExpectedRequest {
    /// Parses the redirect if the request matches this login.
    fn parse_redirect(&self, request: &Request<Incoming>) -> Option<Redirect> {
        let host = request.headers().get(header::HOST)?.to_str().ok()?;
        let is_callback =
            request.method() == Method::GET && request.uri().path() == PATH && host == self.host;
        if !is_callback {
            return None;
        }

        Redirect::parse(request.uri().query()?, &self.state)
    }

    /// Passes the first redirect to the login and waits for the result page. Returns `None` for any
    /// other request.
    async fn wait_for_page(&self, redirect: Option<Redirect>) -> Option<String> {
        let redirect = redirect?;
        let redirect_sender = self.redirect_sender.lock().ok()?.take()?;
        let (page_sender, page_receiver) = oneshot::channel();
        redirect_sender.send((redirect, page_sender)).ok()?;
        page_receiver.await.ok()
    }
}

fn not_found() -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::default());
    *response.status_mut() = StatusCode::NOT_FOUND;
    response
}

fn html_response(page: String) -> Response<Full<Bytes>> {
    let style_hash = BASE64.encode(digest(&SHA256, STYLE.as_bytes()).as_ref());
    Response::builder()
        .header(header::CONTENT_TYPE, "text/html; charset=utf-8")
        .header(header::CACHE_CONTROL, "no-store")
        .header(
            header::CONTENT_SECURITY_POLICY,
            policy(&style_hash, "'none'"),
        )
        .header(header::REFERRER_POLICY, "no-referrer")
        .header(header::X_CONTENT_TYPE_OPTIONS, "nosniff")
        .body(Full::from(page))
        .unwrap_or_else(|_| not_found())
}

#[cfg(test)]
mod tests;

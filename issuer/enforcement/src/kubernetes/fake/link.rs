//! The transport of the fake API server: its timing, its watch cache and its failures.

use std::io;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use axum::body::{Body, Bytes};
use futures_util::stream;
use gatepass_api::revocation::PLURAL;
use http_body_util::BodyExt as _;
use hyper::http::request::Parts;
use hyper::{Request, Response};
use kube::Client;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{FakeApiServer, failure_status, parameter};

/// How long a consistent list waits for the watch cache before it reads from etcd instead.
const CACHE_WAIT: Duration = Duration::from_secs(3);
/// The API server schedules a bookmark two seconds before a watch ends, so a shorter watch gets
/// none. The fake also ends every longer watch after this time.
const BOOKMARK_WATCH_SECONDS: u64 = 3;

/// What is wrong with the API server at the other end of one link. The default is nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Incident {
    /// The seconds that each call to etcd takes. Its result is that of the call's start.
    pub etcd_delay: u64,
    /// The watch cache receives no events, so watches do not either.
    pub is_cache_stuck: bool,
    /// Lists bypass the watch cache, as they do with an etcd before 3.5.13.
    pub has_old_etcd: bool,
    /// Every second list of all objects has no delay, so it overtakes the one before it.
    pub reorders_lists: bool,
}

/// What happens to every new connection, while the watch's connections keep working.
#[derive(Clone, Copy, Debug)]
pub enum NewConnections {
    /// They lead to an API server that has lost etcd.
    Hang,
    /// The API server's name cannot be resolved.
    Fail,
    /// They break after the API server has served the request.
    LoseResponses,
}

#[derive(Default)]
pub(super) struct Link {
    new_connections: Option<NewConnections>,
    is_cut_off: bool,
    incident: Incident,
    /// The version at which the watch cache is stuck.
    stuck_at: Option<u64>,
    list_count: usize,
}

impl FakeApiServer {
    /// Another link to the same objects.
    pub fn new_link(&self) -> Self {
        Self {
            state: Arc::clone(&self.state),
            link: Arc::default(),
        }
    }

    /// Makes all requests and watches on this link fail, or work again.
    pub fn set_cut_off(&self, is_cut_off: bool) {
        self.link().is_cut_off = is_cut_off;
    }

    pub fn set_new_connections(&self, fault: NewConnections) {
        self.link().new_connections = Some(fault);
    }

    pub fn set_incident(&self, incident: Incident) {
        let stuck_at = incident.is_cache_stuck.then(|| self.cache_version());
        let mut link = self.link();
        link.incident = incident;
        link.stuck_at = stuck_at;
        drop(link);

        self.state().new_event.send_replace(());
    }

    pub fn client(&self) -> Client {
        let server = self.clone();
        let service = tower::service_fn(move |request| server.clone().serve(request));
        Client::new(service, "default")
    }

    pub(super) fn client_with_read_timeout(&self, limit: Duration) -> Client {
        let server = self.clone();
        let service = tower::service_fn(move |request| {
            let response = timeout(limit, server.clone().serve(request));
            async { response.await? }
        });
        Client::new(service, "default")
    }

    /// A client that opens a new connection for each request.
    pub(super) fn client_without_pool(&self, read_timeout: Duration) -> Client {
        let server = self.clone();
        let service = tower::service_fn(move |request| {
            let response = timeout(read_timeout, server.clone().connect_and_serve(request));
            async { response.await? }
        });
        Client::new(service, "default")
    }

    async fn connect_and_serve(
        self,
        request: Request<kube::client::Body>,
    ) -> io::Result<Response<Body>> {
        let fault = self.link().new_connections;
        match fault {
            Some(NewConnections::Hang) => std::future::pending().await,
            Some(NewConnections::Fail) => Err(io::Error::other("failed to look up the address")),
            Some(NewConnections::LoseResponses) => {
                self.serve(request).await?;
                Err(io::ErrorKind::ConnectionReset.into())
            }
            None => self.serve(request).await,
        }
    }

    async fn serve(self, request: Request<kube::client::Body>) -> io::Result<Response<Body>> {
        let (mut head, body) = request.into_parts();
        // A client that waits for its connection now knows that the request was sent.
        head.extensions.clear();
        let query = head.uri.query().unwrap_or_default();
        let is_watch = query.contains("watch=true");

        if self.link().is_cut_off {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        if self.state().initializing && (is_watch || query.contains("Selector=")) {
            return Ok(self.response(failure_status(429, "storage is (re)initializing")));
        }
        if is_watch {
            let number = |name| parameter(query, name).unwrap().parse().unwrap();
            let body = self.watch(number("resourceVersion"), number("timeoutSeconds"));
            return Ok(Response::new(body));
        }

        let is_list = head.method == "GET" && head.uri.path().ends_with(PLURAL);
        if is_list && parameter(query, "resourceVersion").as_deref() == Some("0") {
            let metadata = json!({"resourceVersion": self.cache_version().to_string()});
            return Ok(self.response((200, json!({"metadata": metadata, "items": []}))));
        }

        let body = body.collect().await.unwrap().to_bytes();
        let delay = self.etcd_delay(is_list && !query.contains("Selector="));
        if is_list && self.list_outwaits_the_cache(delay) {
            sleep(delay + CACHE_WAIT).await;
        }
        let outcome = self.call_etcd(&head, &body).await;
        if !delay.is_zero() {
            sleep(delay).await;
        }
        Ok(self.response(outcome))
    }

    fn etcd_delay(&self, is_full_list: bool) -> Duration {
        let mut link = self.link();
        link.list_count += usize::from(is_full_list);
        if is_full_list && link.incident.reorders_lists && link.list_count.is_multiple_of(2) {
            return Duration::ZERO;
        }
        Duration::from_secs(link.incident.etcd_delay)
    }

    /// Whether a list asks etcd for its version, waits in vain for the cache to reach it, and then
    /// reads from etcd. The cache learns the version by another call to etcd.
    fn list_outwaits_the_cache(&self, etcd_delay: Duration) -> bool {
        let etcd_version = self.state().version;
        let is_behind = self.cache_version() < etcd_version || etcd_delay > CACHE_WAIT;
        is_behind && !self.link().incident.has_old_etcd
    }

    async fn call_etcd(&self, head: &Parts, body: &[u8]) -> (u16, Value) {
        let query = head.uri.query().unwrap_or_default();
        let is_slow = head.method == "GET" && self.state().slow;
        if is_slow {
            sleep(Duration::from_secs(1)).await;
        }
        let outcome = self
            .state()
            .respond(head.method.as_str(), head.uri.path(), query, body);
        if is_slow {
            sleep(Duration::from_secs(1)).await;
        }

        // Server-side apply creates objects too.
        if head.method == "POST" || head.method == "PATCH" && query.contains("fieldManager") {
            let gate = Arc::clone(&self.state().create_gate);
            drop(gate.lock().await);
        }
        outcome
    }

    fn response(&self, (status, body): (u16, Value)) -> Response<Body> {
        let mut response = Response::builder().status(status);
        if let Some(date) = self.state().date() {
            response = response.header("date", date);
        }
        response.body(Body::from(body.to_string())).unwrap()
    }

    /// An old etcd does not tell the cache about writes to other kinds of objects.
    fn cache_version(&self) -> u64 {
        let link = self.link();
        let state = self.state();
        match link.stuck_at {
            Some(version) => version,
            None if link.incident.has_old_etcd => state.events.last().map_or(0, |event| event.0),
            None => state.version,
        }
    }

    /// Streams the events after `version` as they happen, until the watch times out.
    fn watch(self, version: u64, seconds: u64) -> Body {
        let deadline = Instant::now() + Duration::from_secs(seconds.min(BOOKMARK_WATCH_SECONDS));
        let next_event = move |(server, version): (Self, u64)| async move {
            let mut new_event = server.state().new_event.subscribe();
            while !server.link().is_cut_off {
                let event = server.state().event_after(version);
                if let Some((version, event)) = event
                    && version <= server.cache_version()
                {
                    return Ok(Some((event, (server, version))));
                }
                if !matches!(timeout_at(deadline, new_event.changed()).await, Ok(Ok(()))) {
                    break;
                }
            }

            if server.link().is_cut_off || server.state().interrupts_watches {
                return Err(io::Error::from(io::ErrorKind::ConnectionReset));
            }
            let cache_version = server.cache_version();
            let has_bookmark = seconds >= BOOKMARK_WATCH_SECONDS && cache_version > version;
            Ok(has_bookmark.then(|| (bookmark(cache_version), (server, cache_version))))
        };
        Body::from_stream(stream::try_unfold((self, version), next_event))
    }

    fn link(&self) -> MutexGuard<'_, Link> {
        self.link.lock().unwrap()
    }
}

fn bookmark(version: u64) -> Bytes {
    let object = json!({"metadata": {"resourceVersion": version.to_string()}});
    format!("{}\n", json!({"type": "BOOKMARK", "object": object})).into()
}

//! The gateway: a reverse proxy that authenticates each request and impersonates its user at the
//! API server.
//!
//! Clients authenticate with a token, a client certificate or both
//! ([`gatepass_core::flows::credential`]), and browsers with a cookie. Open requests are
//! reauthorized several times a second, so a revocation also closes watches and shells.
//!
//! | module | contents |
//! |---|---|
//! | `services`, `settings` | what the gateway gets from the rest of the issuer |
//! | `credential_source`, `cookie` | reads the credential from a request, and verifies it |
//! | `pipeline` | the steps from an authenticated request to its response |
//! | `delegation`, `impersonation` | enforces the limits of `lend`; handles `kubectl --as` |
//! | `access_review` | asks the API server about permissions |
//! | `headers` | header filtering and the impersonation headers |
//! | `registry` | tracks, limits and closes open requests |
//! | `response_body` | streams a response, and times how long its client leaves it unread |
//! | `ending` | decides how a closed request ends |
//! | `shell_closer`, `watch_closer` | tells the user why a shell or a watch is closed |
//! | `spdy_status` | makes an `exec` or `attach` over SPDY fail if it is cut |
//! | `open_request`, `refusals` | audit records and metrics |
//! | `limits` | tells operators that a limit was reached |
//! | `recording` | records `exec` and `attach` |
//! | `rejection` | errors in the form that kubectl displays |

mod access_review;
pub mod cookie;
mod credential_source;
mod delegation;
mod ending;
mod headers;
mod impersonation;
mod limits;
mod open_request;
mod pipeline;
mod recording;
mod refusals;
mod registry;
mod rejection;
mod response_body;
mod services;
mod settings;
mod shell_closer;
mod spdy_status;
mod watch_closer;

use std::collections::BTreeSet;
use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::extract::Request;
use axum::http::Extensions;
use axum::http::header::UPGRADE;
use axum::http::request::Parts;
use axum::response::Response;
pub use credential_source::CredentialSource;
use gatepass_api::people::Activity;
use gatepass_core::cluster::Cluster;
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::flows::credential::{GatewayCredential, Origin};
use gatepass_core::policy::request_info::{DecodedPath, RequestInfo};
use gatepass_core::timestamp::Timestamp;
use gatepass_http::causes;
use gatepass_transport::api_server::{ApiServer, was_not_sent};
use gatepass_transport::https::error_chain;
use gatepass_transport::memory::{self, MemoryUse};
use gatepass_transport::server::{Connection, RemoteAddr, UserSlot};
pub use headers::websocket_accept;
use open_request::{MAX_PATH_LEN, OpenRequest};
use pipeline::Pipeline;
use refusals::{AuthenticatedRequest, RefusalLog};
use registry::{CLOSE_TIMEOUT, Registry};
pub use rejection::Rejection;
pub use services::{Observation, Services};
pub use settings::{Only, Recording, RecordingMode, Settings};
use tokio::sync::Semaphore;
use tokio::time::{interval, timeout};

/// Timeout for access reviews that the gateway sends to the API server.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of short (not long-running) requests that each have a dedicated connection to the
/// API server. Further reads share HTTP/2 connections, because each dedicated connection uses an
/// outbound port.
const MAX_DEDICATED_CONNECTIONS: usize = 64;
/// How often open requests are reauthorized.
const REAUTHORIZE_INTERVAL: Duration = Duration::from_millis(250);
/// How often idle sessions are removed from the activity tracker.
const IDLE_SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The impersonating proxy in front of one cluster's API server.
pub struct Gateway {
    services: Services,
    pub api_server: ApiServer,
    /// Whether the API server's URL has a path. Its host may then serve other applications too.
    has_base_path: bool,
    is_impersonation_lost: AtomicBool,
    registry: Registry,
    /// Permits for authenticated connections. These have a separate limit, so that they cannot use
    /// up the connections that logins need.
    connection_slots: Arc<Semaphore>,
    /// Permits for [`MAX_DEDICATED_CONNECTIONS`]. A short request holds one until its response is
    /// complete. A read without a permit shares an HTTP/2 connection.
    pub dedicated_slots: Arc<Semaphore>,
    refusals: RefusalLog,
    /// Limits the memory that recorded shells use.
    pub recording_budget: recording::Budget,
}

impl Gateway {
    /// Creates a gateway for the API server that `config` describes. Requires a tokio runtime.
    pub fn new(
        services: Services,
        config: &kube::Config,
        max_connections: usize,
        max_stream_age: Option<Duration>,
    ) -> Result<Self, kube::Error> {
        let api_server = ApiServer::new(config)?;
        Ok(Self {
            has_base_path: !config.cluster_url.path().trim_matches('/').is_empty(),
            ..Self::with_api_server(services, api_server, max_connections, max_stream_age)
        })
    }

    pub fn with_api_server(
        services: Services,
        api_server: ApiServer,
        max_connections: usize,
        max_stream_age: Option<Duration>,
    ) -> Self {
        Self {
            refusals: RefusalLog::new(services.clone()),
            services,
            api_server,
            has_base_path: false,
            is_impersonation_lost: AtomicBool::new(false),
            registry: Registry::new(max_stream_age),
            connection_slots: Arc::new(Semaphore::new(max_connections)),
            dedicated_slots: Arc::new(Semaphore::new(MAX_DEDICATED_CONNECTIONS)),
            recording_budget: recording::Budget::default(),
        }
    }

    /// While the impersonation headers do not reach the API server, the gateway forwards no new
    /// request, because it would run with the permissions of the issuer or of a proxy.
    pub fn set_impersonation_lost(&self, is_lost: bool) {
        self.is_impersonation_lost.store(is_lost, Ordering::Relaxed);
    }

    /// Whether a request should be proxied to the API server. The issuer itself serves `/v1/…` and
    /// `/ui`, which Kubernetes does not use. It also serves a landing page at `/` if the request
    /// has no credential.
    pub fn is_for_api_server(request: &Request) -> bool {
        let path = request.uri().path();
        if path == "/" {
            return CredentialSource::has_credential(request.headers(), request.extensions());
        }

        let is_for_issuer = path.starts_with("/v1/") || path.starts_with("/ui/") || path == "/ui";
        !is_for_issuer
    }

    /// Proxies a request, and converts a rejection into a response.
    pub async fn handle(self: Arc<Self>, request: Request) -> Response {
        let metrics = Arc::clone(&self.services.metrics);
        let is_discovery = ["/api", "/apis"].contains(&request.uri().path());

        self.forward(request, CredentialSource::TokenOrCertificate)
            .await
            .unwrap_or_else(|rejection| {
                metrics.gateway_rejection(rejection.is_failure());
                rejection.into_response(is_discovery)
            })
    }

    /// Authenticates and authorizes a request, then sends it to the API server.
    pub async fn forward(
        self: Arc<Self>,
        request: Request,
        source: CredentialSource,
    ) -> Result<Response, Rejection> {
        let (head, body) = request.into_parts();
        let credential = self.authenticate(&head, source)?;
        let mut request = Request::from_parts(head, body);
        let (connection, remote) = peer(request.extensions())?;

        let method = request.method().clone();
        let url = request.uri().clone();
        let path = DecodedPath::new(url.path());
        let info = RequestInfo::parse(method.as_str(), &path, url.query().unwrap_or_default());
        let is_long_running = request.headers().contains_key(UPGRADE) || info.is_stream();
        let stream_path = is_long_running.then(|| sanitize(info.path, MAX_PATH_LEN).into_owned());

        // Register the request before anything reaches the API server, so that access reviews also
        // count against the user's limit and are cancelled by a revocation.
        let handle = connection.handle().clone();
        let now = (self.services.clock)();
        let (registration, denial) = self
            .registry
            .add(Arc::clone(&credential), handle, stream_path, now)
            .inspect_err(|rejection| limits::report(&self.services, &credential, rejection))?;
        let open_request =
            OpenRequest::new(Arc::clone(&self), registration, &request, &info, remote);
        open_request.registration().time_upload(&mut request);

        let pipeline = Pipeline {
            gateway: &self,
            credential: &credential,
            source,
            info,
            connection,
            remote: remote.0,
        };
        tokio::select! {
            biased;
            Ok(denied) = denial => Err(denied.into()),
            response = pipeline.serve(request, open_request) => response,
        }
    }

    /// Authenticates a request, and checks that its user still has access. Also counts the
    /// connection against the gateway's and the user's connection limits.
    pub fn authenticate(
        &self,
        head: &Parts,
        source: CredentialSource,
    ) -> Result<Arc<GatewayCredential>, Rejection> {
        let cluster = self.services.cluster();
        let now = (self.services.clock)();
        let (connection, RemoteAddr(remote)) = peer(&head.extensions)?;

        let mut credential = source.credential(&head.headers, &connection, &cluster, now)?;
        if headers::has_impersonation(&head.headers) {
            credential = credential.for_impersonation();
        }
        if credential_source::take_credential_change(&connection) {
            (self.services.observer)(Observation::NewCredential(&credential, &cluster));
        }

        match credential.origin() {
            Origin::Login(_) => {}
            Origin::Emergency(_) => {
                let used = Observation::BreakGlassUse(&credential, &head.headers, remote);
                (self.services.observer)(used);
            }
        }

        self.authorize(&cluster, &credential, remote, now)
            .inspect_err(|rejection| self.audit_refusal(head, &credential, rejection))?;
        self.services
            .activity
            .record_request(&credential, remote.ip(), now);

        self.count_connection(&connection, &credential)
            .inspect_err(|rejection| limits::report(&self.services, &credential, rejection))?;
        Ok(credential)
    }

    /// Checks that a verified credential may start a request.
    fn authorize(
        &self,
        cluster: &Cluster,
        credential: &GatewayCredential,
        remote: SocketAddr,
        now: Timestamp,
    ) -> Result<(), Rejection> {
        cluster
            .authorize_new_request(credential, &self.services.revocations, now)
            .map_err(Rejection::from)
            .inspect_err(|rejection| self.record_denial(credential, remote, rejection))
    }

    /// Records the refusal of a request that has not become an [`OpenRequest`].
    pub fn audit_refusal(
        &self,
        head: &Parts,
        credential: &Arc<GatewayCredential>,
        rejection: &Rejection,
    ) {
        let Some(&RemoteAddr(remote)) = head.extensions.get() else {
            return;
        };

        let attempt = AuthenticatedRequest {
            credential,
            remote,
            method: &head.method,
            path: &sanitize(head.uri.path(), MAX_PATH_LEN),
            headers: &head.headers,
        };
        self.refusals.record(&attempt, rejection);
    }

    /// Counts the connection against the user's limit and the replica's.
    fn count_connection(
        &self,
        connection: &Connection,
        credential: &Arc<GatewayCredential>,
    ) -> Result<(), Rejection> {
        if !connection.handle().usage().is_authenticated() {
            let user_slot = if connection.is_shared() {
                UserSlot::default()
            } else {
                self.registry.count_connection(credential)?
            };
            let slot = Arc::clone(&self.connection_slots)
                .try_acquire_owned()
                .map_err(|_| Rejection::connection_limit())?;
            connection.mark_authenticated(slot, user_slot);
        }

        if connection.is_shared() {
            connection.reassign_user_slot(|| self.registry.count_shared_connection(credential));
        }

        connection.handle().usage().mark_used();
        Ok(())
    }

    fn record_denial(
        &self,
        credential: &GatewayCredential,
        remote: SocketAddr,
        rejection: &Rejection,
    ) {
        if rejection.is_denial {
            self.services.activity.record_refusal(
                &credential.identity().username,
                remote.ip(),
                &rejection.message,
                (self.services.clock)(),
            );
        }
    }

    /// Returns the active sessions, recent refusals and cuts on this replica.
    pub fn activity(&self) -> Activity {
        let cluster = self.services.cluster();
        let now = (self.services.clock)();
        let open_paths = self.registry.open_paths();
        self.services.activity.forget_idle(&open_paths, now);

        let activity = self.services.activity.snapshot(open_paths, |credential| {
            cluster
                .authorize(credential, &self.services.revocations, now)
                .is_ok()
        });
        Activity {
            cuts: self.services.activity.cuts.all(now),
            ..activity
        }
    }

    /// Keeps open the requests that a verified renewal applies to, and returns their number. See
    /// [`GatewayCredential::renewed_until`].
    pub fn renew(&self, renewal: &GatewayCredential, earlier_session: Option<&str>) -> usize {
        self.registry.renew(renewal, earlier_session)
    }

    /// The OIDC issuer URLs of the providers that have a request whose renewal is late.
    pub fn awaited_providers(&self) -> BTreeSet<String> {
        let mut providers = BTreeSet::new();
        self.registry
            .for_each_late((self.services.clock)(), |_, provider| {
                providers.insert(provider.to_owned());
            });
        providers
    }

    /// Restarts the grace period of the late requests of this provider's users, who cannot renew.
    pub fn restart_grace_period(&self, provider: &str) {
        let now = (self.services.clock)();
        self.registry.for_each_late(now, |request, awaited| {
            if awaited == provider {
                request.renew_until(now);
            }
        });
    }

    /// Closes the open requests that are no longer authorized.
    pub fn reauthorize(&self) {
        let Settings {
            cluster, recording, ..
        } = (self.services.settings)();
        let now = (self.services.clock)();

        self.registry.reauthorize(now, |credential| {
            cluster.authorize(credential, &self.services.revocations, now)
        });

        self.registry.recheck_renewals(|renewal| {
            renewal.check_still_sustains(&self.services.revocations, now)
        });
        self.registry.close_unrenewed(&cluster, now);
        self.registry.close_misrecorded(recording.as_deref());
    }

    /// Closes stalled requests if `memory_use` reports that memory is short.
    pub fn shed_stalled(&self, memory_use: MemoryUse) {
        self.registry.shed_stalled(memory_use);
    }

    /// Tells the users of shells that the replica stops, and gives them a moment to read that,
    /// unless `all_closed` completes sooner.
    pub async fn close_shells(&self, all_closed: impl Future<Output = ()>) {
        if self.registry.close_shells() {
            let _timed_out = timeout(CLOSE_TIMEOUT, all_closed).await;
        }
    }

    /// Closes the requests that a draining replica does not keep. It keeps only the shells and port
    /// forwards that [depend on renewals](GatewayCredential::depends_on_renewals).
    pub fn close_for_drain(&self) {
        self.registry.close_for_drain();
    }

    /// Periodically closes open requests that are no longer authorized, or that have stalled while
    /// memory is short. Never returns.
    pub async fn reauthorize_streams(self: Arc<Self>) {
        let mut reauthorize_timer = interval(REAUTHORIZE_INTERVAL);
        let mut sweep_timer = interval(IDLE_SWEEP_INTERVAL);
        let mut report_timer = interval(refusals::REPORT_INTERVAL);
        let Self {
            services, registry, ..
        } = &*self;

        loop {
            tokio::select! {
                _ = reauthorize_timer.tick() => {
                    self.reauthorize();
                    self.shed_stalled(memory::used_share);
                }
                _ = report_timer.tick() => self.refusals.report_left_out(),
                _ = sweep_timer.tick() => {
                    services.activity.forget_idle(&registry.open_paths(), (services.clock)());
                }
            }
        }
    }
}

/// Applies `REVIEW_TIMEOUT` to the gateway's own access reviews.
async fn with_review_timeout<T>(
    review: impl Future<Output = Result<T, Rejection>>,
) -> Result<T, Rejection> {
    let result = timeout(REVIEW_TIMEOUT, review).await;
    result.map_err(|_| Rejection::review_timed_out())?
}

fn peer(extensions: &Extensions) -> Result<(Connection, RemoteAddr), Rejection> {
    let peer = extensions.get().cloned().zip(extensions.get().copied());
    peer.ok_or_else(|| {
        Rejection::bad_request(
            "internal error: the gateway cannot identify the request's connection",
        )
    })
}

/// What the log says about a request that was sent to the API server.
struct SentRequest<'a> {
    user: &'a str,
    /// Without the query, which can hold a command or a secret.
    path: &'a str,
    /// The gateway chooses the ID only for an upgrade. It learns the others from the response.
    audit_id: Option<&'a str>,
}

fn upstream_failure(
    error: &(dyn Error + 'static),
    request: &SentRequest<'_>,
    is_safe: bool,
) -> Rejection {
    if was_upload_interrupted(error) {
        return Rejection::incomplete_body();
    }
    tracing::warn!(
        error = error_chain(error),
        user = request.user,
        audit_id = request.audit_id,
        path = &*sanitize(request.path, MAX_PATH_LEN),
        "the API server did not respond"
    );

    let rejection = Rejection::unreachable();
    if is_safe || was_not_sent(error) {
        rejection.retryable()
    } else {
        rejection
    }
}

/// Whether a request to the API server failed because its body could not be read from the client.
/// Unlike a failure of the API server, that raises no alert.
fn was_upload_interrupted(error: &(dyn Error + 'static)) -> bool {
    // On the way to the API server, only the request's body has errors of this type.
    causes(error).any(|cause| cause.is::<axum::Error>())
}

#[cfg(test)]
mod tests;

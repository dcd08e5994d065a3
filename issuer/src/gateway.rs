//! The gateway: a reverse proxy that authenticates each request and impersonates its user at the API server.
//!
//! Clients authenticate with a token, a client certificate or both ([`gatepass_core::flows::credential`]), and browsers with a cookie.
//! Open requests are reauthorized several times a second, so a revocation also closes watches and shells.
//!
//! | module | contents |
//! |---|---|
//! | `credential_source`, `cookie` | reads the credential from a request |
//! | `delegation`, `impersonation` | enforces the limits of `lend`; handles `kubectl --as` |
//! | `headers` | header filtering and the impersonation headers |
//! | `registry` | tracks, limits and closes open requests |
//! | `open_request`, `break_glass` | audit records, metrics and findings |
//! | `recording` | records `exec` and `attach` |
//! | `rejection` | errors in the form that kubectl displays |

mod break_glass;
pub(crate) mod cookie;
mod credential_source;
mod delegation;
mod headers;
mod impersonation;
mod open_request;
mod recording;
mod registry;
mod rejection;

pub(crate) use headers::websocket_accept;

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::COOKIE;
use axum::http::{Extensions, HeaderMap, StatusCode, Version};
use axum::response::Response;
use gatepass_api::people::People;
use gatepass_core::flows::credential::{GatewayCredential, Origin};
use gatepass_core::policy::request_info::RequestInfo;
use http_body_util::BodyExt as _;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::copy_bidirectional;
use tokio::sync::Semaphore;
use tokio::time::{interval, timeout};
use tokio_util::io::InspectReader;

use crate::app::App;
use crate::https::error_chain;
use crate::kubernetes::api_server::{AllowMultiplexing, ApiServer, was_not_sent};
use crate::server::{Connection, RemoteAddr};
pub(crate) use credential_source::CredentialSource;
use impersonation::Impersonation;
use open_request::{OpenRequest, RequestAttributes};
use registry::Registry;
pub(crate) use rejection::Rejection;

/// Timeout for access reviews that the gateway sends to the API server.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of short (not long-running) requests that each have a dedicated connection to the API server. Further reads share HTTP/2
/// connections, because each dedicated connection uses an outbound port.
const MAX_DEDICATED_CONNECTIONS: usize = 64;
/// How often open requests are reauthorized.
const REAUTHORIZE_INTERVAL: Duration = Duration::from_millis(250);
/// How often idle sessions are removed from the activity tracker.
const IDLE_SWEEP_INTERVAL: Duration = Duration::from_secs(60);

/// The impersonating proxy in front of one cluster's API server.
pub struct Gateway {
    app: App,
    api_server: ApiServer,
    registry: Registry,
    /// Permits for authenticated connections. These have a separate limit, so that they cannot use up the connections that logins need.
    connection_slots: Arc<Semaphore>,
    /// Permits for [`MAX_DEDICATED_CONNECTIONS`]. A short request holds one until its response is complete. A read without a permit shares
    /// an HTTP/2 connection.
    pub(crate) dedicated_slots: Arc<Semaphore>,
    /// Limits the memory that recorded shells use.
    pub(crate) recording_budget: recording::Budget,
}

impl Gateway {
    /// Creates a gateway for the API server that `config` describes. Requires a tokio runtime.
    pub fn new(
        app: App,
        config: &kube::Config,
        max_connections: usize,
        max_stream_age: Option<Duration>,
    ) -> Result<Self, kube::Error> {
        app.store.issued_names.mark_enforced();
        Ok(Self {
            app,
            api_server: ApiServer::new(config)?,
            registry: Registry::new(max_stream_age),
            connection_slots: Arc::new(Semaphore::new(max_connections)),
            dedicated_slots: Arc::new(Semaphore::new(MAX_DEDICATED_CONNECTIONS)),
            recording_budget: recording::Budget::default(),
        })
    }

    /// Whether a request should be proxied to the API server. The issuer itself serves `/v1/…` and `/ui`, which Kubernetes does not use. It
    /// also serves a landing page at `/` if the request has no credential.
    pub(crate) fn is_for_api_server(request: &Request) -> bool {
        let path = request.uri().path();
        let is_for_issuer = path.starts_with("/v1/")
            || path.starts_with("/ui/")
            || path == "/ui"
            || path == "/" && !CredentialSource::has_credential(request.headers(), request.extensions());
        !is_for_issuer
    }

    /// Proxies a request, and converts a rejection into a response.
    pub(crate) async fn handle(self: Arc<Self>, request: Request) -> Response {
        let metrics = Arc::clone(&self.app.metrics);
        let is_discovery = ["/api", "/apis"].contains(&request.uri().path());
        self.forward(request, CredentialSource::TokenOrCertificate)
            .await
            .unwrap_or_else(|rejection| {
                metrics.gateway_rejection(rejection.is_failure());
                rejection.into_response(is_discovery)
            })
    }

    /// Authenticates and authorizes a request, then sends it to the API server.
    pub(crate) async fn forward(
        self: Arc<Self>,
        request: Request,
        source: CredentialSource,
    ) -> Result<Response, Rejection> {
        let ((connection, remote), now) = (peer(request.extensions())?, (self.app.clock)());
        let credential = self.authenticate(request.headers(), request.extensions(), source)?;
        // Register the request before anything reaches the API server, so that access reviews also count against the user's limit and are
        // cancelled by a revocation.
        let attributes = RequestAttributes::new(&request, remote);
        let cancel_handle = connection.cancel_handle().clone();
        let (registration, denial) = self.registry.add(
            Arc::clone(&credential),
            cancel_handle,
            attributes.stream_path(),
            now,
        )?;
        let open_request = OpenRequest::new(Arc::clone(&self), registration, attributes);
        tokio::select! {
            biased;
            denied = denial.wait() => Err(denied.into()),
            response = self.serve(request, source, &credential, open_request) => response,
        }
    }

    /// Applies the credential's scope and `--as`, and forwards the request.
    async fn serve(
        &self,
        mut request: Request,
        source: CredentialSource,
        credential: &GatewayCredential,
        mut open_request: OpenRequest,
    ) -> Result<Response, Rejection> {
        let (connection, remote) = peer(request.extensions())?;
        if let Some(delegation) = credential.delegation() {
            delegation::authorize(delegation, &request)
                .inspect_err(|rejection| self.record_denial(credential, remote.0, rejection))?;
            if delegation::is_access_review(&request) {
                self.app.metrics.gateway_response(None);
                return with_review_timeout(delegation::review_access(
                    delegation,
                    &self.api_server,
                    credential,
                    request,
                ))
                .await;
            }
        }
        headers::check_upgrade(request.headers())?;
        let (identity, acting_as) = match Impersonation::from_headers(request.headers())? {
            None => (headers::for_user(credential)?, None),
            Some(impersonation) => {
                let (method, url) = (request.method().as_str(), request.uri());
                let request_info = RequestInfo::parse(method, url.path(), url.query().unwrap_or_default());
                let is_review = impersonation.is_service_account_review(&request)?;
                let identity = match is_review || impersonation.is_service_account_discovery(&request_info) {
                    true => headers::for_user(credential)?,
                    false => headers::for_impersonation(
                        &impersonation.user,
                        &impersonation.uid,
                        &impersonation.groups,
                        credential,
                    )?,
                };
                with_review_timeout(impersonation.authorize(&self.api_server, credential, &request_info))
                    .await?;
                // The access reviews, one for each impersonated name, take time. Authenticate again in case the user was revoked during
                // them.
                self.authenticate(request.headers(), request.extensions(), source)?;
                if is_review {
                    self.app.metrics.gateway_response(None);
                    return with_review_timeout(impersonation.review_service_account(
                        &self.api_server,
                        credential,
                        request,
                    ))
                    .await;
                }
                (identity, Some(impersonation.user))
            }
        };
        let caller = recording::Caller {
            credential,
            identity: &identity,
            acting_as: acting_as.as_deref(),
            remote: remote.0,
        };
        let recording = recording::start(self, caller, &mut open_request, &mut request).await?;
        let acts_as_self = acting_as.is_none();
        open_request.mark_forwarded(acting_as);
        let permit = Arc::clone(&self.dedicated_slots).try_acquire_owned().ok();
        let permit = permit.filter(|_| !open_request.is_long_running());
        if permit.is_none() {
            request.extensions_mut().insert(AllowMultiplexing);
        }

        let client_io = hyper::upgrade::on(&mut request);
        let is_safe = request.method().is_safe();
        let path = request.uri().path().to_owned();
        if source == CredentialSource::Cookie {
            // The cookie contains the gateway token. The API server's `proxy` subresources would pass it on to a pod.
            request.headers_mut().remove(COOKIE);
        }
        headers::rewrite(request.headers_mut(), &path, identity, remote.0);
        open_request.set_audit_id(request.headers_mut());
        *request.version_mut() = Version::HTTP_11;
        let result = self.api_server.send(request).await;
        let mut response = result.map_err(|error| upstream_failure(&*error, is_safe))?;
        // If the API server rejected the issuer's own token, forwarding the 401 would make client-go rerun the plugin repeatedly. Any other
        // 401 comes from a pod, a kubelet or an aggregated API, and is forwarded to the client.
        if response.status() == StatusCode::UNAUTHORIZED && self.api_server.rejects_credentials().await {
            tracing::error!(
                "the API server rejected the issuer's own credentials, so all gateway requests fail; check its service account or \
                 kubeconfig"
            );
            return Err(Rejection::issuer_unauthorized());
        }
        if response.status() == StatusCode::FORBIDDEN && acts_as_self {
            headers::add_sudo_hint(
                response.headers_mut(),
                credential,
                &self.app.config.load().cluster.roles,
            );
        }
        open_request.record_response(&response);
        if let Some(recording) = recording {
            recording.respond(response, client_io, &connection, open_request)
        } else if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            Ok(tunnel_upgrade(response, client_io, &connection, open_request))
        } else {
            Ok(stream_response(response, (open_request, permit)))
        }
    }

    /// Authenticates a request, and checks that its user still has access. Also counts the connection against the gateway's and the user's
    /// connection limits.
    pub(crate) fn authenticate(
        &self,
        headers: &HeaderMap,
        extensions: &Extensions,
        source: CredentialSource,
    ) -> Result<Arc<GatewayCredential>, Rejection> {
        let (cluster, now) = (Arc::clone(&self.app.config.load().cluster), (self.app.clock)());
        let (connection, RemoteAddr(remote)) = peer(extensions)?;
        let credential = source.credential(headers, &connection, &cluster, now)?;
        match credential.origin {
            Origin::Login(_) => {}
            Origin::Emergency(_) => break_glass::report_use(&self.app, &credential, headers, remote, now),
        }
        cluster
            .authorize_new_request(&credential, &self.app.revocations, now)
            .map_err(Rejection::from)
            .inspect_err(|rejection| self.record_denial(&credential, remote, rejection))?;
        self.app.activity.record_request(&credential, remote.ip(), now);
        if !connection.cancel_handle().is_authenticated() {
            let user_slot = if connection.is_shared() {
                Arc::default()
            } else {
                self.registry.count_connection(&credential)?
            };
            let slot = Arc::clone(&self.connection_slots).try_acquire_owned();
            connection.mark_authenticated(slot.map_err(|_| Rejection::connection_limit())?, user_slot);
        }
        if connection.is_shared() {
            connection.reassign_user_slot(|| self.registry.count_shared_connection(&credential));
        }
        connection.cancel_handle().mark_used();
        Ok(credential)
    }

    fn record_denial(&self, credential: &GatewayCredential, remote: SocketAddr, rejection: &Rejection) {
        if rejection.is_denial {
            self.app.activity.record_refusal(
                &credential.identity.username,
                remote.ip(),
                &rejection.message,
                (self.app.clock)(),
            );
        }
    }

    /// Returns the active sessions and recent refusals on this replica.
    pub(crate) fn activity(&self) -> People {
        let (config, now) = (self.app.config.load(), (self.app.clock)());
        let open_paths = self.registry.open_paths();
        self.app.activity.forget_idle(&open_paths, now);
        self.app.activity.snapshot(open_paths, |credential| {
            config
                .cluster
                .authorize(credential, &self.app.revocations, now)
                .is_ok()
        })
    }

    /// Periodically closes open requests that are no longer authorized. Never returns.
    pub async fn reauthorize_streams(self: Arc<Self>) {
        let (mut reauthorize_timer, mut sweep_timer) =
            (interval(REAUTHORIZE_INTERVAL), interval(IDLE_SWEEP_INTERVAL));
        let Self { app, registry, .. } = &*self;
        loop {
            tokio::select! {
                _ = reauthorize_timer.tick() => {
                    let (cluster, now) = (Arc::clone(&app.config.load().cluster), (app.clock)());
                    registry.reauthorize(now, |credential| cluster.authorize(credential, &app.revocations, now));
                }
                _ = sweep_timer.tick() => app.activity.forget_idle(&registry.open_paths(), (app.clock)()),
            }
        }
    }
}

/// Applies `REVIEW_TIMEOUT` to the gateway's own access reviews.
async fn with_review_timeout<T>(review: impl Future<Output = Result<T, Rejection>>) -> Result<T, Rejection> {
    let result = timeout(REVIEW_TIMEOUT, review).await;
    result.map_err(|_| Rejection::unreachable().retryable())?
}

fn peer(extensions: &Extensions) -> Result<(Connection, RemoteAddr), Rejection> {
    let peer = extensions.get().cloned().zip(extensions.get().copied());
    peer.ok_or_else(|| {
        Rejection::bad_request("internal error: the gateway cannot identify the request's connection")
    })
}

fn upstream_failure(error: &(dyn Error + 'static), is_safe: bool) -> Rejection {
    tracing::warn!(error = error_chain(error), "the API server did not respond");
    let rejection = Rejection::unreachable();
    if is_safe || was_not_sent(error) {
        rejection.retryable()
    } else {
        rejection
    }
}

/// Completes a protocol upgrade by copying bytes in both directions, which works for both WebSocket and SPDY.
fn tunnel_upgrade(
    mut response: Response,
    client_io: OnUpgrade,
    connection: &Connection,
    mut open_request: OpenRequest,
) -> Response {
    let upstream_io = hyper::upgrade::on(&mut response);
    connection.set_tunnel(Box::pin(async move {
        if let (Ok(client_io), Ok(upstream_io)) = tokio::join!(client_io, upstream_io) {
            let mut client_io = TokioIo::new(client_io);
            let mut upstream_io = InspectReader::new(TokioIo::new(upstream_io), |bytes| {
                open_request.inspect_output(bytes)
            });
            let _result = copy_bidirectional(&mut client_io, &mut upstream_io).await;
        }
    }));
    response.map(|_| Body::empty())
}

/// Streams the response to the client without buffering it. `guard` is dropped when the body ends.
fn stream_response(mut response: Response, guard: impl Send + 'static) -> Response {
    headers::filter_response(response.headers_mut());
    response.map(|body| {
        Body::new(body.map_frame(move |frame| {
            let _guard = &guard;
            frame
        }))
    })
}

#[cfg(test)]
mod tests {
    use gatepass_core::flows::credential::{AccessDenied, CredentialError};
    use gatepass_core::token::marker::MacDomain;
    use serde_json::json;

    use super::*;
    use crate::routes::tests::{NOW, TestIssuer};

    /// Verifies a gateway token of alice, in the oldest format.
    pub(super) fn credential(app: &App, login_time: i64) -> GatewayCredential {
        let cluster = &app.config.load().cluster;
        let session = "wgpt3ylysjjcwdof44ls52t7nq-nhrfgzxfee7glty55p4hlz7qhi";
        let marker = (cluster.hmac_keys).create(&cluster.id, "alice", [], session, login_time, NOW + 600);
        let claims = json!({
            "provider": "https://idp.test", "username": "alice", "uid": "", "groups": [], "marker": marker, "credentialId": "",
            "bound": true, "key": "",
        });
        let token = cluster.encode_with_mac(MacDomain::GatewayToken, &claims);
        cluster.authenticate_token(&token).unwrap()
    }

    #[tokio::test]
    async fn denies_expired_access_or_removed_provider() {
        let app = TestIssuer::new().app;
        let cluster = Arc::clone(&app.config.load().cluster);
        let idp = "https://idp.test";
        let lent = |until: i64| json!({"purpose": {"by": "claude", "until": until}, "session": "a-b"});
        for (login_time, provider, scope, expected) in [
            (NOW - 12 * 3600 + 1, idp, json!(null), Ok(())),
            (
                NOW - 12 * 3600,
                idp,
                json!(null),
                Err(AccessDenied::SessionExpired),
            ),
            (NOW, idp, lent(NOW + 1), Ok(())),
            (NOW, idp, lent(NOW), Err(CredentialError::ScopeExpired.into())),
            (
                NOW,
                "https://removed.test",
                json!(null),
                Err(AccessDenied::ProviderRemoved),
            ),
        ] {
            let mut credential = credential(&app, login_time);
            if let Origin::Login(login) = &mut credential.origin {
                login.provider = provider.into();
                login.scope = serde_json::from_value(scope).unwrap();
            }
            assert_eq!(cluster.authorize(&credential, &app.revocations, NOW), expected);
        }
    }
}

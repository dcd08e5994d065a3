//! The issuer's HTTP routes, with one module for each path or group of paths. Token verification
//! and authorization are in `gatepass-core`.
//!
//! All handlers share three modules: `body` reads request bodies, `request_context` verifies and
//! audits requests that carry tokens, and `problem` writes error responses. The tests in
//! `routes/tests/` go through the real router.

mod audit_webhook;
mod authorize_webhook;
mod body;
mod break_glass;
mod certificates;
mod cluster;
mod drain;
mod health;
mod last_cut;
mod logout;
mod page;
mod probe;
mod problem;
mod renewals;
mod replicas;
mod request_context;
mod sudo;
mod web;

use std::sync::Arc;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Extension, Router};
pub(crate) use drain::{draining_router, query_stream_policies};
use futures_util::FutureExt as _;
use futures_util::future::Either;
use gatepass_api::{Code, path};
use gatepass_enforcement::gateway::{CredentialSource, Gateway};
pub use health::{Health, health_router};
use problem::Problem;
pub(crate) use replicas::unreachable_replicas;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tower::{ServiceExt as _, service_fn};

use crate::app::App;

/// Builds the router for clients and identity providers. If there is a gateway, it forwards
/// Kubernetes API requests to the API server. The other routes then run on the current runtime,
/// because they verify signatures and evaluate CEL, which would stall a
/// [worker](gatepass_transport::workers).
pub fn router(app: Arc<App>, gateway: Option<Arc<Gateway>>) -> Router {
    let routes = Router::new()
        .route("/", get(page::landing_page))
        .route(path::CLUSTER, get(cluster::discovery))
        .route(path::AUTHORITY, get(cluster::ca_certificate))
        .route(path::CERTIFICATES, post(certificates::issue))
        .route(path::SUDO, post(sudo::handle))
        .route(path::SUDO_WAIT, post(sudo::wait))
        .route(path::LOGOUT, post(logout::log_out))
        .route(path::BACKCHANNEL_LOGOUT, post(logout::log_out_subject));
    let routes = match &gateway {
        Some(gateway) => routes
            .route(gatepass_api::gateway::probe::PATH, get(probe::probe))
            .route(
                gatepass_api::gateway::renewal::PATH,
                post(renewals::renew_everywhere),
            )
            .route(
                gatepass_api::gateway::last_cut::PATH,
                post(last_cut::find_everywhere),
            )
            .route(drain::POLICY_PATH, post(drain::stream_policy))
            .route(
                path::BREAK_GLASS_EVIDENCE,
                post(break_glass::record_evidence)
                    .layer(Extension(break_glass::Recorded::default())),
            )
            .merge(replica_routes())
            .merge(web::routes())
            .layer(Extension(Arc::clone(gateway))),
        None => routes,
    };

    let not_found_detail = "unknown path: this issuer serves /v1/cluster, /v1/authority, \
        /v1/certificates, /v1/sudo, /v1/logout and /v1/backchannel-logout";
    let issuer_routes = with_common_layers(with_fallbacks(routes, not_found_detail), app);
    let Some(gateway) = gateway else {
        return issuer_routes;
    };

    let main_runtime = Handle::current();
    Router::new().fallback_service(service_fn(move |request: Request| {
        let response = if Gateway::is_for_api_server(&request) && !is_stray_browser(&request) {
            Either::Left(Arc::clone(&gateway).handle(request))
        } else {
            Either::Right(respond_on(&main_runtime, issuer_routes.clone(), request))
        };
        response.map(Ok)
    }))
}

/// The routes with which other replicas reach this one's open requests, also while it drains. They
/// require the gateway as a request extension.
fn replica_routes() -> Router<Arc<App>> {
    Router::new()
        .route(renewals::LOCAL_PATH, post(renewals::renew_locally))
        .route(replicas::PATH, get(replicas::local_activity))
        .route(last_cut::LOCAL_PATH, post(last_cut::find_locally))
        .route(last_cut::STARTED_PATH, post(last_cut::start_time))
}

/// Whether a user has opened an address in a browser without a credential, as after mistyping that of
/// a page. The gateway would refuse the request with JSON. Paths such as `/version` also get "Page
/// not found", because only the API server knows which paths it serves.
fn is_stray_browser(request: &Request) -> bool {
    problem::is_for_page(request)
        && !CredentialSource::has_credential(request.headers(), request.extensions())
}

/// Handles a request on another runtime. Dropping the future cancels the request.
fn respond_on(
    runtime: &Handle,
    routes: Router,
    request: Request,
) -> impl Future<Output = Response> + use<> {
    let mut task = JoinSet::new();
    task.spawn_on(routes.oneshot(request), runtime);
    async move {
        match task.join_next().await {
            Some(Ok(Ok(response))) => response,
            Some(Err(_)) | None => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        }
    }
}

/// Builds the router for API server webhooks, which have their own listener.
pub fn webhooks_router(app: Arc<App>) -> Router {
    let slots = Extension(audit_webhook::BatchSlots::default());
    let routes = Router::new()
        .route(path::AUTHORIZE, post(authorize_webhook::authorize))
        .route(path::AUDIT, post(audit_webhook::receive).layer(slots));
    let not_found_detail = "unknown path: this port serves only the API server webhooks \
        /v1/authorize and /v1/audit; other clients must connect to the issuer's `listen.address`";
    let client_check =
        from_fn_with_state(Arc::clone(&app), authorize_webhook::require_allowed_client);
    with_common_layers(
        with_fallbacks(routes, not_found_detail).layer(client_check),
        app,
    )
}

/// Adds error responses for unknown paths and methods.
fn with_fallbacks(routes: Router<Arc<App>>, not_found_detail: &'static str) -> Router<Arc<App>> {
    routes
        .fallback(async move || Problem::new(Code::NotFound, not_found_detail))
        .method_not_allowed_fallback(async || {
            Problem::new(
                Code::MethodNotAllowed,
                "this path does not support the HTTP method; the `Allow` header lists the \
                 supported methods",
            )
        })
}

fn with_common_layers(routes: Router<Arc<App>>, app: Arc<App>) -> Router {
    routes
        .layer(from_fn_with_state(
            Arc::clone(&app),
            problem::finish_response,
        ))
        .with_state(app)
}

#[cfg(test)]
pub(crate) mod tests;

//! The HTTP paths and their handlers. `gatepass-core` makes the decisions.
//!
//! Three files serve all paths: `body.rs` reads bodies, `call.rs` handles requests with tokens, and `problem.rs` writes refusals.

mod api_servers;
mod audit_events;
mod body;
mod call;
mod certificates;
mod cluster;
mod cookie;
mod gateway;
mod health;
mod logout;
mod page;
mod problem;
mod replicas;
mod sudo;
mod web;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::middleware::from_fn_with_state;
use axum::response::IntoResponse as _;
use axum::routing::{get, post};
use axum::{Extension, Router};
use gatepass_api::{Code, path};
use gatepass_core::revocation::Revocations;
use tower::ServiceExt as _;

use crate::active::Current;
use crate::audit::AuditLog;
use crate::clock::Clock;
use crate::findings::Findings;
use crate::metrics::Metrics;
use crate::presence::Presence;
use crate::store::Store;
use problem::Problem;

pub use gateway::Gateway;
pub use health::{Health, health_router};

/// The state that all handlers share.
#[derive(Clone)]
pub struct App {
    /// The configuration in force.
    pub current: Current,
    /// The revocations, as this replica knows them.
    pub revocations: Arc<Revocations>,
    /// Keeps revocations and requests for roles in the cluster.
    pub store: Arc<Store>,
    /// Writes audit records.
    pub audit: AuditLog,
    /// Reports findings.
    pub findings: Arc<Findings>,
    /// Who was here lately.
    pub presence: Arc<Presence>,
    /// The counters.
    pub metrics: Arc<Metrics>,
    /// The clock.
    pub clock: Clock,
    /// How long a body may take to arrive.
    pub body_deadline: Duration,
}

/// The paths for people's clients and for identity providers. With a gateway, everything else goes on to the API server.
pub fn router(app: App, gateway: Option<Arc<Gateway>>) -> Router {
    let paths = Router::new()
        .route("/", get(page::page))
        .route(path::CLUSTER, get(cluster::cluster))
        .route(path::AUTHORITY, get(cluster::authority))
        .route(path::CERTIFICATES, post(certificates::issue))
        .route(path::SUDO, post(sudo::answer))
        .route(path::SUDO_WAIT, post(sudo::wait))
        .route(path::LOGOUT, post(logout::log_out))
        .route(path::BACKCHANNEL_LOGOUT, post(logout::log_out_subject));
    let paths = match &gateway {
        Some(gateway) => paths.merge(web::paths().layer(Extension(Arc::clone(gateway)))),
        None => paths,
    };
    let served = "this issuer serves /v1/cluster, /v1/authority, /v1/certificates, /v1/sudo, /v1/logout and /v1/backchannel-logout";
    let own = identified(with_refusals(paths, served), app);
    let Some(gateway) = gateway else { return own };
    Router::new().fallback(async move |request: Request| {
        if Gateway::is_for_api_server(&request) {
            gateway.answer(request).await
        } else {
            own.oneshot(request).await.into_response()
        }
    })
}

/// The paths for API servers, which have their own listener.
pub fn webhooks_router(app: App) -> Router {
    let slots = Extension(audit_events::BodySlots::default());
    let paths = Router::new()
        .route(path::AUTHORIZE, post(api_servers::authorize))
        .route(path::AUDIT, post(audit_events::receive).layer(slots));
    let served = "this listener is for API servers and serves /v1/authorize and /v1/audit; people's clients use `listen.address`";
    let only_named = from_fn_with_state(app.clone(), api_servers::only_named);
    identified(with_refusals(paths, served).layer(only_named), app)
}

/// Refuses every other path and method.
fn with_refusals(paths: Router<App>, served: &'static str) -> Router<App> {
    paths
        .fallback(async move || Problem::new(Code::NotFound, served))
        .method_not_allowed_fallback(async || {
            Problem::new(
                Code::MethodNotAllowed,
                "the header `Allow` names the methods of this path",
            )
        })
}

fn identified(paths: Router<App>, app: App) -> Router {
    paths
        .layer(from_fn_with_state(app.clone(), problem::identify))
        .with_state(app)
}

#[cfg(test)]
mod tests;

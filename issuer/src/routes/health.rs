use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use gatepass_core::policy::revocation::{MAX_VIEW_AGE, Mode, RevocationCache};
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::clock::Clock;
use gatepass_enforcement::metrics::{self, Metrics};
use gatepass_transport::server::Readiness;
use gatepass_transport::workers::Heartbeats;
use serde::Serialize;
use tokio::sync::watch;

use crate::config::active::SharedConfig;
use crate::config::expiry::Expiry;
use crate::config::reload::ConfigurationStatus;

/// The state that the health endpoints report.
#[derive(Clone)]
pub struct Health {
    /// The active configuration, including the identity providers' keys.
    pub config: SharedConfig,
    /// Whether this replica accepts requests.
    pub readiness: Readiness,
    /// When the configuration was loaded, and whether a change to it was rejected or needs a
    /// restart.
    pub config_status: Arc<ArcSwap<ConfigurationStatus>>,
    pub revocations: Arc<RevocationCache>,
    pub metrics: Arc<Metrics>,
    /// True while a new installation has not yet fetched the keys of all its identity providers. No
    /// user depends on the installation yet, so it can safely report that it is not ready.
    pub is_new_installation: Arc<AtomicBool>,
    pub is_draining: watch::Receiver<bool>,
    pub heartbeats: Heartbeats,
    pub clock: Clock,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ReadyResponse<'a> {
    ready: bool,
    identity_providers_without_keys: Vec<&'a str>,
    configuration: &'a ConfigurationStatus,
    revocation: RevocationStatus,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RevocationStatus {
    mode: &'static str,
    /// `null` until the revocations have been read for the first time.
    age_seconds: Option<u64>,
    count: usize,
    /// Number of revocations that are ignored because they are invalid. The log names them.
    problems: usize,
    stale: bool,
}

impl RevocationStatus {
    fn new(health: &Health) -> Self {
        let age = health.revocations.age((health.clock)());
        Self {
            mode: match health.revocations.mode() {
                Mode::BestEffort => "best-effort",
                Mode::Strict => "strict",
            },
            age_seconds: age.map(|age| age.as_secs()),
            count: health.revocations.count(),
            problems: health.revocations.invalid_count(),
            stale: age.is_none_or(|age| age > MAX_VIEW_AGE),
        }
    }
}

/// Builds the router for `/livez`, `/readyz` and `/metrics`, which have their own listener.
pub fn health_router(health: Health) -> Router {
    Router::new()
        .route("/livez", get(serve_liveness))
        .route("/readyz", get(serve_readiness))
        .route("/metrics", get(serve_metrics))
        .with_state(health)
}

/// Fails if a gateway thread hangs. This listener runs on other threads, so a response alone would
/// not show that.
async fn serve_liveness(State(health): State<Health>) -> Response {
    let Some(number) = health.heartbeats.stuck_worker() else {
        return "ok\n".into_response();
    };
    let problem = format!("the gateway's thread worker-{number} is stuck; restart this replica");
    tracing::error!("{problem}");
    (StatusCode::SERVICE_UNAVAILABLE, problem).into_response()
}

/// Reports ready once the listeners are bound, the revocations are loaded, and the issuer has tried
/// to fetch each identity provider's keys. Reports not ready once shutdown begins and, in strict
/// mode, while the revocation cache is stale.
///
/// The issuer stays ready while an identity provider is down: users of other providers can still
/// get certificates, and existing certificates keep working. Only a new installation waits for its
/// providers, so that `helm install --wait` fails if they are unreachable. Even a new installation
/// does not wait if break-glass access is configured, because the gateway may be the only route to
/// the cluster while a provider is down. The issuer also stays ready if a new configuration is
/// rejected, because the previous one remains active.
async fn serve_readiness(State(health): State<Health>) -> Response {
    let is_cache_usable = health.revocations.query((health.clock)(), |_| ()).is_ok();
    let active = health.config.load();
    let providers_without_keys = active.jwks.providers_without_keys();
    if providers_without_keys.is_empty() {
        health.is_new_installation.store(false, Ordering::Relaxed);
    }

    let waits_for_providers =
        health.is_new_installation.load(Ordering::Relaxed) && active.cluster.break_glass.is_empty();
    let ready = health.readiness.is_ready() && is_cache_usable && !waits_for_providers;

    let status = if ready {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    };
    let body = ReadyResponse {
        ready,
        identity_providers_without_keys: providers_without_keys,
        configuration: &health.config_status.load(),
        revocation: RevocationStatus::new(&health),
    };
    (status, Json(body)).into_response()
}

async fn serve_metrics(State(health): State<Health>) -> Response {
    let now = (health.clock)();
    if *health.is_draining.borrow() {
        health.metrics.state.clear_problems();
    } else {
        update_gauges(&health, now);
    }

    let text = health.metrics.render(&health.revocations, now);
    ([(header::CONTENT_TYPE, metrics::MEDIA_TYPE)], text).into_response()
}

/// Sets the gauges that describe the active configuration.
fn update_gauges(health: &Health, now: Timestamp) {
    let gauges = &health.metrics.state;
    let active = health.config.load();

    let keys = &active.keys;
    gauges.key_age.set(keys.age(now).as_secs().cast_signed());
    gauges.set_rotation_step(&keys.rotation.step);
    if let Some((time, _)) = keys.dropped.last_write_back() {
        gauges.write_back.set(time.to_unix());
    }
    if let Some((time, _)) = keys.dropped.last_refusal() {
        gauges.key_refusal.set(time.to_unix());
    }

    let expiring = active.expiries.iter().filter(|expiry| expiry.is_near(now));
    gauges.expiring_certificates.set(expiring.count() as i64);
    if let Some(time) = active.expiries.iter().map(Expiry::time).min() {
        gauges.certificate_expiry.set(time.to_unix());
    }

    let chain = active.serving_chain.as_ref();
    let is_untrusted = chain.is_some_and(|chain| chain.verify(now).is_err());
    gauges.certificate_untrusted.set(is_untrusted.into());

    let is_refused = health.config_status.load().refused;
    gauges.configuration_refused.set(is_refused.into());

    let failing_count = active.jwks.failing_count();
    gauges.failing_providers.set(failing_count as i64);
}

#[cfg(test)]
mod tests;

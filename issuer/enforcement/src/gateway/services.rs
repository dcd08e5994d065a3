//! Everything that the gateway gets from the rest of the issuer.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::HeaderMap;
use gatepass_core::cluster::Cluster;
use gatepass_core::flows::credential::GatewayCredential;
use gatepass_core::policy::revocation::RevocationCache;

use super::settings::Settings;
use crate::activity::ActivityTracker;
use crate::audit::AuditLog;
use crate::clock::Clock;
use crate::metrics::Metrics;

/// What a [`Gateway`](super::Gateway) reads, and where it reports.
#[derive(Clone)]
pub struct Services {
    /// Returns the current settings. A reload replaces them as a whole.
    pub settings: Arc<dyn Fn() -> Settings + Send + Sync>,
    pub revocations: Arc<RevocationCache>,
    pub audit: AuditLog,
    pub metrics: Arc<Metrics>,
    pub activity: Arc<ActivityTracker>,
    pub clock: Clock,
    /// Runs in the request's task, so it must not wait. It cannot deny the request.
    pub observer: Arc<dyn Fn(Observation<'_>) + Send + Sync>,
}

impl Services {
    pub(super) fn cluster(&self) -> Arc<Cluster> {
        (self.settings)().cluster
    }
}

/// What the gateway tells its observer. It does so before it authorizes the request, so the
/// credential may be revoked.
pub enum Observation<'a> {
    /// A connection presents a credential that its previous request did not have.
    NewCredential(&'a GatewayCredential, &'a Cluster),
    /// A request with these headers and from this address has a break-glass certificate.
    BreakGlassUse(&'a GatewayCredential, &'a HeaderMap, SocketAddr),
}

//! Tells operators that the gateway refuses requests at one of its limits. Clients retry such
//! requests, so their users may notice only a delay.

use gatepass_core::flows::credential::GatewayCredential;

use super::{Rejection, Services};
use crate::metrics::GatewayLimit;

/// Does nothing if the rejection has another cause.
pub(super) fn report(services: &Services, credential: &GatewayCredential, rejection: &Rejection) {
    let Some(limit) = rejection.limit else {
        return;
    };

    services.metrics.gateway_limit_reached(limit);
    let rate_limiter = &services.audit.rate_limiter;
    if rate_limiter
        .allow(limit.label(), (services.clock)())
        .is_none()
    {
        return;
    }

    let user = &credential.identity().username;
    match limit {
        GatewayLimit::Connections => tracing::warn!(
            user,
            "refused a request, because this replica has reached the limit of \
             gateway.maxConnections; raise it, or add replicas"
        ),
        GatewayLimit::User => tracing::warn!(
            user,
            "refused a request, because its user has reached the limit of open requests or \
             connections; if several jobs share this identity, give each its own"
        ),
    }
}

/// The audit record of such a refusal may never be written, so the log has a line too.
pub(super) fn report_audit_unavailable(services: &Services) {
    let now = (services.clock)();
    if services.audit.rate_limiter.allow("audit", now).is_some() {
        tracing::warn!(
            "refused a request, because its audit record could not be written; check the disk of \
             audit.file, or the program that reads standard output"
        );
    }
}

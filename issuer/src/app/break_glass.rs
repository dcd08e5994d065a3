//! Reports the use of break-glass certificates at the gateway. The issuer normally detects their
//! use in the API server's audit events, but for a gateway request, the authenticated user in those
//! events is the issuer's own account.

use std::net::SocketAddr;

use axum::http::HeaderMap;
use axum::http::header::USER_AGENT;
use gatepass_core::flows::credential::GatewayCredential;
use gatepass_core::policy::detection::{Analysis, Event, Finding};

use super::App;

/// Reports the finding `break-glass-used`, and also `known-bad-credential` if the certificate is
/// revoked. Each finding is reported once per certificate.
pub(super) fn report_use(
    app: &App,
    credential: &GatewayCredential,
    headers: &HeaderMap,
    remote: SocketAddr,
) {
    let now = (app.clock)();
    let mut findings = vec![Finding::BreakGlassUsed];
    let is_revoked = |id: &String| app.revocations.is_credential_revoked(id, now);
    if credential.ids().any(is_revoked) {
        findings.push(Finding::KnownBadCredential);
    }

    let user_agent = headers
        .get(USER_AGENT)
        .and_then(|value| value.to_str().ok());
    let mut event = Event::default();
    event.user.username = credential.identity().username.as_str().into();
    event.user.groups = credential
        .identity()
        .groups
        .iter()
        .map(Into::into)
        .collect();
    event.source_ips = vec![remote.ip().to_canonical().to_string().into()];
    event.user_agent = user_agent.unwrap_or_default().into();

    let analysis = Analysis {
        credential_id: credential.credential_id(),
        session: None,
        findings,
    };
    app.report_findings(&event, &analysis, now);
}

//! A closed session's last request revokes its own certificate. Deleting the key would end neither
//! the watches and shells that are open, nor a client such as k9s that has the key in memory.
//!
//! In direct mode, the request also gives the issuer an audit event. An API server drops events
//! that it cannot deliver within about 80 s, so the issuer would otherwise have no record of a
//! session that was used only during a longer outage of the issuer.

use futures_util::future::join_all;
use gatepass_api::revocation::{Revocation, RevocationSpec, Target};
use gatepass_break_glass::request::format_time;
use gatepass_client::text::escape::Escaped;
use reqwest::StatusCode;
use serde_json::{Value, json};
use time::Duration;
use time::format_description::well_known::Rfc3339;

use super::clusters::{Clusters, NotStored};
use crate::break_glass::hints::API_SERVER_IGNORES_REVOCATION;
use crate::break_glass::session::{CertificateId, EmergencySession};
use crate::kubernetes::api::{ApiError, revocations_path};
use crate::kubernetes::refusal::says_revoked;

/// How long the revocation outlasts the certificate, in case a server's clock is slow.
const CLOCK_LEEWAY: Duration = Duration::minutes(10);

/// Revokes the certificates that the session has replaced, and then its own, without which it can
/// revoke nothing. Returns the messages for the user.
pub(super) async fn revoke_all(session: &EmergencySession, clusters: &Clusters) -> Vec<String> {
    let path = revocations_path("");

    let revoke_replaced = async |certificate: &CertificateId| {
        let revocation = revocation_of(certificate);
        let outcome = clusters.post(&path, &revocation, already_exists).await;
        Some(warning(session, certificate, &outcome.err()?))
    };
    let warnings = join_all(session.replaced.iter().map(revoke_replaced)).await;

    // The revocation may deny the very request that has created it.
    let is_harmless = |error: &ApiError| already_exists(error) || says_revoked(&error.to_string());
    let own = session.certificate_id();
    let result = match clusters
        .post(&path, &revocation_of(&own), is_harmless)
        .await
    {
        Ok(()) => confirmation(session),
        Err(error) => warning(session, &own, &error),
    };

    let warnings = warnings.into_iter().flatten();
    [result].into_iter().chain(warnings).collect()
}

/// The messages for the user if no request could be made.
pub(super) fn warn_of_all(session: &EmergencySession, error: &NotStored) -> Vec<String> {
    let own = session.certificate_id();
    let certificates = [&own].into_iter().chain(&session.replaced);
    certificates.map(|it| warning(session, it, error)).collect()
}

/// Another route or an earlier attempt has created the object.
fn already_exists(error: &ApiError) -> bool {
    error.has_status(StatusCode::CONFLICT)
}

fn revocation_of(certificate: &CertificateId) -> Value {
    let id = &certificate.credential_id;
    let spec = RevocationSpec {
        target: Target::CredentialId(id.clone()),
        logged_in_before: None,
        block_issuance: false,
        reason: Some("the emergency session was closed".into()),
        expires_at: (certificate.not_after + CLOCK_LEEWAY).format(&Rfc3339).ok(),
    };

    let hash = id.rsplit('=').next().unwrap_or(id);
    json!(Revocation::new(format!("closed-{hash}"), spec))
}

fn confirmation(session: &EmergencySession) -> String {
    let revoked = format!(
        "The certificate for {} is now revoked, so the gateway closes its watches and shells.",
        Escaped(&session.cluster)
    );
    if session.may_work_at_api_server() {
        return format!("{revoked}\n{API_SERVER_IGNORES_REVOCATION}");
    }
    revoked
}

fn warning(session: &EmergencySession, certificate: &CertificateId, error: &NotStored) -> String {
    let which = if certificate.credential_id == session.credential_id {
        "the certificate"
    } else {
        "the certificate of an earlier session"
    };

    format!(
        "WARNING: {which} for {} remains valid until {} UTC, and its watches and shells stay open, \
         because {error}. {}",
        Escaped(&session.cluster),
        format_time(certificate.not_after),
        session.revocation_advice_for(&certificate.credential_id)
    )
}

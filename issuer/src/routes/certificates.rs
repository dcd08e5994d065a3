//! The exchange of an ID token for a certificate: verify, decide, sign, audit.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Request, State};
use axum::http::header::USER_AGENT;
use axum::http::{HeaderMap, StatusCode};
use gatepass_api::gateway::{Authentication, Issued};
use gatepass_api::{CertificateResponse, Token};
use gatepass_core::audit_context::AuditContext;
use gatepass_core::cluster::Cluster;
use gatepass_core::flows::exchange::{ApprovedCertificate, VerifiedRequest};
use gatepass_core::policy::mapping::{self, NameKind};
use gatepass_core::policy::sudo::RoleRequest;
use gatepass_core::refusal::Refusal;
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::audit::{Audited, CertificateDetails, Event, Record, Unavailable};

use super::problem::Problem;
use super::request_context::RequestContext;
use super::sudo::Deadline;
use crate::accounts::Sighting;
use crate::app::App;
use crate::ca::signer::SignedCertificate;

const MAX_PLUGIN_VERSION_BYTES: usize = 32;

/// `POST /v1/certificates`.
pub(super) async fn issue(
    State(app): State<Arc<App>>,
    request: Request,
) -> Result<(StatusCode, Json<Issued>), Problem> {
    match try_issue(&app, request).await {
        Ok(issued) => {
            app.metrics.certificate_issued();
            Ok((StatusCode::CREATED, Json(issued)))
        }
        Err(problem) => {
            app.metrics.certificate_refused(&problem.code);
            Err(problem)
        }
    }
}

async fn try_issue(app: &App, request: Request) -> Result<Issued, Problem> {
    let context = RequestContext::read(app, request, "application/json").await?;
    let mut audit_context = AuditContext::default();

    exchange(app, &context, &mut audit_context)
        .await
        .map_err(|refusal| context.refuse(app, Event::CertificateRefused, &audit_context, refusal))
}

async fn exchange(
    app: &App,
    context: &RequestContext,
    audit_context: &mut AuditContext,
) -> Result<Issued, Refusal> {
    let cluster = &context.config.cluster;

    let verified = context
        .verify_with_proof(app, audit_context, Cluster::verify)
        .await?;

    let plugin_version = plugin_version(&context.head.headers);
    if let Some(version) = &plugin_version {
        audit_context.add("pluginVersion", version);
    }

    let (approved, now) = decide(app, context, verified).await?;

    let signed = sign(context, &approved)
        .await
        .inspect_err(|_| app.record_failed_issuance())?;

    let audited = record_issuance(app, context, &approved, &signed.leaf, audit_context)
        .await
        .inspect_err(|_| app.record_failed_issuance())?;

    if cluster.has_gateway
        && let Some(version) = &plugin_version
    {
        let plugins = &app.activity.plugins;
        let not_after = approved.validity().not_after;
        plugins.record(approved.session(), version, not_after, now);
    }

    Ok(build_response(cluster, &approved, signed, audited, now))
}

/// The version in `User-Agent`. The client chooses this text, so escape it before showing it.
fn plugin_version(headers: &HeaderMap) -> Option<String> {
    let user_agent = headers.get(USER_AGENT)?.as_bytes();
    let version = user_agent.strip_prefix(b"kubectl-gatepass/")?;

    let length = version.len().min(MAX_PLUGIN_VERSION_BYTES);
    Some(String::from_utf8_lossy(&version[..length]).into_owned())
}

/// Returns the certificate that may be signed, and the time of the decision.
async fn decide(
    app: &App,
    context: &RequestContext,
    verified: VerifiedRequest<'_>,
) -> Result<(ApprovedCertificate, Timestamp), Refusal> {
    let config = &context.config;
    let role_request = load_role_request(app, &config.cluster, &verified).await?;
    let now = (app.clock)();
    let oauth_scopes = config.jwks.supported_scopes(verified.provider());

    let decision = config.cluster.decide(
        verified,
        role_request.as_ref(),
        oauth_scopes.as_deref(),
        &app.revocations,
        config.signer.ca().validity(),
        now,
    );
    count_missing_claim(app, &decision);
    let approved = decision?;

    Ok((approved, now))
}

struct SignedCredentials {
    leaf: SignedCertificate,
    placeholder: Option<SignedCertificate>,
    bearer_token: Option<Token>,
}

async fn sign(
    context: &RequestContext,
    approved: &ApprovedCertificate,
) -> Result<SignedCredentials, Refusal> {
    let placeholder = sign_placeholder(context, approved)?;
    let leaf = context.config.signer.sign(approved).await?;
    let bearer_token = sign_bearer_token(context, approved, &leaf).await?;

    Ok(SignedCredentials {
        leaf,
        placeholder,
        bearer_token,
    })
}

/// Writes the audit record, without which the certificate must not leave the issuer. Then
/// remembers the user in memory, so that a revocation can report whom it matches.
pub(super) async fn record_issuance(
    app: &App,
    context: &RequestContext,
    approved: &ApprovedCertificate,
    leaf: &SignedCertificate,
    audit_context: &AuditContext,
) -> Result<Audited, Refusal> {
    let record = Record {
        certificate: Some(CertificateDetails::new(
            approved,
            &leaf.serial,
            &leaf.ids.id,
        )),
        ..context.new_record(app, Event::CertificateIssued, audit_context)
    };
    let audited = app
        .audit
        .record(&record)
        .await
        .map_err(|Unavailable| Refusal::Audit)?;

    let identity = approved.identity();
    let sighting = Sighting {
        provider: approved.provider(),
        policy: approved.policy(),
        username: identity.username(),
        uid: identity.uid(),
        groups: identity.groups(),
        is_workload: approved.is_workload(),
        session: approved.session(),
        login_time: approved.login_time(),
        issued_at: (app.clock)(),
        claims_time: approved.claims_time(),
    };
    app.statuses
        .record_issuance(&leaf.ids.id, &sighting, &context.config.cluster);

    Ok(audited)
}

fn build_response(
    cluster: &Cluster,
    approved: &ApprovedCertificate,
    signed: SignedCredentials,
    audited: Audited,
    now: Timestamp,
) -> Issued {
    let gateway_token = issue_gateway_token(cluster, approved, &signed.leaf, &audited);
    let tls_certificate = signed.placeholder.unwrap_or(signed.leaf);
    let gateway_auth = gateway_authentication(cluster, approved);

    let identity = approved.identity();
    let validity = approved.validity();
    let response = CertificateResponse {
        not_before: validity.not_before.to_rfc3339(),
        not_after: validity.not_after.to_rfc3339(),
        credential_id: tls_certificate.ids.id.clone(),
        certificate: tls_certificate.into_chain(audited),
        pass: gateway_token,
        username: identity.username().to_owned(),
        uid: identity.uid().to_owned(),
        groups: identity.groups().to_vec(),
        missing_groups_claim: identity.missing_groups_claim().map(str::to_owned),
        warnings: identity.warnings().to_vec(),
        session: approved.session().to_owned(),
        session_end: approved.session_end().to_rfc3339(),
        bound: approved.is_bound(),
        server_time: now.to_rfc3339(),
    };

    Issued::new(response, gateway_auth, signed.bearer_token)
}

/// Returns `None` unless the client asks for a `sudo` token.
async fn load_role_request(
    app: &App,
    cluster: &Cluster,
    verified: &VerifiedRequest<'_>,
) -> Result<Option<RoleRequest>, Refusal> {
    let Some(id) = verified.sudo_request_id() else {
        return Ok(None);
    };

    let stored = app.sudo_requests.get(id, cluster);
    Ok(Some(Deadline::start().read(stored).await?.request))
}

fn count_missing_claim(app: &App, decision: &Result<ApprovedCertificate, Refusal>) {
    match decision {
        Ok(approved) if approved.identity().missing_groups_claim().is_some() => {
            app.metrics.missing_claim(NameKind::Group);
        }
        Err(Refusal::Mapping(mapping::Error::Missing { kind, .. })) => {
            app.metrics.missing_claim(*kind);
        }
        Ok(_) | Err(_) => {}
    }
}

/// TLS verifiers reject a scoped certificate's critical extension, so the client gets a placeholder
/// to present in the handshake.
fn sign_placeholder(
    context: &RequestContext,
    approved: &ApprovedCertificate,
) -> Result<Option<SignedCertificate>, Refusal> {
    if !approved.is_scoped() {
        return Ok(None);
    }

    let ca = context.config.signer.ca();
    Ok(Some(ca.placeholder_certificate(approved)?))
}

/// Returns `None` unless a bearer token was requested and is allowed.
async fn sign_bearer_token(
    context: &RequestContext,
    approved: &ApprovedCertificate,
    leaf: &SignedCertificate,
) -> Result<Option<Token>, Refusal> {
    let config = &context.config;
    let Some(draft) = config.cluster.draft_bearer_token(approved, &leaf.ids) else {
        return Ok(None);
    };

    let signature = config.signer.sign_message(draft.message()).await?;
    Ok(Some(draft.finish(&signature)))
}

/// The protocol calls this token `pass`. By default it is a set of claims with a MAC. With a scope
/// or an external signer, it is the signed certificate.
fn issue_gateway_token(
    cluster: &Cluster,
    approved: &ApprovedCertificate,
    leaf: &SignedCertificate,
    audited: &Audited,
) -> Option<String> {
    if !cluster.has_gateway {
        return None;
    }

    if approved.serves_as_token() {
        Some(leaf.to_token(audited))
    } else {
        Some(cluster.issue_token(approved, &leaf.ids))
    }
}

fn gateway_authentication(
    cluster: &Cluster,
    approved: &ApprovedCertificate,
) -> Option<Authentication> {
    if !cluster.has_gateway {
        return None;
    }

    let certificate_alone = !approved.is_scoped();
    let is_exempt_from_renewal = approved.is_workload() || approved.elevation().is_some();

    let mut authentication = Authentication::new(certificate_alone, cluster.bearer_tokens);
    authentication.requires_renewal = cluster.requires_renewal && !is_exempt_from_renewal;
    Some(authentication)
}

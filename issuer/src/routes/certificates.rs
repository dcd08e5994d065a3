use axum::Json;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use gatepass_api::CertificateResponse;
use gatepass_api::gateway::{Authentication, Issued};
use gatepass_core::audit_context::AuditContext;
use gatepass_core::cluster::Cluster;
use gatepass_core::flows::exchange::ApprovedCertificate;
use gatepass_core::policy::mapping::{self, NameKind};
use gatepass_core::refusal::Refusal;
use gatepass_core::timestamp::Timestamp;

use super::problem::Problem;
use super::request_context::RequestContext;
use crate::app::App;
use crate::ca::signer::SignedCertificate;
use crate::kubernetes::store::Sighting;
use crate::telemetry::audit::{Audited, Certificate, Event, Record, Unavailable};

/// `POST /v1/certificates`.
pub(super) async fn issue(
    State(app): State<App>,
    request: Request,
) -> Result<(StatusCode, Json<Issued>), Problem> {
    let issued = try_issue(&app, request).await;
    let issued = issued.inspect_err(|problem| app.metrics.certificate_refused(&problem.code))?;
    app.metrics.certificate_issued();
    Ok((StatusCode::CREATED, Json(issued)))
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
    let (cluster, signer) = (&context.config.cluster, &context.config.signer);
    let verified = context
        .verify_with_proof(app, audit_context, Cluster::verify)
        .await?;
    let role_request = match verified.sudo_request_id() {
        Some(id) => Some(app.store.sudo_requests.get(id, cluster).await?.request),
        None => None,
    };
    let now = (app.clock)();
    let supported_scopes = audit_context
        .idp
        .and_then(|idp| context.config.jwks.supported_scopes(idp));
    let approved = cluster
        .decide(
            verified,
            role_request.as_ref(),
            supported_scopes.as_deref(),
            &app.revocations,
            signer.ca().validity(),
            now,
        )
        .inspect_err(|refusal| {
            if let Refusal::Mapping(mapping::Error::Missing { kind, .. }) = refusal {
                app.metrics.missing_claim(*kind);
            }
        })?;
    if approved.identity().missing_groups_claim().is_some() {
        app.metrics.missing_claim(NameKind::Group);
    }
    // TLS verifiers reject a scoped certificate's critical extension, so the client gets a
    // placeholder to present in the handshake.
    let placeholder = approved
        .is_scoped()
        .then(|| signer.ca().placeholder_certificate(&approved))
        .transpose()?;
    let leaf = signer.sign(&approved).await?;
    let bearer_token = match cluster.draft_bearer_token(&approved, &leaf.ids) {
        Some(draft) => {
            let signature = signer.sign_message(draft.message()).await?;
            Some(draft.finish(&signature))
        }
        None => None,
    };
    let audited = record_issuance(app, context, &approved, &leaf, audit_context).await?;
    let gateway_token = cluster
        .has_gateway
        .then(|| match approved.is_gateway_token() {
            true => leaf.to_token(&audited),
            false => cluster.issue_token(&approved, &leaf.ids),
        });
    let tls_certificate = placeholder.unwrap_or(leaf);
    let gateway_auth = cluster.has_gateway.then(|| {
        let mut gateway = Authentication::new(!approved.is_scoped(), cluster.bearer_tokens);
        gateway.requires_renewal = cluster.renewal_grace.is_some()
            && !approved.is_workload()
            && approved.elevation().is_none();
        gateway
    });
    let response = build_response(&approved, tls_certificate, audited, gateway_token, now);
    Ok(Issued::new(response, gateway_auth, bearer_token))
}

pub(super) async fn record_issuance(
    app: &App,
    context: &RequestContext,
    approved: &ApprovedCertificate,
    leaf: &SignedCertificate,
    audit_context: &AuditContext,
) -> Result<Audited, Refusal> {
    let record = Record {
        certificate: Some(Certificate::new(approved, &leaf.serial, &leaf.ids.id)),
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
        username: identity.username(),
        uid: identity.uid(),
        groups: identity.groups(),
        is_workload: approved.is_workload(),
        session: approved.session(),
        login_time: approved.login_time(),
        issued_at: (app.clock)(),
        claims_time: approved.claims_time(),
    };
    app.store
        .record_issuance(&leaf.ids.id, &sighting, &context.config.cluster);
    Ok(audited)
}

fn build_response(
    approved: &ApprovedCertificate,
    tls_certificate: SignedCertificate,
    audited: Audited,
    gateway_token: Option<String>,
    now: Timestamp,
) -> CertificateResponse {
    let (identity, validity) = (approved.identity(), approved.validity());
    CertificateResponse {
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
    }
}

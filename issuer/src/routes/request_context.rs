//! Reads, verifies and audits requests that carry tokens.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::request::Parts;
use gatepass_api::{Code, PROOF_HEADER, limit};
use gatepass_core::audit_context::{AuditContext, SubjectKind};
use gatepass_core::cluster::Cluster;
use gatepass_core::flows::exchange::RawRequest;
use gatepass_core::refusal::Refusal;
use gatepass_core::timestamp::Timestamp;
use gatepass_core::token::id_token::KeySets;
use gatepass_enforcement::audit::{Event, Record, RefusalDetails};
use gatepass_transport::server::{Connection, RemoteAddr};
use gatepass_transport::upload::is_small;

use super::body;
use super::problem::{Problem, RequestId};
use crate::accounts::Sighting;
use crate::app::App;
use crate::config::active::ActiveConfig;

pub(super) struct RequestContext {
    pub(super) body: Vec<u8>,
    /// The configuration that was active when the request was read. A later reload does not affect
    /// the request.
    pub(super) config: Arc<ActiveConfig>,
    pub(super) id: String,
    pub(super) remote: String,
    pub(super) head: Parts,
}

impl RequestContext {
    pub(super) async fn read(
        app: &App,
        request: Request,
        media_type: &'static str,
    ) -> Result<Self, Problem> {
        let limits = body::BodyLimits {
            media_type,
            max_len: limit::BODY,
            timeout: app.body_timeout,
        };

        let (parts, body) = request.into_parts();
        let connection = parts.extensions.get::<Connection>().cloned();

        // A provider may send more logouts at once than a connection's queue holds, and does not
        // repeat them. A proxy's connection has no queue, but a limit for each client.
        let is_shared = connection.as_ref().is_some_and(Connection::is_shared);
        let may_skip_queue = is_small(&body) && !is_shared;
        let small_body_permit = may_skip_queue.then(|| app.small_bodies.try_acquire());
        let skips_queue = matches!(small_body_permit, Some(Ok(_)));

        let _body_permit = match &connection {
            Some(connection) if !skips_queue => {
                let detail = "too many concurrent requests from this client";
                let permit = connection.acquire_body_permit().await;
                Some(permit.ok_or_else(|| Problem::new(Code::RateLimited, detail))?)
            }
            _ => None,
        };

        let body = body::read(&parts.headers, body, limits).await?;
        Ok(Self {
            body,
            ..Self::without_body(app, parts)
        })
    }

    pub(super) fn without_body(app: &App, head: Parts) -> Self {
        Self {
            body: Vec::new(),
            config: app.config.load_full(),
            id: head
                .extensions
                .get::<RequestId>()
                .map_or(String::new(), |id| id.0.clone()),
            remote: head
                .extensions
                .get::<RemoteAddr>()
                .map_or(String::new(), |remote| remote.0.to_string()),
            head,
        }
    }

    /// Returns a copy that can only audit the request, for work that outlives it. The copy does not
    /// hold the request's [`Connection`], which would keep its place in the connection limit.
    pub(super) fn detach(&self) -> Self {
        let (mut head, ()) = Request::new(()).into_parts();
        if let Some(remote) = self.head.extensions.get::<RemoteAddr>() {
            head.extensions.insert(*remote);
        }

        Self {
            body: Vec::new(),
            config: Arc::clone(&self.config),
            id: self.id.clone(),
            remote: self.remote.clone(),
            head,
        }
    }

    /// Calls `verify` with the identity providers' signing keys. If no cached key verifies the
    /// token, refreshes the keys and retries once, because the provider may have rotated them.
    pub(super) async fn verify<T>(
        &self,
        app: &App,
        audit_context: &mut AuditContext,
        verify: impl Fn(&KeySets, Timestamp, &mut AuditContext) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let keys = &self.config.jwks;
        let refusal = match verify(&keys.snapshot(), (app.clock)(), audit_context) {
            Err(refusal) if refusal.needs_key_refresh() => refusal,
            outcome => return outcome,
        };

        let Some(provider) = audit_context.idp else {
            return Err(refusal);
        };
        let is_refreshed = keys.refresh(provider).await;

        *audit_context = AuditContext::default();
        match verify(&keys.snapshot(), (app.clock)(), audit_context) {
            Err(refusal) if !is_refreshed => Err(refusal.with_provider_unreachable()),
            outcome => outcome,
        }
    }

    /// Like `verify`, for a request with a proof of possession in the `DPoP` header.
    pub(super) async fn verify_with_proof<'a, T>(
        &'a self,
        app: &App,
        audit_context: &mut AuditContext,
        verify: impl Fn(
            &'a Cluster,
            RawRequest<'_>,
            &KeySets,
            Timestamp,
            &mut AuditContext,
        ) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        // A non-ASCII value becomes an empty string, which is rejected as malformed.
        let values = self.head.headers.get_all(PROOF_HEADER).iter();
        let proofs: Vec<_> = values
            .map(|value| value.to_str().unwrap_or_default())
            .collect();
        let raw_request = RawRequest {
            proofs: &proofs,
            body: &self.body,
        };

        self.verify(app, audit_context, |keys, now, audit_context| {
            verify(&self.config.cluster, raw_request, keys, now, audit_context)
        })
        .await
    }

    /// Builds an audit record for this request. The caller writes it.
    pub(super) fn new_record<'a>(
        &'a self,
        app: &App,
        event: Event,
        audit_context: &'a AuditContext,
    ) -> Record<'a> {
        Record {
            time: (app.clock)().to_rfc3339(),
            event,
            request_id: &self.id,
            remote: &self.remote,
            cluster: &self.config.cluster.id,
            refusal: None,
            context: audit_context,
            certificate: None,
            gateway_request: None,
        }
    }

    /// Audits and logs a refused request, and returns its error response. Above the rate limit,
    /// refusals are only counted, because anonymous clients could otherwise fill the disk.
    pub(super) fn refuse(
        &self,
        app: &App,
        event: Event,
        audit_context: &AuditContext,
        refusal: Refusal,
    ) -> Problem {
        if let Refusal::Revoked {
            user,
            token: Some(token),
            ..
        } = &refusal
        {
            let cluster = &self.config.cluster;
            let sighting = Sighting {
                provider: &token.provider,
                policy: cluster.policy(&token.provider),
                username: user.username(),
                uid: user.uid(),
                groups: &[],
                is_workload: token.is_workload,
                session: user.session(),
                login_time: user.login_time(),
                issued_at: (app.clock)(),
                claims_time: token.claims_time,
            };
            app.statuses.record_refused_user(&sighting, cluster);
        }

        // `revoke` and `unrevoke` take the mapped username.
        let name = match &refusal {
            Refusal::Revoked { user, .. } => user.username().to_owned(),
            _ => audit_context.display_name.clone(),
        };

        let mut problem = Problem::from(refusal);
        if problem.code == Code::RevocationViewStale
            && let Some(cause) = app.revocations.disconnect_reason((app.clock)())
        {
            problem.detail = format!("{}, because {cause}", problem.detail);
        }
        let code = &problem.code;
        let detail = &problem.detail;

        // Show only notable refusals on the active-users page. Omit routine ones, such as a stale
        // token that the plugin replaces automatically.
        let is_notable =
            code.status() == 403 || [Code::BindingMismatch, Code::TooLarge].contains(code);
        let is_from_user = matches!(audit_context.subject_kind(), Some(SubjectKind::User));
        if is_notable
            && is_from_user
            && let Some(RemoteAddr(address)) = self.head.extensions.get()
        {
            app.activity
                .record_refusal(&name, address.ip(), detail, (app.clock)());
        }

        // Use a separate rate limit for each kind of caller, so that a flood of anonymous requests
        // cannot suppress the audit records that show the use of a stolen user token.
        let rate_limit_key = match audit_context.subject_kind() {
            Some(SubjectKind::User) => "refused with a user's token",
            Some(SubjectKind::Workload) => "refused with a workload's token",
            None => "refused without a token",
        };
        let Some(suppressed_count) = app.audit.rate_limiter.allow(rate_limit_key, (app.clock)())
        else {
            return problem;
        };

        app.audit.record_best_effort(&Record {
            refusal: Some(RefusalDetails::new(code, detail, suppressed_count)),
            ..self.new_record(app, event, audit_context)
        });

        if code.status() >= 500 {
            tracing::error!(request_id = self.id, %code, detail, "a request failed");
        } else {
            tracing::info!(request_id = self.id, %code, detail, "a request was refused");
        }
        problem
    }
}

//! `POST /v1/sudo`: authenticates the caller and verifies the second login with which the caller
//! confirms a role request or an approval. The rules are in [`crate::policy::sudo`].

use std::collections::BTreeMap;

use gatepass_api::sudo::{Action, Terms, Wish};
use gatepass_api::{Token, path};

use crate::audit_context::AuditContext;
use crate::cluster::{Cluster, JwtAuthenticator};
use crate::encoding::request_body;
use crate::flows::caller::check_not_revoked;
use crate::flows::credential::GatewayCredential;
use crate::flows::exchange::RawRequest;
use crate::policy::revocation::RevocationCache;
use crate::policy::sudo::{AuthnContext, Error, RoleRequest, StepUpError, StepUpRule};
use crate::policy::user::UserSession;
use crate::refusal::{Refusal, TokenOrigin};
use crate::timestamp::Timestamp;
use crate::token::id_token::{self, Claims, KeySet, KeySets, TokenUse, UnverifiedToken};
use crate::token::ids::subject_id;
use crate::token::proof::UnverifiedProof;

/// A requester or approver who is authenticated and not revoked.
#[derive(Debug)]
pub struct Participant<'a> {
    cluster: &'a Cluster,
    revocations: &'a RevocationCache,
    authenticator: &'a JwtAuthenticator,
    user: UserSession,
    /// The ID token of the confirming login.
    confirmation: Option<Claims>,
}

/// The next step for a new or changed role request.
#[derive(Debug)]
#[must_use]
pub enum NextStep {
    /// Store the request.
    Store(RoleRequest),
    /// Only show the request. The user must first confirm it by logging in with these parameters.
    Confirm(RoleRequest, BTreeMap<String, String>),
}

impl Cluster {
    /// Verifies the request and authenticates the caller.
    pub fn verify_sudo<'a>(
        &'a self,
        raw_request: RawRequest<'_>,
        keys: &KeySets,
        revocations: &'a RevocationCache,
        now: Timestamp,
        audit: &mut AuditContext,
    ) -> Result<(Participant<'a>, Action), Refusal> {
        let proof = UnverifiedProof::from_headers(raw_request.proofs)?;
        let call = request_body::parse_sudo(raw_request.body)?;

        let (caller, _) = self.authenticate_caller(
            &call.id_token,
            call.login_token.as_ref(),
            proof,
            &self.expected_proof(path::SUDO, raw_request.body, now),
            keys,
            audit,
        )?;
        if caller.is_workload() {
            return Err(Error::Workload.into());
        }

        let authenticator = caller.authenticator;
        let keys = keys.get(caller.provider).and_then(Option::as_deref);
        let confirmation = match call.confirmation {
            Some(token) => Some(verify_confirmation(token, authenticator, keys, now)?),
            None => None,
        };

        let (_, user) = self.map_identity(&caller, None)?;
        audit.display_name = user.username().to_owned();
        let participant = Participant {
            cluster: self,
            revocations,
            authenticator,
            user,
            confirmation,
        };
        let validated = participant.validate(Some(caller.token_origin()), now, audit)?;

        Ok((validated, call.action))
    }

    /// Builds the participant for a browser that the gateway has already authenticated.
    pub fn browser_sudo_participant<'a>(
        &'a self,
        credential: &GatewayCredential,
        confirmation: Option<Claims>,
        revocations: &'a RevocationCache,
        now: Timestamp,
        audit: &mut AuditContext,
    ) -> Result<Participant<'a>, Refusal> {
        let browser_auth = self.browser_auth.as_ref().ok_or(Error::NotAnApprover)?;
        let login = credential.login().ok_or(Error::NotAnApprover)?;

        let user = UserSession {
            provider: Some(login.provider.clone()),
            user: credential.identity().username.clone(),
            uid: credential.identity().uid.clone(),
            groups: credential.identity().groups.clone(),
            session: login.session.clone(),
            login_time: login.login_time,
        };
        let participant = Participant {
            cluster: self,
            revocations,
            authenticator: &browser_auth.authenticator,
            user,
            confirmation,
        };

        let token = participant.confirmation.as_ref().map(TokenOrigin::of_user);
        participant.validate(token, now, audit)
    }
}

impl Participant<'_> {
    pub fn request_role(&self, params: &Wish, now: Timestamp) -> Result<NextStep, Refusal> {
        let role = self
            .cluster
            .roles
            .select(params.role.as_deref(), &self.user)?;
        let terms = Terms {
            user: self.user.user.clone(),
            session: self.user.scoped_session_id(&params.key),
            role: role.name.clone(),
            reason: params.reason.clone(),
            seconds: params.seconds.unwrap_or(role.max_seconds),
        };

        let authn_context = self.authn_context(now);
        let request = RoleRequest::new(
            &self.cluster.id,
            terms,
            &self.user,
            authn_context.as_ref(),
            role,
            now,
        )?;

        self.next_step(&request.clone(), request, &role.step_up, now)
    }

    /// Approves another user's request.
    pub fn approve(&self, request: &RoleRequest, now: Timestamp) -> Result<NextStep, Refusal> {
        let role = request.role_for_approver(&self.user, &self.cluster.roles)?;

        let authn_context = self.authn_context(now);
        let mut approved = request.clone();
        self.revocations.query(now, |view| {
            approved.approve(
                &self.user,
                authn_context.as_ref(),
                role,
                &self.cluster.sudo_policy(),
                view,
                now,
            )
        })??;

        self.next_step(request, approved, &role.step_up.for_approver(), now)
    }

    /// Denies or withdraws a request. This grants nothing, so it needs no confirming login.
    pub fn deny(&self, request: &RoleRequest, now: Timestamp) -> Result<NextStep, Refusal> {
        let mut denied = request.clone();
        self.revocations.query(now, |view| {
            denied.deny(&self.user, &self.cluster.roles, view, now)
        })??;

        Ok(NextStep::Store(denied))
    }

    /// Whether the participant made the request or may approve it.
    pub fn can_view(&self, request: &RoleRequest) -> bool {
        request.is_visible_to(&self.user, &self.cluster.roles)
    }

    /// Checks that sudo is configured, that the user is not revoked, and that any confirming login
    /// is for the same account.
    fn validate(
        mut self,
        token: Option<TokenOrigin>,
        now: Timestamp,
        audit: &mut AuditContext,
    ) -> Result<Self, Refusal> {
        if self.cluster.roles.0.is_empty() {
            return Err(Error::NoRoles.into());
        }

        audit.add("username", &self.user.user);
        audit.set_authn(self.confirmation.as_ref());
        check_not_revoked(&self.user, &self.user.session, token, self.revocations, now)?;

        if let Some(token) = &self.confirmation {
            if subject_id(token.issuer(), token.subject()) != self.user.subject_id() {
                return Err(StepUpError::OtherAccount.into());
            }

            // Keep only the groups that the new ID token also has, because the user may have lost a
            // group since the session's token was issued.
            let current = self.authenticator.identity(token.all())?;
            self.user = self.user.with_groups_limited_to(current.groups());
        }

        Ok(self)
    }

    fn authn_context(&self, now: Timestamp) -> Option<AuthnContext> {
        Some(AuthnContext::from_token(self.confirmation.as_ref()?, now))
    }

    /// Returns `Store` if the second login confirms `displayed_request`, or `Confirm` if there has
    /// been no second login yet.
    fn next_step(
        &self,
        displayed_request: &RoleRequest,
        updated_request: RoleRequest,
        rule: &StepUpRule,
        now: Timestamp,
    ) -> Result<NextStep, Refusal> {
        let Some(token) = &self.confirmation else {
            return Ok(NextStep::Confirm(
                displayed_request.clone(),
                rule.parameters(&self.authenticator.idp.issuer),
            ));
        };

        if token.nonce() != Some(&displayed_request.nonce()) {
            return Err(StepUpError::NonceMismatch.into());
        }
        rule.check(&AuthnContext::from_token(token, now))?;

        Ok(NextStep::Store(updated_request))
    }
}

/// Verifies the ID token of the confirming login.
fn verify_confirmation(
    token: Token,
    authenticator: &JwtAuthenticator,
    keys: Option<&KeySet>,
    now: Timestamp,
) -> Result<Claims, StepUpError> {
    let token = UnverifiedToken::parse(token.expose())?;
    let claims = id_token::verify(token, &authenticator.idp, keys, TokenUse::Fresh, now)?;
    Ok(claims)
}

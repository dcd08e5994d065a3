//! The certificate exchange, which approves or refuses a request. Every check is called from here,
//! in protocol order.
//!
//! 1. [`Cluster::verify`] checks that the ID tokens, the DPoP proof and the CSR are authentic and
//!    belong together.
//! 2. [`Cluster::decide`] determines the certificate's identity and lifetime.
//!
//! Only an [`ApprovedCertificate`] can be signed, and only `decide` and
//! [`crate::flows::browser_login`] create one.

use std::time::Duration;

use gatepass_api::{Delegation, path};

use crate::audit_context::AuditContext;
use crate::cluster::{Cluster, PolicyDigest, TrustedKeys};
use crate::encoding::request_body;
use crate::flows::caller::{Caller, check_not_revoked};
use crate::policy::mapping::MappedIdentity;
use crate::policy::revocation::RevocationCache;
use crate::policy::scope::{Elevation, Scope, ScopeKind};
use crate::policy::user::UserSession;
use crate::policy::{delegation, sudo};
use crate::refusal::Refusal;
use crate::timestamp::Timestamp;
use crate::token::csr::VerifiedCsr;
use crate::token::id_token::KeySets;
use crate::token::proof::UnverifiedProof;

/// The minimum certificate lifetime. With a shorter one, kubectl would request the next certificate
/// immediately.
const MIN_LIFETIME: Duration = Duration::from_mins(1);
/// The lifetime of a browser's token. It is long because each renewal reloads the page.
const BROWSER_LIFETIME: Duration = Duration::from_hours(1);
/// The time by which `notBefore` is backdated, for API servers with a slow clock.
const BACKDATE: Duration = Duration::from_mins(2);

/// A request that has not been parsed or verified.
#[derive(Clone, Copy, Debug)]
pub struct RawRequest<'a> {
    /// The values of the `DPoP` header. There must be exactly one.
    pub proofs: &'a [&'a str],
    pub body: &'a [u8],
}

/// A request whose tokens, proof and CSR are authentic and belong together.
#[derive(Debug)]
pub struct VerifiedRequest<'a> {
    caller: Caller<'a>,
    csr: VerifiedCsr,
    delegation: Option<Delegation>,
    sudo_request_id: Option<String>,
    wants_bearer_token: bool,
}

impl VerifiedRequest<'_> {
    /// The index of the caller's identity provider in [`Cluster::authenticators`].
    pub fn provider(&self) -> usize {
        self.caller.provider
    }

    /// The ID of the role request, if the client asks for a `sudo` token. Load that role request
    /// and pass it to [`Cluster::decide`].
    pub fn sudo_request_id(&self) -> Option<&str> {
        self.sudo_request_id.as_deref()
    }
}

/// A certificate's validity period. Both bounds are inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub not_before: Timestamp,
    pub not_after: Timestamp,
}

/// The contents of a certificate, except for its validity period.
pub(crate) struct CertificateContents {
    pub(crate) identity: MappedIdentity,
    pub(crate) session: String,
    pub(crate) scope: Option<Scope>,
    pub(crate) csr: VerifiedCsr,
    /// Whether a bearer token is issued with the certificate.
    pub(crate) has_bearer_token: bool,
}

/// A certificate that may be signed.
#[derive(Debug)]
pub struct ApprovedCertificate {
    provider: String,
    pub(crate) client: String,
    policy: PolicyDigest,
    is_workload: bool,
    identity: MappedIdentity,
    is_bound: bool,
    session: String,
    login_time: Timestamp,
    session_end: Timestamp,
    marker: String,
    validity: Validity,
    csr: VerifiedCsr,
    pub(crate) scope: Option<Scope>,
    pub(crate) issued_at: Timestamp,
    pub(crate) claims_time: Timestamp,
    pub(crate) is_for_gateway: bool,
    serves_as_token: bool,
    has_bearer_token: bool,
}

impl Cluster {
    /// Verifies the request. `audit` collects facts for the audit record, even if the request is
    /// refused.
    pub fn verify(
        &self,
        raw_request: RawRequest<'_>,
        keys: &KeySets,
        now: Timestamp,
        audit: &mut AuditContext,
    ) -> Result<VerifiedRequest<'_>, Refusal> {
        let proof = UnverifiedProof::from_headers(raw_request.proofs)?;
        let request = request_body::parse_certificate_request(raw_request.body)?;
        if let Some(delegation) = &request.purpose {
            self.check_delegation(delegation, now)?;
        }

        let (caller, proof) = self.authenticate_caller(
            &request.id_token,
            request.login_token.as_ref(),
            proof,
            &self.expected_proof(path::CERTIFICATES, raw_request.body, now),
            keys,
            audit,
        )?;
        let csr = VerifiedCsr::verify(&request.csr, proof.point())?;

        Ok(VerifiedRequest {
            caller,
            csr,
            delegation: request.purpose,
            sudo_request_id: request.sudo,
            wants_bearer_token: proof.wants_bearer_token(),
        })
    }

    /// Maps the identity, checks revocations and sets the lifetime. `ca_validity` is the validity
    /// of the CA certificate, and `advertised_scopes` lists the OAuth scopes that the identity
    /// provider advertises, if any.
    pub fn decide(
        &self,
        verified: VerifiedRequest<'_>,
        role_request: Option<&sudo::RoleRequest>,
        advertised_scopes: Option<&[String]>,
        revocations: &RevocationCache,
        ca_validity: Validity,
        now: Timestamp,
    ) -> Result<ApprovedCertificate, Refusal> {
        let caller = &verified.caller;
        let (identity, user) = self.map_identity(caller, advertised_scopes)?;

        // Only `lend` and `sudo` request a scope.
        let is_scoped = verified.delegation.is_some() || role_request.is_some();
        let session = if is_scoped {
            user.scoped_session_id(&verified.csr.key_id())
        } else {
            user.session.clone()
        };

        let token = caller.token_origin();
        check_not_revoked(&user, &session, Some(token), revocations, now)?;
        // A gateway checks this for each request. An API server might never ask.
        if !self.has_gateway {
            revocations.check_recent(now)?;
        }

        let scope_kind = match role_request {
            Some(request) => Some(self.grant_role(request, &user, &session, revocations, now)?),
            None => verified.delegation.map(ScopeKind::Delegation),
        };
        let scope = scope_kind.map(|kind| Scope {
            kind,
            session: user.session,
        });

        let contents = CertificateContents {
            identity,
            session,
            scope,
            csr: verified.csr,
            has_bearer_token: verified.wants_bearer_token && self.bearer_tokens.allows(is_scoped),
        };
        self.approve(caller, contents, ca_validity, now)
    }

    /// Adds the validity period and the session marker.
    pub(crate) fn approve(
        &self,
        caller: &Caller<'_>,
        contents: CertificateContents,
        ca_validity: Validity,
        now: Timestamp,
    ) -> Result<ApprovedCertificate, Refusal> {
        let CertificateContents {
            identity,
            session,
            scope,
            csr,
            has_bearer_token,
        } = contents;
        let binding = &caller.binding;

        let validity = Validity {
            // Some verifiers reject a certificate that is valid before its CA is.
            not_before: (now - BACKDATE).max(ca_validity.not_before),
            not_after: self.certificate_expiry(caller, scope.as_ref(), ca_validity, now)?,
        };

        let marker = self.hmac_keys.create(
            &self.id,
            identity.username(),
            identity.groups().iter().map(String::as_str),
            &session,
            binding.login_time(),
            validity.not_after,
        );

        // `mac_tokens_until` is `ALWAYS` if the CA key is in a file. Unscoped tokens then use the
        // MAC format, because the oldest supported replicas cannot read a certificate as a token.
        let issues_mac_tokens = self.trust.mac_tokens_until == TrustedKeys::ALWAYS;
        let serves_as_token = scope.is_some() || (self.has_gateway && !issues_mac_tokens);

        Ok(ApprovedCertificate {
            provider: caller.id_token.issuer().to_owned(),
            client: caller.id_token.client_id().to_owned(),
            policy: self.policy(caller.id_token.issuer()),
            issued_at: now,
            claims_time: caller.id_token.claims_time(),
            is_for_gateway: self.has_gateway || scope.is_some(),
            serves_as_token,
            has_bearer_token,
            is_workload: caller.is_workload(),
            identity,
            is_bound: binding.is_bound(),
            login_time: binding.login_time(),
            session_end: binding.session_end(),
            session,
            marker,
            validity,
            csr,
            scope,
        })
    }

    /// The certificate's expiry. No certificate outlives its session or its CA.
    fn certificate_expiry(
        &self,
        caller: &Caller<'_>,
        scope: Option<&Scope>,
        ca_validity: Validity,
        now: Timestamp,
    ) -> Result<Timestamp, Refusal> {
        let session_end = caller.binding.session_end();
        if session_end < now + MIN_LIFETIME {
            return Err(Refusal::SessionExpiring);
        }
        if ca_validity.not_after < now + MIN_LIFETIME {
            return Err(Refusal::CaExpired);
        }

        let configured = self.configured_expiry(caller, now);
        let expiry = match scope.map(|scope| &scope.kind) {
            None => configured,
            Some(ScopeKind::Delegation(delegation)) => {
                configured.min(Timestamp::from_unix(delegation.until))
            }
            // A sudo token is never renewed, so it must be valid until the role expires.
            Some(ScopeKind::Sudo(elevation)) => elevation.until,
            Some(ScopeKind::Browser { .. }) => now + BROWSER_LIFETIME,
        };

        Ok(expiry.min(session_end).min(ca_validity.not_after))
    }

    /// The expiry that the configuration allows. The ID token's expiry never shortens the lifetime
    /// below [`MIN_LIFETIME`], because some providers issue tokens that last a minute or less.
    fn configured_expiry(&self, caller: &Caller<'_>, now: Timestamp) -> Timestamp {
        let expiry = now + self.lifetimes.certificate;
        if !self.lifetimes.cap_at_token_expiry {
            return expiry;
        }

        let token_expiry = caller.id_token.expires_at().max(now + MIN_LIFETIME);
        expiry.min(token_expiry)
    }

    /// Checks the terms of `lend`, which only a gateway can enforce.
    fn check_delegation(
        &self,
        delegation: &Delegation,
        now: Timestamp,
    ) -> Result<(), delegation::Error> {
        if !self.has_gateway {
            return Err(delegation::Error::NoGateway);
        }

        delegation::validate(delegation, now)
    }

    /// The scope of a `sudo` token, if the role request is granted to this user and session.
    fn grant_role(
        &self,
        request: &sudo::RoleRequest,
        user: &UserSession,
        session: &str,
        revocations: &RevocationCache,
        now: Timestamp,
    ) -> Result<ScopeKind, Refusal> {
        let elevation = revocations.query(now, |view| {
            request.elevation(user, session, &self.sudo_policy(), view, now)
        })??;

        Ok(ScopeKind::Sudo(elevation))
    }
}

impl ApprovedCertificate {
    /// The URL of the identity provider that authenticated the user.
    pub fn provider(&self) -> &str {
        &self.provider
    }

    /// The provider's rules and mappings that admitted the user.
    pub fn policy(&self) -> PolicyDigest {
        self.policy
    }

    /// When the identity provider stated the ID token's claims.
    pub fn claims_time(&self) -> Timestamp {
        self.claims_time
    }

    pub fn is_workload(&self) -> bool {
        self.is_workload
    }

    pub fn identity(&self) -> &MappedIdentity {
        &self.identity
    }

    /// Whether the ID tokens were bound to the session key.
    pub fn is_bound(&self) -> bool {
        self.is_bound
    }

    pub fn session(&self) -> &str {
        &self.session
    }

    pub fn login_time(&self) -> Timestamp {
        self.login_time
    }

    pub fn session_end(&self) -> Timestamp {
        self.session_end
    }

    /// The session marker: the group that ties the certificate to the session.
    pub fn marker(&self) -> &str {
        &self.marker
    }

    pub fn validity(&self) -> Validity {
        self.validity
    }

    /// The delegation, if the certificate is for `lend`.
    pub fn delegation(&self) -> Option<&Delegation> {
        self.scope.as_ref()?.delegation()
    }

    /// The granted role, if the certificate is for `sudo`.
    pub fn elevation(&self) -> Option<&Elevation> {
        self.scope.as_ref()?.elevation()
    }

    /// Whether the certificate itself serves as the gateway token.
    pub fn serves_as_token(&self) -> bool {
        self.serves_as_token
    }

    pub fn has_bearer_token(&self) -> bool {
        self.has_bearer_token
    }

    pub fn is_scoped(&self) -> bool {
        self.scope.is_some()
    }

    pub fn csr(&self) -> &VerifiedCsr {
        &self.csr
    }
}

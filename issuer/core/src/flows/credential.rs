//! Authenticates tokens and certificates at the gateway. Each kind yields a [`GatewayCredential`].
//!
//! client-go closes its connections when its certificate changes. The plugin therefore gives it the
//! session's first certificate for the whole session, only to prove possession of the key, and a
//! new *gateway token* at each renewal. That token is JSON with a MAC. If the CA key is held by an
//! external signer, or the token is scoped (`lend`, `sudo` or a browser), the token is instead a
//! certificate in base64url. A scoped certificate has a critical extension, so API servers, and
//! gateways that know no scopes, reject it.
//!
//! Other clients present their current certificate alone, or a bearer token if the operator allows
//! that. In an emergency, a break-glass certificate is used instead.

mod access;
mod bearer;
mod break_glass;
mod certificate;
mod renewal;
mod rule_changes;
mod signing_keys;

use std::collections::BTreeMap;

pub use access::AccessDenied;
pub use bearer::UnsignedBearerToken;
pub use break_glass::{BreakGlassError, EmergencySession, Evidence, EvidenceError};
pub use certificate::{CredentialIds, ISSUANCE_CONTEXT_OID, PLACEHOLDER_NAME, UID_OID};
use data_encoding::BASE64URL_NOPAD;
use gatepass_api::gateway::BEARER_TOKEN_PREFIX;
use gatepass_api::{Delegation, Marker};
pub use renewal::is_handover_revoked;
use serde::{Deserialize, Serialize};
pub use signing_keys::SigningKeys;

use crate::cluster::{Cluster, PolicyDigest};
use crate::flows::exchange::ApprovedCertificate;
use crate::policy::scope::{Elevation, Scope, ScopeKind};
use crate::timestamp::Timestamp;
use crate::token::marker::MacDomain;

/// A verified credential. Only [`Cluster::authenticate_token`] and
/// [`Cluster::authenticate_certificate`] create one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayCredential {
    identity: Identity,
    proof: ProofKind,
    origin: Origin,
    credential_id: String,
    /// See [`CredentialIds`]. For break-glass, it is the hash of the certificate's bytes.
    alternate_id: Option<String>,
    /// The [`key_id`](gatepass_algorithm::key_id) of the certificate's key.
    key: String,
}

/// The user that the gateway impersonates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Identity {
    pub username: String,
    pub uid: String,
    /// The groups, without the session marker.
    pub groups: Vec<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub extra: BTreeMap<String, Vec<String>>,
}

/// How the client proves that the credential is its own. The variant names appear in audit records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum ProofKind {
    /// A gateway token, together with any client certificate for the key that the token is bound
    /// to.
    BoundToken,
    /// An unexpired certificate alone.
    Certificate,
    /// A token that needs no key.
    BearerToken,
    /// A browser's cookie. Its key was discarded, so it is valid nowhere else.
    Cookie,
}

/// Where a credential comes from. Authorization, auditing and recording match this without a
/// wildcard, so that a new origin inherits no defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    Login(Box<Login>),
    /// A certificate that a quorum of break-glass key holders signed.
    Emergency(EmergencySession),
}

/// A login at an identity provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    /// The OIDC issuer URL.
    pub provider: String,
    /// The OIDC client's ID. Credentials from version 0.9.0 have none.
    pub client: Option<String>,
    /// The provider's rules and mappings under which the credential was issued.
    pub policy: PolicyDigest,
    /// Identifies the account at that provider: see [`crate::token::ids::subject_id`].
    pub subject_id: String,
    pub session: String,
    pub login_time: Timestamp,
    /// When the credential was issued.
    pub issued: Timestamp,
    /// When the provider issued the ID token, which a client may reuse for minutes.
    pub claims_time: Timestamp,
    pub not_after: Timestamp,
    /// The session marker, as the API server receives it.
    pub marker: String,
    /// Whether the ID tokens were bound to the session key.
    pub bound: bool,
    pub is_workload: bool,
    pub scope: Option<Scope>,
    pub signing_keys: SigningKeys,
}

/// The JSON in a gateway token or bearer token. Replicas of other versions read and write it too.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct GatewayClaims {
    provider: String,
    client: Option<String>,
    /// A stored credential without a digest counts as issued under the rules that apply when it is
    /// verified.
    policy: Option<PolicyDigest>,
    #[serde(flatten)]
    identity: Identity,
    marker: String,
    credential_id: String,
    alternate_id: Option<String>,
    bound: bool,
    is_workload: bool,
    issued: Timestamp,
    claims_time: Timestamp,
    key: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    #[error(
        "the request has neither a token nor a client certificate; run `kubectl gatepass setup` to \
         configure your kubeconfig. If you have already done that, a proxy may be terminating TLS: \
         run `kubectl gatepass doctor`"
    )]
    Missing,
    #[error(
        "the token was not issued by Gatepass for this cluster, or the issuer's keys were replaced \
         since; run `kubectl gatepass login`. To use a service account token or any other token, \
         connect to the API server's own address instead of the gateway"
    )]
    Forged,
    /// The certificate is not from this cluster, or lacks the [`ISSUANCE_CONTEXT_OID`].
    #[error(
        "the client certificate was not issued for this gateway; run `kubectl gatepass login`. To \
         use a certificate from another CA, connect to the API server's own address instead of the \
         gateway"
    )]
    UnknownCertificate,
    /// The certificate of a `lend` or `sudo` credential was presented without its token.
    #[error(
        "this client certificate was created by `kubectl gatepass lend` or `sudo` and is not valid \
         without its token; use the kubeconfig that the command created"
    )]
    NeedsToken,
    /// The client did not prove possession of the key that the token is bound to.
    #[error(
        "the token is valid only together with its client certificate, but the gateway received no \
         certificate or a different one. If this program cannot send both, run `kubectl gatepass \
         setup` again to update the kubeconfig. If it can, run `kubectl gatepass doctor`: a proxy \
         may be terminating TLS, which requires `gateway.bearerTokens: always` in the issuer's \
         configuration"
    )]
    KeyMismatch,
    /// The gateway token or cookie has expired.
    #[error("the token has expired")]
    Expired,
    /// The certificate or bearer token has expired. Many client libraries do not renew by
    /// themselves.
    #[error("the {0} has expired; reload the kubeconfig or restart the program to get a new one")]
    NotRenewed(&'static str),
    #[error(
        "the credential was signed with a key that Gatepass no longer trusts; run `kubectl \
         gatepass login`"
    )]
    RetiredSigner,
    /// The credential's scope has expired, so it cannot be renewed.
    #[error("temporary access has expired")]
    ScopeExpired,
    #[error(transparent)]
    BreakGlass(#[from] BreakGlassError),
}

impl Cluster {
    /// Issues the gateway token for a certificate, as JSON with a MAC. Not for a certificate that
    /// is itself the gateway token.
    pub fn issue_token(&self, approved: &ApprovedCertificate, ids: &CredentialIds) -> String {
        self.encode_with_mac(MacDomain::GatewayToken, &GatewayClaims::new(approved, ids))
    }

    /// Authenticates a token or a cookie. This verifies a signature or a MAC, so cache the result
    /// for later requests with the same token, and call [`GatewayCredential::check`] for every
    /// request.
    pub fn authenticate_token(&self, token: &str) -> Result<GatewayCredential, CredentialError> {
        let credential = if token.starts_with(BEARER_TOKEN_PREFIX) {
            self.verify_bearer_token(token)
        } else if let Ok(der) = BASE64URL_NOPAD.decode(token.as_bytes()) {
            // A token with a MAC contains a dot, so only a certificate decodes as base64url.
            self.verify_certificate(&der, ProofKind::BoundToken)
        } else {
            self.verify_mac_token(token)
        };

        credential.ok_or(CredentialError::Forged)
    }

    fn verify_mac_token(&self, token: &str) -> Option<GatewayCredential> {
        let (claims, marker_key) =
            self.decode_with_mac_key::<GatewayClaims>(MacDomain::GatewayToken, token)?;

        let signing_keys = SigningKeys::mac_only(self, marker_key);
        claims.into_credential(self, ProofKind::BoundToken, None, signing_keys)
    }
}

impl GatewayClaims {
    fn new(approved: &ApprovedCertificate, ids: &CredentialIds) -> Self {
        let identity = approved.identity();
        Self {
            provider: approved.provider().to_owned(),
            client: Some(approved.client.clone()),
            policy: Some(approved.policy()),
            identity: Identity {
                username: identity.username().to_owned(),
                uid: identity.uid().to_owned(),
                groups: identity.groups().to_vec(),
                extra: identity.extra().clone(),
            },
            marker: approved.marker().to_owned(),
            credential_id: ids.id.clone(),
            alternate_id: ids.alternate.clone(),
            bound: approved.is_bound(),
            is_workload: approved.is_workload(),
            issued: approved.issued_at,
            claims_time: approved.claims_time,
            key: approved.csr().key_id(),
        }
    }

    /// Parses claims that have been verified. `None` if the session marker is malformed.
    fn into_credential(
        self,
        cluster: &Cluster,
        proof: ProofKind,
        scope: Option<Scope>,
        signing_keys: SigningKeys,
    ) -> Option<GatewayCredential> {
        let marker = Marker::parse(&self.marker)?;
        let proof = match scope.as_ref().map(|scope| &scope.kind) {
            Some(ScopeKind::Browser { .. }) => ProofKind::Cookie,
            Some(ScopeKind::Delegation(_) | ScopeKind::Sudo(_)) | None => proof,
        };

        let login = Login {
            policy: self
                .policy
                .unwrap_or_else(|| cluster.policy(&self.provider)),
            provider: self.provider,
            client: self.client,
            subject_id: marker.subject_id().to_owned(),
            session: marker.session.to_owned(),
            login_time: Timestamp::from_unix(marker.login_time),
            issued: self.issued,
            claims_time: self.claims_time,
            not_after: Timestamp::from_unix(marker.not_after),
            marker: self.marker,
            bound: self.bound,
            is_workload: self.is_workload,
            scope,
            signing_keys,
        };

        Some(GatewayCredential {
            identity: self.identity,
            proof,
            origin: Origin::Login(Box::new(login)),
            credential_id: self.credential_id,
            alternate_id: self.alternate_id,
            key: self.key,
        })
    }
}

impl GatewayCredential {
    /// Checks that the credential is valid now, for a client that has proven possession of the key
    /// with this [`key_id`](gatepass_algorithm::key_id). The expiry has no leeway for clock skew:
    /// the issuer's replicas both set and check it, so the client's clock does not matter.
    pub fn check(&self, key: Option<&str>, now: Timestamp) -> Result<(), CredentialError> {
        let is_proven = match self.proof {
            ProofKind::BoundToken | ProofKind::Certificate => key == Some(&self.key),
            ProofKind::BearerToken => true,
            // A cookie's value must not work as a token.
            ProofKind::Cookie => false,
        };
        if !is_proven {
            return Err(CredentialError::KeyMismatch);
        }

        self.check_expiry(now)
    }

    /// Checks that the credential and its scope have not expired, and that the key that signed it
    /// is still trusted.
    pub fn check_expiry(&self, now: Timestamp) -> Result<(), CredentialError> {
        let login = match &self.origin {
            Origin::Login(login) => login,
            Origin::Emergency(session) => return Ok(session.check_validity(now)?),
        };

        if now >= login.signing_keys.trusted_until {
            return Err(CredentialError::RetiredSigner);
        }
        login.check_scope(now)?;

        if now >= login.not_after {
            return Err(match self.proof {
                ProofKind::Certificate => CredentialError::NotRenewed("client certificate"),
                ProofKind::BearerToken => CredentialError::NotRenewed("bearer token"),
                ProofKind::BoundToken | ProofKind::Cookie => CredentialError::Expired,
            });
        }

        Ok(())
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    pub fn proof(&self) -> ProofKind {
        self.proof
    }

    pub fn origin(&self) -> &Origin {
        &self.origin
    }

    /// The credential ID of the certificate. The tokens that were issued with it share this ID.
    pub fn credential_id(&self) -> &str {
        &self.credential_id
    }

    pub fn login(&self) -> Option<&Login> {
        match &self.origin {
            Origin::Login(login) => Some(login),
            Origin::Emergency(_) => None,
        }
    }

    /// The delegation, if this credential comes from `lend`.
    pub fn delegation(&self) -> Option<&Delegation> {
        self.login()?.scope.as_ref()?.delegation()
    }

    /// The granted role, if this credential comes from `sudo`.
    pub fn elevation(&self) -> Option<&Elevation> {
        self.login()?.scope.as_ref()?.elevation()
    }

    /// The session ID. An emergency session is identified by its credential ID.
    pub fn session_id(&self) -> &str {
        match &self.origin {
            Origin::Login(login) => &login.session,
            Origin::Emergency(_) => &self.credential_id,
        }
    }
}

impl Login {
    fn check_scope(&self, now: Timestamp) -> Result<(), CredentialError> {
        let scope_end = self.scope.as_ref().and_then(Scope::until);
        if scope_end.is_some_and(|until| now >= until) {
            return Err(CredentialError::ScopeExpired);
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests;

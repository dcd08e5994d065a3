//! A [`GatewayCredential`] is a user's authenticated identity at the gateway. Every [`AuthMethod`] yields one.
//!
//! client-go closes its connections when its certificate changes. The plugin therefore gives it the session's first certificate for the
//! whole session, only to prove possession of the key, and a new *gateway token* at each renewal. That token is JSON with a MAC. If the
//! CA key is held by an external signer, or the token is scoped (`lend`, `sudo` or a browser), the token is instead a certificate in
//! base64url. A scoped certificate has a critical extension, so API servers and older gateways reject it.
//!
//! Other clients present their current certificate alone, or a bearer token if the operator allows that. In an emergency, a break-glass
//! certificate is used instead.

mod bearer;
mod break_glass;
mod certificate;

use std::collections::BTreeMap;

use data_encoding::BASE64URL_NOPAD;
use gatepass_api::gateway::BEARER_TOKEN_PREFIX;
use gatepass_api::{Loan, Marker};
use serde::{Deserialize, Serialize};

use crate::cluster::Cluster;
use crate::flows::exchange::ApprovedCertificate;
use crate::policy::authorize::DenyReason;
use crate::policy::revocation::{Denial, LoginSession, Principal, RevocationView};
use crate::policy::scope::{Elevation, Scope, ScopeKind};
use crate::token::ids::key_id;
use crate::token::marker::MacDomain;

pub use bearer::UnsignedBearerToken;
pub use break_glass::{BreakGlassError, EmergencySession};
pub use certificate::{ISSUANCE_CONTEXT_OID, PLACEHOLDER_NAME, UID_OID};

/// An authenticated identity. Only [`Cluster::authenticate_token`] and [`Cluster::authenticate_certificate`] create one from client input.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GatewayCredential {
    /// The URL of the identity provider that authenticated the user.
    pub provider: String,
    pub username: String,
    pub uid: String,
    /// The groups, without the session marker.
    pub groups: Vec<String>,
    /// The user's `extra` attributes for the API server.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub extra: BTreeMap<String, Vec<String>>,
    /// The session marker of the certificate that was issued with the token. It contains the session ID and the expiry.
    pub marker: String,
    /// The credential ID of that certificate.
    pub credential_id: String,
    /// Whether the ID tokens were bound to the session key.
    pub bound: bool,
    /// Whether the subject is a workload rather than a user.
    #[serde(default)]
    pub is_workload: bool,
    /// When the token was issued, in Unix seconds. Absent for break-glass and in tokens from earlier versions.
    pub issued: Option<i64>,
    /// The scope, if this is a scoped credential.
    #[serde(skip)]
    pub scope: Option<Scope>,
    /// How the client authenticated.
    #[serde(skip)]
    pub method: AuthMethod,
    /// Set for a break-glass certificate, which has no identity provider, marker or login session.
    #[serde(skip)]
    pub emergency: Option<EmergencySession>,
    /// The [`key_id`] of the key that the credential is bound to.
    key: String,
    /// The credential ID that the certificate would have if its ECDSA signature (r, s) were replaced with the equally valid (r, -s).
    /// Revocations are checked against both IDs.
    #[serde(skip)]
    alternate_id: Option<String>,
    /// The time until which the key that signed the credential is trusted, in Unix seconds.
    #[serde(skip)]
    trusted_until: i64,
}

/// A client's authentication method. The variant names appear in audit records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum AuthMethod {
    /// A gateway token, together with any client certificate for the key that the token is bound to.
    #[default]
    BoundToken,
    /// An unexpired certificate alone.
    Certificate,
    /// A token that needs no key.
    BearerToken,
    /// A browser's cookie.
    Cookie,
    /// An emergency certificate that a quorum of break-glass key holders signed.
    BreakGlass,
}

/// Why a credential is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    /// The request has no credential.
    #[error(
        "the request has neither a token nor a client certificate; run `kubectl gatepass setup` to configure your kubeconfig. If you have \
         already done that, a proxy may be terminating TLS: run `kubectl gatepass doctor`"
    )]
    Missing,
    /// The token was not issued for this cluster.
    #[error(
        "the token was not issued by Gatepass for this cluster. To use a service account token or any other token, connect to the API \
         server's own address instead of the gateway"
    )]
    Forged,
    /// The certificate is not from this cluster, or an older issuer left out its [`ISSUANCE_CONTEXT_OID`].
    #[error(
        "the client certificate was not issued for this gateway; run `kubectl gatepass login`. To use a certificate from another CA, \
         connect to the API server's own address instead of the gateway"
    )]
    UnknownCertificate,
    /// The certificate of a `lend` or `sudo` credential was presented without its token.
    #[error(
        "this client certificate was created by `kubectl gatepass lend` or `sudo` and is not valid without its token; use the kubeconfig \
         that the command created"
    )]
    NeedsToken,
    /// The client did not prove possession of the key that the token is bound to.
    #[error(
        "the token is valid only together with its client certificate, but the gateway received no certificate or a different one. If \
         this program cannot send both, run `kubectl gatepass setup` again to update the kubeconfig. If it can, run `kubectl gatepass \
         doctor`: a proxy may be terminating TLS, which requires `gateway.bearerTokens: always` in the issuer's configuration"
    )]
    KeyMismatch,
    /// The gateway token or cookie has expired.
    #[error("the token has expired")]
    Expired,
    /// The certificate or bearer token has expired. Many client libraries do not renew by themselves.
    #[error("the {0} has expired; reload the kubeconfig or restart the program to get a new one")]
    NotRenewed(&'static str),
    /// The key that signed the credential is no longer trusted.
    #[error(
        "the credential was signed with a key that Gatepass no longer trusts; run `kubectl gatepass login`"
    )]
    RetiredSigner,
    /// The credential's scope has expired, so it cannot be renewed.
    #[error("temporary access has expired")]
    ScopeExpired,
    /// A break-glass certificate is not valid.
    #[error(transparent)]
    BreakGlass(#[from] BreakGlassError),
}

impl Cluster {
    /// Issues the gateway token for a certificate, as JSON with a MAC. Not for a certificate that is itself the gateway token.
    pub fn issue_token(&self, approved: &ApprovedCertificate, credential_id: &str) -> String {
        self.encode_with_mac(
            MacDomain::GatewayToken,
            &GatewayCredential::from_approved(approved, credential_id),
        )
    }

    /// Authenticates a token or a cookie. This verifies a signature or a MAC, so cache the result for later requests with the same token,
    /// and call [`GatewayCredential::check`] for every request.
    pub fn authenticate_token(&self, token: &str) -> Result<GatewayCredential, CredentialError> {
        let credential = if token.starts_with(BEARER_TOKEN_PREFIX) {
            self.verify_bearer_token(token)
        } else if let Ok(der) = BASE64URL_NOPAD.decode(token.as_bytes()) {
            // A token with a MAC contains a dot, so only a certificate decodes as base64url.
            self.verify_certificate(&der, AuthMethod::BoundToken)
        } else {
            self.decode_with_mac(MacDomain::GatewayToken, token)
                .map(|credential| GatewayCredential {
                    trusted_until: self.trust.mac_tokens_until,
                    ..credential
                })
        };
        let mut credential = credential.ok_or(CredentialError::Forged)?;
        if credential.is_for_browser() {
            credential.method = AuthMethod::Cookie;
        }
        Ok(credential)
    }
}

impl GatewayCredential {
    /// Builds the claims of a token. Fields that are not serialized get placeholder values, and are set when the token is verified.
    fn from_approved(approved: &ApprovedCertificate, credential_id: &str) -> Self {
        let identity = approved.identity();
        Self {
            provider: approved.provider().to_owned(),
            username: identity.username().to_owned(),
            uid: identity.uid().to_owned(),
            groups: identity.groups().to_vec(),
            extra: identity.extra().clone(),
            marker: approved.marker().to_owned(),
            credential_id: credential_id.to_owned(),
            bound: approved.is_bound(),
            is_workload: approved.is_workload(),
            issued: Some(approved.issued_at),
            key: key_id(approved.csr().key().subject_public_key.raw_bytes()),
            scope: None,
            method: AuthMethod::default(),
            emergency: None,
            alternate_id: None,
            trusted_until: 0,
        }
    }

    /// Checks that the credential is valid now, for a client that has proven possession of the key with this [`key_id`]. The expiry has
    /// no leeway for clock skew: the issuer's replicas both set and check it, so the client's clock does not matter.
    pub fn check(&self, key: Option<&str>, now: i64) -> Result<(), CredentialError> {
        if self.method != AuthMethod::BearerToken && key != Some(&self.key) {
            return Err(CredentialError::KeyMismatch);
        }
        self.check_expiry(now)
    }

    /// Whether this is a browser's credential. Its key was discarded, so it is valid only in a cookie.
    pub fn is_for_browser(&self) -> bool {
        self.scope
            .as_ref()
            .is_some_and(|scope| matches!(scope.kind, ScopeKind::Browser { .. }))
    }

    /// Checks that the credential and its scope have not expired, and that the key that signed it is still trusted.
    pub fn check_expiry(&self, now: i64) -> Result<(), CredentialError> {
        if let Some(session) = &self.emergency {
            return Ok(session.check_validity(now)?);
        }
        if now >= self.trusted_until {
            return Err(CredentialError::RetiredSigner);
        }
        self.check_scope(now)?;
        match (self.parsed_marker(), self.method) {
            (Some(marker), _) if now < marker.not_after => Ok(()),
            (_, AuthMethod::Certificate) => Err(CredentialError::NotRenewed("client certificate")),
            (_, AuthMethod::BearerToken) => Err(CredentialError::NotRenewed("bearer token")),
            _ => Err(CredentialError::Expired),
        }
    }

    /// Checks that the scope has not expired. An open watch or shell continues after its token expires, but is closed when the `lend` or
    /// `sudo` period is over.
    pub fn check_scope(&self, now: i64) -> Result<(), CredentialError> {
        match &self.scope {
            Some(scope) if scope.until().is_some_and(|until| now >= until) => {
                Err(CredentialError::ScopeExpired)
            }
            _ => Ok(()),
        }
    }

    /// The delegation, if this credential comes from `lend`.
    pub fn delegation(&self) -> Option<&Loan> {
        self.scope.as_ref()?.delegation()
    }

    /// The granted role, if this credential comes from `sudo`.
    pub fn elevation(&self) -> Option<&Elevation> {
        self.scope.as_ref()?.elevation()
    }

    pub fn parsed_marker(&self) -> Option<Marker<'_>> {
        Marker::parse(&self.marker)
    }

    /// The session ID. An emergency session is identified by its credential ID.
    pub fn session_id(&self) -> &str {
        if self.emergency.is_some() {
            return &self.credential_id;
        }
        self.parsed_marker().map_or("", |marker| marker.session)
    }

    /// Whether both credentials are bound to the same key.
    pub fn has_same_key(&self, other: &Self) -> bool {
        self.key == other.key
    }

    /// The revocation that denies this credential, if any.
    pub fn deny_reason(&self, view: &RevocationView, now: i64) -> Option<DenyReason> {
        let groups: Vec<&str> = self.groups.iter().map(String::as_str).collect();
        let principal = self.principal(&groups);
        let mut ids = std::iter::once(&self.credential_id).chain(&self.alternate_id);
        let denial = ids.find_map(|id| view.denies_credential(id, now));
        let denial = match self.emergency {
            // Break-glass is the access of last resort, so revoking a user or a group must not block it.
            Some(_) => denial,
            None => denial.or_else(|| view.denies(&principal, now)),
        };
        // A scoped credential is also denied if the login session that it came from is revoked.
        let Denial { kind, reason } = denial.or_else(|| {
            let parent = LoginSession {
                session: &self.scope.as_ref()?.session,
                ..principal.login?
            };
            let login = Some(parent);
            view.denies(&Principal { login, ..principal }, now)
        })?;
        Some(DenyReason::Revoked { target: kind, reason })
    }

    /// Whether the credential plugin could replace this credential with an unrevoked one, after a new login if necessary. This is false in
    /// three cases: the user's new logins are blocked; the credential is scoped, so the client does not run the plugin; or it is a
    /// break-glass certificate, which the plugin would return again.
    pub fn is_replaceable(&self, view: &RevocationView, now: i64) -> bool {
        let groups: Vec<&str> = self.groups.iter().map(String::as_str).collect();
        let denial = view.denies_issuance(&self.principal(&groups), now);
        self.scope.is_none()
            && self.emergency.is_none()
            && denial.is_none_or(|denial| denial.login_after.is_some())
    }

    fn principal<'a>(&'a self, groups: &'a [&'a str]) -> Principal<'a> {
        Principal {
            user: &self.username,
            uid: &self.uid,
            groups,
            login: self.parsed_marker().map(|marker| LoginSession {
                session: marker.session,
                subject_id: marker.subject_id(),
                time: marker.login_time,
            }),
        }
    }
}

#[cfg(test)]
mod tests;

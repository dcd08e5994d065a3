//! The fields of a request's audit record, collected while the request is checked.

use std::collections::BTreeMap;

use gatepass_api::sudo::Terms;
use serde::Serialize;
use serde_json::Value;

use crate::encoding::escape::sanitize;
use crate::timestamp::Timestamp;
use crate::token::id_token::Claims;
use crate::token::id_token::claims::numeric_date;
use crate::token::logout_token::LogoutToken;
use crate::token::proof::VerifiedProof;

/// The maximum size of a value in an audit record, in bytes.
const MAX_VALUE_BYTES: usize = 8 * 1024;
const MAX_DISPLAY_NAME_BYTES: usize = 256;
/// The limits for the values of `acr`, `acrs` and `amr`.
const MAX_AUTHN_VALUES: usize = 16;
const MAX_AUTHN_VALUE_BYTES: usize = 128;

/// The fields of a request's audit record. All are verified, with two exceptions: the client
/// chooses `pluginVersion`, and until `subject` is set, `identityProvider` comes from a token whose
/// signature has not been checked.
#[derive(Debug, Default, Serialize)]
pub struct AuditContext {
    /// The index of the identity provider in the configuration. If the token does not verify, the
    /// issuer refreshes that provider's keys.
    #[serde(skip)]
    pub idp: Option<usize>,
    /// Whether the ID tokens were bound to the session key, once that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) bound: Option<bool>,
    /// `None` until a token's signature is verified. Only the methods that take a verified token
    /// set it.
    #[serde(skip)]
    subject_kind: Option<SubjectKind>,
    /// Identifies a refused user: the escaped name in the verified ID token, unless the mapped
    /// username has replaced it.
    #[serde(skip)]
    pub display_name: String,
    #[serde(flatten)]
    fields: BTreeMap<&'static str, String>,
    #[serde(flatten)]
    authn: Option<AuthnClaims>,
}

/// How and when the user authenticated, according to an ID token.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct AuthnClaims {
    #[serde(skip_serializing_if = "Option::is_none")]
    acr: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    acrs: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    amr: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    auth_time: Option<String>,
}

impl AuthnClaims {
    /// Omits values of an unexpected type, which must not refuse a login.
    fn from_token(token: &Claims) -> Self {
        let claims = token.all();
        let escape =
            |value: &Value| Some(sanitize(value.as_str()?, MAX_AUTHN_VALUE_BYTES).into_owned());
        let list = |name: &str| -> Vec<String> {
            let values = match claims.get(name) {
                Some(Value::Array(values)) => values.as_slice(),
                Some(value) => std::slice::from_ref(value),
                None => &[],
            };
            let values = values.iter().filter_map(escape);
            values.take(MAX_AUTHN_VALUES).collect()
        };
        let auth_time = numeric_date(claims, "auth_time", f64::floor).ok().flatten();

        Self {
            acr: claims.get("acr").and_then(escape),
            acrs: list("acrs"),
            amr: list("amr"),
            auth_time: auth_time.map(Timestamp::to_rfc3339),
        }
    }
}

/// The kind of subject that a token identifies. The kind matters because anyone can get a validly
/// signed workload token from a public CI platform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectKind {
    User,
    Workload,
}

impl AuditContext {
    /// The kind of subject, once the token's signature is verified.
    pub fn subject_kind(&self) -> Option<SubjectKind> {
        self.subject_kind
    }

    /// Adds a field. The value is escaped, so that it cannot forge or hide a log line.
    pub fn add(&mut self, name: &'static str, text: &str) {
        self.fields
            .insert(name, sanitize(text, MAX_VALUE_BYTES).into_owned());
    }

    pub(crate) fn add_token(&mut self, claims: &Claims, subject_kind: SubjectKind) {
        self.subject_kind = Some(subject_kind);

        let string_claim = |name: &str| claims.all().get(name)?.as_str();
        let name = string_claim("preferred_username")
            .or_else(|| string_claim("email"))
            .unwrap_or(claims.subject());
        self.display_name = sanitize(name, MAX_DISPLAY_NAME_BYTES).into_owned();

        self.add("client", claims.client_id());
        self.add("subject", claims.subject());
        if let Some(id) = string_claim("jti") {
            self.add("tokenId", id);
        }
        self.add("tokenIssued", &claims.issued_at().to_rfc3339());
        self.set_authn(Some(claims));
    }

    /// Replaces all claims about how the user authenticated, so that a record never mixes those of
    /// two logins.
    pub(crate) fn set_authn(&mut self, token: Option<&Claims>) {
        self.authn = token.map(AuthnClaims::from_token);
    }

    pub(crate) fn add_logout_token(&mut self, token: &LogoutToken) {
        self.subject_kind = Some(SubjectKind::User);
        self.add("client", token.client_id());
        self.add("subject", token.subject());
        self.add("tokenId", token.id());
        self.add("tokenIssued", &token.issued_at().to_rfc3339());
    }

    /// Adds the ID and terms of a role request.
    pub fn add_sudo_request(&mut self, id: &str, terms: &Terms) {
        self.add("request", id);
        self.add("askedBy", &terms.user);
        self.add("role", &terms.role);
        self.add("reason", &terms.reason);
        self.add("for", &terms.duration());
        self.add("session", &terms.session);
    }

    pub(crate) fn add_proof(&mut self, proof: &VerifiedProof) {
        self.add("proofId", proof.id());
        self.add("sessionKey", proof.thumbprint());
    }
}

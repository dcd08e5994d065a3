use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

macro_rules! codes {
    ($($(#[$doc:meta])* $variant:ident = $status:literal $text:literal $title:literal,)*) => {
        /// The stable error code of a rejected request.
        #[derive(Clone, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum Code {
            $($(#[$doc])* $variant,)*
            /// An unrecognized code, such as one from a newer issuer.
            Other(String),
        }

        impl Code {
            /// All codes that this version defines.
            pub const ALL: &[Code] = &[$(Code::$variant,)*];

            /// The code as it appears in the problem document.
            pub fn as_str(&self) -> &str {
                match self { $(Self::$variant => $text,)* Self::Other(text) => text }
            }

            /// The HTTP status that the issuer sends with this code; 500 for an unknown code.
            pub fn status(&self) -> u16 {
                match self { $(Self::$variant => $status,)* Self::Other(_) => 500 }
            }

            /// A human-readable summary: the problem document's `title`.
            pub fn title(&self) -> &str {
                match self { $(Self::$variant => $title,)* Self::Other(text) => text }
            }
        }

        impl From<String> for Code {
            fn from(text: String) -> Self {
                match text.as_str() { $($text => Self::$variant,)* _ => Self::Other(sanitize_code(text)) }
            }
        }
    };
}

codes! {
    /// The body is not a well-formed JSON request.
    MalformedRequest = 400 "malformed_request" "The request body is malformed",
    /// The ID token is not a compact JWS of the expected form.
    MalformedToken = 400 "malformed_token" "The ID token is malformed",
    /// The proof is not a compact JWS of the expected form.
    MalformedProof = 400 "malformed_proof" "The DPoP proof is malformed",
    /// The CSR is not a PEM certification request.
    MalformedCsr = 400 "malformed_csr" "The certificate request is malformed",
    /// The CSR was not signed by its own key.
    BadCsrSignature = 400 "bad_csr_signature" "The certificate request is not signed by its own key",
    /// The CSR's key has an unsupported type or size, or is the session key.
    WeakKey = 400 "weak_key" "The certificate request's key is not acceptable",

    /// No configured identity provider has the token's `iss`.
    UnknownIdp = 401 "unknown_idp" "The ID token comes from an identity provider that is not configured",
    /// The token's `alg` is not accepted.
    UnsupportedAlgorithm = 401 "unsupported_algorithm" "The ID token's algorithm is not accepted",
    /// No published key matches the token's `kid` and `alg`.
    UnknownKey = 401 "unknown_key" "The ID token's signing key is not published by the identity provider",
    /// The signature does not verify.
    BadSignature = 401 "bad_signature" "The ID token's signature is invalid",
    /// The token is something other than an ID token.
    NotAnIdToken = 401 "not_an_id_token" "The token is not an ID token",
    /// `aud` does not name a client of this issuer.
    WrongAudience = 401 "wrong_audience" "The ID token is meant for another audience",
    /// `azp` is not the client ID, or is missing although the token has several audiences.
    WrongParty = 401 "wrong_party" "The ID token was issued to another OIDC client",
    /// `exp` has passed, or is less than a minute away.
    TokenExpired = 401 "token_expired" "The ID token has expired",
    /// `nbf` or `iat` is in the future.
    TokenNotYetValid = 401 "token_not_yet_valid" "The ID token is not valid yet",
    /// The token is older than `maxTokenAge`.
    TokenNotFresh = 401 "token_not_fresh" "The ID token is too old",

    /// The request has no DPoP proof, the JWT that the session key signs for each request.
    MissingProof = 401 "missing_proof" "The request has no DPoP proof",
    /// The proof's signature does not verify with the key in its header.
    BadProofSignature = 401 "bad_proof_signature" "The DPoP proof's signature is invalid",
    /// The proof's `htu` or `htm` does not match this request.
    ProofWrongUrl = 401 "proof_wrong_url" "The DPoP proof was made for another URL or method",
    /// The proof's `cluster` claim is not this cluster's ID.
    ProofWrongCluster = 401 "proof_wrong_cluster" "The DPoP proof was made for another cluster",
    /// The proof's `body` claim is not the digest of the request body.
    ProofWrongBody = 401 "proof_wrong_body" "The DPoP proof was made for another request body",
    /// The proof's `iat` is not within 60 s of the issuer's clock.
    ProofNotFresh = 401 "proof_not_fresh" "The DPoP proof is too old or is dated in the future",

    /// The ID token lacks the nonce that binds it to the session key.
    BindingMissing = 401 "binding_missing" "The ID token is not bound to a session key",
    /// The ID token's nonce was not derived from the proof's key and [`crate::Salt`].
    BindingMismatch = 401 "binding_mismatch" "The ID token is bound to another session key",
    /// `loginToken`, the session's first ID token, is invalid or does not match the current ID
    /// token.
    LoginTokenInvalid = 401 "login_token_invalid" "The session's first ID token is not valid for this request",
    /// The login time that the client reported is later than the ID token's issue time.
    LoginTimeInvalid = 401 "login_time_invalid" "The ID token was issued before the login began",
    /// The session has expired.
    SessionEnded = 401 "session_ended" "The session has expired",

    /// A claim or user validation rule failed.
    ClaimRuleFailed = 403 "claim_rule_failed" "The claims do not satisfy the cluster's rules",
    /// The claims map to a forbidden name.
    ForbiddenName = 403 "forbidden_name" "The claims map to a forbidden name",
    /// No rule matches the user.
    NoRule = 403 "no_rule" "No access rule matches this user",
    /// The user is not permitted to do what was requested.
    NotPermitted = 403 "not_permitted" "The request is not permitted",
    /// A rule requires a stronger or more recent login.
    StepUpRequired = 403 "step_up_required" "A stronger or more recent login is required",
    /// A revocation denies this user a certificate.
    Revoked = 403 "revoked" "Access was revoked",

    /// No such path.
    NotFound = 404 "not_found" "The path was not found",
    /// The path does not support this method.
    MethodNotAllowed = 405 "method_not_allowed" "The method is not allowed here",
    /// The request exceeds a size limit.
    TooLarge = 413 "too_large" "The request is too large",
    /// The body's media type is not `application/json`.
    UnsupportedMediaType = 415 "unsupported_media_type" "The request body must be application/json",
    /// Too many requests.
    RateLimited = 429 "rate_limited" "Too many requests",

    /// An internal error in the issuer.
    Internal = 500 "internal" "The issuer had an internal error",
    /// The audit record could not be written, so no certificate is issued.
    AuditUnavailable = 503 "audit_unavailable" "The audit record could not be written",
    /// The identity provider's keys are not cached and cannot be fetched.
    IdpUnavailable = 503 "idp_unavailable" "The identity provider's keys cannot be fetched",
    /// The agent or key service that holds the CA key failed to sign.
    SignerUnavailable = 503 "signer_unavailable" "The issuer's signer is unavailable",
    /// The issuer's revocation cache is stale.
    RevocationViewStale = 503 "revocation_view_stale" "The issuer's revocation cache is stale",
}

/// Replaces a code that is not a short identifier with `unknown`. Codes arrive over the network and
/// are shown on terminals and in logs.
fn sanitize_code(text: String) -> String {
    let is_identifier = !text.is_empty()
        && text.len() <= 64
        && text
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_');
    if is_identifier {
        text
    } else {
        "unknown".into()
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for Code {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Code {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::from)
    }
}

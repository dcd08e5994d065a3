//! How clients authenticate at the gateway, and how they learn which methods it accepts.
//!
//! The types here add members to the requests and responses of the crate root.

pub mod last_cut;
pub mod probe;
pub mod renewal;

use serde::{Deserialize, Serialize};

use crate::{CertificateResponse, ClusterInfo, ProofClaims, Token};

/// The prefix of every bearer token. Gateway tokens, which are bound to a key, never have it.
pub const BEARER_TOKEN_PREFIX: &str = "gatepass-bearer.";
/// Starts the message of a `Status` that Gatepass wrote. Neither a `Status` nor a warning has a
/// field for our codes, so this and the next two strings are part of the protocol.
pub const MESSAGE_PREFIX: &str = "Gatepass: ";
/// Follows [`MESSAGE_PREFIX`] if the credential is revoked.
pub const REVOKED_MESSAGE: &str = "access was revoked";
/// Occurs in the warning of a 403 if the user may request a role. `--role A|B` follows if there are
/// several.
pub const SUDO_COMMAND: &str = "kubectl gatepass sudo ";

/// The optional authentication methods that a gateway accepts; by default, none. A gateway token
/// together with its certificate is always accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Authentication {
    /// Whether a certificate authenticates without a token until it expires. In an [`Issued`]
    /// response, this applies only to the certificate in that response.
    pub certificate_alone: bool,
    /// Who may use a bearer token.
    pub bearer_tokens: BearerTokens,
    /// Whether open requests are closed unless their session keeps presenting new tokens: see
    /// [`renewal`]. In an [`Issued`] response, this is false if the credential is exempt or cannot
    /// be renewed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub requires_renewal: bool,
}

impl Authentication {
    /// Describes a gateway that accepts these methods.
    pub fn new(certificate_alone: bool, bearer_tokens: BearerTokens) -> Self {
        Self {
            certificate_alone,
            bearer_tokens,
            requires_renewal: false,
        }
    }
}

/// Who may use a bearer token: a token that authenticates without a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum BearerTokens {
    /// Only clients that cannot send both a token and a certificate, and not for `lend` or `sudo`.
    WhenNeeded,
    /// Every client, and also `lend` and `sudo`.
    Always,
    /// No client. An unrecognized mode is read as `Off`.
    #[default]
    #[serde(other)]
    Off,
}

impl BearerTokens {
    /// Whether a credential may be a bearer token. `is_scoped` is true for the credentials of
    /// `lend` and `sudo`.
    pub fn allows(self, is_scoped: bool) -> bool {
        match self {
            Self::Off => false,
            Self::WhenNeeded => !is_scoped,
            Self::Always => true,
        }
    }
}

/// The complete response to `GET /v1/cluster`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Discovery {
    /// The cluster and its identity providers.
    #[serde(flatten)]
    pub cluster: ClusterInfo,
    /// The gateway's optional authentication methods. Absent in direct mode (no gateway).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<Authentication>,
    /// The OIDC issuer URLs of the identity providers that the issuer has not reached. Their
    /// `scopes` may be incomplete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreachable: Vec<String>,
}

impl Discovery {
    /// Creates a response; `gateway` is `None` in direct mode.
    pub fn new(cluster: ClusterInfo, gateway: Option<Authentication>) -> Self {
        Self {
            cluster,
            gateway,
            unreachable: Vec::new(),
        }
    }
}

/// The complete response to `POST /v1/certificates`.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Issued {
    /// The certificate and its gateway token.
    #[serde(flatten)]
    pub response: CertificateResponse,
    /// The gateway's optional authentication methods. Absent in direct mode (no gateway).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<Authentication>,
    /// A bearer token, if the client requested one and the gateway allows it. It expires with the
    /// certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bearer_token: Option<Token>,
}

impl Issued {
    /// Creates a response; `gateway` is `None` in direct mode.
    pub fn new(
        response: CertificateResponse,
        gateway: Option<Authentication>,
        bearer_token: Option<Token>,
    ) -> Self {
        Self {
            response,
            gateway,
            bearer_token,
        }
    }
}

/// The claims of a proof for `POST /v1/certificates`: those of every proof, and an optional request
/// for a bearer token.
///
/// A bearer token is requested with a claim because the session key signs it, so an attacker who
/// replays an ordinary request cannot add it.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct IssuanceClaims {
    /// The claims that all proofs have.
    #[serde(flatten)]
    pub claims: ProofClaims,
    /// Requests a bearer token. An issuer that does not allow it omits the token and issues the
    /// certificate as usual.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub bearer_token: bool,
}

impl IssuanceClaims {
    /// The claims of a request for a certificate, with or without a bearer token.
    pub fn new(claims: ProofClaims, bearer_token: bool) -> Self {
        Self {
            claims,
            bearer_token,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json, to_value};

    use super::*;

    #[test]
    fn bearer_token_modes_round_trip() {
        for (name, mode) in [
            ("off", BearerTokens::Off),
            ("whenNeeded", BearerTokens::WhenNeeded),
            ("always", BearerTokens::Always),
        ] {
            let wire = json!({"certificateAlone": true, "bearerTokens": name});
            let authentication = Authentication::new(true, mode);
            assert_eq!(to_value(&authentication).unwrap(), wire);
            assert_eq!(from_value::<Authentication>(wire).unwrap(), authentication);
        }
    }

    #[test]
    fn unknown_or_missing_members_enable_nothing() {
        for wire in [json!({}), json!({"bearerTokens": "sometimes", "other": 1})] {
            let authentication: Authentication = from_value(wire).unwrap();
            assert_eq!(
                authentication,
                Authentication::new(false, BearerTokens::Off)
            );
        }
    }
}

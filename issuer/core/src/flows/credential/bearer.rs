//! Bearer tokens, which authenticate without a key: `gatepass-bearer.<claims>.<tag>.<signature>`.
//!
//! The tag is a MAC that binds the token to this cluster and is cheap to check. The CA also signs
//! everything before the last dot, so that if the CA key is held by an external signer, a stolen
//! MAC key is not enough to forge a token. The prefix ensures that the signed bytes can never be
//! parsed as a certificate.
//!
//! The plugin notices a change of `gateway.bearerTokens` only at its next renewal or login.
//!
//! A token with many groups can exceed a proxy's limit on headers. Because HTTP/2 compresses them,
//! a token just above nginx's limit fails only over HTTP/1.1, which `exec`, `port-forward` and some
//! clients use.

use data_encoding::BASE64URL_NOPAD;
use gatepass_algorithm::is_signed_by;
use gatepass_api::Token;
use gatepass_api::gateway::BEARER_TOKEN_PREFIX;
use serde::{Deserialize, Serialize};

use super::{CredentialIds, GatewayClaims, GatewayCredential, ProofKind, SigningKeys};
use crate::cluster::Cluster;
use crate::flows::exchange::ApprovedCertificate;
use crate::policy::scope::Scope;
use crate::token::marker::MacDomain;

#[derive(Deserialize, Serialize)]
struct BearerClaims {
    #[serde(flatten)]
    claims: GatewayClaims,
    scope: Option<Scope>,
}

/// A bearer token that the CA has yet to sign.
#[derive(Debug)]
pub struct UnsignedBearerToken(String);

impl UnsignedBearerToken {
    /// The bytes that the CA signs.
    pub fn message(&self) -> &[u8] {
        self.0.as_bytes()
    }

    /// Adds the signature: an ECDSA-Sig-Value in DER.
    pub fn finish(self, signature: &[u8]) -> Token {
        Token::new(format!("{}.{}", self.0, BASE64URL_NOPAD.encode(signature)))
    }
}

impl Cluster {
    /// The unsigned bearer token for a certificate, if one was requested and is allowed. It shares
    /// the certificate's credential ID, so that one revocation covers both.
    pub fn draft_bearer_token(
        &self,
        approved: &ApprovedCertificate,
        ids: &CredentialIds,
    ) -> Option<UnsignedBearerToken> {
        if !approved.has_bearer_token() {
            return None;
        }

        let claims = BearerClaims {
            claims: GatewayClaims::new(approved, ids),
            scope: approved.scope.clone(),
        };
        let encoded = self.encode_with_mac(MacDomain::BearerToken, &claims);
        let message = format!("{BEARER_TOKEN_PREFIX}{encoded}");

        Some(UnsignedBearerToken(message))
    }

    pub(super) fn verify_bearer_token(&self, token: &str) -> Option<GatewayCredential> {
        let (message, signature) = token.rsplit_once('.')?;
        let encoded = message.strip_prefix(BEARER_TOKEN_PREFIX)?;
        let (BearerClaims { claims, scope }, marker_key) =
            self.decode_with_mac_key(MacDomain::BearerToken, encoded)?;

        let signature = BASE64URL_NOPAD.decode(signature.as_bytes()).ok()?;
        let signing_keys = SigningKeys::with_ca(self, marker_key, |key| {
            is_signed_by(key, message.as_bytes(), &signature)
        })?;

        claims.into_credential(self, ProofKind::BearerToken, scope, signing_keys)
    }
}

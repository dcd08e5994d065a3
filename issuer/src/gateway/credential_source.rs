//! Reads a request's credential from its `Authorization` header, client certificate or cookie.
//! Credentials for browsers are valid only in a cookie, and no other credential is valid in a
//! cookie.

use std::borrow::Cow;
use std::sync::Arc;

use axum::http::header::AUTHORIZATION;
use axum::http::{Extensions, HeaderMap, HeaderValue};
use gatepass_core::cluster::Cluster;
use gatepass_core::flows::credential::{GatewayCredential, ProofKind};
use gatepass_core::timestamp::Timestamp;

use super::cookie;
use super::rejection::Rejection;
use crate::server::Connection;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CredentialSource {
    /// The token in the `Authorization` header or, if there is none, the client certificate.
    TokenOrCertificate,
    /// A browser cookie. The caller must already have checked that the request comes from one of
    /// the issuer's pages.
    Cookie,
}

impl CredentialSource {
    /// Whether a request carries a credential for [`CredentialSource::TokenOrCertificate`]. Browser
    /// requests do not.
    pub(crate) fn has_credential(headers: &HeaderMap, extensions: &Extensions) -> bool {
        headers.contains_key(AUTHORIZATION)
            || extensions.get().and_then(Connection::key_id).is_some()
    }

    /// Returns the request's verified credential. Expiry is not checked for a cookie.
    pub(crate) fn credential(
        self,
        headers: &HeaderMap,
        connection: &Connection,
        cluster: &Arc<Cluster>,
        now: Timestamp,
    ) -> Result<Arc<GatewayCredential>, Rejection> {
        match self {
            Self::TokenOrCertificate => {
                from_token_or_certificate(headers, connection, cluster, now)
            }
            Self::Cookie => from_cookie(headers, connection, cluster)
                .ok_or_else(|| Rejection::unauthorized("you are not logged in")),
        }
    }
}

/// An invalid token is refused even if the certificate is valid: the client may have meant another
/// identity or a narrower scope.
fn from_token_or_certificate(
    headers: &HeaderMap,
    connection: &Connection,
    cluster: &Arc<Cluster>,
    now: Timestamp,
) -> Result<Arc<GatewayCredential>, Rejection> {
    let header = headers.get(AUTHORIZATION).map(header_text);
    let token = header.as_deref().and_then(parse_bearer);

    let credential = connection
        .credential(cluster, token)
        .map_err(Rejection::unauthorized)?;
    credential
        .check(connection.key_id(), now)
        .map_err(Rejection::unauthorized)?;
    Ok(credential)
}

fn from_cookie(
    headers: &HeaderMap,
    connection: &Connection,
    cluster: &Arc<Cluster>,
) -> Option<Arc<GatewayCredential>> {
    let token = cookie::token(headers)?;
    let credential = connection.credential(cluster, Some(&token)).ok()?;

    let is_for_browser = credential.proof == ProofKind::Cookie;
    is_for_browser.then_some(credential)
}

fn header_text(value: &HeaderValue) -> Cow<'_, str> {
    // The lossy conversion is slow, and tokens are long.
    match str::from_utf8(value.as_bytes()) {
        Ok(text) => text.into(),
        Err(_) => String::from_utf8_lossy(value.as_bytes()),
    }
}

/// The token in an `Authorization` header. Like the API server, this ignores other schemes and an
/// empty token.
fn parse_bearer(header: &str) -> Option<&str> {
    let (scheme, token) = header.trim().split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token)
}

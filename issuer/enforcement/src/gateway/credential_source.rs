//! Reads a request's credential from its `Authorization` header, client certificate or cookie.
//! Credentials for browsers are valid only in a cookie, and no other credential is valid in a
//! cookie.

use std::any::Any;
use std::borrow::Cow;
use std::mem;
use std::sync::{Arc, Weak};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use axum::http::header::AUTHORIZATION;
use axum::http::{Extensions, HeaderMap, HeaderValue};
use gatepass_core::cluster::Cluster;
use gatepass_core::flows::credential::{CredentialError, GatewayCredential, ProofKind};
use gatepass_core::timestamp::Timestamp;
use gatepass_transport::server::Connection;

use super::cookie;
use super::rejection::Rejection;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CredentialSource {
    /// The token in the `Authorization` header or, if there is none, the client certificate.
    TokenOrCertificate,
    /// A browser cookie. The caller must already have checked that the request comes from one of
    /// the issuer's pages.
    Cookie,
}

impl CredentialSource {
    /// Whether a request carries a credential for [`CredentialSource::TokenOrCertificate`]. Browser
    /// requests do not.
    pub fn has_credential(headers: &HeaderMap, extensions: &Extensions) -> bool {
        headers.contains_key(AUTHORIZATION)
            || extensions.get().and_then(Connection::key_id).is_some()
    }

    /// Returns the request's verified credential. Expiry is not checked for a cookie.
    pub fn credential(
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

    let credential = verify(connection, cluster, token).map_err(Rejection::unauthorized)?;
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
    let credential = verify(connection, cluster, Some(&token)).ok()?;

    let is_for_browser = credential.proof() == ProofKind::Cookie;
    is_for_browser.then_some(credential)
}

/// The credential that was last verified on a connection.
struct CachedCredential {
    /// The configuration that it was verified with.
    cluster: Weak<Cluster>,
    /// `None` for a client certificate alone.
    token: Option<String>,
    credential: Arc<GatewayCredential>,
    /// See [`take_credential_change`].
    is_new: bool,
}

/// Verifies a token, or the client certificate if there is no token. The last result is cached
/// until the configuration in `cluster` is replaced, so consecutive requests with the same
/// credential share one verification and one copy.
fn verify(
    connection: &Connection,
    cluster: &Arc<Cluster>,
    token: Option<&str>,
) -> Result<Arc<GatewayCredential>, CredentialError> {
    let mut cache = connection.cache();
    if let Some(cached) = cached_credential(&mut cache)
        && cached.cluster.as_ptr() == Arc::as_ptr(cluster)
        && is_same_token(cached.token.as_deref(), token)
    {
        return Ok(Arc::clone(&cached.credential));
    }

    let credential = Arc::new(match (token, connection.certificate()) {
        (Some(token), _) => cluster.authenticate_token(token)?,
        (None, Some(certificate)) => cluster.authenticate_certificate(certificate)?,
        (None, None) => return Err(CredentialError::Missing),
    });

    *cache = Some(Box::new(CachedCredential {
        cluster: Arc::downgrade(cluster),
        token: token.map(str::to_owned),
        credential: Arc::clone(&credential),
        is_new: true,
    }));
    Ok(credential)
}

/// Whether a credential was verified on this connection since the last call.
pub(super) fn take_credential_change(connection: &Connection) -> bool {
    cached_credential(&mut connection.cache()).is_some_and(|cached| mem::take(&mut cached.is_new))
}

fn cached_credential(cache: &mut Option<Box<dyn Any + Send>>) -> Option<&mut CachedCredential> {
    cache.as_mut()?.downcast_mut()
}

/// Compares in constant time, because behind a proxy the cached token may be another user's.
fn is_same_token(cached_token: Option<&str>, token: Option<&str>) -> bool {
    match (cached_token, token) {
        (Some(cached_token), Some(token)) => {
            verify_slices_are_equal(cached_token.as_bytes(), token.as_bytes()).is_ok()
        }
        (cached_token, token) => cached_token.is_none() && token.is_none(),
    }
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

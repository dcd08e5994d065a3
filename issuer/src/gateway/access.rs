//! Checks that an authenticated user still has access. The check runs for every request, and repeatedly while a request is open.

use gatepass_core::cluster::Cluster;
use gatepass_core::flows::credential::{AuthMethod, GatewayCredential};
use gatepass_core::policy::revocation::RevocationCache;

use super::rejection::Rejection;

/// Maximum age of the revocation cache, in seconds. If the cache is older, the gateway closes open requests and rejects new ones.
const MAX_CACHE_AGE: i64 = 30;

/// Checks that the credential is not revoked, that the current configuration still allows it, and that its scope and session have not
/// expired. Except under break-glass, this ignores the expiry of the certificate or token, so that open watches and shells can outlive it.
pub(super) fn authorize(
    credential: &GatewayCredential,
    cluster: &Cluster,
    revocations: &RevocationCache,
    now: i64,
) -> Result<(), Rejection> {
    // Check the cache's age here, because with `revocation.mode: best-effort`, `query` would use a stale cache indefinitely.
    let is_cache_fresh = revocations.age(now).is_some_and(|age| age <= MAX_CACHE_AGE);
    let denial = revocations.query(now, |view| {
        let reason = credential.deny_reason(view, now)?;
        Some(Rejection::revoked(&reason, credential.is_replaceable(view, now)))
    });
    let cache_unavailable = || Rejection::revocations_unknown("no recent updates from the API server");
    if let Some(rejection) = denial
        .ok()
        .filter(|_| is_cache_fresh)
        .ok_or_else(cache_unavailable)?
    {
        return Err(rejection);
    }
    if let Some(session) = &credential.emergency {
        return session.check(cluster, now).map_err(Rejection::unauthorized);
    }
    if credential.method == AuthMethod::BearerToken
        && !cluster.bearer_tokens.allows(credential.scope.is_some())
    {
        return Err(Rejection::unauthorized(
            "the issuer's gateway.bearerTokens setting no longer allows this bearer token; run `kubectl gatepass login`, then \
             restart the program",
        ));
    }
    credential.check_scope(now).map_err(Rejection::unauthorized)?;
    if let Some(elevation) = credential.elevation()
        && cluster
            .roles
            .available_to(&credential.groups)
            .all(|role| role.name != elevation.role)
    {
        return Err(Rejection::unauthorized(
            "your groups are no longer eligible for this sudo role; run the command without sudo",
        ));
    }
    if credential.is_for_browser() && cluster.browser_auth.is_none() {
        return Err(Rejection::unauthorized(
            "browser access has been disabled; use kubectl instead",
        ));
    }
    if cluster.idps().all(|idp| idp.issuer != credential.provider) {
        return Err(Rejection::unauthorized(
            "the identity provider that you logged in with is no longer trusted; log in again",
        ));
    }
    let max_age = i64::try_from(cluster.lifetimes.session.as_secs()).unwrap_or(i64::MAX);
    match credential.parsed_marker() {
        Some(marker) if now < marker.login_time.saturating_add(max_age) => Ok(()),
        _ => Err(Rejection::unauthorized("your session has expired; log in again")),
    }
}

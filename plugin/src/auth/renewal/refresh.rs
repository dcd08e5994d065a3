//! Refresh: exchanges the session's refresh token for a fresh ID token at the identity provider.

use time::OffsetDateTime;

use super::{NO_SESSION, lock_session};
use crate::{
    auth::context::{AuthContext, LOG_IN_AGAIN},
    clients::oidc::{self, CheckedTokens, ErrorKind},
    config::trusted_issuers::TrustedIssuer,
    error::Error,
    session::{REFUSED_PREFIX, Session},
    text::escape::Escaped,
};

/// The reason for a new login when the identity provider omits the ID token from refresh responses. Stored in the session and compared
/// later, so the text must not change.
pub const NO_ID_TOKEN: &str = "the identity provider returns no ID token for a refresh token";

/// Refreshes the session under its lock. Returns `Ok(None)` on success, and `Ok(Some(reason))` if it cannot be refreshed.
pub(super) async fn refresh(
    context: &AuthContext<'_>,
    trusted: &TrustedIssuer,
    session: &mut Session,
    started: OffsetDateTime,
) -> Result<Option<String>, Error> {
    let entry = context.session_entry(trusted);
    let _lock = lock_session(context, trusted).await?;
    // Another process may have refreshed the session meanwhile, for this cluster or another.
    let Some(stored) = context.session(trusted)? else {
        return Ok(Some(NO_SESSION.into()));
    };
    let has_changed = !stored.is_same_login(session) || !stored.has_same_token(session);
    *session = stored;
    if has_changed {
        return Ok(None);
    }
    if session.cannot_refresh.is_some() {
        return Ok(session.cannot_refresh.clone());
    }
    if let Some(error) = context.attempts().failure_since(&entry, started) {
        return Err(error);
    }
    let Some(refresh_token) = session.refresh_token.clone() else {
        return Ok(Some("the identity provider returned no refresh token".into()));
    };
    let idp = &trusted.identity_provider;
    let (ca, nonce) = (
        idp.ca_for_session(session.idp_ca.as_ref(), context.settings)?,
        session.nonce()?,
    );
    let (endpoint, scopes) = (&session.token_endpoint, &session.scopes);
    let trust = context.settings.trust(ca.as_deref());
    let response = oidc::refresh(idp, trust, endpoint, &refresh_token, scopes, &nonce).await;
    let outcome = match response {
        Ok(refreshed) => apply_response(context, trusted, session, refreshed),
        Err(error) if error.kind == ErrorKind::Refused => {
            // Never resend a rejected refresh token: some providers treat that as theft.
            session.cannot_refresh = Some(format!("{REFUSED_PREFIX}{}", error.problem));
            session.cannot_refresh.clone()
        }
        Err(error) => {
            let error = error.into();
            context.attempts().record_failure(&entry, &error, false);
            return Err(error);
        }
    };
    // Store a rotated refresh token even if the ID token is invalid, because the session cannot be refreshed again without it.
    let ttl = session.remaining(context.clock.now());
    if let Err(error) = context.store.save(&entry, &session.write(), Some(ttl)) {
        context.warn_not_saved("refreshed session", LOG_IN_AGAIN, &error);
        let was_rotated = session
            .refresh_token
            .as_ref()
            .is_some_and(|new| new.expose() != refresh_token.expose());
        if was_rotated && context.store.delete(&entry).is_err() {
            tracing::warn!("failed to delete a used refresh token from the keyring");
        }
    }
    Ok(outcome)
}

/// Applies the refreshed tokens to the session. Returns the reason if the response has no usable ID token.
fn apply_response(
    context: &AuthContext<'_>,
    trusted: &TrustedIssuer,
    session: &mut Session,
    refreshed: CheckedTokens,
) -> Option<String> {
    let (id_token, reason) = match refreshed.id_token {
        // OpenID Connect Core section 12.2 requires the same subject.
        Some(Ok(id_token)) if id_token.subject != session.subject => (
            None,
            Some("the identity provider returned an ID token for a different account".into()),
        ),
        Some(Ok(id_token)) => (Some(id_token), None),
        Some(Err(error)) => (None, Some(error.to_string())),
        None => {
            let idp = &trusted.identity_provider;
            // This message appears once per login, because `cannot_refresh` prevents further refreshes of the session.
            context.say(&format!(
                "{} returns no ID token when refreshing, so you must log in each time the ID token becomes too old (after {} min for \
                 this cluster)\n  next: ask your platform team to enable ID tokens on refresh at the provider, or to raise the issuer's \
                 maxTokenAge",
                Escaped(&idp.issuer),
                idp.max_token_age_seconds / 60
            ));
            session.cannot_refresh = Some(NO_ID_TOKEN.into());
            (None, session.cannot_refresh.clone())
        }
    };
    tracing::debug!(
        rotated = refreshed.refresh_token.is_some(),
        id_token = id_token.is_some(),
        "refreshed the session"
    );
    session.apply_refresh(id_token, refreshed.refresh_token);
    reason
}

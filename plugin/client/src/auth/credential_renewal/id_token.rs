//! Refresh: exchanges the session's refresh token for a fresh ID token at the identity provider.

use gatepass_api::Token;
use time::OffsetDateTime;

use super::{NO_SESSION, login_needed};
use crate::auth::attempts::Attempts;
use crate::auth::context::{Purpose, TrustedContext};
use crate::error::Error;
use crate::oidc::{self, CheckedTokens, ErrorKind};
use crate::os::files::LockGuard;
use crate::session::{CannotRefresh, Session};

/// Refreshes the session under its lock.
pub(super) async fn refresh(
    ctx: &TrustedContext<'_>,
    session: &mut Session,
    started: OffsetDateTime,
) -> Result<(), Error> {
    let lock = ctx.lock_session().await?;

    // Another process may have refreshed the session meanwhile, for this cluster or another.
    let Some(stored) = ctx.session()? else {
        return Err(login_needed(ctx, session, NO_SESSION.into()));
    };
    let has_changed =
        !stored.is_same_login(session) || stored.id_token().expose() != session.id_token().expose();
    *session = stored;
    if has_changed {
        return Ok(());
    }

    let could_refresh = session.cannot_refresh.is_none();
    if could_refresh && let Some(error) = ctx.session_attempts().failure_since(started) {
        return Err(error);
    }

    let is_first_refresh = !session.was_refreshed();
    let refreshed = refresh_locked(ctx, session, &lock).await;

    if is_first_refresh && matches!(refreshed, Ok(Refreshed { is_saved: true })) {
        forget_login_pages(ctx);
    }
    if could_refresh && session.cannot_refresh == Some(CannotRefresh::NoIdToken) {
        ctx.advise(session);
    }
    if let Err(error @ Error::Oidc(_)) = &refreshed
        && ctx.purpose != Purpose::Background
    {
        ctx.session_attempts().record_failure(error);
    }
    refreshed.map(drop)
}

/// The identity provider has returned a valid ID token.
pub(crate) struct Refreshed {
    is_saved: bool,
}

/// Refreshes and stores a session that was read under its lock.
pub(crate) async fn refresh_locked(
    ctx: &TrustedContext<'_>,
    session: &mut Session,
    _lock: &LockGuard,
) -> Result<Refreshed, Error> {
    if let Some(reason) = &session.cannot_refresh {
        return Err(login_needed(ctx, session, reason.to_string()));
    }
    let Some(refresh_token) = session.refresh_token.clone() else {
        let reason = "the identity provider returned no refresh token";
        return Err(login_needed(ctx, session, reason.into()));
    };

    let idp = &ctx.pins.identity_provider;
    let ca = idp.ca_for_session(session.idp_ca.as_ref(), ctx.settings)?;
    let trust = ctx.settings.trust(ca.as_deref());
    let nonce = session.nonce()?;
    let endpoint = &session.token_endpoint;
    let scopes = &session.scopes;
    let timeout = ctx.refresh_timeout.unsigned_abs();
    let response = oidc::refresh(
        idp,
        trust,
        endpoint,
        &refresh_token,
        scopes,
        &nonce,
        timeout,
    );

    let failure = match response.await {
        Ok(refreshed) => apply_response(session, refreshed),
        Err(error) if error.kind == ErrorKind::Refused => {
            // Never resend a rejected refresh token: some providers treat that as theft.
            session.cannot_refresh = Some(CannotRefresh::refused(&error.problem));
            session.refusal().map(str::to_owned)
        }
        Err(error) => return Err(error.into()),
    };

    // Store a rotated refresh token even if the ID token is invalid, because the session cannot be
    // refreshed again without it.
    let was_rotated =
        session.refresh_token.as_ref().map(Token::expose) != Some(refresh_token.expose());
    let is_saved = ctx.save_session(session, "refreshed session");
    let holds_used_token = was_rotated && !is_saved;
    if holds_used_token && ctx.store.delete(&ctx.session_entry()).is_err() {
        tracing::warn!("failed to delete a used refresh token from the keyring");
    }

    match failure {
        Some(reason) => Err(login_needed(ctx, session, reason)),
        None => Ok(Refreshed { is_saved }),
    }
}

/// A login whose session can be refreshed is not part of a loop, so its page no longer counts
/// towards the limit on browser tabs. Any cluster that shares the session may have opened it.
fn forget_login_pages(ctx: &TrustedContext<'_>) {
    for issuer in ctx.issuers_sharing_session().unwrap_or_default() {
        let entry = issuer.credential_entry(&ctx.settings.profile);
        let attempts = Attempts::new(ctx.store, &entry, ctx.clock.now());
        if attempts.opened_browser_recently() {
            attempts.forget_browser_opened();
        }
    }
}

/// Applies the refreshed tokens to the session. Returns the reason if the response has no usable ID
/// token.
fn apply_response(session: &mut Session, refreshed: CheckedTokens) -> Option<String> {
    let id_token = match refreshed.id_token {
        // OpenID Connect Core section 12.2 requires the same subject.
        Some(Ok(id_token)) if id_token.subject != session.subject => {
            Err("the identity provider returned an ID token for a different account".into())
        }
        Some(checked) => checked.map_err(|error| error.to_string()),
        None => {
            session.cannot_refresh = Some(CannotRefresh::NoIdToken);
            Err(CannotRefresh::NoIdToken.to_string())
        }
    };

    tracing::debug!(
        rotated = refreshed.refresh_token.is_some(),
        id_token = id_token.is_ok(),
        "refreshed the session"
    );
    session.apply_refresh(id_token.clone().ok(), refreshed.refresh_token);
    id_token.err()
}

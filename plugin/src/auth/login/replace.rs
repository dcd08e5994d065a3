//! Replaces the stored session after a login, and compares the new account with the stored ones.

use std::collections::BTreeSet;

use crate::{
    auth::{
        context::{AuthContext, LOG_IN_AGAIN, stored_session},
        renewal::lock_session,
    },
    config::trusted_issuers::TrustedIssuer,
    error::Error,
    session::{ReplacedSession, Session},
    store::Entry,
};

/// Whether this session would replace another account's session that other clusters share. Logging in to one cluster must not
/// change the user's identity at the others.
pub(super) fn would_replace_other_account(
    context: &AuthContext<'_>,
    trusted: &TrustedIssuer,
    new: &Session,
) -> Result<bool, Error> {
    let old = context.session(trusted).ok().flatten();
    let issuers = context
        .trusted_issuers()
        .sharing_session(&trusted.identity_provider)?;
    Ok(old.is_some_and(|old| old.subject != new.subject) && issuers.len() > 1)
}

/// Finds another profile whose session is for the same account, so that the user can be warned. This happens easily: single sign-on reuses
/// the browser's account without a prompt, and no `prompt` value makes every identity provider show an account chooser.
pub(super) fn profile_of_same_account(
    context: &AuthContext<'_>,
    trusted: &TrustedIssuer,
    new: &Session,
) -> Option<String> {
    let idp = &trusted.identity_provider;
    let issuers = context.trusted_issuers().sharing_session(idp).ok()?;
    let profiles: BTreeSet<_> = issuers.iter().flat_map(TrustedIssuer::profiles).collect();
    let mut other_profiles = profiles
        .into_iter()
        .filter(|profile| **profile != context.settings.profile);
    let has_same_account = |profile: &&String| {
        let stored = stored_session(context.store, &idp.session_entry(profile), context.clock.now());
        matches!(stored, Ok((Some(session), _)) if session.subject == new.subject)
    };
    other_profiles.find(has_same_account).cloned()
}

/// Stores the new session and deletes the old session's credentials. The old refresh token is not revoked: some providers keep
/// one grant per user and client, so revoking it would also revoke the new one.
pub(super) async fn replace_session(
    context: &AuthContext<'_>,
    trusted: &TrustedIssuer,
    session: &mut Session,
) -> Result<(), Error> {
    let entry = context.session_entry(trusted);
    // Prevent a concurrent refresh from overwriting the new session with the old one.
    let _session_lock = lock_session(context, trusted).await?;
    let old = context.session(trusted).ok().flatten();
    let issuers = context
        .trusted_issuers()
        .sharing_session(&trusted.identity_provider)?;
    session.replaced = unexpired_sessions(context, &entry, &issuers);
    // Record the login before storing the session. A locked keyring keeps the old session, which may belong to another account. The record
    // stops later commands from using that account.
    context.attempts().record_login(&entry, session);
    let ttl = session.remaining(context.clock.now());
    if let Err(error) = context.store.save(&entry, &session.write(), Some(ttl)) {
        context.warn_not_saved("session", LOG_IN_AGAIN, &error);
        let _ = context.store.delete(&entry);
    }
    // Delete the old session's credentials at every cluster that shares the session.
    for issuer in &issuers {
        let entry = issuer.credential_entry(&context.settings.profile);
        if let Err(error) = context.store.delete(&entry) {
            // This failure is harmless: there is usually no credential, and an undeleted credential soon expires.
            tracing::info!(%error, issuer = issuer.url, "cannot delete an old credential");
        }
    }
    if let Some(old) = old {
        // Remove the old login from the trusted issuers file. If it stayed, a later logout could wrongly report that the old session may
        // still be in the desktop keyring.
        let file = context.trusted_issuers();
        let _ = file.forget_logins(&issuers, &context.settings.profile, &[old.fingerprint()]);
    }
    Ok(())
}

/// Collects the stored sessions, and the sessions that they replaced, if one of the issuers may still accept them. The new session keeps
/// this list, so that a logout can revoke them too.
fn unexpired_sessions(
    context: &AuthContext<'_>,
    entry: &Entry<'_>,
    issuers: &[TrustedIssuer],
) -> Vec<ReplacedSession> {
    /// Bounds the size of the keyring entry. Older sessions are left to expire.
    const MAX_REPLACED: usize = 32;
    let mut replaced = Vec::new();
    let stored = context.store.all(entry).unwrap_or_default();
    for old in stored
        .iter()
        .filter_map(|found| Session::read_ignoring_age(&found.secret))
    {
        let fingerprint = old.fingerprint();
        let receiving_issuers = issuers
            .iter()
            .filter(|issuer| issuer.has_seen(&context.settings.profile, &fingerprint));
        replaced.extend(
            old.into_replaced(
                receiving_issuers
                    .map(|issuer| issuer.cluster_id.clone())
                    .collect(),
            ),
        );
    }
    replaced.retain(|old| {
        issuers
            .iter()
            .any(|issuer| issuer.may_accept(old, context.clock.now()))
    });
    replaced.split_off(replaced.len().saturating_sub(MAX_REPLACED))
}

#[cfg(test)]
mod tests {
    use gatepass_api::Token;

    use super::*;
    use crate::{
        os::clock::{Clock as _, SystemClock},
        session::test_session,
        tests::fake_home::{FakeHome, UNREACHABLE_URL},
    };

    #[tokio::test]
    async fn keeps_replaced_sessions_that_may_still_be_valid() {
        const HOUR: i64 = 3600;
        let home = FakeHome::new(UNREACHABLE_URL, true);
        let trusted = home.trust(|trusted| trusted.longest_session_seconds = Some(12 * HOUR));
        let context = home.context();
        for (name, hours_ago, is_used) in [
            ("expired", 14, true),
            ("first", 11, true),
            ("unused", 2, false),
            ("second", 1, true),
            ("current", 0, true),
        ] {
            let mut session = test_session(
                "alice",
                SystemClock.now().unix_timestamp() - hours_ago * HOUR,
                name,
            );
            session.refresh_token = Some(Token::new("refresh".into()));
            replace_session(&context, &trusted, &mut session).await.unwrap();
            if is_used {
                context.update_issuer(|trusted| trusted.record_login("default", &session.fingerprint()));
            }
        }
        let replaced = context.session(&trusted).unwrap().unwrap().replaced;
        let names: Vec<_> = replaced
            .iter()
            .map(|old| old.session.login_token.expose())
            .collect();
        assert_eq!(names, ["first", "second"]);
        assert!(replaced.iter().all(|old| old.session.refresh_token.is_none()));
    }
}

//! Replaces the stored session after a login, and compares the new account with the stored ones.

use std::collections::BTreeSet;

use crate::auth::context::{TrustedContext, stored_session};
use crate::auth::handover::LiveSessions;
use crate::config::trusted_issuers::TrustedIssuer;
use crate::error::{Error, with_hint};
use crate::session::{CannotRefresh, ReplacedSession, Session};

/// Whether this session would replace another account's session that other clusters share. Logging
/// in to one cluster must not change the user's identity at the others.
pub(super) fn would_replace_other_account(
    ctx: &TrustedContext<'_>,
    new: &Session,
) -> Result<bool, Error> {
    let old = ctx.session().ok().flatten();
    let issuers = ctx.issuers_sharing_session()?;

    // Another tenant is expected to have another account, and its issuers refuse the new session.
    let is_other_account = |old: Session| old.tenant == new.tenant && old.subject != new.subject;
    Ok(old.is_some_and(is_other_account) && issuers.len() > 1)
}

/// Finds another profile whose session is for the same account, so that the user can be warned.
/// This happens easily: single sign-on reuses the browser's account without a prompt, and no
/// `prompt` value makes every identity provider show an account chooser.
pub(super) fn profile_of_same_account(ctx: &TrustedContext<'_>, new: &Session) -> Option<String> {
    let idp = &ctx.pins.identity_provider;
    let issuers = ctx.issuers_sharing_session().ok()?;
    let profiles: BTreeSet<_> = issuers.iter().flat_map(TrustedIssuer::profiles).collect();
    let mut other_profiles = profiles
        .into_iter()
        .filter(|profile| **profile != ctx.settings.profile);
    let has_same_account = |profile: &&String| {
        let stored = stored_session(ctx.store, &idp.session_entry(profile), ctx.clock.now());
        matches!(stored, Ok((Some(session), _)) if session.subject == new.subject)
    };
    other_profiles.find(has_same_account).cloned()
}

/// Stores the new session and deletes the old session's credentials. The old refresh token is not
/// revoked: some providers keep one grant per user and client, so revoking it would also revoke the
/// new one.
pub(super) async fn replace_session(
    ctx: &TrustedContext<'_>,
    session: &mut Session,
    live: &LiveSessions,
) -> Result<(), Error> {
    // Prevent a concurrent refresh from overwriting the new session with the old one.
    let _session_lock = ctx.lock_session().await?;
    let old = ctx.session();
    let issuers = ctx.issuers_sharing_session()?;
    session.replaced = unexpired_sessions(ctx, &issuers, |old| live.hands_over(old, session));

    // Record the login before storing the session. A locked keyring keeps the old session, which
    // may belong to another account. The record stops later commands from using that account.
    let is_recorded = ctx.session_attempts().record_login(session);

    // On macOS, a session can be deleted while the keychain is locked. Keep it, so that a logout
    // can still revoke it, unless nothing would then stop its account from being used.
    let keeps_old = old.is_err() && is_recorded;
    if !ctx.save_session(session, "session") && !keeps_old {
        let _ = ctx.store.delete(&ctx.session_entry());
    }
    if let Err(error) = ctx.store.check_keyring_started() {
        let problem = format!("{error}; until it does, each renewal waits some seconds for it");
        ctx.say(&with_hint(problem, Some(error.hint())));
    }

    // Delete the old session's credentials at every cluster that shares the session.
    for issuer in &issuers {
        let entry = issuer.credential_entry(&ctx.settings.profile);
        if let Err(error) = ctx.store.delete(&entry) {
            // This failure is harmless: there is usually no credential, and an undeleted credential
            // soon expires.
            tracing::info!(%error, issuer = issuer.url, "cannot delete an old credential");
        }
    }

    if let Ok(Some(old)) = old {
        // The new session shows this problem only at its first refresh, which the background
        // process may make.
        if old.cannot_refresh == Some(CannotRefresh::NoIdToken) {
            ctx.advise(&old);
        }
        // Remove the old login from the trusted issuers file. If it stayed, a later logout could
        // wrongly report that the old session may still be in the desktop keyring.
        let file = ctx.trusted_issuers();
        let _ = file.forget_logins(&issuers, &ctx.settings.profile, &[old.fingerprint()]);
    }
    Ok(())
}

/// Collects the stored sessions, and the sessions that they replaced, if one of the issuers may
/// still accept them. The new session keeps this list, so that a logout can revoke them too.
fn unexpired_sessions(
    ctx: &TrustedContext<'_>,
    issuers: &[TrustedIssuer],
    is_handed_over: impl Fn(&Session) -> bool,
) -> Vec<ReplacedSession> {
    /// Bounds the size of the keyring entry. Older sessions are left to expire.
    const MAX_REPLACED: usize = 32;
    let mut replaced = Vec::new();
    let stored = ctx.store.all(&ctx.session_entry()).unwrap_or_default();
    let secrets = stored.iter().map(|found| found.secret.as_slice());
    for old in secrets.filter_map(Session::read_ignoring_age) {
        let fingerprint = old.fingerprint();
        let has_seen =
            |issuer: &&TrustedIssuer| issuer.has_seen(&ctx.settings.profile, &fingerprint);
        let clusters = issuers.iter().filter(has_seen);
        let clusters = clusters.map(|issuer| issuer.cluster_id.clone()).collect();

        let is_handed_over = is_handed_over(&old);
        replaced.extend(old.into_replaced(clusters, is_handed_over));
    }

    let now = ctx.clock.now();
    replaced.retain(|old| issuers.iter().any(|issuer| issuer.may_accept(old, now)));
    replaced.split_off(replaced.len().saturating_sub(MAX_REPLACED))
}

#[cfg(test)]
mod tests {
    use gatepass_api::Token;
    use time::Duration;

    use super::*;
    use crate::auth::attempts;
    use crate::os::clock::{Clock as _, SystemClock};
    use crate::store::Store;
    use crate::testing::fake_home::{FakeHome, UNREACHABLE_URL};
    use crate::testing::fixtures::test_session;

    #[tokio::test]
    async fn keeps_replaced_sessions_that_may_still_be_valid() {
        let home = FakeHome::new(UNREACHABLE_URL, true);
        let ctx = home.trusted(|trusted| trusted.longest_session = Some(Duration::hours(12)));

        for (name, hours_ago, is_used) in [
            ("expired", 14, true),
            ("first", 11, true),
            ("unused", 2, false),
            ("second", 1, true),
            ("current", 0, true),
        ] {
            let mut session = test_session(
                "alice",
                SystemClock.now() - Duration::hours(hours_ago),
                name,
            );
            session.refresh_token = Some(Token::new("refresh".into()));
            replace_session(&ctx, &mut session, &LiveSessions::default())
                .await
                .unwrap();
            if is_used {
                ctx.update_issuer(|trusted| {
                    trusted.record_login("default", &session.fingerprint())
                });
            }
        }
        let replaced = ctx.session().unwrap().unwrap().replaced;
        let names: Vec<_> = replaced
            .iter()
            .map(|old| old.session.login_token.expose())
            .collect();
        assert_eq!(names, ["first", "second"]);
        assert!(
            replaced
                .iter()
                .all(|old| old.session.refresh_token.is_none())
        );
    }

    /// Logs in as Alice, and then as `account` while the keychain is locked. Returns Alice's session.
    async fn log_in_with_locked_keychain(home: &mut FakeHome, account: &str) -> Session {
        let now = SystemClock.now();
        let mut earlier = test_session("alice", now - Duration::HOUR, "earlier");
        let mut later = test_session(account, now, "later");

        for (is_locked, session) in [(false, &mut earlier), (true, &mut later)] {
            home.store = Store::with_keychain(home.paths.state_dir(), is_locked);
            replace_session(&home.trusted(|_| {}), session, &LiveSessions::default())
                .await
                .unwrap();
        }

        home.store = Store::with_keychain(home.paths.state_dir(), false);
        earlier
    }

    /// The fingerprints of the sessions that a logout would revoke.
    fn stored_fingerprints(home: &FakeHome) -> Vec<String> {
        let stored = home
            .store
            .all(&home.trusted(|_| {}).session_entry())
            .unwrap();
        let sessions = stored
            .iter()
            .filter_map(|found| Session::read_ignoring_age(&found.secret));
        sessions.map(|session| session.fingerprint()).collect()
    }

    #[tokio::test]
    async fn locked_keychain_keeps_the_session_for_logout() {
        for account in ["alice", "bob"] {
            let mut home = FakeHome::new(UNREACHABLE_URL, true);

            let earlier = log_in_with_locked_keychain(&mut home, account).await;

            assert_eq!(stored_fingerprints(&home), [earlier.fingerprint()]);
        }
    }

    #[tokio::test]
    async fn kept_session_resumes_only_for_the_same_account() {
        for (account, resumes) in [("alice", true), ("bob", false)] {
            let mut home = FakeHome::new(UNREACHABLE_URL, true);

            log_in_with_locked_keychain(&mut home, account).await;

            let session = home.trusted(|_| {}).session().unwrap();
            assert_eq!(session.is_some(), resumes, "{account}");
        }
    }

    #[tokio::test]
    async fn unreadable_session_is_deleted_if_the_login_cannot_be_recorded() {
        let mut home = FakeHome::new(UNREACHABLE_URL, true);
        home.trust(|_| {});
        std::fs::create_dir(home.paths.state_dir().join(attempts::FILE_NAME)).unwrap();

        log_in_with_locked_keychain(&mut home, "bob").await;

        assert_eq!(stored_fingerprints(&home), [""; 0]);
    }
}

use serde_json::{Value, json};

use super::*;
use crate::auth::attempts::Attempts;
use crate::session::LoginCa;
use crate::testing::fake_home::{FakeHome, UNREACHABLE_URL, fresh_credential};
use crate::testing::fake_issuer::{fake_server, problem};
use crate::testing::fixtures::test_id_token;
use crate::testing::revoked::{RevokedClient, seconds_ago, session};

/// A session whose ID token has expired, and that has no refresh token.
pub(crate) fn expired_session() -> Session {
    let mut expired = test_id_token("alice", seconds_ago(300), "t");
    expired.exp = Some(seconds_ago(1));
    let mut session = session(300);
    session.apply_refresh(Some(expired), None);
    session
}

fn requests_login(outcome: &Result<Credential, Error>) -> bool {
    matches!(outcome, Err(Error::LoginRequired { why, .. }) if why.contains("laptop stolen"))
}

#[tokio::test]
async fn requests_login_if_revocation_allows_one() {
    let client = RevokedClient::new(Some(-60));
    assert!(requests_login(&renew(&client.context(), None).await));
    client.assert_only_credential_deleted();
}

#[tokio::test]
async fn prompts_again_after_too_early_login_unless_cutoff_advanced() {
    // The earlier rejection's `loginAfter` is, in turn: later than in the current response, earlier
    // than in it, and absent.
    for (login_after, expects_login) in [(Some(0), true), (Some(90), false), (None, true)] {
        let login_after = login_after.map(seconds_ago);
        let client = RevokedClient::new(Some(-60));
        let ctx = client.context();
        let session = ctx.session().unwrap().unwrap();
        Attempts::new(ctx.store, &ctx.credential_entry(), seconds_ago(100))
            .record_rejected_login(&session, login_after);
        let outcome = renew(&ctx, None).await;
        assert_eq!(requests_login(&outcome), expects_login, "{login_after:?}");
        assert_eq!(
            matches!(outcome, Err(Error::RejectedAfterLogin(_))),
            !expects_login
        );
    }
}

#[tokio::test]
async fn suggests_login_after_claim_rule_unless_that_login_was_just_refused() {
    for was_login_refused in [false, true] {
        let refusal = problem(403, "claim_rule_failed", "2026-09-21T14:13:20Z");
        let issuer = fake_server(vec![refusal]);
        let home = FakeHome::new(&issuer.url, true);
        let ctx = home.trusted(|trusted| trusted.certificate_authority = Some(issuer.ca.clone()));
        let session = session(120);
        ctx.save_session(&session, "session");
        if was_login_refused {
            ctx.attempts().record_rejected_login(&session, None);
        }

        // `Error::LoginRequired` would open a browser.
        let Err(Error::Issuer(error)) = renew(&ctx, None).await else {
            panic!("the issuer's refusal is expected");
        };

        let hint = error.hint().unwrap();
        let names_login = hint.contains(&format!("kubectl gatepass login {}", issuer.url));
        assert_eq!(names_login, !was_login_refused, "{hint}");
        assert!(hint.contains("platform team"), "{hint}");
    }
}

#[tokio::test]
async fn records_session_use_even_if_issuer_is_unreachable() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.trusted(|_| {});
    let session = session(0);
    ctx.save_session(&session, "session");
    let error = renew(&ctx, None).await.err().unwrap();
    assert!(error.to_string().contains("cannot be reached"), "{error}");
    let recorded = ctx.trusted_issuers().all().unwrap().remove(0);
    assert_eq!(recorded.shown.get("default"), Some(&session.fingerprint()));
}

#[tokio::test]
async fn does_not_send_expired_id_token() {
    // This issuer is unreachable, so any request would fail the renewal.
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.trusted(|_| {});
    ctx.save_session(&expired_session(), "session");
    let outcome = renew(&ctx, None).await;
    assert!(matches!(outcome, Err(Error::LoginRequired { .. })));
}

/// Responds to a refresh with `response`. Returns whether the older ID token is then exchanged: by
/// that command, and by one for a cluster that accepts older tokens and so needs no refresh.
async fn uses_older_id_token_after(response: (u16, Value)) -> [bool; 2] {
    let provider = fake_server(vec![response]);
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let mut ctx = home.trusted(|_| {});
    let mut session = session(500);
    session.refresh_token = Some(gatepass_api::Token::new("r".into()));
    session.token_endpoint = format!("{}/token", provider.url);
    session.idp_ca = Some(LoginCa::Pem(provider.ca.clone()));
    ctx.save_session(&session, "session");
    let is_exchanged = async |ctx: &TrustedContext<'_>| {
        let outcome = with_session(ctx, async |_| Ok(())).await;
        assert!(matches!(outcome, Ok(()) | Err(Error::LoginRequired { .. })));
        outcome.is_ok()
    };
    let first = is_exchanged(&ctx).await;
    assert_eq!(provider.next().path, "/token");
    ctx.pins.identity_provider.max_token_age_seconds = 3600;
    [first, is_exchanged(&ctx).await]
}

#[tokio::test]
async fn stops_exchanging_after_provider_refuses_refresh() {
    // Keycloak's, Dex's and Entra ID's refusals.
    for error in ["invalid_grant", "invalid_request", "interaction_required"] {
        assert_eq!(
            uses_older_id_token_after((400, json!({"error": error}))).await,
            [false; 2],
            "{error}"
        );
    }
}

#[tokio::test]
async fn keeps_exchanging_during_provider_outage() {
    let outage = (503, json!({"error": "temporarily_unavailable"}));
    assert_eq!(uses_older_id_token_after(outage).await, [true; 2]);
}

#[tokio::test]
async fn huge_clock_offset_does_not_panic() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.trusted(|trusted| trusted.measured_offset = time::Duration::MAX);
    ctx.save_session(&session(0), "session");
    let outcome = renew(&ctx, None).await;
    assert!(
        matches!(outcome, Err(Error::Issuer(_))),
        "the renewal must get as far as contacting the unreachable issuer"
    );
}

#[tokio::test]
async fn does_not_adopt_a_concurrent_login_for_another_tenant() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.trusted(|_| {});
    ctx.save_session(&session(0), "session");
    let mut other = session(0);
    other.tenant = serde_json::from_value(json!({"organization": "other"})).unwrap();

    let outcome = with_session(&ctx, async |sent| {
        assert!(sent.tenant.is_empty(), "the other session was sent");
        ctx.save_session(&other, "session");
        Ok(())
    });

    assert!(matches!(outcome.await, Err(Error::LoginRequired { .. })));
}

#[tokio::test]
async fn discards_credential_if_session_changed() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.trusted(|_| {});
    let original = session(0);
    // Returns whether the session was replaced, and whether a credential is stored.
    let try_save = async || {
        let save = || ctx.save_credential(&fresh_credential("alice"));
        let stored = store::unless_replaced(&ctx, &original, save).await;
        let was_replaced = matches!(stored.unwrap(), Stored::SessionReplaced(_));
        (was_replaced, ctx.credential().is_some())
    };
    assert_eq!(try_save().await, (false, false), "logged out");
    ctx.save_session(&session(0), "session");
    assert_eq!(try_save().await, (true, false), "another login");
    ctx.save_session(&original, "session");
    assert_eq!(try_save().await, (false, true));
}

use serde_json::{Value, json};
use time::format_description::well_known::Rfc3339;

use super::*;
use crate::{
    auth::attempts::Attempts,
    os::clock::{Clock as _, SystemClock},
    session::{IdToken, test_id_token, test_session},
    tests::{
        fake_home::{FakeHome, UNREACHABLE_URL, due_credential, fresh_credential},
        fake_issuer::{FakeServer, fake_server, problem},
    },
};

fn seconds_ago(seconds: i64) -> OffsetDateTime {
    SystemClock.now() - time::Duration::seconds(seconds)
}

/// A session for Alice that began `age` seconds ago.
fn session(age: i64) -> Session {
    test_session("alice", seconds_ago(age).unix_timestamp(), "t")
}

/// A revocation response from an issuer with no clock offset. `login_after` is in seconds from now.
pub(crate) fn revoked_response(login_after: Option<i64>) -> (u16, Value) {
    let rfc3339 = |age| {
        let time = seconds_ago(age).replace_nanosecond(0).unwrap();
        time.format(&Rfc3339).unwrap()
    };
    let (status, mut body) = problem(403, "revoked", &rfc3339(0));
    body["detail"] = json!("laptop stolen");
    if let Some(after) = login_after {
        body["loginAfter"] = json!(rfc3339(-after));
    }
    (status, body)
}

/// A client whose user logged in two minutes ago and whose credential is due for renewal.
pub(crate) struct RevokedClient {
    pub(crate) home: FakeHome,
    trusted: TrustedIssuer,
    issuer: FakeServer,
}

impl RevokedClient {
    pub(crate) fn new(login_after: Option<i64>) -> Self {
        let issuer = fake_server(vec![revoked_response(login_after)]);
        let home = FakeHome::new(&issuer.url, true);
        let trusted = home.trust(|trusted| trusted.certificate_authority = Some(issuer.ca.clone()));
        home.save_session(&trusted, &session(120));
        home.context().save_credential(&due_credential("alice"));
        Self {
            home,
            trusted,
            issuer,
        }
    }

    async fn renew(&self) -> Result<Renewal, Error> {
        renew(&self.home.context(), &self.trusted, None).await
    }

    /// Asserts that the credential was deleted, but the session and the record of its use remain.
    pub(crate) fn assert_only_credential_deleted(&self) {
        let context = self.home.context();
        let session = context.session(&self.trusted).unwrap();
        let session = session.expect("a response from the issuer must never delete the session");
        assert!(context.credential().is_none());
        let recorded = context.trusted_issuers().all().unwrap().remove(0);
        assert_eq!(recorded.shown.get("default"), Some(&session.fingerprint()));
        assert_eq!(self.issuer.requests.try_iter().count(), 1, "exactly one request");
    }
}

fn requests_login(outcome: &Result<Renewal, Error>) -> bool {
    matches!(outcome, Ok(Renewal::LoginNeeded(reason)) if reason.contains("laptop stolen"))
}

#[tokio::test]
async fn requests_login_if_revocation_allows_one() {
    let client = RevokedClient::new(Some(-60));
    assert!(requests_login(&client.renew().await));
    client.assert_only_credential_deleted();
}

#[tokio::test]
async fn prompts_again_after_too_early_login_unless_cutoff_advanced() {
    let now = SystemClock.now().unix_timestamp();
    // The earlier rejection's `loginAfter` is, in turn: later than in the current response, earlier than in it, and absent.
    for (login_after, expects_login) in [(Some(now), true), (Some(now - 90), false), (None, false)] {
        let client = RevokedClient::new(Some(-60));
        let context = client.home.context();
        let session = context.session(&client.trusted).unwrap().unwrap();
        Attempts::new(context.paths.state_dir(), seconds_ago(100)).record_rejected_login(
            &context.credential_entry(),
            &session,
            login_after,
        );
        let outcome = client.renew().await;
        assert_eq!(requests_login(&outcome), expects_login, "{login_after:?}");
        assert_eq!(
            matches!(outcome, Err(Error::RejectedAfterLogin(_))),
            !expects_login
        );
    }
}

#[tokio::test]
async fn records_session_use_even_if_issuer_is_unreachable() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let (context, trusted, session) = (home.context(), home.trust(|_| {}), session(0));
    home.save_session(&trusted, &session);
    assert!(renew(&context, &trusted, None).await.is_err());
    let recorded = context.trusted_issuers().all().unwrap().remove(0);
    assert_eq!(recorded.shown.get("default"), Some(&session.fingerprint()));
}

#[tokio::test]
async fn does_not_send_expired_id_token() {
    // This issuer is unreachable, so any request would fail the renewal.
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let trusted = home.trust(|_| {});
    let mut session = session(300);
    let expired = IdToken {
        exp: Some(seconds_ago(1).unix_timestamp()),
        ..test_id_token("alice", seconds_ago(300).unix_timestamp(), "t")
    };
    session.apply_refresh(Some(expired), None);
    home.save_session(&trusted, &session);
    assert!(matches!(
        renew(&home.context(), &trusted, None).await,
        Ok(Renewal::LoginNeeded(_))
    ));
}

/// Responds to a refresh with `response`. Returns whether the older ID token is then exchanged: by that command, and by one for a cluster
/// that accepts older tokens and so needs no refresh.
async fn uses_older_id_token_after(response: (u16, Value)) -> [bool; 2] {
    let provider = fake_server(vec![response]);
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let mut trusted = home.trust(|_| {});
    let mut session = session(500);
    session.refresh_token = Some(gatepass_api::Token::new("r".into()));
    session.token_endpoint = format!("{}/token", provider.url);
    session.idp_ca = Some(provider.ca.clone());
    home.save_session(&trusted, &session);
    let is_exchanged = async |trusted: &TrustedIssuer| {
        let outcome = exchange(
            &home.context(),
            trusted,
            SystemClock.now(),
            async |_| Ok(()),
            |()| {},
        )
        .await;
        matches!(outcome.unwrap(), Renewal::Success(_))
    };
    let first = is_exchanged(&trusted).await;
    assert_eq!(provider.next().path, "/token");
    trusted.identity_provider.max_token_age_seconds = 3600;
    [first, is_exchanged(&trusted).await]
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
    let trusted = home.trust(|trusted| trusted.clock_offset_seconds = 251_607_066_673);
    home.save_session(&trusted, &session(0));
    let outcome = renew(&home.context(), &trusted, None).await;
    assert!(
        matches!(outcome, Err(Error::Issuer(_))),
        "the renewal must get as far as contacting the unreachable issuer"
    );
}

#[tokio::test]
async fn discards_credential_if_session_changed() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let (context, trusted, credential) = (home.context(), home.trust(|_| {}), fresh_credential("alice"));
    let original = session(0);
    // Returns whether the session was replaced, and whether a credential is stored.
    let try_save = async || {
        let new_session = save_unless_replaced(&context, &trusted, &original, || {
            context.save_credential(&credential)
        })
        .await;
        (new_session.unwrap().is_some(), context.credential().is_some())
    };
    assert_eq!(try_save().await, (false, false), "logged out");
    home.save_session(&trusted, &session(0));
    assert_eq!(try_save().await, (true, false), "another login");
    home.save_session(&trusted, &original);
    assert_eq!(try_save().await, (false, true));
}

use serde_json::Value;
use time::Duration;

use super::*;
use crate::{
    auth::renewal::tests::RevokedClient,
    keys::CredentialKey,
    os::clock::{Clock as _, FixedClock, SystemClock},
    session::{Commitment, Session, test_id_token, test_session},
    tests::{
        fake_home::{FakeHome, fresh_credential},
        fake_issuer::{FakeServer, fake_server, problem},
    },
};

fn rate_limited() -> (u16, Value) {
    problem(429, "rate_limited", "")
}

/// Alice has a session and a fresh credential, which her issuer cannot renew at the moment.
fn logged_in() -> (FakeHome, FakeServer) {
    let issuer = fake_server(vec![rate_limited(); 3]);
    let home = FakeHome::new(&issuer.url, true);
    let ctx = home.trusted(|trusted| trusted.certificate_authority = Some(issuer.ca.clone()));
    ctx.save_session(&test_session("alice", SystemClock.now(), "t"), "session");
    ctx.save_credential(&fresh_credential("alice"));
    (home, issuer)
}

fn call(ctx: &AuthContext<'_>, caller: &str) -> Result<Credential, Error> {
    replace_if_rejected(ctx, Some(caller.into()), ctx.credential().unwrap())
}

/// Calls twice, as kubectl does after a 401. Returns whether the session was about to be sent to the issuer.
fn uses_session_after_401(home: &FakeHome) -> bool {
    let ctx = home.context();
    call(&ctx, "kubectl").unwrap();
    assert_eq!(call(&ctx, "kubectl").unwrap().username, "alice");
    !ctx.pinned().unwrap().pins.logins.is_empty()
}

#[test]
fn separate_commands_do_not_renew() {
    let (home, issuer) = logged_in();
    for number in 0..300 {
        call(&home.context(), &format!("kubectl {number}")).unwrap();
        replace_if_rejected(&home.context(), None, fresh_credential("alice")).unwrap();
    }
    assert_eq!(issuer.requests.try_iter().count(), 0);
}

#[test]
fn renews_at_most_once_a_minute() {
    let (home, issuer) = logged_in();
    let start = SystemClock.now();
    let requests_at = |seconds, caller| {
        let clock = &FixedClock(start + Duration::seconds(seconds));
        for _ in 0..3 {
            call(
                &AuthContext {
                    clock,
                    ..home.context()
                },
                caller,
            )
            .unwrap();
        }
        issuer.requests.try_iter().count()
    };
    assert_eq!(requests_at(0, "kubectl"), 1);
    assert_eq!(requests_at(59, "helm"), 0);
    assert_eq!(requests_at(60, "helm"), 1);
}

#[test]
fn keeps_credential_if_renewal_fails() {
    let (home, _issuer) = logged_in();
    assert!(uses_session_after_401(&home));
    assert!(home.ui.output().contains("could not be renewed"));
}

#[test]
fn never_signs_with_hardware_key() {
    let (mut home, _issuer) = logged_in();
    let now = SystemClock.now();
    let key_in_agent = CredentialKey::generate().unwrap().public_point().to_vec();
    let commitment = Commitment::with_key(key_in_agent.into(), now).unwrap();
    let session = Session::from_id_token(&commitment, test_id_token("alice", now, "t"));
    home.settings.file.session_key = session.key().unwrap().agent_fingerprint();
    home.context().pinned().unwrap().save_session(&session, "session");
    assert!(!uses_session_after_401(&home));
    assert!(home.ui.output().contains("kubectl gatepass login"));
}

/// A locked keyring can keep the session and the credential after a logout.
#[test]
fn does_not_use_logged_out_session() {
    let (home, _issuer) = logged_in();
    let ctx = home.context().pinned().unwrap();
    ctx.session_attempts().record_session_ended();
    assert!(!uses_session_after_401(&home));
}

#[test]
fn does_not_use_session_if_kubeconfig_names_another_ca() {
    let (mut home, _issuer) = logged_in();
    home.settings.issuer_ca = Some("other".into());
    assert!(!uses_session_after_401(&home));
}

#[test]
fn does_not_replace_credential_of_job() {
    let (home, _issuer) = logged_in();
    home.context()
        .save_credential(&fresh_credential("alice").with_origin(Origin::Job, None));
    assert!(!uses_session_after_401(&home));
}

#[test]
fn deletes_revoked_credential_without_starting_login() {
    let client = RevokedClient::new(Some(-60));
    let ctx = client.home.context();
    ctx.save_credential(&fresh_credential("alice"));
    call(&ctx, "kubectl").unwrap();
    assert!(matches!(call(&ctx, "kubectl"), Err(Error::LoginRequired { .. })));
    client.assert_only_credential_deleted();
    assert!(!ctx.attempts().opened_browser_recently());
}

use gatepass_client::auth::cache;
use gatepass_client::auth::context::TrustedContext;
use gatepass_client::os::clock::{Clock as _, SystemClock};
use gatepass_client::store::Store;
use gatepass_client::store::lock::LockKind;
use gatepass_client::testing::fake_home::{
    FakeHome, UNREACHABLE_URL, due_credential, fresh_credential,
};
use gatepass_client::testing::fixtures::test_session;
use gatepass_client::testing::revoked::RevokedClient;

use super::*;

const FAILURE: Error = Error::LoginTimeout(1);

async fn log_in(ctx: &TrustedContext<'_>) -> Result<Credential, Error> {
    let need = LoginNeed {
        ctx: ctx.clone(),
        reason: "there is no session".into(),
        old_fingerprint: None,
    };
    login::once(need).await?.exchange_and_store().await
}

async fn obtain(ctx: &AuthContext<'_>) -> Result<Credential, Error> {
    match trust_and_renew(ctx, cache::load(ctx).valid()).await? {
        Outcome::Credential(credential) => Ok(credential),
        Outcome::LoginNeeded(need) => panic!("a login would start: {}", need.reason),
    }
}

#[tokio::test]
async fn waits_for_renewal_after_cluster_ca_changes() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    home.trust(|_| {});
    let mut ctx = home.context();
    ctx.save_credential(&due_credential("alice").with_cluster_ca(Some("old"), None));
    let locks = ctx.locks();
    let issue_lock = locks.try_acquire(&ctx.credential_entry(), LockKind::Issue);
    ctx.cluster_ca = Some("old");
    assert_eq!(obtain(&ctx).await.unwrap().username, "alice");
    assert!(home.ui.output.lock().unwrap().is_empty());
    ctx.cluster_ca = Some("new");
    // The changed CA forces a renewal, which fails because there is no session.
    let (obtained, ()) = tokio::join!(obtain(&ctx), async { drop(issue_lock) });
    obtained.unwrap();
    assert!(home.ui.output.lock().unwrap()[0].contains("could not be renewed"));
}

#[tokio::test]
async fn shares_result_of_concurrent_renewal() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.trusted(|_| {});
    let obtain_during_renewal = async |finish_renewal: &dyn Fn()| {
        let issue_lock = ctx
            .locks()
            .try_acquire(&ctx.credential_entry(), LockKind::Issue);
        let concurrent_renewal = async {
            finish_renewal();
            drop(issue_lock);
        };
        tokio::join!(obtain(&ctx), concurrent_renewal).0
    };
    let fail = || ctx.attempts().record_failure(&FAILURE);
    let failed = obtain_during_renewal(&fail).await;
    assert!(matches!(failed, Err(Error::RecentFailure { .. })));
    let renewed = obtain_during_renewal(&|| ctx.save_credential(&fresh_credential("alice"))).await;
    assert_eq!(renewed.unwrap().username, "alice");
}

#[tokio::test]
async fn shares_failure_of_concurrent_login() {
    let home = FakeHome::new(UNREACHABLE_URL, true);
    let ctx = home.trusted(|_| {});
    let outcomes = tokio::join!(log_in(&ctx), log_in(&ctx));
    // One login is attempted, and the other shares its failure.
    let errors = [outcomes.0, outcomes.1].map(|outcome| outcome.err().unwrap());
    let is_shared = errors.map(|error| matches!(error, Error::RecentFailure { .. }));
    assert_ne!(is_shared[0], is_shared[1]);
}

#[tokio::test]
async fn login_reuses_fresh_credential_without_session() {
    let home = FakeHome::new(UNREACHABLE_URL, true);
    let ctx = home.trusted(|_| {});
    ctx.save_credential(&fresh_credential("alice"));
    assert_eq!(log_in(&ctx).await.unwrap().username, "alice");
}

#[tokio::test]
async fn reports_revocation_without_starting_login() {
    // Logins are blocked indefinitely, blocked until a future time, or already allowed again.
    for (login_after, expected_hint) in [
        (None, "logging in again will not help"),
        (Some(60), " s, then log in again"),
        (Some(-600), "log in again: "),
    ] {
        let machine = RevokedClient::new(login_after);
        let error = obtain(&machine.home.context()).await.err().unwrap();
        assert!(matches!(error, Error::Issuer(_)), "{error}");
        assert!(error.to_string().contains("laptop stolen"), "{error}");
        let hint = error.hint().unwrap();
        assert!(hint.contains(expected_hint), "{hint}");
        machine.assert_only_credential_deleted();
    }
}

#[tokio::test]
async fn advises_on_locked_keychain_once_and_before_the_login() {
    let mut home = FakeHome::new(UNREACHABLE_URL, true);
    let session = test_session("alice", SystemClock.now(), "t");
    home.store = Store::with_keychain(home.paths.state_dir(), false);
    assert!(home.trusted(|_| {}).save_session(&session, "session"));
    home.store = Store::with_keychain(home.paths.state_dir(), true);
    let advice_count = || home.ui.output().matches("kubectl gatepass doctor").count();

    let outcome = trust_and_renew(&home.context(), None).await;

    assert!(matches!(outcome, Ok(Outcome::LoginNeeded(_))));
    assert_eq!(advice_count(), 1);
    assert!(!home.trusted(|_| {}).save_session(&session, "session"));
    assert_eq!(advice_count(), 1);
}

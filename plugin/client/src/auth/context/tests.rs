use super::*;
use crate::os::clock::SystemClock;
use crate::testing::fake_home::{FakeHome, UNREACHABLE_URL};
use crate::testing::fixtures::test_session;

#[test]
fn ignores_session_superseded_by_other_account() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.trusted(|_| {});

    let now = SystemClock.now();
    let session =
        |seconds_ago, account| test_session(account, now - Duration::seconds(seconds_ago), "t");
    let is_usable = |stored: &Session| {
        ctx.save_session(stored, "session");
        ctx.session().unwrap().is_some()
    };
    let alice_session = session(60, "alice");
    assert!(is_usable(&alice_session));
    ctx.session_attempts().record_login(&session(30, "bob"));
    assert!(!is_usable(&alice_session), "bob has logged in since");
    assert!(is_usable(&session(40, "bob")) && is_usable(&session(0, "alice")));
    ctx.session_attempts().record_login(&session(30, "alice"));
    assert!(is_usable(&alice_session), "the same account stays valid");
}

use super::*;
use crate::{
    os::clock::SystemClock,
    session::test_session,
    tests::fake_home::{FakeHome, UNREACHABLE_URL},
};

#[test]
fn ignores_session_superseded_by_other_account() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let (context, trusted) = (home.context(), home.trust(|_| {}));
    let entry = context.session_entry(&trusted);
    let now = SystemClock.now().unix_timestamp();
    let session = |seconds_ago, account| test_session(account, now - seconds_ago, "t");
    let is_usable = |stored: &Session| {
        home.save_session(&trusted, stored);
        context.session(&trusted).unwrap().is_some()
    };
    let alice_session = session(60, "alice");
    assert!(is_usable(&alice_session));
    context.attempts().record_login(&entry, &session(30, "bob"));
    assert!(!is_usable(&alice_session), "bob has logged in since");
    assert!(is_usable(&session(40, "bob")) && is_usable(&session(0, "alice")));
    context.attempts().record_login(&entry, &session(30, "alice"));
    assert!(is_usable(&alice_session), "the same account stays valid");
}

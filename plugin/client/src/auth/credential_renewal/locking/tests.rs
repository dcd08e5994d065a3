use super::*;
use crate::os::clock::{Clock as _, SystemClock};
use crate::testing::fake_home::{FakeHome, UNREACHABLE_URL, due_credential, fresh_credential};

const FAILURE: Error = Error::LoginTimeout(1);

#[test]
fn fallback_keeps_credential_of_concurrent_login() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.trusted(|_| {});
    // Another process logs in as Bob while the renewal is failing.
    ctx.save_credential(&fresh_credential("bob"));
    assert_eq!(fall_back_to_cached(&ctx, &FAILURE).unwrap().username, "bob");
    assert_eq!(cache::load(&ctx).fresh().unwrap().username, "bob");
}

#[test]
fn fallback_does_not_undo_logout() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.trusted(|_| {});
    ctx.save_credential(&due_credential("alice"));
    assert!(ctx.credential().is_some());
    // Another process logs out while the renewal is failing.
    home.store.delete(&ctx.credential_entry()).unwrap();
    assert!(fall_back_to_cached(&ctx, &FAILURE).is_none());
    assert!(ctx.credential().is_none());
}

#[test]
fn fallback_postpones_next_renewal() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.trusted(|_| {});
    ctx.save_credential(&due_credential("alice"));
    assert!(fall_back_to_cached(&ctx, &FAILURE).is_some());
    let cached = ctx.credential().unwrap();
    let now = SystemClock.now();
    assert_eq!(cached.freshness(now), Freshness::Fresh);
    assert_eq!(
        cached.freshness(now + time::Duration::seconds(31)),
        Freshness::RenewalDue
    );
}

#[test]
fn fallback_writes_nothing_during_logout() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.trusted(|_| {});
    ctx.save_credential(&due_credential("alice"));
    let locks = ctx.locks();
    let _logout = locks.try_acquire(&ctx.session_entry(), LockKind::Refresh);
    assert!(fall_back_to_cached(&ctx, &FAILURE).is_some());
    assert!(
        cache::load(&ctx).fresh().is_none(),
        "a write could undo the logout"
    );
}

use super::*;
use crate::os::clock::SystemClock;
use crate::testing::fake_home::{FakeHome, UNREACHABLE_URL};
use crate::testing::fixtures::{FixedClock, test_session};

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

#[test]
fn issuer_time_is_ahead_by_the_offset() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    home.trust(|trusted| trusted.measured_offset = Duration::HOUR);
    let clock = &FixedClock(OffsetDateTime::UNIX_EPOCH);

    let ctx = AuthContext {
        clock,
        ..home.context()
    }
    .pinned()
    .unwrap();

    assert_eq!(ctx.issuer_time().unix_timestamp(), 3600);
}

#[test]
fn stores_changed_clock_offset_and_warns_about_large_one() {
    for (measured, stored, warns) in [
        (25, 20, false),
        (26, 26, false),
        (60, 60, false),
        (61, 61, true),
    ] {
        let home = FakeHome::new(UNREACHABLE_URL, false);
        let ctx = home.trusted(|trusted| trusted.measured_offset = Duration::seconds(20));

        ctx.save_clock_offset(Duration::seconds(measured));

        let pins = home.context().pinned().unwrap().pins;
        assert_eq!(pins.measured_offset.whole_seconds(), stored);
        assert_eq!(home.ui.output().contains("s behind the issuer's"), warns);
    }
}

#[tokio::test(start_paused = true)]
async fn waits_longer_for_renewal_with_hardware_key() {
    let mut home = FakeHome::new(UNREACHABLE_URL, false);
    home.settings.file.session_key = Some("SHA256:key".into());
    let _renewal = home.context().try_lock_credential();

    let waited = home.context().lock_credential().await;

    assert!(matches!(waited, Err(LockError::Busy { after, .. }) if after > ISSUE_TIMEOUT));
}

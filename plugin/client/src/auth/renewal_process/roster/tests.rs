use super::*;
use crate::auth::renewal_process::state;
use crate::auth::streams::Failure;
use crate::error::Error;
use crate::os::paths::create_private_dir;
use crate::testing::fake_home::{FakeHome, UNREACHABLE_URL};

const ENTRY: Entry<'_> = Entry::Credential {
    issuer: UNREACHABLE_URL,
    profile: "default",
};

fn home() -> FakeHome {
    FakeHome::new(UNREACHABLE_URL, false)
}

fn roster(home: &FakeHome) -> Roster<'_> {
    Roster::new(&home.store, ENTRY)
}

/// Processes that were started for successive credentials, oldest first.
fn members<const N: usize>(home: &FakeHome) -> [Member<'_>; N] {
    std::array::from_fn(|index| roster(home).join(Some(&index.to_string())).unwrap())
}

fn failing() -> Progress {
    Progress {
        open_requests: 1,
        failure: Some((&Error::LoginTimeout(1)).into()),
    }
}

fn surplus(members: &[Member<'_>]) -> Vec<usize> {
    (0..members.len())
        .filter(|index| members[*index].is_surplus())
        .collect()
}

#[test]
fn newest_working_process_tries_first() {
    let home = home();
    let mut members = members::<3>(&home);
    assert_eq!(members.each_ref().map(Member::rank), [2, 1, 0]);

    members[2].report(&failing());
    assert_eq!(members.each_ref().map(Member::rank), [1, 0, 2]);

    members[1].report_renewal(false);
    assert_eq!(members.each_ref().map(Member::rank), [0, 1, 1]);
}

#[test]
fn older_process_moves_up_when_newer_exits() {
    let home = home();
    let [older, newer] = members(&home);
    drop(newer);
    assert_eq!(older.rank(), 0);
    assert!(roster(&home).any_works());

    drop(older);
    assert!(!roster(&home).any_works());
}

#[test]
fn failed_renewal_counts_until_own_renewal_succeeds() {
    let home = home();
    let [mut member] = members(&home);
    member.report_renewal(false);
    member.report(&Progress::default());
    assert!(!roster(&home).any_works());

    member.report_renewal(true);
    assert!(roster(&home).any_works());
}

#[test]
fn missing_replica_needs_no_new_process() {
    let home = home();
    let [mut member] = members(&home);
    member.report(&Progress {
        open_requests: 1,
        failure: Some(Failure::missing_replicas()),
    });
    assert!(roster(&home).any_works());
}

#[test]
fn credential_gets_second_process_only_if_first_fails() {
    let home = home();
    let [mut first] = members(&home);
    assert!(roster(&home).join(Some("0")).is_none());

    first.report(&failing());
    assert!(roster(&home).join(Some("0")).is_some());
}

#[test]
fn keeps_oldest_and_two_newest_processes() {
    let home = home();
    assert!(surplus(&members::<3>(&home)).is_empty());

    let members = members::<5>(&home);
    assert_eq!(surplus(&members), [1, 2]);
    assert!(roster(&home).join(Some("another")).is_none());
}

#[test]
fn failing_process_exits_before_working_one() {
    let home = home();
    let mut members = members::<4>(&home);
    members[0].report(&failing());
    assert_eq!(surplus(&members), [0]);
}

#[test]
fn newest_process_and_last_renewer_survive_outage() {
    let home = home();
    let mut members = members::<4>(&home);
    members[1].report_renewal(true);
    members[1].report(&failing());
    members[3].report_renewal(false);
    assert_eq!(surplus(&members), [2]);
}

#[test]
fn only_newest_process_stays_without_locks() {
    let home = home();
    let mut members = members::<2>(&home);
    for member in &mut members {
        member.lock = LockGuard(None);
    }
    assert_eq!(surplus(&members), [0]);
}

#[test]
fn runs_if_report_cannot_be_written() {
    let home = home();
    create_private_dir(&roster(&home).file().0.path).unwrap();
    let [member] = members(&home);
    assert!(roster(&home).any_works() && !member.is_surplus());
}

#[test]
fn state_shows_failure_only_if_no_process_works() {
    let home = home();
    let shown = || state(&home.store, &ENTRY).map(|record| (record.pid.is_some(), record.progress));
    assert_eq!(shown(), None);

    let [older, mut newer] = members(&home);
    newer.report(&failing());
    assert_eq!(shown(), Some((true, Progress::default())));

    drop(older);
    assert_eq!(shown(), Some((true, failing())));

    drop(newer);
    assert_eq!(
        shown(),
        Some((
            false,
            Progress {
                open_requests: 0,
                ..failing()
            }
        ))
    );
}

use std::fs;

use gatepass_api::gateway::{Authentication, BearerTokens};

use super::*;
use crate::auth::streams::{Failure, Role};
use crate::error::Error;
use crate::http::Route;
use crate::os::clock::from_unix;
use crate::testing::fake_home::{FakeHome, UNREACHABLE_URL, due_credential, fresh_credential};

fn renewable(credential: Credential) -> Credential {
    let mut credential = credential.with_origin(Origin::Login("login"), None);
    let mut gateway = Authentication::new(true, BearerTokens::Always);
    gateway.requires_renewal = true;
    credential.gateway = Some(gateway);
    credential
}

fn failed() -> RenewalStatus {
    RenewalStatus {
        open_requests: Some(1),
        failure: Some(Failure::from(&Error::LoginTimeout(1))),
    }
}

fn state_of(ctx: &AuthContext<'_>) -> Option<Record> {
    state(ctx.store, &ctx.credential_entry(), ctx.clock.now())
}

#[test]
fn only_a_renewable_credential_of_a_login_gets_a_process() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let has_job = |credential| Job::new(&home.context(), &credential, None).is_some();
    let mut credential = renewable(fresh_credential("alice"));
    credential.session = "session".into();

    assert!(has_job(credential.clone()));
    assert!(!has_job(fresh_credential("alice")));
    assert!(!has_job(credential.clone().with_origin(Origin::Job, None)));
    assert!(!has_job(
        credential.with_origin(Origin::SshClient("laptop"), None)
    ));
}

#[test]
fn programs_share_a_process_only_if_it_works_for_both() {
    let caller = Process::find(std::process::id()).unwrap().unwrap();
    let route = Route {
        server: "https://127.0.0.1:8443".parse().unwrap(),
        proxy: None,
    };
    let plain = Environment::default();
    let with = |name| plain.with([(name, "value")].into_iter());
    let shared = owner::key("first", None, None, &plain);

    assert_eq!(shared, owner::key("first", None, None, &with("EDITOR")));
    for other in [
        owner::key("second", None, None, &plain),
        owner::key("first", Some(&caller), None, &plain),
        owner::key("first", None, Some(&route), &plain),
        owner::key("first", None, None, &with("HTTPS_PROXY")),
        owner::key("first", None, None, &with("DBUS_SESSION_BUS_ADDRESS")),
    ] {
        assert_ne!(shared, other);
    }
}

#[test]
fn command_line_has_no_password_and_needs_no_quotes() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let route = Route {
        server: UNREACHABLE_URL.parse().unwrap(),
        proxy: Some("http://alice:password@proxy".into()),
    };
    let ctx = AuthContext {
        route: Some(&route),
        ..home.context()
    };
    let mut credential = renewable(fresh_credential("alice"));
    credential.session = r#"a" --issuer=b"#.into();

    let job = Job::new(&ctx, &credential, None).unwrap();

    assert!(job.has_route && !format!("{job:?}").contains("password"));
    assert!(!job.encode().contains([' ', '"']));
    assert_eq!(Job::decode(&job.encode()), Ok(job));
}

#[test]
fn proxy_password_changes_the_key_but_not_the_command_line() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let credential = renewable(fresh_credential("alice"));

    let [first, second] = ["first", "second"].map(|password| {
        let route = Route {
            server: UNREACHABLE_URL.parse().unwrap(),
            proxy: Some(format!("http://alice:{password}@proxy")),
        };
        let ctx = AuthContext {
            route: Some(&route),
            ..home.context()
        };
        let job = Job::new(&ctx, &credential, None).unwrap();
        (job.key(&ctx, &Environment::default(), None), job.encode())
    });

    assert_ne!(first.0, second.0);
    assert_eq!(first.1, second.1);
}

#[test]
fn one_process_runs_for_each_key() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.context();
    let registry = Registry::new(ctx.store, ctx.credential_entry());

    let first = registry.claim(1).unwrap();
    assert!(registry.is_running(1) && !registry.is_running(2));
    assert!(registry.claim(1).is_none());
    assert!(registry.claim(2).is_some());

    drop(first);
    assert!(!registry.is_running(1));
    assert!(registry.claim(1).is_some());
}

#[test]
fn next_process_removes_what_earlier_ones_have_left() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.context();
    let registry = Registry::new(ctx.store, ctx.credential_entry());
    drop((0..10).map(|key| registry.claim(key)).collect::<Vec<_>>());

    let _next = registry.claim(10);

    let locks = fs::read_dir(ctx.store.metadata_dir().join("locks")).unwrap();
    assert_eq!(locks.count(), 1);
    assert!(registry.reports().1.is_empty());
}

#[test]
fn next_process_removes_free_locks_whose_reports_were_never_written() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.context();
    let dir = ctx.store.metadata_dir();
    let registry = Registry::new(ctx.store, ctx.credential_entry());
    let _running = registry.claim(0).unwrap();
    drop((1..10).map(|key| registry.claim(key)).collect::<Vec<_>>());
    fs::remove_file(dir.join(FILE_NAME)).unwrap();

    let _next = registry.claim(10).unwrap();

    assert_eq!(fs::read_dir(dir.join("locks")).unwrap().count(), 2);
    assert!(registry.claim(0).is_none());
}

#[test]
fn failure_shows_only_if_no_process_has_renewed() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.context();
    let registry = Registry::new(ctx.store, ctx.credential_entry());
    let _healthy = registry.claim(1).unwrap();
    let mut failing = registry.claim(2).unwrap();
    failing.report("id", &failed());

    for (stored, shows_failure) in [
        (fresh_credential("alice"), false),
        (due_credential("alice"), true),
    ] {
        ctx.save_credential(&renewable(stored));
        let failure = state_of(&ctx).unwrap().progress.failure;
        assert_eq!(failure.is_some(), shows_failure);
    }
}

#[test]
fn failure_outlasts_its_process_until_there_is_a_new_credential() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.context();
    let credential = renewable(due_credential("alice"));
    ctx.save_credential(&credential);

    let claim = Registry::new(ctx.store, ctx.credential_entry()).claim(1);
    claim.unwrap().report(&credential.credential_id, &failed());

    let record = state_of(&ctx).unwrap();
    assert_eq!(
        (record.pid, record.progress.failure),
        (None, failed().failure)
    );

    ctx.save_credential(&renewable(fresh_credential("another")));
    assert_eq!(state_of(&ctx), None);
}

/// A process without a caller.
#[derive(Clone)]
struct Shared {
    progress: RenewalStatus,
    standing: Standing,
}

impl Shared {
    /// A healthy process whose parent has exited.
    fn with_first_expiry(seconds: i64) -> Self {
        Self {
            progress: RenewalStatus {
                open_requests: Some(0),
                failure: None,
            },
            standing: Standing {
                session: "session".into(),
                first_expiry: from_unix(seconds),
                is_parent_running: false,
            },
        }
    }

    fn role(&self, claim: &mut Claim<'_>) -> Role {
        claim.report("id", &self.progress);
        claim.role(&self.standing, from_unix(1000))
    }
}

#[test]
fn four_running_processes_of_a_session_stay() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.context();
    let registry = Registry::new(ctx.store, ctx.credential_entry());
    let shared = Shared::with_first_expiry(100);
    let mut claims: Vec<_> = (0..6).map(|key| registry.claim(key).unwrap()).collect();
    let count_needed = |claims: &mut [Claim<'_>]| {
        let roles = claims.iter_mut().map(|claim| shared.role(claim));
        roles.filter(|role| *role == Role::Needed).count()
    };

    // Each one has yet to see the standing of those that outrank it.
    assert_eq!(count_needed(&mut claims), 6);
    assert_eq!(count_needed(&mut claims), 4);

    claims.truncate(4);
    assert_eq!(count_needed(&mut claims), 4);
}

#[test]
fn process_gives_way_only_to_those_that_it_can_rely_on() {
    type Change = fn(&mut Shared);
    let failing: Change = |it| it.progress = failed();
    let untried: Change = |it| it.progress = RenewalStatus::default();
    let older: Change = |it| it.standing.first_expiry = from_unix(50);
    let unexpired: Change = |it| it.standing.first_expiry += time::Duration::HOUR;
    let other_session: Change = |it| it.standing.session = "other".into();
    let running: Change = |it| it.standing.is_parent_running = true;

    let cases: [(&[Change], &[Change], Role); 13] = [
        (&[], &[], Role::Redundant),
        (&[], &[older], Role::Needed),
        (&[unexpired], &[unexpired], Role::Needed),
        (&[], &[other_session], Role::Needed),
        (&[], &[failing], Role::Needed),
        (&[failing], &[older], Role::Redundant),
        (&[failing], &[failing], Role::Redundant),
        (&[failing], &[untried], Role::Needed),
        (&[running], &[], Role::Needed),
        (&[running, failing], &[], Role::Needed),
        (&[running], &[running], Role::Redundant),
        (&[], &[running, older], Role::Redundant),
        (&[], &[running, failing], Role::Needed),
    ];
    for (index, (own_changes, others_changes, expected)) in cases.into_iter().enumerate() {
        let home = FakeHome::new(UNREACHABLE_URL, false);
        let ctx = home.context();
        let registry = Registry::new(ctx.store, ctx.credential_entry());
        let start = |key, first_expiry, changes: &[Change]| {
            let mut shared = Shared::with_first_expiry(first_expiry);
            changes.iter().for_each(|change| change(&mut shared));
            let mut claim = registry.claim(key).unwrap();
            (shared.role(&mut claim), claim)
        };

        let _others = [1, 2, 3, 4].map(|key| start(key, 200, others_changes));

        assert_eq!(start(5, 100, own_changes).0, expected, "case {index}");
    }
}

#[test]
fn process_stays_while_a_program_that_shares_it_runs() {
    const EXITED: u32 = i32::MAX.unsigned_abs();
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let ctx = home.context();
    let registry = Registry::new(ctx.store, ctx.credential_entry());
    let _others = [1, 2, 3, 4].map(|key| {
        let mut claim = registry.claim(key).unwrap();
        (Shared::with_first_expiry(200).role(&mut claim), claim)
    });

    for (sharers, expected) in [
        ([EXITED, EXITED], Role::Redundant),
        ([std::process::id(), EXITED], Role::Needed),
    ] {
        let mut claim = registry.claim(5).unwrap();
        for pid in sharers {
            registry.add_sharer(5, pid);
        }

        assert_eq!(Shared::with_first_expiry(100).role(&mut claim), expected);
    }
}

use gatepass_api::Token;
use gatepass_client::auth::context::TrustedContext;
use gatepass_client::config::settings::TargetOptions;
use gatepass_client::os::clock::{Clock as _, SystemClock};
use gatepass_client::session::CannotRefresh;
use gatepass_client::testing::fake_home::{FakeHome, UNREACHABLE_URL};
use gatepass_client::testing::fixtures::{
    FixedClock, issuer_response, test_credential, test_session,
};
use serde_json::Value;

use super::text::print_break_glass;
use super::*;
use crate::break_glass::kits::KitStore;
use crate::break_glass::session::tests::{
    NOW, certificate_and_key, open_session, paths_and_stores, session_at, session_for,
};
use crate::break_glass::{health, shares};
use crate::error::ChecksFailed;
use crate::output::in_words;
use crate::system::tests::system_at;

fn used_issuer(home: &FakeHome) -> TrustedContext<'_> {
    home.trusted(|trusted| {
        trusted.cluster_name = "prod".into();
        trusted.longest_session = Some(Duration::hours(20));
        trusted.shown.insert("default".into(), "login".into());
    })
}

/// Stores a renewable session of 12 hours and its certificate. Returns the time of the login.
fn log_in(ctx: &TrustedContext<'_>) -> OffsetDateTime {
    let now = SystemClock.now().truncate_to_second();
    let mut session = test_session("alice", now, "t");
    session.refresh_token = Some(Token::new("r".into()));
    ctx.save_session(&session, "session");

    let mut credential = test_credential(issuer_response("alice"), now);
    credential.session_end = (now + Duration::hours(12)).format(&Rfc3339).unwrap();
    ctx.save_credential(&credential.with_origin(Origin::Login(&session.fingerprint()), None));
    now
}

fn run(home: &FakeHome, format: OutputFormat, now: OffsetDateTime) -> String {
    let mut out = Vec::new();
    status(
        format,
        &Contexts::default(),
        &home.settings,
        &System {
            clock: &FixedClock(now),
            ..system_at(&home.paths)
        },
        &mut out,
    )
    .unwrap();
    String::from_utf8(out).unwrap()
}

#[track_caller]
fn assert_text(home: &FakeHome, now: OffsetDateTime, headline: &str, detail: &str) {
    let text = run(home, OutputFormat::Text, now);
    assert_eq!(text.lines().next(), Some(headline));
    assert!(text.contains(detail), "{text}");
}

#[test]
fn leads_with_user_cluster_and_time_left() {
    let home = FakeHome::new(UNREACHABLE_URL, true);
    let start = log_in(&used_issuer(&home));
    for (minutes, headline, detail) in [
        (
            6,
            "Logged in to prod as alice for up to 11 hours 54 minutes",
            "expires in 4 minutes, renews automatically, stored in the file store",
        ),
        (
            60,
            "Logged in to prod as alice for up to 11 hours",
            "started 1 hour ago, stored in the file store",
        ),
        (720, "Not logged in to prod", "12 hours ago, expired"),
    ] {
        assert_text(&home, start + Duration::minutes(minutes), headline, detail);
    }
}

#[test]
fn refused_session_lasts_only_as_long_as_its_certificate() {
    let home = FakeHome::new(UNREACHABLE_URL, true);
    let ctx = used_issuer(&home);
    let start = log_in(&ctx);
    let mut session = ctx.session().unwrap().unwrap();
    session.cannot_refresh = Some(CannotRefresh::refused("disabled"));
    ctx.save_session(&session, "session");

    assert_text(
        &home,
        start,
        "Logged in to prod as alice for another 10 minutes",
        "ended by the identity provider",
    );
}

#[test]
fn expired_or_revoked_session_is_not_a_login() {
    let home = FakeHome::new(UNREACHABLE_URL, true);
    let ctx = used_issuer(&home);
    let start = log_in(&ctx);
    home.store.delete(&ctx.credential_entry()).unwrap();
    assert_text(
        &home,
        start + Duration::DAY,
        "Not logged in to prod",
        "expired",
    );

    ctx.attempts().record_failure(&ChecksFailed(2).into());
    assert_text(
        &home,
        start,
        "Logged in, but without a certificate for prod",
        "the last attempt failed: 2 of the checks failed",
    );

    // Another cluster that shares the session has revoked it.
    ctx.session_attempts().record_session_ended();
    assert!(run(&home, OutputFormat::Text, start).starts_with("Logged in"));

    ctx.attempts()
        .record_revoked(&ctx.session().unwrap().unwrap());
    assert_text(&home, start, "Not logged in to prod", "revoked");
}

#[test]
fn promises_no_login_during_emergency_session() {
    let now = SystemClock.now();
    let (certificate, key) = certificate_and_key(now);
    for (issuer, expected) in [
        (
            Some(UNREACHABLE_URL),
            "kubectl uses the emergency session\n",
        ),
        (None, "if this cluster accepts it"),
        (Some("https://other.test"), "starts a login"),
    ] {
        let home = FakeHome::new(UNREACHABLE_URL, true);
        used_issuer(&home);
        let mut session = session_at(&certificate, now, Duration::ZERO);
        session.issuer = issuer.map(str::to_owned);
        open_session(
            &EmergencySessionStore::new(&home.paths),
            &home.store,
            &session,
            &key,
        );
        assert_text(&home, now, &session.announcement(), expected);
    }
}

#[test]
fn json_has_no_members_of_the_text() {
    let home = FakeHome::new(UNREACHABLE_URL, true);
    let start = log_in(&used_issuer(&home));
    let rows: Value = serde_json::from_str(&run(&home, OutputFormat::Json, start)).unwrap();
    let members = |name: &str| {
        let mut names: Vec<_> = rows[0][name].as_object().unwrap().keys().cloned().collect();
        names.sort();
        names.join(" ")
    };

    assert_eq!(members("session"), "loggedIn renewable state storedIn");
    assert_eq!(
        members("credential"),
        "credentialId groups notAfter secondsLeft session sessionEnd storedIn uid username"
    );
}

#[test]
fn durations_are_rounded_down() {
    for (seconds, expected) in [
        (-90, "0 seconds"),
        (59, "59 seconds"),
        (119, "1 minute"),
        (86_460, "1 day"),
        (176_400, "2 days 1 hour"),
    ] {
        assert_eq!(in_words(Duration::seconds(seconds)), expected);
    }
}

#[test]
fn predicts_next_command_without_credential() {
    let home = FakeHome::new(UNREACHABLE_URL, true);
    let ctx = used_issuer(&home);
    let assert_status = |expected: &str| {
        let output = run(&home, OutputFormat::Text, SystemClock.now());
        assert!(output.contains(&format!("none; {expected}")), "{output}");
    };
    assert_status("the next kubectl command starts a login");
    let now = SystemClock.now();
    ctx.save_session(&test_session("alice", now, "t"), "session");
    assert_status("the next kubectl command gets one");

    let record_login = |account| {
        ctx.session_attempts()
            .record_login(&test_session(account, now, "t"))
    };
    record_login("bob");
    assert_status("the next kubectl command starts a login");
    record_login("alice");
    let mut session = test_session("alice", now - Duration::seconds(601), "t");
    ctx.save_session(&session, "session");
    assert_status("the next kubectl command starts a login");
    session.refresh_token = Some(Token::new("r".into()));
    ctx.save_session(&session, "session");
    assert_status("the next kubectl command gets one");
    session.cannot_refresh = Some(CannotRefresh::refused("disabled"));
    ctx.save_session(&session, "session");
    assert_status("the next kubectl command starts a login");
    ctx.attempts().record_failure(&ChecksFailed(2).into());
    assert_status("the next kubectl command tries again");
}

#[test]
fn reminds_only_holders_of_drills() {
    let dir = tempfile::tempdir().unwrap();
    let (paths, _, _) = paths_and_stores(dir.path());
    let output = |now| {
        let mut out = Vec::new();
        print_break_glass(&paths, now, &mut out).unwrap();
        String::from_utf8(out).unwrap()
    };
    let kit = health::tests::kit();
    let kits = KitStore::new(&paths);

    kits.save(&kit).unwrap();
    assert_eq!(output(NOW), "");
    assert!(output(kit.validity().end).contains("its CA has expired"));

    let share = shares::share_files("alice.share".into(), &[]);
    kits.save_share_files(&kit, &share).unwrap();
    assert!(output(NOW).contains("not taken part in a drill"));
    assert!(output(NOW).contains("break-glass drill --kit"));
}

#[test]
fn shows_emergency_session_without_trusted_issuers() {
    let dir = tempfile::tempdir().unwrap();
    let (paths, sessions, store) = paths_and_stores(dir.path());
    let (certificate, key) = certificate_and_key(NOW);
    let session = open_session(&sessions, &store, &session_for(&certificate), &key);
    let settings = FakeHome::for_target(&TargetOptions::default()).settings;
    let status_text = |output, now| {
        let mut out = Vec::new();
        status(
            output,
            &Contexts::default(),
            &settings,
            &System {
                clock: &FixedClock(now),
                ..system_at(&paths)
            },
            &mut out,
        )
        .unwrap();
        String::from_utf8(out).unwrap()
    };
    assert_eq!(
        status_text(OutputFormat::Text, NOW).trim(),
        session.announcement()
    );
    assert!(!status_text(OutputFormat::Text, NOW + Duration::hours(2)).contains("BREAK-GLASS"));
}

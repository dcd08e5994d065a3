//! Clients whose clock is wrong or jumps. Only the plugin sees the fake time. Everything else uses
//! the real time, including kubectl, because Go programs ignore the fake clock.

use harness::client::machine::{Browser, Machine};
use harness::net::pki::Identity;
use harness::system::clock::{Clock, unix_time};
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("clock_skew");
const TEN_MINUTES: i64 = 600;

/// Starts an issuer and an identity provider that use the real time. Their certificates are an hour
/// old, so that a client whose clock is behind accepts them. The provider's cookies last longer
/// than usual, so that a browser whose clock is ahead keeps them.
fn start_world(name: &'static str) -> World {
    let world = World::with_clock(&DIRS, name, -3600);
    world.clock.as_ref().expect("a fake clock is set up").set(0);
    world.idp.set(&json!({"ttl": {"Interaction": 7200}}));
    world
}

/// Alice's machine, whose clock is off by `offset` seconds.
fn skewed_machine(world: &World, browser: Browser, offset: i64) -> (Machine, Clock) {
    let dir = world.dir.join("alice");
    std::fs::create_dir_all(&dir).expect("the scratch directory is writable");
    let clock = Clock::new(&dir, offset);
    let alice = world.configure_machine(Machine::with_browser(
        &dir,
        "alice",
        &world.idp,
        browser,
        Some(&clock),
    ));
    alice.configure(|config| config["log"] = json!("warn"));
    (alice, clock)
}

/// Runs the plugin as kubectl does, and returns the certificate and stderr. Asserts that the
/// credential expires in the near future according to the client's clock, which is off by `offset`
/// seconds.
fn get_checked_credential(world: &World, alice: &Machine, offset: i64) -> (Value, String) {
    let before = unix_time() + offset;
    let run = alice.get_credential(&world.issuer).expect_ok();
    let status = run.json()["status"].clone();
    let expiry = status["expirationTimestamp"].as_str().expect("a time");
    let expiry = unix_seconds(alice, expiry);
    assert!(
        expiry > before,
        "the expiry must be in the future by the local clock: {expiry}, {before}"
    );
    assert!(
        expiry <= before + TEN_MINUTES + 60,
        "the expiry must be within the certificate's lifetime: {expiry}, {before}"
    );
    (status["clientCertificateData"].clone(), run.stderr)
}

/// Presents Alice's certificate to the API server. Her own kubectl is unsuitable: by its real clock
/// the credential may have expired, so it would run the plugin again and again, as it otherwise
/// does only after a 401.
fn assert_is_accepted(world: &World, alice: &Machine) {
    let status = &alice.get_credential(&world.issuer).expect_ok().json()["status"];
    let pem = |name: &str| status[name].as_str().expect("PEM").to_owned();
    let kubeconfig = world.cluster.kubeconfig_for(&Identity {
        certificate: pem("clientCertificateData"),
        key: pem("clientKeyData"),
        pin: String::new(),
    });
    let whoami = [
        "auth",
        "whoami",
        "-o",
        "jsonpath={.status.userInfo.username}",
    ];
    let output = world.cluster.kubectl(&kubeconfig, &whoami);
    assert_eq!(output.stdout, b"alice", "{output:?}");
}

/// Converts an RFC 3339 time to Unix seconds.
fn unix_seconds(alice: &Machine, time: &str) -> i64 {
    let date = alice
        .run(alice.command("date").args(["--date", time, "+%s"]))
        .expect_ok();
    date.stdout.trim().parse().expect("a number")
}

fn assert_works_with_skew(name: &'static str, offset: i64, direction: &str) {
    let world = start_world(name);
    let (alice, clock) = skewed_machine(&world, Browser::Fast, offset);
    let run = alice.kubectl(&["auth", "whoami", "-o", "json"]).expect_ok();
    assert_eq!(run.json()["status"]["userInfo"]["username"], "alice");
    assert!(reports_skew(&run.stderr, direction), "{}", run.stderr);
    let (first_certificate, stderr) = get_checked_credential(&world, &alice, offset);
    assert_eq!(stderr, "", "the skew is reported only once");
    assert_is_accepted(&world, &alice);
    assert_eq!(world.issuer.issued_count(), 1, "the certificate is reused");

    // Correct the clock, skew it in the other direction, and correct it again.
    for (offset, direction) in [
        (0, ""),
        (-offset, if offset > 0 { "behind" } else { "ahead of" }),
        (0, ""),
    ] {
        clock.set(offset);
        alice.forget_credential();
        let (renewed, stderr) = get_checked_credential(&world, &alice, offset);
        assert_ne!(renewed, first_certificate);
        if offset != 0 {
            assert!(reports_skew(&stderr, direction), "{stderr}");
        }
        assert_is_accepted(&world, &alice);
    }
    assert_eq!(
        (alice.opened_urls().len(), world.idp.stats().logins()),
        (1, 1),
        "the user logged in only once"
    );
}

/// Whether the output reports a skew of ten minutes in this direction, give or take a few seconds.
fn reports_skew(stderr: &str, direction: &str) -> bool {
    (TEN_MINUTES - 5..=TEN_MINUTES + 5).any(|seconds| {
        stderr.contains(&format!(
            "this machine's clock is {seconds} s {direction} the issuer's; check this machine's \
             time synchronization"
        ))
    })
}

#[test]
fn works_with_clock_ten_minutes_ahead() {
    assert_works_with_skew("ahead", TEN_MINUTES, "ahead of");
}

#[test]
fn works_with_clock_ten_minutes_behind() {
    assert_works_with_skew("behind", -TEN_MINUTES, "behind");
}

#[test]
fn clock_jump_never_revives_expired_credential() {
    let world = start_world("clock-jump");
    let (alice, clock) = skewed_machine(&world, Browser::Fast, 0);
    let mut previous = get_checked_credential(&world, &alice, 0).0;
    for offset in [TEN_MINUTES, 0, -TEN_MINUTES, TEN_MINUTES, -TEN_MINUTES, 0] {
        clock.set(offset);
        // After a clock jump, the plugin cannot tell whether the cached credential is valid, so it
        // gets a new one.
        let (current, _) = get_checked_credential(&world, &alice, offset);
        assert_ne!(current, previous, "{offset}");
        previous = current;
    }
    assert_eq!(alice.whoami()["username"], "alice");
    assert_eq!(
        (alice.opened_urls().len(), world.idp.stats().logins()),
        (1, 1),
        "the user logged in only once"
    );
}

/// In WSL and virtual machines, the clock stands still while the host sleeps.
#[test]
fn recovers_after_clock_stood_still() {
    let world = start_world("sleep");
    let real_clock = world.clock.as_ref().expect("a fake clock is set up");
    real_clock.set(-2 * TEN_MINUTES);
    let (alice, _clock) = skewed_machine(&world, Browser::Fast, -2 * TEN_MINUTES);
    alice.get_credential(&world.issuer).expect_ok();
    real_clock.set(0);
    // This command gets a 401, after which kubectl runs the plugin again.
    alice.kubectl(&["auth", "whoami"]);
    assert_eq!(alice.whoami()["username"], "alice");
    assert_eq!(
        (alice.opened_urls().len(), world.issuer.issued_count()),
        (1, 2)
    );
}

#[test]
fn login_survives_clock_jump() {
    for (name, offset) in [("login-ahead", TEN_MINUTES), ("login-behind", -TEN_MINUTES)] {
        let world = start_world(name);
        let (alice, clock) = skewed_machine(&world, Browser::Idle, 0);
        let kubectl = alice.start_kubectl(&["auth", "whoami"]);
        let login_url = until("the browser is opened", || alice.opened_urls().pop());
        clock.set(offset);
        alice.finish_login(&login_url);
        let run = kubectl.finish(&alice).expect_ok();
        assert!(
            reports_skew(&run.stderr, if offset > 0 { "ahead of" } else { "behind" }),
            "{}",
            run.stderr
        );
        get_checked_credential(&world, &alice, offset);
        clock.set(0);
        get_checked_credential(&world, &alice, 0);
        assert_eq!(
            (alice.opened_urls().len(), world.idp.stats().logins()),
            (1, 1),
            "the user logged in only once"
        );
    }
}

#[test]
fn tls_validity_error_shows_local_time() {
    let world = start_world("certificate");
    let (alice, clock) = skewed_machine(&world, Browser::Fast, 0);
    for (offset, expected) in [
        (-7200, "is valid from 20"),
        (11 * 366 * 86400, "is valid until 20"),
    ] {
        clock.set(offset);
        alice
            .kubectl(&["auth", "whoami"])
            .expect_refused(&[expected, "UTC; this machine's clock says 20"]);
    }
    assert_eq!(
        (alice.opened_urls().len(), world.issuer.issued_count()),
        (0, 0),
        "no login was started"
    );
    clock.set(0);
    assert_eq!(alice.whoami()["username"], "alice");
}

//! Identity provider failures: each one is reported promptly with a specific message, keeps the
//! session where possible, and opens no unnecessary browser windows.

use std::time::{Duration, Instant};

use harness::client::machine::{Browser, CommandOutput, Machine};
use harness::issuer::Issuer;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("failures");
const HOUR: i64 = 3600;

/// Well above the plugin's timeouts of 15 s for a connection and 20 s for a response, but low
/// enough to detect a hang.
const DEADLINE: Duration = Duration::from_secs(45);

/// Returns a test environment in which Alice logged in `seconds` ago, and her machine.
fn logged_in_seconds_ago(name: &'static str, seconds: i64) -> (World, Machine) {
    let world = World::with_clock(&DIRS, name, -seconds);
    let alice = world.machine("alice");
    alice.get_credential(&world.issuer).expect_ok();
    (world, alice)
}

/// Sets the fake clock's offset from the real time, in seconds.
fn set_clock(world: &World, offset: i64) {
    world
        .clock
        .as_ref()
        .expect("the test has a fake clock")
        .set(offset);
}

fn within_deadline<T>(work: impl FnOnce() -> T) -> T {
    let start = Instant::now();
    let result = work();
    assert!(
        start.elapsed() < DEADLINE,
        "the command took too long: {:?}",
        start.elapsed()
    );
    result
}

/// The number of plugin messages in kubectl's stderr, excluding log lines.
fn message_count(run: &CommandOutput) -> usize {
    run.stderr
        .lines()
        .filter(|line| line.starts_with("kubectl-gatepass: "))
        .count()
}

/// Asserts that the plugin returns a credential, and that it has launched the browser this many
/// times in total.
fn assert_gets_credential(
    alice: &Machine,
    issuer: &Issuer,
    browser_launches: usize,
    message: &str,
) {
    alice.get_credential(issuer).expect_ok();
    assert_eq!(alice.opened_urls().len(), browser_launches, "{message}");
}

#[test]
fn frozen_provider_is_reported_once_per_command() {
    let (world, alice) = logged_in_seconds_ago("frozen", HOUR);
    set_clock(&world, 0);
    world.idp.freeze();
    // client-go runs the plugin five times for this command, but only the first run waits for the
    // timeout.
    let pods = within_deadline(|| alice.kubectl(&["get", "pods"]));
    world.idp.thaw();
    pods.clone().expect_refused(&[
        &world.idp.issuer,
        "the request timed out",
        "next: try again",
    ]);
    assert_eq!(
        message_count(&pods),
        1,
        "the error is printed once: {}",
        pods.stderr
    );
    assert_gets_credential(&alice, &world.issuer, 1, "the session survives the outage");
    assert_eq!(world.idp.stats().logins(), 1);
}

#[test]
fn parallel_commands_time_out_together_on_frozen_provider() {
    let (world, alice) = logged_in_seconds_ago("frozen-parallel", HOUR);
    set_clock(&world, 0);
    world.idp.freeze();
    let runs: Vec<_> = within_deadline(|| {
        let running: Vec<_> = (0..20)
            .map(|_| alice.start_kubectl(&["auth", "whoami"]))
            .collect();
        running
            .into_iter()
            .map(|kubectl| kubectl.finish(&alice))
            .collect()
    });
    world.idp.thaw();
    for run in runs {
        let run = run.expect_refused(&[&world.idp.issuer, "the request timed out"]);
        assert_eq!(message_count(&run), 1, "{}", run.stderr);
    }
    assert_gets_credential(
        &alice,
        &world.issuer,
        1,
        "the session survives every failed command",
    );
}

#[test]
fn serves_valid_credential_while_provider_hangs() {
    // After nine minutes a renewal is due, but the issuer still accepts the old ID token.
    let (world, alice) = logged_in_seconds_ago("frozen-valid", 540);
    set_clock(&world, 0);
    world.idp.freeze();
    let [first_duration, second_duration] = [(); 2].map(|()| {
        let start = Instant::now();
        within_deadline(|| alice.get_credential(&world.issuer)).expect_ok();
        start.elapsed()
    });
    assert!(
        second_duration < first_duration / 2,
        "only the first command waits for the provider: {first_duration:?}, {second_duration:?}"
    );
    world.idp.thaw();
}

#[test]
fn tolerates_slow_provider() {
    let (world, alice) = logged_in_seconds_ago("slow", HOUR);
    set_clock(&world, 0);
    world.idp.set(&json!({"latencyMs": {"/token": 4000}}));
    assert_gets_credential(&alice, &world.issuer, 1, "a slow response needs no login");
    assert_eq!(world.idp.stats().refreshes(), 1);
}

#[test]
fn only_permanent_errors_discard_refresh_token() {
    let (world, alice) = logged_in_seconds_ago("refresh", 20 * HOUR);
    let set_token_failure = |response: Value| world.idp.set(&json!({"fail": {"/token": response}}));
    let html = json!({"content-type": "text/html"});
    let mut offset = -20 * HOUR;
    set_clock(&world, offset + HOUR);
    for (response, expected) in [
        (json!(500), "returned 500"),
        (json!(429), "returned 429"),
        (json!(408), "returned 408"),
        (json!(404), "returned 404"),
        (
            json!({"status": 404, "body": "{\"error\": \"Realm does not exist\"}"}),
            "Realm does not exist",
        ),
        (
            json!({"status": 404, "body": "{\"error\": \"Not Found\"}"}),
            "returned 404",
        ),
        (
            json!({"status": 403, "headers": html, "body": "<h1>blocked</h1>"}),
            "returned 403",
        ),
        (json!({"status": 400, "body": ""}), "returned 400"),
        (
            json!({"status": 429, "body": "{\"error\": \"too_many_requests\"}"}),
            "returned 429",
        ),
        (
            json!({"status": 400, "body": "{\"error\": \"temporarily_unavailable\"}"}),
            "returned 400",
        ),
        (json!("reset"), "cannot be reached"),
        (
            json!({"status": 200, "headers": html, "body": "<h1>maintenance</h1>"}),
            "without a valid token response",
        ),
        (
            json!({"status": 200, "body": ""}),
            "without a valid token response",
        ),
        (
            json!({"status": 200, "body": "{\"access_token\": 7}"}),
            "without a valid token response",
        ),
        (
            json!({
                "status": 302,
                "headers": {"location": format!("{}/token", world.idp.issuer)},
                "body": "",
            }),
            "without a valid token response",
        ),
    ] {
        set_token_failure(response.clone());
        let before = world.idp.stats().requests("/token");
        within_deadline(|| alice.get_credential(&world.issuer)).expect_refused(&[
            &world.idp.issuer,
            expected,
            "next: try again",
        ]);
        assert_eq!(
            world.idp.stats().requests("/token"),
            before + 1,
            "{response}: one request, no redirect followed"
        );
    }
    set_token_failure(json!(null));
    assert_gets_credential(
        &alice,
        &world.issuer,
        1,
        "the session survives every failure",
    );

    let mut browser_launches = 1;
    for (status, body) in [
        (400, "{\"error\": \"invalid_grant\"}"),
        (400, "{\"error\": \"invalid_request\"}"),
        (400, "{\"error\": \"not_allowed\"}"),
        (
            400,
            "{\"error\": \"kaputt\", \"error_description\": \"\\u001b[2Jgone\"}",
        ),
        (401, "{\"error\": \"invalid_client\"}"),
        (403, "{\"error\": \"invalid_grant\"}"),
        (404, "{\"error\": \"invalid_grant\"}"),
        (404, "{\"error\": \"invalid_request\"}"),
        (404, "{\"error\": \"invalid_token\"}"),
    ] {
        offset += 2 * HOUR;
        set_clock(&world, offset);
        // Fail only the refresh. The subsequent login redeems its code at the same endpoint.
        world.idp.set(&json!({
            "fail": {"/token": {"status": status, "body": body}},
            "failTimes": {"/token": 1},
        }));
        let run = alice.get_credential(&world.issuer).expect_ok();
        browser_launches += 1;
        assert_eq!(
            alice.opened_urls().len(),
            browser_launches,
            "{status} {body}: one login"
        );
        assert!(
            run.stderr.contains("at the identity provider has ended")
                && !run.stderr.contains('\u{1b}'),
            "{status} {body}: the reason for the login is printed, with control characters \
             escaped: {}",
            run.stderr
        );
    }
}

#[test]
fn rejected_refresh_token_is_not_reused() {
    let (world, alice) = logged_in_seconds_ago("rejected-token", HOUR);
    world.idp.revoke("alice");
    set_clock(&world, 0);
    for _ in 0..3 {
        let run = alice
            .kubectl_without_terminal(&["get", "pods"])
            .expect_refused(&[
                "at the identity provider has ended",
                "run: kubectl gatepass login",
                &world.issuer.url,
            ]);
        assert_eq!(message_count(&run), 1, "{}", run.stderr);
    }
    assert_eq!(
        world.idp.stats().refreshes(),
        1,
        "some providers treat a second attempt as token theft"
    );
    assert_eq!(alice.opened_urls().len(), 1);
}

#[test]
fn login_recovers_after_invalid_response() {
    let world = World::new(&DIRS, "login");
    let alice = world.machine("alice");

    let discovery = "/.well-known/openid-configuration";
    let html =
        json!({"status": 200, "headers": {"content-type": "text/html"}, "body": "<h1>hello</h1>"});
    let location = json!({"location": format!("{}{discovery}", world.idp.issuer)});
    let oauth_error = |error| json!({"status": 400, "body": json!({"error": error}).to_string()});

    for (path, response, expected, browser_launches) in [
        (discovery, json!(500), "returned 500", 0),
        (discovery, json!(404), "try again in a minute", 0),
        (
            discovery,
            html.clone(),
            "its discovery document is invalid",
            0,
        ),
        (
            discovery,
            json!({"status": 302, "headers": location, "body": ""}),
            "returned 302",
            0,
        ),
        (discovery, json!("reset"), "cannot be reached", 0),
        ("/token", json!(500), "returned 500", 1),
        ("/token", html, "without a valid token response", 1),
        ("/token", json!("reset"), "cannot be reached", 1),
        (
            "/token",
            oauth_error("not_allowed"),
            "refused the scopes openid offline_access profile groups: not_allowed",
            1,
        ),
        (
            "/token",
            oauth_error("unauthorized_client"),
            "it must work without a secret",
            1,
        ),
    ] {
        let launches_before = alice.opened_urls().len();
        let requests_before = world.idp.stats().requests(path);
        world.idp.set(&json!({"fail": {path: response}}));

        // An explicit login is attempted even after a recent failure.
        within_deadline(|| alice.gatepass(&["login", &world.issuer.url])).expect_refused(&[
            expected,
            &world.idp.issuer,
            "next: ",
        ]);

        assert_eq!(
            alice.opened_urls().len() - launches_before,
            browser_launches,
            "{path}: {expected}: number of browser windows opened"
        );
        assert_eq!(
            world.idp.stats().requests(path),
            requests_before + 1,
            "{path}: {expected}: one request"
        );
        assert!(
            alice.keyring_secrets().is_empty(),
            "{path}: {expected}: the keyring must stay empty"
        );
    }

    world.idp.set(&json!({"fail": {}}));
    alice.gatepass(&["login", &world.issuer.url]).expect_ok();
    assert_eq!(world.idp.stats().requests("grant authorization_code"), 1);
}

#[test]
fn login_times_out_if_provider_hangs() {
    let world = World::new(&DIRS, "hang");
    let alice = world.machine("alice");
    world.idp.set(&json!({"fail": {"/token": "hang"}}));
    let run = within_deadline(|| alice.kubectl(&["get", "pods"]))
        .expect_refused(&["the request timed out", &world.idp.issuer]);
    let count = run.stderr.matches("the request timed out").count();
    assert_eq!(count, 1, "the error is printed once: {}", run.stderr);
    assert_eq!(alice.opened_urls().len(), 1);
}

#[test]
fn rejects_metadata_with_wrong_issuer_or_http() {
    let world = World::new(&DIRS, "metadata");
    let alice = world.machine("alice");
    let http_url = world.idp.issuer.replace("https", "http");
    for (patch, expected) in [
        (
            json!({"issuer": "https://evil.example"}),
            "unexpected issuer",
        ),
        (
            json!({"token_endpoint": format!("{http_url}/token")}),
            "not https",
        ),
        (
            json!({"authorization_endpoint": format!("{http_url}/auth")}),
            "not https",
        ),
        (json!({"token_endpoint": null}), "no token endpoint"),
    ] {
        world.idp.set(&json!({"patch": {"discovery": patch}}));
        alice
            .gatepass(&["login", &world.issuer.url])
            .expect_refused(&[expected, "your platform team"]);
    }
    assert!(alice.opened_urls().is_empty(), "no browser was opened");
    assert_eq!(world.idp.stats().requests("/token"), 0, "nothing was sent");
}

#[test]
fn login_of_disabled_account_times_out() {
    let (world, alice) = logged_in_seconds_ago("disabled", HOUR);
    alice.configure(|config| config["loginTimeout"] = json!("10s"));
    world.idp.set(&json!({"disabled": ["alice"]}));
    set_clock(&world, 0);
    let pods = within_deadline(|| alice.kubectl(&["get", "pods"]))
        .expect_refused(&["login timed out after 10 s", "check the browser"]);
    assert_eq!(
        pods.stderr.matches("login timed out after").count(),
        1,
        "{}",
        pods.stderr
    );
    assert_eq!(
        alice.opened_urls().len(),
        2,
        "five runs of the plugin open only one more browser window"
    );
    world.idp.set(&json!({"disabled": []}));
    let login = alice.gatepass(&["login", &world.issuer.url]);
    assert!(
        login.ok,
        "the login succeeds once the account is enabled again: {}",
        login.stderr
    );
}

#[test]
fn denied_login_opens_browser_only_once() {
    let world = World::new(&DIRS, "refused");
    let alice = world.machine_with("alice", Browser::Denying);
    let pods = alice
        .kubectl(&["get", "pods"])
        .expect_refused(&["access_denied"]);
    assert_eq!(alice.opened_urls().len(), 1);
    assert_eq!(
        pods.stderr.matches("access_denied").count(),
        1,
        "{}",
        pods.stderr
    );
    assert_eq!(
        pods.stderr.matches("log in to cluster").count(),
        1,
        "{}",
        pods.stderr
    );
    // A command shortly afterwards opens no browser either, and says why.
    let second_run = alice
        .kubectl(&["auth", "whoami"])
        .expect_refused(&["access_denied", "another command just failed"]);
    assert_eq!(message_count(&second_run), 1);
    assert_eq!(alice.opened_urls().len(), 1);
}

#[test]
fn warns_once_if_refresh_returns_no_id_token() {
    let world = World::with_clock(&DIRS, "no-id-token", -HOUR);
    world.idp.set(
        &json!({"ttl": {"IdToken": 720}, "patch": {"token refresh_token": {"id_token": null}}}),
    );
    let alice = world.machine("alice");
    alice.get_credential(&world.issuer).expect_ok();
    let warning_count =
        |run: &CommandOutput| run.stderr.matches("so you must log in each time").count();

    // Past 80% of the maximum token age and 85% of the certificate's lifetime, a refresh is due. It
    // returns no ID token.
    set_clock(&world, -HOUR + 515);
    let first = alice.get_credential(&world.issuer).expect_ok();
    assert_eq!(
        (warning_count(&first), world.issuer.issued_count()),
        (1, 2),
        "{}",
        first.stderr
    );

    // The ID token is now too old for the issuer, but the certificate is valid until the token
    // expires in half a minute. No login starts while a valid credential exists.
    set_clock(&world, -HOUR + 692);
    let second = alice.get_credential(&world.issuer).expect_ok();
    assert_eq!(
        warning_count(&second),
        0,
        "the warning is not repeated: {}",
        second.stderr
    );
    assert!(
        second.stderr.contains("could not be renewed"),
        "{}",
        second.stderr
    );
    assert_eq!(
        (world.idp.stats().refreshes(), alice.opened_urls().len()),
        (1, 1)
    );

    // The background process may be the one that refreshes, so these commands and the next login
    // also show the advice.
    set_clock(&world, 0);
    for command in ["status", "doctor"] {
        let stdout = alice.gatepass(&[command]).stdout;
        assert!(stdout.contains("enable ID tokens on refresh"), "{stdout}");
    }

    let next_login = alice.get_credential(&world.issuer).expect_ok();
    assert_eq!(
        (warning_count(&next_login), alice.opened_urls().len()),
        (1, 2)
    );
}

/// Some providers, such as Dex, revoke an account's earlier refresh tokens at each login.
#[test]
fn single_grant_provider_causes_no_login_loop() {
    let (world, first_machine) = logged_in_seconds_ago("one-grant", 3 * HOUR);
    world.idp.set(&json!({"oneGrant": true}));
    let second_machine = world.machine_named("alice-two", "alice");
    second_machine.get_credential(&world.issuer).expect_ok();
    set_clock(&world, -2 * HOUR);
    // The first machine's refresh token is invalid. Its new login invalidates the second machine's
    // token.
    assert_gets_credential(
        &first_machine,
        &world.issuer,
        2,
        "the first machine logs in again once",
    );
    set_clock(&world, -HOUR);
    assert_gets_credential(
        &first_machine,
        &world.issuer,
        2,
        "the first machine's new refresh token is valid",
    );
    assert_eq!(second_machine.opened_urls().len(), 1);
    assert_gets_credential(
        &second_machine,
        &world.issuer,
        2,
        "the second machine logs in again once",
    );
    assert_eq!(world.idp.stats().logins(), 4);
}

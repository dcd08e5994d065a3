//! A malicious or unresponsive issuer affects only its own cluster, and cannot trigger repeated
//! logins.

use std::time::Duration;

use harness::client::machine::{CommandOutput, Machine};
use harness::issuer::interceptor::Interceptor;
use harness::issuer::{Issuer, IssuerSetup};
use harness::system::clock::unix_time;
use harness::system::process::{until, within};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

static DIRS: TestDirs = TestDirs::new("hostile_issuer");
const HOUR: i64 = 3600;
const CERTIFICATE_REQUEST: &str = "POST /v1/certificates";

/// Alice logged in hours ago, and uses two clusters with one identity provider. One issuer is
/// honest. The tests tamper with the responses of the other.
struct Fixture {
    world: World,
    hostile: Issuer,
    interceptor: Interceptor,
    alice: Machine,
}

impl Fixture {
    fn new(name: &'static str) -> Self {
        let world = World::with_clock(&DIRS, name, -4 * HOUR);
        let dir = world.dir.join("hostile");
        let setup = IssuerSetup::init_with_clock(&dir, "hostile", &world.idp, world.clock.as_ref())
            .for_cluster(&world.cluster);
        let interceptor = Interceptor::start(&setup);
        let url = interceptor.url();
        setup.edit(|config| config["cluster"]["url"] = json!(url));
        let hostile = setup.serve_with_clock(world.clock.as_ref());
        let alice = world.machine("alice");
        alice.trust_issuer(&hostile);
        alice.get_credential(&world.issuer).expect_ok();
        alice.get_credential(&hostile).expect_ok();
        let fixture = Self {
            world,
            hostile,
            interceptor,
            alice,
        };
        assert_eq!(fixture.browser_opens(), 1, "both clusters share one login");
        fixture
    }

    fn browser_opens(&self) -> usize {
        self.alice.opened_urls().len()
    }

    fn certificate_requests(&self) -> usize {
        self.interceptor
            .recorded()
            .iter()
            .filter(|request| request.line == CERTIFICATE_REQUEST)
            .count()
    }

    fn set_clock_hours_ago(&self, hours: i64) {
        self.world
            .clock
            .as_ref()
            .expect("the test has a fake clock")
            .set(-hours * HOUR);
    }

    fn get_hostile_credential(&self) -> CommandOutput {
        self.alice.get_credential(&self.hostile)
    }

    /// Asserts that the honest cluster still issues a credential without a new login.
    fn expect_honest_works(&self, message: &str) {
        let opens_before = self.browser_opens();
        self.alice.get_credential(&self.world.issuer).expect_ok();
        assert_eq!(self.browser_opens(), opens_before, "{message}");
    }
}

/// Returns a response rewriter that refuses every certificate request. `login_after` is the
/// refusal's `loginAfter`, or null to omit it, or `"just now"` for a time that follows the issuer's
/// clock.
fn refuse_certificates(
    code: &str,
    status: u16,
    login_after: Value,
) -> impl Fn(&str, u16, Value) -> Option<(u16, Value)> {
    let code = code.to_owned();
    move |request_line, honest_status, honest_body| {
        if request_line != CERTIFICATE_REQUEST {
            return Some((honest_status, honest_body));
        }
        let mut body = json!({
            "type": format!("urn:gatepass:problem:{code}"),
            "title": "no",
            "status": status,
            "code": code,
            "detail": "because",
            "requestId": "r-1",
            "serverTime": honest_body["serverTime"],
        });
        if !login_after.is_null() {
            body["loginAfter"] = match login_after.as_str() {
                // One second before the response, so that another login always appears to help.
                Some("just now") => json!(second_before(
                    honest_body["serverTime"].as_str().expect("a time")
                )),
                _ => login_after.clone(),
            };
        }
        Some((status, body))
    }
}

fn second_before(time: &str) -> String {
    let time = OffsetDateTime::parse(time, &Rfc3339).expect("RFC 3339");
    let before = time - time::Duration::SECOND;
    before.format(&Rfc3339).expect("the time can be formatted")
}

#[test]
fn revocation_opens_no_browser_if_login_cannot_help() {
    let fixture = Fixture::new("revoked");
    fixture.set_clock_hours_ago(3);
    // `loginAfter` is absent, earlier than the current login, far in the future, or malformed. In
    // each case, a new login would not help.
    for login_after in [
        Value::Null,
        json!("2020-01-01T00:00:00Z"),
        json!("2099-01-01T00:00:00Z"),
        json!("soon"),
    ] {
        fixture.interceptor.rewrite_responses(refuse_certificates(
            "revoked",
            403,
            login_after.clone(),
        ));
        fixture
            .get_hostile_credential()
            .expect_refused(&["access was revoked", "next: "]);
        assert_eq!(
            fixture.browser_opens(),
            1,
            "{login_after}: no further login starts"
        );
        fixture.expect_honest_works("the other cluster is unaffected");
    }
    // The session was kept, so access returns when the revocation is lifted.
    fixture
        .interceptor
        .rewrite_responses(|_, status, body| Some((status, body)));
    fixture.get_hostile_credential().expect_ok();
    assert_eq!(fixture.browser_opens(), 1);
}

#[test]
fn revocation_deletes_unexpired_credential() {
    let fixture = Fixture::new("revoked-live");
    let clock = fixture
        .world
        .clock
        .as_ref()
        .expect("the test has a fake clock");
    // Nine of the credential's ten minutes have passed. The plugin would still return it if the
    // issuer were merely unreachable.
    clock.set(-4 * HOUR + 540);
    fixture
        .interceptor
        .rewrite_responses(refuse_certificates("revoked", 403, Value::Null));
    fixture
        .get_hostile_credential()
        .expect_refused(&["revoked"]);
    fixture.interceptor.rewrite_responses(|_, _, _| None);
    let status = fixture
        .alice
        .gatepass(&["status", "-o", "json"])
        .expect_ok()
        .json();
    let rows = status.as_array().expect("one row for each cluster");
    let has_credential = |url: &str| {
        rows.iter()
            .any(|row| row["issuer"] == url && row.get("credential").is_some())
    };
    assert!(!has_credential(&fixture.hostile.url), "{status:#}");
    assert!(has_credential(&fixture.world.issuer.url), "{status:#}");
}

#[test]
fn repeated_rejections_trigger_at_most_one_login() {
    for (name, code, status, login_after) in [
        ("revoked-again", "revoked", 403, json!("just now")),
        ("ended", "session_ended", 401, Value::Null),
        ("unbound", "binding_mismatch", 401, Value::Null),
        ("stale", "token_not_fresh", 401, Value::Null),
    ] {
        let fixture = Fixture::new(name);
        fixture.set_clock_hours_ago(3);
        fixture
            .interceptor
            .rewrite_responses(refuse_certificates(code, status, login_after));

        // kubectl runs the plugin several times for its first request. Only the first run may start
        // a login.
        fixture.get_hostile_credential().expect_refused(&[code]);
        let opens_before = fixture.browser_opens();
        assert!(opens_before <= 2, "{code}: at most one more login");
        for _ in 0..3 {
            fixture.get_hostile_credential().expect_refused(&["next: "]);
        }

        // An hour later, the pause after a failed login is over. The plugin must still not log in
        // again, because the issuer rejected the current session immediately after its login.
        fixture.set_clock_hours_ago(2);
        let later_run = fixture.get_hostile_credential();
        assert!(
            later_run.stderr.contains("the issuer still refuses"),
            "{code}: {}",
            later_run.stderr
        );
        assert_eq!(
            fixture.browser_opens(),
            opens_before,
            "{code}: no further login starts"
        );
        fixture.expect_honest_works("the new session also works for the honest cluster");

        fixture
            .interceptor
            .rewrite_responses(|_, status, body| Some((status, body)));
        fixture.get_hostile_credential().expect_ok();
        assert_eq!(
            fixture.browser_opens(),
            opens_before,
            "{code}: access recovers without a login"
        );
    }
}

#[test]
fn forced_login_cannot_switch_accounts() {
    let fixture = Fixture::new("other-account");
    fixture.set_clock_hours_ago(3);
    fixture
        .interceptor
        .rewrite_responses(refuse_certificates("session_ended", 401, Value::Null));
    fixture.alice.set_browser_user("bob");
    fixture
        .get_hostile_credential()
        .expect_refused(&["you logged in as bob", "the login was not saved"]);
    fixture.expect_honest_works("Alice's session was kept");
    let sessions = fixture.alice.stored_sessions();
    assert!(
        sessions.iter().all(|session| session["subject"] == "alice"),
        "{sessions:?}"
    );
}

#[test]
fn invalid_server_time_affects_only_its_issuer() {
    let times = [
        days_from_now(-400),
        days_from_now(400),
        json!("9999-12-31T23:59:59Z"),
        json!("yesterday"),
        Value::Null,
        json!(7),
    ];
    assert_times_affect_only_their_issuer("invalid-time", &times);
}

#[test]
fn server_time_in_the_past_affects_only_its_issuer() {
    assert_times_affect_only_their_issuer("past-time", &[days_from_now(-240)]);
}

#[test]
fn server_time_in_the_future_affects_only_its_issuer() {
    assert_times_affect_only_their_issuer("future-time", &[days_from_now(240)]);
}

fn days_from_now(days: i64) -> Value {
    let now = OffsetDateTime::from_unix_timestamp(unix_time()).expect("a valid time");
    let time = now + time::Duration::days(days);
    json!(time.format(&Rfc3339).expect("the time can be formatted"))
}

fn assert_times_affect_only_their_issuer(name: &'static str, times: &[Value]) {
    let fixture = Fixture::new(name);
    fixture.set_clock_hours_ago(3);

    for time in times {
        let server_time = time.clone();
        fixture
            .interceptor
            .rewrite_responses(move |_, status, mut body| {
                body["serverTime"] = server_time.clone();
                Some((status, body))
            });

        // The request to the hostile issuer may succeed or fail, but an error must include a next
        // step.
        let earlier_requests = fixture.certificate_requests();
        let run = fixture.get_hostile_credential();
        assert!(fixture.certificate_requests() > earlier_requests, "{time}");
        assert!(
            run.ok || run.stderr.contains("next: "),
            "{time}: {}",
            run.stderr
        );
        fixture.expect_honest_works("one issuer's wrong time does not affect the other cluster");
        assert_eq!(fixture.browser_opens(), 1, "{time}");
    }

    fixture
        .interceptor
        .rewrite_responses(|_, status, body| Some((status, body)));
    fixture.get_hostile_credential().expect_ok();
    assert_eq!(
        fixture.browser_opens(),
        1,
        "access recovers without a login"
    );

    // The ID token was due for one refresh. A time in the future makes the new one look old too.
    assert!(fixture.world.idp.stats().refreshes() <= 2);
}

#[test]
fn hanging_issuer_does_not_block_other_clusters() {
    let fixture = Fixture::new("hung");
    fixture.set_clock_hours_ago(3);
    fixture
        .interceptor
        .rewrite_responses(|request_line, status, body| {
            (request_line != CERTIFICATE_REQUEST).then_some((status, body))
        });

    let mut blocked_plugin = fixture
        .alice
        .get_credential_command(&fixture.hostile)
        .stderr(fixture.alice.background_log())
        .stdout(std::process::Stdio::null())
        .spawn()
        .expect("the plugin starts");
    until("the hostile issuer has received the request", || {
        fixture.certificate_requests() == 2
    });

    fixture.expect_honest_works("the session is not locked while a command waits for an issuer");
    let status = blocked_plugin.try_wait().expect("waitpid succeeds");
    assert!(status.is_none(), "the first command is still waiting");
    assert_eq!(
        fixture.world.idp.stats().refreshes(),
        1,
        "both commands share one refresh"
    );

    // The waiting command times out by itself. The limit rules out repeated attempts, each with its
    // own 20-second request timeout.
    within(Duration::from_secs(45), "the waiting command exits", || {
        blocked_plugin.try_wait().expect("waitpid succeeds")
    });
}

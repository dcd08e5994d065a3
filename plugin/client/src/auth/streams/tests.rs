use std::cell::Cell;
use std::sync::atomic::{AtomicI64, Ordering};

use gatepass_api::gateway::{Authentication, BearerTokens};
use serde_json::{Value, json};

use super::*;
use crate::os::clock::Clock;
use crate::testing::fake_home::{FakeHome, UNREACHABLE_URL};
use crate::testing::fake_issuer::{fake_server, problem};
use crate::testing::fixtures::issuer_response;

/// The length of a round.
const STEP: i64 = 60;

/// Stands still until the test advances it.
#[derive(Default)]
struct SteppingClock {
    seconds: AtomicI64,
}

impl SteppingClock {
    /// Also advances tokio's clock, which cannot stay paused, because it would then skip ahead
    /// during TLS handshakes.
    async fn advance(&self, seconds: i64) {
        self.seconds.fetch_add(seconds, Ordering::Relaxed);
        tokio::time::pause();
        tokio::time::advance(Duration::seconds(seconds).unsigned_abs()).await;
        tokio::time::resume();
    }
}

impl Clock for SteppingClock {
    fn now(&self) -> OffsetDateTime {
        OffsetDateTime::UNIX_EPOCH + Duration::seconds(self.seconds.load(Ordering::Relaxed))
    }
}

fn response(open_requests: usize, missing_replicas: usize) -> (u16, Value) {
    (
        200,
        json!({
            "openRequests": open_requests,
            "missingReplicas": missing_replicas,
            "graceSeconds": 120,
        }),
    )
}

/// Runs the loop with tokens that last 100 s and are due after 50 s. Returns the tokens that the
/// gateway received, and the last report.
async fn run(
    responses: Vec<(u16, Value)>,
    renewal_error: impl Fn() -> Option<Error>,
) -> (Vec<Value>, Progress) {
    let (tokens, mut reports) = run_with_step(STEP, responses, renewal_error).await;
    (tokens, reports.pop().unwrap())
}

/// Like [`run`], with the clock jumping by `step` seconds after each round. Returns all reports.
async fn run_with_step(
    step: i64,
    responses: Vec<(u16, Value)>,
    renewal_error: impl Fn() -> Option<Error>,
) -> (Vec<Value>, Vec<Progress>) {
    let gateway = fake_server(responses);
    let home = FakeHome::new(&gateway.url, false);
    home.trust(|trusted| trusted.certificate_authority = Some(gateway.ca.clone()));
    let clock = SteppingClock::default();
    let context = AuthContext {
        clock: &clock,
        ..home.context()
    };

    let issued_at = Cell::new(clock.now());
    let latest = || {
        Some(Lease {
            token: Token::new(issued_at.get().unix_timestamp().to_string()),
            route: None,
            renew_at: issued_at.get() + Duration::seconds(50),
            expires: issued_at.get() + Duration::seconds(100),
        })
    };
    let renew = async || match renewal_error() {
        Some(error) => Err(error),
        None => {
            issued_at.set(clock.now());
            Ok(())
        }
    };

    let reports = RefCell::new(Vec::new());
    let round_ended = Notify::new();
    let report = |progress: &Progress| {
        reports.borrow_mut().push(progress.clone());
        round_ended.notify_one();
    };
    let advance_after_each_round = async {
        loop {
            round_ended.notified().await;
            clock.advance(step).await;
        }
    };

    // Both futures run in one task, so the clock advances only once `keep_open` is asleep.
    tokio::select! {
        () = keep_open(&context, latest, renew, report) => {}
        () = advance_after_each_round => {}
    }

    let requests = gateway.requests.try_iter();
    let tokens = requests
        .map(|request| serde_json::from_slice::<Value>(&request.body).unwrap()["token"].take());
    (tokens.collect(), reports.take())
}

#[tokio::test]
async fn does_not_renew_without_open_requests() {
    let (tokens, progress) = run(vec![response(0, 0); 4], || panic!("no request is open")).await;
    assert_eq!(tokens, ["0", "0", "0"]);
    assert_eq!(progress, Progress::default());
}

#[tokio::test]
async fn renews_until_last_request_is_closed() {
    let responses = [vec![response(1, 0); 5], vec![response(0, 0); 3]].concat();
    let (tokens, _) = run(responses, || None).await;
    assert_eq!(tokens, ["0", "0", "60", "60", "120", "120", "120"]);
}

#[tokio::test]
async fn waits_for_missing_replica_until_grace_period_ends() {
    let responses = [
        vec![response(0, 1); 4],
        vec![problem(403, "not_permitted", "")],
    ]
    .concat();
    let (tokens, progress) = run(responses, || panic!("no request is open")).await;
    assert_eq!(tokens.len(), 5);
    assert!(progress.failure.unwrap().message.contains("replicas"));
}

#[tokio::test]
async fn stops_when_login_is_needed() {
    let (tokens, progress) = run(vec![response(1, 0); 6], || {
        Some(Error::SessionEnded("disabled".into()))
    })
    .await;
    assert_eq!(tokens, ["0", "0"]);
    assert!(progress.failure.unwrap().message.contains("disabled"));
}

#[tokio::test]
async fn retries_failed_renewal() {
    let has_failed = Cell::new(false);
    let fail_once = || (!has_failed.replace(true)).then_some(Error::LoginTimeout(1));
    let responses = [vec![response(1, 0); 4], vec![response(0, 0); 2]].concat();
    let (tokens, progress) = run(responses, fail_once).await;
    assert_eq!(tokens, ["0", "0", "0", "120", "120", "120"]);
    assert_eq!(progress, Progress::default());
}

#[tokio::test]
async fn renews_after_forward_step_of_clock() {
    let responses = [vec![response(1, 0); 3], vec![response(0, 0)]].concat();
    let (tokens, _) = run_with_step(3600, responses, || None).await;
    assert_eq!(tokens, ["0", "0", "3600", "3600"]);
}

#[tokio::test]
async fn stops_after_sleeping_past_grace_period() {
    let responses = vec![response(1, 0), problem(403, "not_permitted", "")];
    let (_, mut reports) =
        run_with_step(3600, responses, || panic!("the requests are closed")).await;
    let last = reports.pop().unwrap();
    assert_eq!(last.open_requests, 0);
    assert!(last.failure.unwrap().message.contains("asleep"));
}

#[tokio::test]
async fn reports_no_open_requests_once_gateway_refuses() {
    for (status, code, is_failure) in [(403, "revoked", true), (404, "not_found", false)] {
        let responses = [vec![response(1, 0)], vec![problem(status, code, ""); 8]].concat();
        let (_, reports) = run_with_step(STEP, responses, || None).await;
        assert_eq!(
            (reports[0].open_requests, reports[1].open_requests),
            (1, 0),
            "{code}"
        );
        assert_eq!(reports[1].failure.is_some(), is_failure, "{code}");
    }
}

#[test]
fn adopts_newer_lease_only_after_own_has_expired() {
    let at = |seconds| OffsetDateTime::UNIX_EPOCH + Duration::seconds(seconds);
    let expiring_at = |seconds| Lease {
        token: Token::new("token".into()),
        route: None,
        renew_at: at(0),
        expires: at(seconds),
    };
    let held = HeldLease::default();
    assert!(held.adopt(expiring_at(100), at(0)));
    assert!(!held.adopt(expiring_at(200), at(50)), "its own is valid");
    assert!(
        !held.adopt(expiring_at(100), at(150)),
        "the other is no newer"
    );
    assert!(held.adopt(expiring_at(200), at(150)));
}

#[test]
fn presents_twice_in_each_grace_period() {
    let delay = |grace| {
        delay(
            &Progress::default(),
            Duration::seconds(grace),
            Duration::HOUR,
            Duration::HOUR,
        )
        .whole_seconds()
    };
    assert_eq!([0, 30, 120, 3600].map(delay), [5, 15, 60, 60]);
}

#[test]
fn asks_again_for_a_declined_key_only_after_a_minute() {
    let delay = |error| {
        let outcome = Err::<(), _>(IssuerError::Agent(error).into());
        delay_after_decline(&outcome, DEFAULT_GRACE)
    };

    let declined = AgentError::Refused("SHA256:key".into());
    assert_eq!(delay(declined), Some(Duration::MINUTE));
    assert_eq!(delay(AgentError::Timeout), None);
}

#[test]
fn wakes_when_renewal_is_due() {
    let delay = |due| {
        delay(
            &Progress::default(),
            DEFAULT_GRACE,
            Duration::seconds(due),
            Duration::HOUR,
        )
    };
    assert_eq!(
        [-1, 0, 2, 90].map(delay),
        [60, 60, 2, 60].map(Duration::seconds)
    );
}

#[test]
fn older_processes_wait_for_their_turn() {
    let due = OffsetDateTime::UNIX_EPOCH;
    let lease = Lease {
        token: Token::new("token".into()),
        route: None,
        renew_at: due,
        expires: due,
    };
    let waits = [0, 1, 2].map(|rank| lease.clone().after_turns(rank).renew_at - due);
    assert_eq!(waits, [0, 5, 10].map(Duration::seconds));
}

#[test]
fn held_lease_is_due_after_three_quarters_of_its_lifetime() {
    let home = FakeHome::new(UNREACHABLE_URL, false);
    let mut response = issuer_response("alice");
    response.pass = Some("token".into());
    response.server_time = "2026-01-01T00:00:00Z".into();
    response.not_after = "2026-01-01T00:08:00Z".into();
    let mut issued: Issued = serde_json::from_value(json!(response)).unwrap();
    assert!(HeldLease::default().set(&home.context(), &issued).is_none());

    let mut gateway = Authentication::new(true, BearerTokens::Always);
    gateway.requires_renewal = true;
    issued.gateway = Some(gateway);
    let lease = HeldLease::default().set(&home.context(), &issued).unwrap();

    assert_eq!(lease.expires - lease.renew_at, Duration::minutes(2));
}

//! Logouts work beside a failed API server, and are audited while etcd hangs.

use futures_util::future::join_all;
use gatepass_core::flows::logout::MAX_REVOKED_SESSIONS;
use gatepass_enforcement::kubernetes::fake::{Incident, NewConnections};
use gatepass_enforcement::testing::CapturedLog;
use gatepass_transport::server::{Connection, ConnectionHandle};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::logout::{log_out, logout_request, session_id};
use super::*;
use crate::detached::MAX_DETACHED_TASKS;

/// An etcd with this delay, in seconds, outlasts every timeout.
pub(super) const HANGS: u64 = 3600;

impl TestIssuer {
    pub(super) fn delay_etcd(&self, etcd_delay: u64) {
        self.api_server.set_incident(Incident {
            etcd_delay,
            ..Incident::default()
        });
    }

    /// Resumes Tokio's clock, and returns the audit records of one event.
    pub(super) async fn records_of(&self, event: &str) -> Vec<Value> {
        // Issuing a certificate waits for its audit record, which flushes all earlier records.
        tokio::time::resume();
        let other_user = ExchangeRequest::with_claims(json!({"sub": "other"}));
        self.exchange(&other_user).await.assert_issued();

        let mut records = self.audit_sink.records();
        records.retain(|record| record["event"] == event);
        records
    }

    async fn log_out(&self) -> StatusCode {
        let request = logout_request(ExchangeRequest::new());
        self.post_to("/v1/logout", &request).await.status
    }
}

/// Disconnects after a second without a response.
pub(super) async fn give_up(request: impl Future) {
    assert!(timeout(Duration::from_secs(1), request).await.is_err());
}

#[track_caller]
fn assert_one_with_detail(records: &[Value], expected: &str) {
    assert_eq!(records.len(), 1, "{records:?}");
    let detail = records[0]["detail"].as_str().unwrap();
    assert!(detail.contains(expected), "{detail}");
}

#[tokio::test(start_paused = true)]
async fn logouts_use_the_connections_of_the_watch_if_new_ones_do_not_work() {
    for (fault, seconds) in [(NewConnections::Hang, 4), (NewConnections::Fail, 0)] {
        let issuer = TestIssuer::new();
        issuer.api_server.set_new_connections(fault);
        let start = Instant::now();

        assert_eq!(issuer.log_out().await, StatusCode::NO_CONTENT);
        let response = issuer.send(backchannel::valid_request()).await;
        assert_eq!(response.status(), StatusCode::OK);

        assert_eq!(issuer.stored_revocations().len(), 2);
        assert_eq!(start.elapsed().as_secs(), seconds, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_logout_takes_no_longer_than_its_first_write() {
    let issuer = TestIssuer::new();
    issuer.delay_etcd(11);
    let start = Instant::now();

    assert_eq!(issuer.log_out().await, StatusCode::NO_CONTENT);

    assert_eq!(start.elapsed().as_secs(), 11);
    assert_eq!(issuer.records_of("session.ended").await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn write_that_the_api_server_denies_is_not_repeated() {
    let issuer = TestIssuer::new();
    issuer.api_server.state().denied.push("POST revocations");

    assert!(issuer.log_out().await.is_server_error());

    assert_eq!(issuer.api_server.take_requests(), ["POST revocations"]);
}

#[tokio::test(start_paused = true)]
async fn repeated_writes_use_no_further_quota() {
    let issuer = TestIssuer::new();
    let log_out = |number| log_out(&issuer, session_id("subject-1", number), NOW);
    for number in 2..MAX_REVOKED_SESSIONS {
        assert!(log_out(number).await);
    }

    // The issuer sends each write twice, and the client repeats its last logout too.
    issuer.delay_etcd(3);
    assert!(log_out(1).await);
    assert_eq!(tokio::join!(log_out(0), log_out(0)), (true, true));

    assert!(!log_out(MAX_REVOKED_SESSIONS).await);
    assert_eq!(issuer.stored_revocations().len(), MAX_REVOKED_SESSIONS);
}

#[tokio::test(start_paused = true)]
async fn logout_that_succeeds_after_its_client_has_left_is_recorded() {
    let issuer = TestIssuer::new();
    issuer.delay_etcd(20);

    give_up(issuer.log_out()).await;
    sleep(Duration::from_secs(30)).await;

    assert_eq!(issuer.app.revocations.count(), 1);
    assert_eq!(issuer.records_of("session.ended").await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn repeated_logouts_succeed_as_soon_as_the_first_attempt_does() {
    let issuer = TestIssuer::new();
    issuer.delay_etcd(8);
    let start = Instant::now();

    let attempt = || log_out(&issuer, session_id("subject-1", 0), NOW);
    let results = join_all([attempt(), attempt(), attempt()]).await;
    assert_eq!(results, [true; 3]);

    assert_eq!(start.elapsed().as_secs(), 8);
}

#[tokio::test(start_paused = true)]
async fn logouts_that_fail_after_their_client_has_left_are_recorded() {
    let issuer = TestIssuer::new();
    issuer.delay_etcd(HANGS);

    // The second logout waits for the first, and that time counts toward its timeout.
    give_up(issuer.log_out()).await;
    give_up(issuer.log_out()).await;
    sleep(Duration::from_secs(30)).await;

    assert_eq!(issuer.records_of("logout.refused").await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn backchannel_logout_is_recorded_and_does_not_hold_the_closed_connection() {
    let issuer = TestIssuer::new();
    issuer.delay_etcd(HANGS);
    let listener_slots = Arc::new(Semaphore::new(1));
    let slot = Arc::clone(&listener_slots).try_acquire_owned().ok();
    let mut request = backchannel::valid_request();
    let connection = Connection::new(None, slot, ConnectionHandle::default());
    request.extensions_mut().insert(connection);

    give_up(issuer.send(request)).await;
    assert_eq!(listener_slots.available_permits(), 1);

    sleep(Duration::from_secs(30)).await;
    let records = issuer.records_of("backchannel-logout.refused").await;
    assert_one_with_detail(&records, "may still store it");
}

#[tokio::test(start_paused = true)]
async fn only_a_limited_number_of_logouts_outlive_their_clients() {
    let issuer = TestIssuer::new();
    issuer.delay_etcd(HANGS);
    let count = MAX_DETACHED_TASKS as usize;
    let requests = (0..count + 10).map(|_| issuer.send(backchannel::valid_request()));

    give_up(join_all(requests)).await;
    assert_eq!(issuer.api_server.take_requests().len(), count + 10);

    // Each write that is still running is sent a second time.
    sleep(Duration::from_secs(2)).await;
    assert_eq!(issuer.api_server.take_requests().len(), count);
}

#[tokio::test(start_paused = true)]
async fn replica_that_stops_waits_for_a_slow_logout() {
    let issuer = TestIssuer::new();
    issuer.delay_etcd(10);
    give_up(issuer.log_out()).await;

    let deadline = Instant::now() + Duration::from_secs(30);
    issuer.app.logouts.shut_down(deadline).await;

    assert!(Instant::now() < deadline);
    assert_eq!(issuer.records_of("session.ended").await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn replica_that_stops_records_a_hung_logout_and_logs_no_error() {
    let issuer = TestIssuer::new();
    let log = CapturedLog::start();
    issuer.delay_etcd(HANGS);
    give_up(issuer.log_out()).await;

    let deadline = Instant::now() + Duration::from_secs(3);
    issuer.app.logouts.shut_down(deadline).await;
    sleep(Duration::from_millis(1)).await;

    assert!(!log.text().contains("ERROR"), "{}", log.text());
    let records = issuer.records_of("logout.refused").await;
    assert_one_with_detail(&records, "the replica stopped");
}

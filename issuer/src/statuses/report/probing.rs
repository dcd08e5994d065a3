//! Probes the authorization webhook in direct mode: regularly, and before a revocation is
//! confirmed. The result affects only statuses, the log and a metric.
//!
//! After a failed probe, a revocation's `Accepted` condition has the reason `NotAsked` until a
//! probe passes. One replica's confirmation is enough, and is never withdrawn. A replica whose
//! latest probe got a wrong response adds the condition `ProbeFailed` to a new revocation, which
//! `revoke` prints as a warning if it arrives within a second.

use std::collections::BTreeSet;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use gatepass_enforcement::revocations::RevocationObject;
use gatepass_transport::sync::lock;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::{Queue, STATUS_QUEUE_SIZE, StatusReporter};
use crate::kubernetes::webhook_probe::{self, ProbeResult, REMEDY};

/// Also the delay of the first probe, because API servers cannot reach a pod that is not ready yet.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// The number of new connections that a probe tries for each webhook entry.
const PROBE_CONNECTIONS: usize = 8;

type Observer = Box<dyn Fn(&ProbeResult) + Send + Sync>;

#[derive(Default)]
pub(super) struct Probes {
    /// Set if probes are enabled.
    observer: OnceLock<Observer>,
    latest: Mutex<Option<ProbeResult>>,
    /// The names of the revocations to confirm once a probe passes.
    unconfirmed: Mutex<BTreeSet<String>>,
}

impl Probes {
    /// Whether the revocation's status must wait for a new probe.
    pub(super) fn are_needed_for(&self, object: &RevocationObject) -> bool {
        self.observer.get().is_some() && !object.status.is_enforced()
    }

    pub(super) fn latest(&self) -> Option<ProbeResult> {
        lock(&self.latest).clone()
    }

    /// Stores a result, and logs it if the outcome has changed.
    fn record(&self, result: &ProbeResult) {
        let previous = lock(&self.latest).replace(result.clone());
        if previous.is_some_and(|previous| previous.label() == result.label()) {
            return;
        }

        match result {
            ProbeResult::Passed => tracing::info!("the API server calls the authorization webhook"),
            ProbeResult::Failed(error) => {
                tracing::warn!(%error, next = REMEDY, "revocations may have no effect");
            }
            ProbeResult::NotTested => tracing::warn!(
                next = "update the issuer's permissions: see docs/upgrades.md#upgrade-the-issuer",
                "the authorization webhook is not tested: the issuer may not create \
                 SubjectAccessReviews"
            ),
        }
    }
}

impl StatusReporter {
    /// Passes each probe's result to `observer`. Call this before the replica runs.
    pub(crate) fn enable_probes(&self, observer: impl Fn(&ProbeResult) + Send + Sync + 'static) {
        self.probes.observer.get_or_init(|| Box::new(observer));
    }

    /// Updates the status of each revocation in `queue` after a probe that began after it was read.
    pub(super) async fn probe_forever(
        &self,
        mut queue: mpsc::Receiver<(Instant, RevocationObject)>,
        delayed: &Queue,
    ) {
        if self.probes.observer.get().is_none() {
            return;
        }

        loop {
            let mut waiting = Vec::new();
            let _elapsed = timeout(
                PROBE_INTERVAL,
                queue.recv_many(&mut waiting, STATUS_QUEUE_SIZE),
            )
            .await;

            let result = self.probe(&waiting).await;
            for (read_at, mut object) in waiting {
                // Another replica may have confirmed the revocation during the probe. The warning
                // would then be lost in a conflict.
                if result.proven_failure().is_some()
                    && let Ok(current) = self.clients.slow.api.get(&object.name).await
                {
                    object = RevocationObject::new(current);
                }

                self.write_or_delay(read_at, object, delayed).await;
            }
        }
    }

    /// Probes if the status of one of these revocations depends on that.
    pub(super) async fn probe_for(&self, waiting: &[(Instant, RevocationObject)]) {
        if waiting.iter().any(|(_, it)| self.probes.are_needed_for(it)) {
            self.probe(waiting).await;
        }
    }

    async fn probe(&self, waiting: &[(Instant, RevocationObject)]) -> ProbeResult {
        let result = webhook_probe::probe(&*self.clients.connections, PROBE_CONNECTIONS).await;
        self.probes.record(&result);
        if let Some(observer) = self.probes.observer.get() {
            observer(&result);
        }

        let mut unconfirmed = lock(&self.probes.unconfirmed);
        if result == ProbeResult::Passed {
            self.mark_webhook_called();
            self.mark_outdated(std::mem::take(&mut *unconfirmed));
        } else {
            let room = STATUS_QUEUE_SIZE - unconfirmed.len();
            unconfirmed.extend(waiting.iter().take(room).map(|(_, it)| it.name.clone()));
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use gatepass_api::revocation::NOT_ASKED;
    use gatepass_api::revocation::status::{PROBE_FAILED, STREAMS_CLOSED, Status};
    use gatepass_core::timestamp::Timestamp;
    use gatepass_enforcement::kubernetes::fake::FakeApiServer;
    use serde_json::json;
    use tokio::time::sleep;

    use super::*;
    use crate::statuses::tests::Parts;

    struct Fixture {
        api_server: FakeApiServer,
        parts: Parts,
    }

    impl Fixture {
        fn start() -> Self {
            let api_server = FakeApiServer::default();
            let clock: gatepass_enforcement::clock::Clock =
                Arc::new(|| Timestamp::from_unix(1_790_000_000));
            let parts = Parts::new(&api_server.clients(&clock), clock);

            parts.statuses.enable_probes(|_| {});
            tokio::spawn(parts.run());
            Self { api_server, parts }
        }

        fn open_port(&self) {
            self.api_server.state().review_status =
                json!({"allowed": false, "denied": true, "reason": "Gatepass: forged"});
        }

        fn close_port(&self) {
            self.api_server.state().review_status =
                json!({"allowed": false, "evaluationError": "refused"});
        }

        async fn revoke(&self, name: &str) -> Status {
            let object = json!({"metadata": {"name": name}, "spec": {"target": {"user": "bob"}}});
            self.api_server.state().insert(name, object);
            self.status(name).await
        }

        async fn status(&self, name: &str) -> Status {
            self.parts.statuses.settled_status(name).await.unwrap()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_revocation_gets_a_new_probe() {
        let fixture = Fixture::start();
        fixture.open_port();
        assert!(fixture.revoke("first").await.is_enforced());

        fixture.close_port();
        // A blocked user's attempt to log in must not get the previous result written either.
        fixture.parts.statuses.mark_outdated(["second".to_owned()]);
        assert_eq!(fixture.revoke("second").await.reason(), NOT_ASKED);
        assert_eq!(fixture.parts.statuses.revocations.count(), 2);

        fixture.open_port();
        assert!(fixture.revoke("third").await.is_enforced());
    }

    #[tokio::test(start_paused = true)]
    async fn regular_probe_confirms_earlier_revocations() {
        let fixture = Fixture::start();
        fixture.close_port();
        assert_eq!(fixture.revoke("early").await.reason(), NOT_ASKED);

        fixture.open_port();
        sleep(PROBE_INTERVAL).await;
        assert!(fixture.status("early").await.is_enforced());
    }

    #[tokio::test(start_paused = true)]
    async fn warns_if_another_replica_confirms_during_a_failing_probe() {
        let fixture = Fixture::start();
        fixture.close_port();
        let gate = Arc::clone(&fixture.api_server.state().create_gate);
        let slow_probe = gate.lock().await;

        let mut object = json!({"metadata": {"name": "r"}, "spec": {"target": {"user": "bob"}}});
        fixture.api_server.state().insert("r", object.clone());
        sleep(Duration::from_secs(1)).await;
        object["status"] =
            json!({"conditions": [{"type": "Accepted", "status": "True", "reason": "Checked"}]});
        fixture.api_server.state().insert("r", object);
        sleep(Duration::from_secs(1)).await;
        drop(slow_probe);

        let status = fixture.status("r").await;
        assert!(status.is_enforced());
        assert!(status.condition(PROBE_FAILED).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn failed_review_confirms_nothing() {
        let fixture = Fixture::start();
        fixture.parts.statuses.mark_webhook_called();
        fixture
            .api_server
            .state()
            .failures
            .insert("subjectaccessreviews", 500);
        assert_eq!(fixture.revoke("first").await.reason(), NOT_ASKED);
    }

    #[tokio::test(start_paused = true)]
    async fn older_role_relies_on_earlier_calls() {
        let fixture = Fixture::start();
        fixture
            .api_server
            .state()
            .failures
            .insert("subjectaccessreviews", 403);
        assert_eq!(fixture.revoke("first").await.reason(), NOT_ASKED);

        fixture.parts.statuses.mark_webhook_called();
        let status = fixture.revoke("second").await;
        assert!(status.is_enforced());
        assert!(
            status
                .condition(STREAMS_CLOSED)
                .unwrap()
                .message
                .contains("not tested")
        );
    }

    #[tokio::test(start_paused = true)]
    async fn restored_revocation_is_confirmed_only_by_a_probe() {
        let fixture = Fixture::start();
        fixture.parts.statuses.mark_webhook_called();
        fixture.close_port();
        let spec = json!({"target": {"user": "bob"}, "loggedInBefore": "2026-01-01T00:00:00Z"});
        let object = json!({"metadata": {"name": "old"}, "spec": spec});
        fixture.api_server.state().insert("old", object);
        assert_eq!(fixture.status("old").await.reason(), NOT_ASKED);

        fixture.open_port();
        sleep(PROBE_INTERVAL).await;
        assert!(fixture.status("old").await.is_enforced());
    }
}

//! These tests go through the replica, so that they also cover its calls to the change log.

use std::sync::atomic::{AtomicI64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use gatepass_api::revocation::Target;
use gatepass_enforcement::audit::AuditLog;
use gatepass_enforcement::kubernetes::fake::FakeApiServer;
use gatepass_enforcement::revocations::{RevocationRecorder, Writer};
use gatepass_enforcement::testing::MemorySink;
use serde_json::{Value, json};
use tokio::task::AbortHandle;

use super::*;
use crate::routes::tests::NOW;
use crate::statuses::tests::Parts;

const SESSION: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaa-bbbbbbbbbbbbbbbbbbbbbbbbbb";
/// Long enough for the replica to reconnect, list and write statuses.
const SETTLE_TIME: Duration = Duration::from_secs(20);

struct Replica {
    parts: Parts,
    /// This replica's link to the API server.
    link: FakeApiServer,
    time: Arc<AtomicI64>,
    watch: AbortHandle,
    recorder: Arc<RevocationRecorder>,
    sink: MemorySink,
    writer: JoinHandle<()>,
}

impl Replica {
    async fn start(api_server: &FakeApiServer) -> Self {
        let time = Arc::new(AtomicI64::new(NOW.to_unix()));
        let now = Arc::clone(&time);
        let clock: Clock = Arc::new(move || Timestamp::from_unix(now.load(Ordering::Relaxed)));
        let link = api_server.new_link();
        let parts = Parts::new(&link.clients(&clock), clock);
        parts.statuses.mark_enforced();

        let sink = MemorySink::default();
        let (audit, writer) = AuditLog::start(sink.clone()).unwrap();
        let recorder = parts.view.record_changes(audit, "cluster".into());
        let watch = tokio::spawn(parts.run()).abort_handle();
        settle().await;

        Self {
            parts,
            link,
            time,
            watch,
            recorder,
            sink,
            writer,
        }
    }

    /// Makes changes that the replica sees only in a list.
    async fn miss(&self, change: impl FnOnce()) {
        self.link.set_cut_off(true);
        settle().await;
        change();
        self.link.set_cut_off(false);
        settle().await;
    }

    /// Stops the replica. Its view still exists then, and must not keep the audit log open.
    fn records(self) -> Vec<Value> {
        self.watch.abort();
        drop(self.recorder);
        self.writer.join().unwrap();
        self.sink.records()
    }

    /// The event, name and target of each record.
    fn changes(self) -> Vec<String> {
        let describe = |record: Value| {
            let revocation = &record["revocation"];
            let target: Target = serde_json::from_value(revocation["target"].clone()).unwrap();
            let text = format!("{} {}", record["event"], revocation["name"]);
            format!("{} {}", text.replace('"', ""), target.value())
        };
        self.records().into_iter().map(describe).collect()
    }
}

async fn settle() {
    tokio::time::sleep(SETTLE_TIME).await;
}

/// Creates a revocation, or changes its `spec` as the API server does.
fn apply(api_server: &FakeApiServer, name: &str, spec: Value) {
    let mut state = api_server.state();
    let old = state.objects.get(name).cloned();
    let mut object = old.unwrap_or_else(|| json!({"metadata": {"name": name, "generation": 0}}));
    let generation = object["metadata"]["generation"].as_i64().unwrap();
    object["metadata"]["generation"] = (generation + 1).into();
    object["spec"] = spec;
    state.insert(name, object);
}

fn block(user: &str) -> Value {
    json!({"target": {"user": user}, "blockIssuance": true})
}

fn block_until(user: &str, seconds: i64) -> Value {
    let mut spec = block(user);
    spec["expiresAt"] = NOW.add_seconds(seconds).to_rfc3339().into();
    spec
}

fn logout_until(seconds: i64) -> Value {
    json!({"target": {"session": SESSION}, "expiresAt": NOW.add_seconds(seconds).to_rfc3339()})
}

#[tokio::test(start_paused = true)]
async fn records_the_escaped_terms_when_applied_and_when_removed() {
    let api_server = FakeApiServer::default();
    let replica = Replica::start(&api_server).await;
    let mut spec = block_until("leaver\u{202e}", 60);
    spec["reason"] = "HR-1\n".into();

    apply(&api_server, "a", spec);
    settle().await;
    api_server.state().delete("a");
    settle().await;

    let expected = json!({
        "name": "a", "target": {"user": r"leaver\u{202e}"}, "reason": r"HR-1\u{a}",
        "blockIssuance": true, "loggedInBefore": "2026-09-21T14:13:20Z",
        "expiresAt": "2026-09-21T14:14:20Z",
    });
    let records = replica.records().into_iter();
    let records = records.map(|record| json!([record["event"], record["revocation"]]));
    assert_eq!(
        records.collect::<Vec<_>>(),
        [
            json!(["revocation.applied", expected]),
            json!(["revocation.removed", expected])
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn records_each_difference_that_a_list_shows() {
    let api_server = FakeApiServer::default();
    let replica = Replica::start(&api_server).await;
    for name in ["deleted", "edited", "reused", "unchanged"] {
        apply(&api_server, name, block("alice"));
    }
    settle().await;
    // This one writes the statuses, which must not hide the changes from the first.
    let _other = Replica::start(&api_server).await;

    replica.link.set_cut_off(true);
    settle().await;
    api_server.state().delete("deleted");
    apply(&api_server, "edited", block_until("alice", 60));
    apply(&api_server, "new", block("carol"));
    api_server.state().delete("reused");
    apply(&api_server, "reused", block("bob"));
    replica.miss(|| {}).await;

    assert_eq!(
        replica.changes()[4..],
        [
            "revocation.applied edited alice",
            "revocation.applied new carol",
            "revocation.removed reused alice",
            "revocation.applied reused bob",
            "revocation.removed deleted alice",
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn records_at_startup_only_what_no_status_confirms() {
    let api_server = FakeApiServer::default();
    apply(&api_server, "confirmed", block("alice"));
    apply(&api_server, "edited", block("bob"));
    assert_eq!(Replica::start(&api_server).await.changes().len(), 2);

    apply(&api_server, "edited", block_until("bob", 60));
    apply(&api_server, "new", block("carol"));

    assert_eq!(
        Replica::start(&api_server).await.changes(),
        [
            "revocation.applied edited bob",
            "revocation.applied new carol"
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn records_an_edit_that_ends_a_revocation_but_not_an_expiry() {
    let api_server = FakeApiServer::default();
    for name in ["backdated", "expired", "invalid"] {
        apply(&api_server, name, block_until("alice", 60));
    }
    let replica = Replica::start(&api_server).await;

    apply(&api_server, "backdated", block_until("alice", -1));
    let mut invalid = block("alice");
    invalid["expiresAt"] = "never".into();
    apply(&api_server, "invalid", invalid);
    settle().await;
    replica.time.fetch_add(60, Ordering::Relaxed);
    api_server.state().delete("expired");
    settle().await;

    assert_eq!(
        replica.changes()[3..],
        [
            "revocation.removed backdated alice",
            "revocation.removed invalid alice"
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn records_a_logout_only_if_it_is_shortened_or_removed() {
    let api_server = FakeApiServer::default();
    let replica = Replica::start(&api_server).await;
    let name = format!("logout-{SESSION}");

    for seconds in [60, 90, 30] {
        apply(&api_server, &name, logout_until(seconds));
    }
    api_server.state().delete(&name);
    apply(&api_server, "logout-by-name-only", logout_until(60));
    settle().await;

    assert_eq!(
        replica.changes(),
        [
            format!("revocation.applied {name} {SESSION}"),
            format!("revocation.removed {name} {SESSION}"),
            format!("revocation.applied logout-by-name-only {SESSION}"),
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn records_a_block_that_has_the_name_of_a_logout() {
    let api_server = FakeApiServer::default();
    let replica = Replica::start(&api_server).await;
    let name = format!("logout-{SESSION}");
    let mut spec = logout_until(60);
    spec["blockIssuance"] = true.into();

    apply(&api_server, &name, spec);
    settle().await;

    assert_eq!(
        replica.changes(),
        [format!("revocation.applied {name} {SESSION}")]
    );
}

#[tokio::test(start_paused = true)]
async fn records_the_removal_of_an_own_write_that_no_watch_delivered() {
    let api_server = FakeApiServer::default();
    let replica = Replica::start(&api_server).await;
    let name = format!("logout-{SESSION}");
    let spec = serde_json::from_value(logout_until(60)).unwrap();
    replica.link.set_cut_off(true);
    settle().await;

    // The link works only for the write.
    replica.link.set_cut_off(false);
    Writer::new(Arc::clone(&replica.parts.view))
        .put(&name, &spec)
        .await
        .unwrap();
    replica
        .miss(|| drop(api_server.state().delete(&name)))
        .await;

    assert_eq!(
        replica.changes(),
        [format!("revocation.removed {name} {SESSION}")]
    );
}

//! The statuses, with a running view.

mod change_log;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use gatepass_api::revocation::KIND;
use gatepass_core::policy::revocation::{Mode, RevocationCache};
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::clock::Clock;
use gatepass_enforcement::kubernetes::clients::Clients;
use gatepass_enforcement::kubernetes::fake::{FakeApiServer, Incident};
use gatepass_enforcement::kubernetes::resource::ResourceClient;
use gatepass_enforcement::revocations::{STATUS_QUEUE_SIZE, View};
use serde_json::{Value, json};

use super::*;
use crate::accounts::Accounts;

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);

/// A replica's view and its reporter.
pub(super) struct Parts {
    pub(super) view: Arc<View>,
    pub(super) statuses: Arc<StatusReporter>,
}

impl Parts {
    pub(super) fn new(clients: &Clients, clock: Clock) -> Self {
        let (revocations, cache) = RevocationCache::new(Mode::BestEffort);
        let accounts = Arc::new(Accounts::new(Vec::new, Arc::clone(&clock)));
        Self {
            view: Arc::new(View::new(clients, cache.into(), Arc::clone(&clock))),
            statuses: Arc::new(StatusReporter::new(clients, revocations, accounts, clock)),
        }
    }

    pub(super) fn run(&self) -> impl Future<Output = ()> + use<> {
        Arc::clone(&self.statuses).run(Arc::clone(&self.view))
    }
}

/// A replica backed by the fake API server, with a manual clock.
struct Fixture {
    api_server: FakeApiServer,
    parts: Parts,
    time: Arc<AtomicI64>,
}

impl Fixture {
    fn new() -> Self {
        Self::with_clients(|_, _| {})
    }

    fn with_clients(change: impl FnOnce(&FakeApiServer, &mut Clients)) -> Self {
        let api_server = FakeApiServer::default();
        let time = Arc::new(AtomicI64::new(NOW.to_unix()));
        let now = Arc::clone(&time);
        let clock: Clock = Arc::new(move || Timestamp::from_unix(now.load(Ordering::SeqCst)));

        let mut clients = api_server.clients(&clock);
        change(&api_server, &mut clients);
        Self {
            api_server,
            parts: Parts::new(&clients, clock),
            time,
        }
    }

    /// Advances both Tokio's clock and the replica's clock.
    async fn advance_clocks(&self, seconds: i64) {
        for _ in 0..seconds {
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.time.fetch_add(1, Ordering::SeqCst);
        }
    }

    async fn running() -> Self {
        let fixture = Self::new();
        tokio::spawn(fixture.parts.run());
        fixture.advance_clocks(5).await;
        fixture
    }

    fn insert(&self, name: &str, spec: Value) {
        let object = json!({"metadata": {"name": name}, "spec": spec});
        self.api_server.state().insert(name, object);
    }

    fn has_status(&self, name: &str) -> bool {
        self.api_server.state().objects[name]["status"].is_object()
    }
}

fn slow_etcd(etcd_delay: u64) -> Incident {
    Incident {
        etcd_delay,
        ..Incident::default()
    }
}

fn block_of(user: &str) -> Value {
    json!({"target": {"user": user}, "blockIssuance": true})
}

#[tokio::test(start_paused = true)]
async fn status_is_written_although_new_connections_fail() {
    let fixture = Fixture::with_clients(|api_server, clients| {
        let new_connections = api_server.new_link();
        new_connections.set_cut_off(true);
        clients.slow = ResourceClient::gatepass(new_connections.client(), KIND);
    });
    fixture.insert("bob", block_of("bob"));

    tokio::spawn(fixture.parts.run());
    fixture.advance_clocks(5).await;

    assert!(fixture.has_status("bob"));
}

#[tokio::test(start_paused = true)]
async fn draining_replica_writes_no_status() {
    let fixture = Fixture::running().await;
    fixture.parts.statuses.mark_draining();

    fixture.insert("bob", block_of("bob"));
    fixture.advance_clocks(30).await;

    assert!(!fixture.has_status("bob"));
}

#[tokio::test(start_paused = true)]
async fn slow_list_repeats_a_status_that_could_not_be_written() {
    let fixture = Fixture::running().await;
    fixture.api_server.state().failures.insert("bob", 500);
    fixture.insert("bob", block_of("bob"));
    fixture.advance_clocks(5).await;
    assert!(!fixture.has_status("bob"));

    fixture.api_server.state().failures.clear();
    fixture.api_server.set_incident(slow_etcd(6));
    fixture.advance_clocks(30).await;

    assert!(fixture.has_status("bob"));
}

#[tokio::test(start_paused = true)]
async fn slow_lists_do_not_delay_the_next_status() {
    let fixture = Fixture::running().await;
    fixture.api_server.set_incident(slow_etcd(4));
    let names: Vec<_> = (0..8).map(|number| format!("left-{number}")).collect();
    for name in &names {
        fixture.insert(name, block_of(name));
    }
    fixture.advance_clocks(50).await;
    assert!(names.iter().all(|name| fixture.has_status(name)));

    fixture.insert("bob", block_of("bob"));
    fixture.advance_clocks(15).await;

    assert!(fixture.has_status("bob"));
}

#[tokio::test(start_paused = true)]
async fn status_is_written_again_after_a_restore() {
    // With `etcdutl snapshot restore --bump-revision`, etcd's version does not go backwards.
    for revision_bump in [0, 1000] {
        let fixture = Fixture::running().await;
        fixture.insert("bob", block_of("bob"));
        let backup = fixture.api_server.state().objects.clone();
        let backup_version = fixture.api_server.state().version;
        fixture.advance_clocks(5).await;
        assert!(fixture.has_status("bob"));

        fixture.api_server.set_cut_off(true);
        fixture.advance_clocks(5).await;
        *fixture.api_server.state() = Default::default();
        fixture.api_server.state().objects = backup;
        fixture.api_server.state().version = backup_version + revision_bump;
        assert!(!fixture.has_status("bob"));

        fixture.api_server.set_cut_off(false);
        fixture.advance_clocks(10).await;

        assert!(fixture.has_status("bob"), "bumped by {revision_bump}");
    }
}

#[tokio::test(start_paused = true)]
async fn revocation_that_reuses_a_version_after_a_restore_gets_a_status() {
    let fixture = Fixture::running().await;
    fixture.insert("bob", block_of("bob"));
    fixture.advance_clocks(5).await;
    *fixture.api_server.state() = Default::default();
    fixture.advance_clocks(10).await;

    fixture.insert("bob", block_of("bob"));
    fixture.advance_clocks(5).await;

    assert!(fixture.has_status("bob"));
}

#[tokio::test(start_paused = true)]
async fn restored_blocks_all_get_a_status_and_do_not_delay_a_new_one() {
    let fixture = Fixture::new();
    fixture.parts.statuses.mark_enforced();
    let names = Vec::from_iter((0..STATUS_QUEUE_SIZE + 50).map(|number| format!("left-{number}")));
    for name in &names {
        let mut spec = block_of(name);
        spec["loggedInBefore"] = "2025-01-01T00:00:00Z".into();
        fixture.insert(name, spec);
    }
    fixture.api_server.set_incident(slow_etcd(1));
    tokio::spawn(fixture.parts.run());
    fixture.advance_clocks(10).await;

    fixture.insert("urgent", block_of("bob"));
    fixture.advance_clocks(5).await;
    assert!(fixture.has_status("urgent"));

    fixture.api_server.set_incident(Incident::default());
    fixture.advance_clocks(20).await;
    assert!(names.iter().all(|name| fixture.has_status(name)));
}

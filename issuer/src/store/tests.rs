//! The statuses and the sweep, with a running view.

mod change_log;

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use gatepass_api::revocation::KIND;
use gatepass_core::policy::revocation::Mode;
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::kubernetes::fake::{FakeApiServer, Incident};
use gatepass_enforcement::kubernetes::resource::ResourceClient;
use serde_json::{Value, json};

use super::sweep::SweepError;
use super::*;

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);
const ID: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaa";

/// A store backed by the fake API server, with a manual clock.
struct Fixture {
    api_server: FakeApiServer,
    store: Arc<Store>,
    time: Arc<AtomicI64>,
}

impl Fixture {
    fn new() -> Self {
        Self::with_clients(|_, _| {})
    }

    fn with_clients(change: impl FnOnce(&FakeApiServer, &mut Clients)) -> Self {
        let api_server = FakeApiServer::default();
        let (_, cache) = RevocationCache::new(Mode::BestEffort);
        let time = Arc::new(AtomicI64::new(NOW.to_unix()));
        let now = Arc::clone(&time);
        let clock: Clock = Arc::new(move || Timestamp::from_unix(now.load(Ordering::SeqCst)));

        let mut clients = api_server.clients(&clock);
        change(&api_server, &mut clients);
        Self {
            api_server,
            store: Arc::new(Store::new(&clients, cache.into(), clock)),
            time,
        }
    }

    /// Advances both Tokio's clock and the store's clock.
    async fn advance_clocks(&self, seconds: i64) {
        for _ in 0..seconds {
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.time.fetch_add(1, Ordering::SeqCst);
        }
    }

    async fn running() -> Self {
        let fixture = Self::new();
        tokio::spawn(Arc::clone(&fixture.store).watch_forever());
        fixture.advance_clocks(5).await;
        fixture
    }

    /// Runs the store just long enough for it to list the revocations.
    async fn list_once(&self) {
        let running = Arc::clone(&self.store).watch_forever();
        let _never_returns = tokio::time::timeout(Duration::from_secs(1), running).await;
    }

    fn insert(&self, name: &str, spec: Value) {
        let object = json!({"metadata": {"name": name}, "spec": spec});
        self.api_server.state().insert(name, object);
    }

    fn stored_names(&self) -> Vec<String> {
        self.api_server.state().objects.keys().cloned().collect()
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

    tokio::spawn(Arc::clone(&fixture.store).watch_forever());
    fixture.advance_clocks(5).await;

    assert!(fixture.has_status("bob"));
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
async fn sweep_deletes_only_expired_unchanged_objects() {
    let fixture = Fixture::new();
    let (soon, session) = ("2026-09-21T14:14:20Z", format!("{ID}-{ID}"));
    for (name, spec) in [
        (
            "expiring",
            json!({"target": {"user": "a"}, "expiresAt": soon}),
        ),
        (
            "extended",
            json!({"target": {"user": "b"}, "expiresAt": soon}),
        ),
        (
            "later",
            json!({"target": {"user": "c"}, "expiresAt": "2026-09-22T14:14:20Z"}),
        ),
        ("never", json!({"target": {"user": "d"}})),
        ("session", json!({"target": {"session": session}})),
        (
            "ignored",
            json!({"target": {"user": "system:x"}, "expiresAt": soon}),
        ),
    ] {
        fixture.insert(name, spec);
    }

    fixture.list_once().await;
    let sweep_at = async |seconds: i64| {
        fixture
            .time
            .store(NOW.add_seconds(seconds).to_unix(), Ordering::SeqCst);
        fixture.store.sweep().await.unwrap();
    };
    fixture.api_server.take_requests();

    sweep_at(59).await;
    assert_eq!(
        fixture.api_server.take_requests(),
        ["GET version"],
        "nothing has expired"
    );

    // Two revocations change: one before the sweep reads it, and one after.
    fixture.insert("extended", json!({"target": {"user": "b"}}));
    fixture.api_server.state().conflicts = 1;
    sweep_at(60).await;
    assert_eq!(
        fixture.stored_names(),
        [
            "expiring", "extended", "ignored", "later", "never", "session"
        ]
    );

    sweep_at(60).await;
    assert_eq!(
        fixture.stored_names(),
        ["extended", "ignored", "later", "never", "session"]
    );

    // A session revocation without `expiresAt` expires after the maximum session lifetime.
    sweep_at(30 * 24 * 3600).await;
    assert_eq!(fixture.stored_names(), ["extended", "ignored", "never"]);
}

#[tokio::test(start_paused = true)]
async fn sweep_requires_agreeing_clocks() {
    let fixture = Fixture::new();
    fixture.insert(
        "r",
        json!({"target": {"user": "a"}, "expiresAt": "2026-09-21T14:14:20Z"}),
    );
    fixture.list_once().await;
    const SKEW: i64 = 13 * 3600;
    // Either the replica's clock or the API server's is ahead.
    for (time, clock_skew) in [(NOW.add_seconds(SKEW), SKEW), (NOW, -SKEW)] {
        fixture.time.store(time.to_unix(), Ordering::SeqCst);
        fixture.api_server.state().clock_skew = clock_skew;
        let error = fixture.store.sweep().await.unwrap_err();
        assert!(
            matches!(error, SweepError::ClockSkew(skew) if skew == clock_skew),
            "{error}"
        );
        assert_eq!(fixture.stored_names(), ["r"]);
    }
    fixture
        .time
        .store(NOW.add_seconds(SKEW).to_unix(), Ordering::SeqCst);
    fixture.api_server.state().clock = None;
    let error = fixture.store.sweep().await.unwrap_err();
    assert!(matches!(error, SweepError::MissingDate), "{error}");
    assert_eq!(fixture.stored_names(), ["r"]);
}

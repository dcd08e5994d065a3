mod blocks;
mod connections;
mod incidents;
mod odd_objects;
mod sweep;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use gatepass_api::revocation::{KIND, RevocationSpec, Target};
use gatepass_core::policy::revocation::{MAX_VIEW_AGE, Mode, RevocationCache, ValidRevocation};
use gatepass_core::timestamp::Timestamp;
use gatepass_transport::api_server;
use kube::api::ListParams;
use serde_json::{Value, json};

use super::RevocationObject;
use super::failure::remedy;
use super::view::LARGE_LIST;
use super::*;
use crate::clock::Clock;
use crate::kubernetes::clients::{Clients, READ_TIMEOUT};
use crate::kubernetes::failure::error_message;
use crate::kubernetes::fake::FakeApiServer;
use crate::kubernetes::object::Object;
use crate::kubernetes::resource::{ResourceClient, WatchChange};

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);

fn revocation_object(spec: serde_json::Value) -> RevocationObject {
    let object = json!({
        "apiVersion": "gatepass.dev/v1alpha1", "kind": "Revocation",
        "metadata": {
            "name": "a", "uid": "u", "resourceVersion": "7", "generation": 2,
            "creationTimestamp": "2026-09-21T14:13:20Z",
        },
        "spec": spec,
    });
    RevocationObject::new(serde_json::from_value(object).unwrap())
}

#[test]
fn defaults_cutoff_to_creation_time() {
    let without_cutoff = revocation_object(json!({"target": {"user": "alice"}}));
    assert_eq!(without_cutoff.validate().unwrap().logged_in_before(), NOW);
    let with_cutoff = revocation_object(
        json!({"target": {"user": "alice"}, "loggedInBefore": "2026-09-21T14:13:19Z"}),
    );
    assert_eq!(
        with_cutoff.validate().unwrap().logged_in_before(),
        NOW.add_seconds(-1)
    );
}

/// A view and a writer backed by the fake API server, with their revocation cache and a manual
/// clock.
struct Fixture {
    api_server: FakeApiServer,
    view: Arc<View>,
    writer: Writer,
    revocations: Arc<RevocationCache>,
    time: Arc<AtomicI64>,
}

impl Fixture {
    fn new() -> Self {
        Self::with_clients(|_, _| {})
    }

    fn with_clients(change: impl FnOnce(&FakeApiServer, &mut Clients)) -> Self {
        let api_server = FakeApiServer::default();
        let (revocations, cache) = RevocationCache::new(Mode::BestEffort);
        let time = Arc::new(AtomicI64::new(NOW.to_unix()));
        let now = Arc::clone(&time);
        let clock: Clock = Arc::new(move || Timestamp::from_unix(now.load(Ordering::SeqCst)));

        let mut clients = api_server.clients(&clock);
        change(&api_server, &mut clients);
        let view = Arc::new(View::new(&clients, cache.into(), clock));
        Self {
            api_server,
            writer: Writer::new(Arc::clone(&view)),
            view,
            revocations,
            time,
        }
    }

    /// Runs the view's two tasks. Nothing writes statuses.
    fn follow_forever(&self) -> impl Future<Output = ()> + use<> {
        let view = Arc::clone(&self.view);
        async move {
            let queue = StatusQueue::new(|_| true, |_| true);
            tokio::join!(view.follow_forever(&queue), view.run_slow_checks(&queue));
        }
    }

    fn now(&self) -> Timestamp {
        Timestamp::from_unix(self.time.load(Ordering::SeqCst))
    }

    /// Advances both Tokio's clock and the store's clock.
    async fn advance_clocks(&self, seconds: i64) {
        for _ in 0..seconds {
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.time.fetch_add(1, Ordering::SeqCst);
        }
    }

    fn cache_age(&self) -> Option<u64> {
        self.revocations.age(self.now()).map(|age| age.as_secs())
    }

    fn insert(&self, name: &str, spec: Value) {
        let object = json!({"metadata": {"name": name}, "spec": spec});
        self.api_server.state().insert(name, object);
    }
}

#[tokio::test(start_paused = true)]
async fn watch_applies_changes() {
    let fixture = Fixture::new();
    fixture.insert("before", json!({"target": {"user": "a"}}));
    let watch_task = tokio::spawn(fixture.follow_forever());
    fixture.advance_clocks(1).await;
    assert_eq!(fixture.revocations.count(), 1);
    fixture.insert("after", json!({"target": {"user": "b"}}));
    fixture.advance_clocks(3).await;
    assert_eq!(fixture.revocations.count(), 2);
    fixture.api_server.state().delete("before");
    fixture.advance_clocks(3).await;
    assert_eq!(fixture.revocations.count(), 1);
    watch_task.abort();
}

#[tokio::test(start_paused = true)]
async fn cache_stays_fresh_without_events() {
    let fixture = Fixture::new();
    assert_eq!(fixture.cache_age(), None);
    let watch_task = tokio::spawn(fixture.follow_forever());
    for (slow, max_age) in [(false, 5), (true, MAX_VIEW_AGE.as_secs())] {
        fixture.api_server.state().slow = slow;
        for _ in 0..30 {
            fixture.advance_clocks(1).await;
            assert!(
                fixture.cache_age().unwrap() <= max_age,
                "{:?}",
                fixture.cache_age()
            );
        }
    }
    watch_task.abort();
}

#[tokio::test(start_paused = true)]
async fn reconnects_after_a_failed_read_or_watch() {
    for fails_watches in [false, true] {
        let fixture = Fixture::new();
        tokio::spawn(fixture.follow_forever());
        fixture.advance_clocks(10).await;
        assert_eq!(fixture.api_server.state().reconnects, 0);

        fixture.api_server.state().interrupts_watches = fails_watches;
        fixture.api_server.state().broken = !fails_watches;
        fixture.advance_clocks(5).await;
        assert!(fixture.api_server.state().reconnects > 0);
    }
}

#[tokio::test(start_paused = true)]
async fn cache_goes_stale_without_etcd() {
    let fixture = Fixture::new();
    fixture.insert("r", json!({"target": {"user": "a"}}));
    let watch_task = tokio::spawn(fixture.follow_forever());
    fixture.advance_clocks(10).await;
    fixture.api_server.state().broken = true;
    fixture.advance_clocks(60).await;
    assert!(
        fixture.cache_age().unwrap() >= 59,
        "{:?}",
        fixture.cache_age()
    );
    assert_eq!(fixture.revocations.count(), 1, "known revocations are kept");
    fixture.api_server.state().broken = false;
    fixture.advance_clocks(5).await;
    assert!(
        fixture.cache_age().unwrap() <= 5,
        "{:?}",
        fixture.cache_age()
    );
    watch_task.abort();
}

#[tokio::test(start_paused = true)]
async fn relists_after_interrupted_watch() {
    let fixture = Fixture::new();
    for number in 0..=LARGE_LIST {
        fixture.insert(&number.to_string(), json!({"target": {"user": "a"}}));
    }
    let watch_task = tokio::spawn(fixture.follow_forever());
    fixture.advance_clocks(10).await;

    let take_list_count = |fixture: &Fixture| {
        let requests = fixture.api_server.take_requests();
        requests
            .iter()
            .filter(|request| *request == "GET revocations")
            .count()
    };
    take_list_count(&fixture);

    fixture.api_server.state().interrupts_watches = true;
    fixture.advance_clocks(30).await;
    // Each round has two lists: the consistent read during the watch, and the relist after the
    // failure. A list this large is followed by the long retry delay.
    let list_count = take_list_count(&fixture);
    assert!((9..=17).contains(&list_count), "{list_count}");

    {
        let mut state = fixture.api_server.state();
        state.broken = true;
        state.interrupts_watches = true;
    }
    fixture.advance_clocks(30).await;
    assert!(
        fixture.cache_age().unwrap() >= 28,
        "{:?}",
        fixture.cache_age()
    );
    let cause = fixture.revocations.disconnect_reason(fixture.now());
    assert_eq!(cause, Some("the API server refuses to list revocations"));
    watch_task.abort();
}

#[tokio::test(start_paused = true)]
async fn recovers_from_outage_within_two_seconds() {
    for outage_seconds in 10..15 {
        let fixture = Fixture::new();
        let watch_task = tokio::spawn(fixture.follow_forever());
        fixture.advance_clocks(5).await;
        let set_outage = |is_down| {
            let mut state = fixture.api_server.state();
            (state.broken, state.interrupts_watches) = (is_down, is_down);
        };
        set_outage(true);
        fixture.advance_clocks(outage_seconds).await;
        set_outage(false);
        fixture.advance_clocks(2).await;
        assert!(
            fixture.cache_age().unwrap() <= 2,
            "{outage_seconds}: {:?}",
            fixture.cache_age()
        );
        watch_task.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn sees_revocations_while_watches_are_rejected() {
    let fixture = Fixture::new();
    fixture.api_server.state().initializing = true;
    let watch_task = tokio::spawn(fixture.follow_forever());
    for count in 1..20 {
        fixture.insert(&count.to_string(), json!({"target": {"user": "a"}}));
        fixture.advance_clocks(2).await;
        assert_eq!(fixture.revocations.count(), count);
    }
    watch_task.abort();
}

#[tokio::test(start_paused = true)]
async fn logs_only_persistent_errors() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_writer(Arc::new(log.reopen().unwrap()));
    // Register a second dispatcher. With only one, tracing caches a log statement as disabled if
    // another test's thread reaches it first.
    let _second_dispatcher = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let _logging = tracing::subscriber::set_default(subscriber.finish());
    let error_count = || {
        let log = std::fs::read_to_string(log.path()).unwrap();
        log.lines().filter(|line| line.contains("ERROR")).count()
    };
    let fixture = Fixture::new();
    fixture.api_server.state().initializing = true;
    let watch_task = tokio::spawn(fixture.follow_forever());
    fixture.advance_clocks(4).await;
    fixture.api_server.state().initializing = false;
    fixture.advance_clocks(5).await;
    assert!(fixture.cache_age().is_some());
    assert_eq!(error_count(), 0);
    fixture.api_server.state().initializing = true;
    fixture.advance_clocks(30).await;
    assert_eq!(error_count(), 1);
    watch_task.abort();
}

#[tokio::test(start_paused = true)]
async fn relists_after_etcd_restore() {
    let fixture = Fixture::new();
    for name in ["a", "b", "c"] {
        fixture.insert(name, json!({"target": {"user": name}}));
    }
    let watch_task = tokio::spawn(fixture.follow_forever());
    fixture.advance_clocks(5).await;
    assert_eq!(fixture.revocations.count(), 3);
    *fixture.api_server.state() = Default::default();
    fixture.insert("a", json!({"target": {"user": "a"}}));
    fixture.advance_clocks(8).await;
    assert_eq!(fixture.revocations.count(), 1);
    watch_task.abort();
}

#[tokio::test(start_paused = true)]
async fn counts_invalid_revocations() {
    let fixture = Fixture::new();
    fixture.insert("reserved", json!({"target": {"user": "system:a"}}));
    let watch_task = tokio::spawn(fixture.follow_forever());
    fixture.advance_clocks(1).await;
    assert_eq!(
        (
            fixture.revocations.invalid_count(),
            fixture.revocations.count()
        ),
        (1, 0)
    );
    fixture.insert("b", json!(7));
    fixture.advance_clocks(3).await;
    assert_eq!(fixture.revocations.invalid_count(), 2);
    fixture.insert("b", json!({"target": {"user": "b"}}));
    fixture.advance_clocks(3).await;
    assert_eq!(
        (
            fixture.revocations.invalid_count(),
            fixture.revocations.count()
        ),
        (1, 1)
    );
    fixture.api_server.state().delete("reserved");
    fixture.advance_clocks(3).await;
    assert_eq!(fixture.revocations.invalid_count(), 0);
    watch_task.abort();
}

fn spec_for_alice(cutoff: &str) -> RevocationSpec {
    serde_json::from_value(json!({"target": {"user": "alice"}, "loggedInBefore": cutoff})).unwrap()
}

const EARLIER: &str = "2026-09-21T14:13:10Z";
const LATER: &str = "2026-09-21T14:13:30Z";

#[tokio::test]
async fn put_applies_immediately_and_merges() {
    let Fixture {
        api_server,
        writer,
        revocations,
        ..
    } = Fixture::new();
    let stored_cutoff = || {
        api_server.revocations()[0]
            .spec
            .logged_in_before
            .clone()
            .unwrap()
    };
    writer.put("a", &spec_for_alice(EARLIER)).await.unwrap();
    assert_eq!(
        revocations.count(),
        1,
        "the revocation must apply before the watch delivers it"
    );
    assert_eq!(api_server.take_requests(), ["POST revocations"]);
    writer.put("a", &spec_for_alice(EARLIER)).await.unwrap();
    assert_eq!(
        api_server.take_requests(),
        ["POST revocations", "GET a"],
        "an unchanged revocation must not be written again"
    );

    // Another client updates the object concurrently, twice.
    api_server.state().conflicts = 2;
    writer.put("a", &spec_for_alice(LATER)).await.unwrap();
    let requests = api_server.take_requests();
    assert_eq!(
        requests
            .iter()
            .filter(|request| *request == "PUT a")
            .count(),
        3,
        "{requests:?}"
    );
    assert_eq!(stored_cutoff(), LATER);
    writer.put("a", &spec_for_alice(EARLIER)).await.unwrap();
    assert_eq!(stored_cutoff(), LATER, "the cutoff must not move backwards");
    assert_eq!(revocations.count(), 1);

    // The write fails if an object with that name has a different target.
    let spec_for_bob: RevocationSpec =
        serde_json::from_value(json!({"target": {"user": "bob"}})).unwrap();
    let error = writer.put("a", &spec_for_bob).await.unwrap_err();
    assert!(matches!(error, WriteError::TargetMismatch(_)), "{error}");
    // It also fails if every attempt conflicts.
    api_server.state().conflicts = usize::MAX;
    let even_later = spec_for_alice("2026-09-21T14:13:40Z");
    let error = writer.put("a", &even_later).await.unwrap_err();
    assert!(matches!(error, WriteError::Conflict(_)), "{error}");
}

#[tokio::test(start_paused = true)]
async fn relist_reconciles_concurrent_writes() {
    let fixture = Fixture::new();
    fixture.api_server.state().slow = true;
    let status_queue = StatusQueue::new(|_| true, |_| true);
    let write = async {
        fixture
            .writer
            .put("deleted", &spec_for_alice(EARLIER))
            .await
            .unwrap();
        fixture.api_server.state().delete("deleted");
        // After 1.5 s, the API server has read the list, but its response has not arrived.
        tokio::time::sleep(Duration::from_millis(1500)).await;
        fixture
            .writer
            .put("late", &spec_for_alice(EARLIER))
            .await
            .unwrap();
    };
    let (relist_result, ()) = tokio::join!(fixture.view.relist(&status_queue), write);
    relist_result.unwrap();
    assert_eq!(fixture.revocations.count(), 1);
}

#[test]
fn merge_never_narrows_a_revocation() {
    let old = RevocationSpec {
        target: Target::User("alice".into()),
        logged_in_before: Some("2026-09-21T14:13:15Z".into()),
        block_issuance: true,
        reason: Some("old".into()),
        expires_at: Some("2026-09-21T15:00:00Z".into()),
    };
    let merge_with = |cutoff: &str, expiry: Option<&str>| {
        let new = RevocationSpec {
            logged_in_before: Some(cutoff.into()),
            block_issuance: false,
            reason: None,
            expires_at: expiry.map(str::to_owned),
            ..old.clone()
        };
        let [old, new] = [&old, &new].map(|spec| ValidRevocation::new(spec, None).unwrap());
        write::merge(&old, &new)
    };
    assert_eq!(
        merge_with("2026-09-21T14:13:10Z", Some("2026-09-21T14:30:00Z")),
        None
    );
    let widened = merge_with("2026-09-21T14:13:20Z", Some("2026-09-21T14:30:00Z")).unwrap();
    assert_eq!(
        widened.logged_in_before.as_deref(),
        Some("2026-09-21T14:13:20Z")
    );
    assert_eq!(widened.expires_at.as_deref(), Some("2026-09-21T15:00:00Z"));
    assert!(widened.block_issuance);
    assert_eq!(widened.reason.as_deref(), Some("old"));
    let permanent = merge_with("2026-09-21T14:13:10Z", None).unwrap();
    assert_eq!(permanent.expires_at, None);
}

use std::sync::atomic::{AtomicI64, Ordering};

use gatepass_api::revocation::{RevocationSpec, Target};
use gatepass_core::policy::revocation::{MAX_VIEW_AGE, Mode, ValidRevocation};
use serde_json::{Value, json};

use super::fake::FakeApiServer;
use super::revocation_object::RevocationObject;
use super::sweep::SweepError;
use super::*;

const NOW: i64 = 1_790_000_000;
const ID: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaa";

fn document(spec: serde_json::Value) -> RevocationObject {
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
    let plain = document(json!({"target": {"user": "alice"}}));
    assert_eq!(plain.validate().unwrap().logged_in_before(), NOW);
    let explicit = document(json!({"target": {"user": "alice"}, "loggedInBefore": "2026-09-21T14:13:19Z"}));
    assert_eq!(explicit.validate().unwrap().logged_in_before(), NOW - 1);
}

#[test]
fn patches_status_only_when_outdated() {
    let names = IssuedNames::new(NOW);
    names.mark_enforced();
    let mut ignored = document(json!({"target": {"group": "gatepass:x"}}));
    let patch = ignored.status_patch(&names, NOW).unwrap();
    assert_eq!(patch["metadata"]["resourceVersion"], "7");
    let condition = &patch["status"]["conditions"][0];
    assert_eq!(condition["status"], "False");
    assert_eq!(condition["observedGeneration"], 2);
    assert_eq!(condition["lastTransitionTime"], "2026-09-21T14:13:20Z");
    let message = condition["message"].as_str().unwrap();
    assert!(message.contains("spec.target: groups that begin"), "{message}");
    // A replica that reads the updated status has nothing to patch.
    ignored.status = patch["status"].clone();
    assert_eq!(ignored.status_patch(&names, NOW + 9), None);
    // A message that another release has worded differently needs no patch either.
    ignored.status["conditions"][0]["message"] = "old".into();
    assert_eq!(ignored.status_patch(&names, NOW + 9), None);
    // The spec has changed, but the revocation is still ignored.
    ignored.status["conditions"][0]["observedGeneration"] = 1.into();
    let patch = ignored.status_patch(&names, NOW + 9).unwrap();
    assert_eq!(
        patch["status"]["conditions"][0]["lastTransitionTime"],
        "2026-09-21T14:13:20Z"
    );
    let mut valid = document(json!({"target": {"group": "x"}}));
    valid.status = ignored.status;
    let condition = &valid.status_patch(&names, NOW + 9).unwrap()["status"]["conditions"][0];
    assert_eq!(condition["status"], "True");
    assert_eq!(condition["lastTransitionTime"], "2026-09-21T14:13:29Z");
}

#[test]
fn status_prefers_replica_that_knows_the_name() {
    let (knows_name, lacks_name, not_enforced) = (
        IssuedNames::new(NOW),
        IssuedNames::new(NOW),
        IssuedNames::new(NOW),
    );
    knows_name.add("alice", &[], NOW);
    not_enforced.add("alice", &[], NOW);
    knows_name.mark_enforced();
    lacks_name.mark_enforced();
    let mut alice = document(json!({"target": {"user": "alice"}}));
    let first = |names| alice.status_patch(names, NOW).unwrap()["status"]["conditions"][0]["reason"].clone();
    assert_eq!(first(&not_enforced), "NotAsked");
    for (names, written) in [
        (&lacks_name, Some("UnknownName")),
        (&lacks_name, None),
        (&not_enforced, None),
        (&knows_name, Some("Checked")),
        (&lacks_name, None),
        (&knows_name, None),
    ] {
        let patch = alice.status_patch(names, NOW);
        let reason = patch
            .as_ref()
            .map(|patch| patch["status"]["conditions"][0]["reason"].as_str().unwrap());
        assert_eq!(reason, written);
        if let Some(patch) = patch {
            alice.status = patch["status"].clone();
        }
    }
}

/// A store backed by the fake API server, with its revocation cache and a manual clock.
struct Fixture {
    objects: FakeApiServer,
    store: Arc<Store>,
    revocations: Arc<RevocationCache>,
    time: Arc<AtomicI64>,
}

impl Fixture {
    fn new() -> Self {
        let objects = FakeApiServer::default();
        let revocations = Arc::new(RevocationCache::new(Mode::BestEffort));
        let time = Arc::new(AtomicI64::new(NOW));
        let clock = Arc::clone(&time);
        let store = objects.store(&revocations, Arc::new(move || clock.load(Ordering::SeqCst)));
        Self {
            objects,
            store: Arc::new(store),
            revocations,
            time,
        }
    }

    /// Advances both Tokio's clock and the store's clock.
    async fn wait(&self, seconds: i64) {
        for _ in 0..seconds {
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.time.fetch_add(1, Ordering::SeqCst);
        }
    }

    fn age(&self) -> Option<i64> {
        self.revocations.age(self.time.load(Ordering::SeqCst))
    }

    fn insert(&self, name: &str, spec: Value) {
        let object = json!({"metadata": {"name": name}, "spec": spec});
        self.objects.state().insert(name, object);
    }

    fn names(&self) -> Vec<String> {
        self.objects.state().by_name.keys().cloned().collect()
    }
}

#[tokio::test(start_paused = true)]
async fn watch_applies_changes() {
    let fixture = Fixture::new();
    fixture.insert("before", json!({"target": {"user": "a"}}));
    let watch_task = tokio::spawn(Arc::clone(&fixture.store).watch_forever());
    fixture.wait(1).await;
    assert_eq!(fixture.revocations.count(), 1);
    fixture.insert("after", json!({"target": {"user": "b"}}));
    fixture.wait(3).await;
    assert_eq!(fixture.revocations.count(), 2);
    fixture.objects.state().delete("before");
    fixture.wait(3).await;
    assert_eq!(fixture.revocations.count(), 1);
    watch_task.abort();
}

#[tokio::test(start_paused = true)]
async fn view_stays_fresh_without_events() {
    let fixture = Fixture::new();
    assert_eq!(fixture.age(), None);
    let watch_task = tokio::spawn(Arc::clone(&fixture.store).watch_forever());
    for (slow, oldest) in [(false, 5), (true, MAX_VIEW_AGE)] {
        fixture.objects.state().slow = slow;
        for _ in 0..30 {
            fixture.wait(1).await;
            assert!(fixture.age().unwrap() <= oldest, "{:?}", fixture.age());
        }
    }
    watch_task.abort();
}

#[tokio::test(start_paused = true)]
async fn view_goes_stale_without_etcd() {
    let fixture = Fixture::new();
    fixture.insert("r", json!({"target": {"user": "a"}}));
    let watch_task = tokio::spawn(Arc::clone(&fixture.store).watch_forever());
    fixture.wait(10).await;
    fixture.objects.state().without_etcd = true;
    fixture.wait(60).await;
    assert!(fixture.age().unwrap() >= 59, "{:?}", fixture.age());
    assert_eq!(fixture.revocations.count(), 1, "known revocations are kept");
    fixture.objects.state().without_etcd = false;
    fixture.wait(5).await;
    assert!(fixture.age().unwrap() <= 5, "{:?}", fixture.age());
    watch_task.abort();
}

#[tokio::test(start_paused = true)]
async fn relists_after_interrupted_watch() {
    let fixture = Fixture::new();
    for number in 0..=LARGE_LIST {
        fixture.insert(&number.to_string(), json!({"target": {"user": "a"}}));
    }
    let watch_task = tokio::spawn(Arc::clone(&fixture.store).watch_forever());
    fixture.wait(10).await;
    let lists = |fixture: &Fixture| {
        let requests = fixture.objects.requests();
        requests.iter().filter(|one| *one == "GET revocations").count()
    };
    lists(&fixture);
    fixture.objects.state().cuts_watches = true;
    fixture.wait(30).await;
    // Each round has two lists: the consistent read during the watch, and the relist after the failure. A list this large is followed
    // by the long retry delay.
    let lists = lists(&fixture);
    assert!((9..=17).contains(&lists), "{lists}");
    {
        let mut held = fixture.objects.state();
        held.broken = true;
        held.cuts_watches = true;
    }
    fixture.wait(30).await;
    assert!(fixture.age().unwrap() >= 28, "{:?}", fixture.age());
    let cause = fixture
        .store
        .revocations
        .disconnect_reason((fixture.store.clock)());
    assert_eq!(cause, Some("the API server refuses to list revocations"));
    watch_task.abort();
}

#[tokio::test(start_paused = true)]
async fn recovers_from_outage_within_two_seconds() {
    for outage in 10..15 {
        let fixture = Fixture::new();
        let watch_task = tokio::spawn(Arc::clone(&fixture.store).watch_forever());
        fixture.wait(5).await;
        let set_outage = |is_down| {
            let mut held = fixture.objects.state();
            (held.broken, held.cuts_watches) = (is_down, is_down);
        };
        set_outage(true);
        fixture.wait(outage).await;
        set_outage(false);
        fixture.wait(2).await;
        assert!(fixture.age().unwrap() <= 2, "{outage}: {:?}", fixture.age());
        watch_task.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn sees_revocations_while_watches_are_rejected() {
    let fixture = Fixture::new();
    fixture.objects.state().initializing = true;
    let watch_task = tokio::spawn(Arc::clone(&fixture.store).watch_forever());
    for revoked in 1..20 {
        fixture.insert(&revoked.to_string(), json!({"target": {"user": "a"}}));
        fixture.wait(2).await;
        assert_eq!(fixture.revocations.count(), revoked);
    }
    watch_task.abort();
}

#[tokio::test(start_paused = true)]
async fn logs_only_persistent_errors() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let lines = tracing_subscriber::fmt().with_writer(Arc::new(log.reopen().unwrap()));
    // With only one dispatcher, tracing caches a log statement as disabled if another test's thread reaches it first.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let _logging = tracing::subscriber::set_default(lines.finish());
    let errors = || {
        let log = std::fs::read_to_string(log.path()).unwrap();
        log.lines().filter(|line| line.contains("ERROR")).count()
    };
    let fixture = Fixture::new();
    fixture.objects.state().initializing = true;
    let watch_task = tokio::spawn(Arc::clone(&fixture.store).watch_forever());
    fixture.wait(4).await;
    fixture.objects.state().initializing = false;
    fixture.wait(5).await;
    assert!(fixture.age().is_some());
    assert_eq!(errors(), 0);
    fixture.objects.state().initializing = true;
    fixture.wait(30).await;
    assert_eq!(errors(), 1);
    watch_task.abort();
}

#[tokio::test(start_paused = true)]
async fn relists_after_etcd_restore() {
    let fixture = Fixture::new();
    for name in ["a", "b", "c"] {
        fixture.insert(name, json!({"target": {"user": name}}));
    }
    let watch_task = tokio::spawn(Arc::clone(&fixture.store).watch_forever());
    fixture.wait(5).await;
    assert_eq!(fixture.revocations.count(), 3);
    *fixture.objects.state() = Default::default();
    fixture.insert("a", json!({"target": {"user": "a"}}));
    fixture.wait(8).await;
    assert_eq!(fixture.revocations.count(), 1);
    watch_task.abort();
}

#[tokio::test(start_paused = true)]
async fn counts_invalid_revocations() {
    let fixture = Fixture::new();
    fixture.insert("reserved", json!({"target": {"user": "system:a"}}));
    let watch_task = tokio::spawn(Arc::clone(&fixture.store).watch_forever());
    fixture.wait(1).await;
    assert_eq!(
        (fixture.revocations.invalid_count(), fixture.revocations.count()),
        (1, 0)
    );
    fixture.insert("b", json!(7));
    fixture.wait(3).await;
    assert_eq!(fixture.revocations.invalid_count(), 2);
    fixture.insert("b", json!({"target": {"user": "b"}}));
    fixture.wait(3).await;
    assert_eq!(
        (fixture.revocations.invalid_count(), fixture.revocations.count()),
        (1, 1)
    );
    fixture.objects.state().delete("reserved");
    fixture.wait(3).await;
    assert_eq!(fixture.revocations.invalid_count(), 0);
    watch_task.abort();
}

fn alice(before: &str) -> RevocationSpec {
    serde_json::from_value(json!({"target": {"user": "alice"}, "loggedInBefore": before})).unwrap()
}

const EARLIER: &str = "2026-09-21T14:13:10Z";
const LATER: &str = "2026-09-21T14:13:30Z";

#[tokio::test]
async fn put_applies_immediately_to_one_object() {
    let Fixture {
        objects,
        store,
        revocations,
        ..
    } = Fixture::new();
    let before = || objects.revocations()[0].spec.logged_in_before.clone().unwrap();
    store.put("a", &alice(EARLIER)).await.unwrap();
    assert_eq!(revocations.count(), 1, "before the watch delivers it");
    assert_eq!(objects.requests(), ["POST revocations"]);
    store.put("a", &alice(EARLIER)).await.unwrap();
    assert_eq!(
        objects.requests(),
        ["POST revocations", "GET a"],
        "the status is already up to date"
    );

    // Another client updates the object concurrently, twice.
    objects.state().conflicts = 2;
    store.put("a", &alice(LATER)).await.unwrap();
    let requests = objects.requests();
    assert_eq!(
        requests.iter().filter(|one| *one == "PUT a").count(),
        3,
        "{requests:?}"
    );
    assert_eq!(before(), LATER);
    store.put("a", &alice(EARLIER)).await.unwrap();
    assert_eq!(before(), LATER, "never less");
    assert_eq!(revocations.count(), 1);

    // The write fails if an object with that name has a different target.
    let bob: RevocationSpec = serde_json::from_value(json!({"target": {"user": "bob"}})).unwrap();
    let refused = store.put("a", &bob).await.unwrap_err();
    assert!(matches!(refused, WriteError::TargetMismatch(_)), "{refused}");
    // It also fails if every attempt conflicts.
    objects.state().conflicts = usize::MAX;
    let even_later = alice("2026-09-21T14:13:40Z");
    let refused = store.put("a", &even_later).await.unwrap_err();
    assert!(matches!(refused, WriteError::Conflict(_)), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn relist_reconciles_concurrent_writes() {
    let fixture = Fixture::new();
    fixture.objects.state().slow = true;
    let (statuses, _waiting) = mpsc::channel(STATUS_QUEUE_SIZE);
    let write = async {
        fixture.store.put("deleted", &alice(EARLIER)).await.unwrap();
        fixture.objects.state().delete("deleted");
        // After 1.5 s, the API server has read the list, but its response has not arrived.
        tokio::time::sleep(Duration::from_millis(1500)).await;
        fixture.store.put("late", &alice(EARLIER)).await.unwrap();
    };
    let (read, ()) = tokio::join!(fixture.store.read_all(&statuses), write);
    read.unwrap();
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
    let merged = |before: &str, expires: Option<&str>| {
        let new = RevocationSpec {
            logged_in_before: Some(before.into()),
            block_issuance: false,
            reason: None,
            expires_at: expires.map(str::to_owned),
            ..old.clone()
        };
        let [old, new] = [&old, &new].map(|spec| ValidRevocation::new(spec, None).unwrap());
        write::merge(&old, &new)
    };
    assert_eq!(merged("2026-09-21T14:13:10Z", Some("2026-09-21T14:30:00Z")), None);
    let both = merged("2026-09-21T14:13:20Z", Some("2026-09-21T14:30:00Z")).unwrap();
    assert_eq!(both.logged_in_before.as_deref(), Some("2026-09-21T14:13:20Z"));
    assert_eq!(both.expires_at.as_deref(), Some("2026-09-21T15:00:00Z"));
    assert!(both.block_issuance);
    assert_eq!(both.reason.as_deref(), Some("old"));
    let permanent = merged("2026-09-21T14:13:10Z", None).unwrap();
    assert_eq!(permanent.expires_at, None);
}

#[tokio::test]
async fn sweep_deletes_only_expired_unchanged_objects() {
    let fixture = Fixture::new();
    let (soon, session) = ("2026-09-21T14:14:20Z", format!("{ID}-{ID}"));
    for (name, spec) in [
        ("ends", json!({"target": {"user": "a"}, "expiresAt": soon})),
        ("extended", json!({"target": {"user": "b"}, "expiresAt": soon})),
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
    let (statuses, _waiting) = mpsc::channel(STATUS_QUEUE_SIZE);
    fixture.store.read_all(&statuses).await.unwrap();
    let sweep = async |seconds: i64| {
        fixture.time.store(NOW + seconds, Ordering::SeqCst);
        fixture.store.sweep().await.unwrap();
    };
    fixture.objects.requests();
    sweep(59).await;
    assert_eq!(fixture.objects.requests(), ["GET version"], "nothing has expired");
    // Two revocations change: one before the sweep reads it, and one after.
    fixture.insert("extended", json!({"target": {"user": "b"}}));
    fixture.objects.state().conflicts = 1;
    sweep(60).await;
    assert_eq!(
        fixture.names(),
        ["ends", "extended", "ignored", "later", "never", "session"]
    );
    sweep(60).await;
    assert_eq!(
        fixture.names(),
        ["extended", "ignored", "later", "never", "session"]
    );
    // This is the maximum session lifetime.
    sweep(30 * 24 * 3600).await;
    assert_eq!(fixture.names(), ["extended", "ignored", "never"]);
}

#[tokio::test]
async fn sweep_requires_agreeing_clocks() {
    let fixture = Fixture::new();
    fixture.insert(
        "r",
        json!({"target": {"user": "a"}, "expiresAt": "2026-09-21T14:14:20Z"}),
    );
    let (statuses, _waiting) = mpsc::channel(STATUS_QUEUE_SIZE);
    fixture.store.read_all(&statuses).await.unwrap();
    const AHEAD: i64 = 13 * 3600;
    // Either the replica's clock or the API server's is ahead.
    for (time, replica_is_ahead) in [(NOW + AHEAD, AHEAD), (NOW, -AHEAD)] {
        fixture.time.store(time, Ordering::SeqCst);
        fixture.objects.state().clock_skew = replica_is_ahead;
        let cause = fixture.store.sweep().await.unwrap_err();
        assert!(
            matches!(cause, SweepError::ClockSkew(skew) if skew == replica_is_ahead),
            "{cause}"
        );
        assert_eq!(fixture.names(), ["r"]);
    }
    fixture.time.store(NOW + AHEAD, Ordering::SeqCst);
    fixture.objects.state().clock = None;
    let cause = fixture.store.sweep().await.unwrap_err();
    assert!(matches!(cause, SweepError::MissingDate), "{cause}");
    assert_eq!(fixture.names(), ["r"]);
}

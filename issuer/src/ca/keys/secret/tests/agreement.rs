//! Replicas agree on keys, and give up dropped ones, whatever other clients do meanwhile.

use super::*;

impl FakeCluster {
    /// Writes `entries` now and right after every update, as a secrets operator does.
    fn keep_reverting_to(&self, entries: &Entries) {
        self.store(entries);
        let secret = self.0.state().objects["keys"].clone();
        self.after("PUT keys", move |state| {
            drop(state.insert("keys", secret.clone()))
        });
    }

    fn after(&self, trigger: &'static str, act: impl Fn(&mut FakeState) + Send + Sync + 'static) {
        self.0.state().after_request =
            Some(Arc::new(move |state: &mut FakeState, request: &str| {
                if request == trigger {
                    act(state);
                }
            }));
    }

    /// Lets other clients store `entries` in these Secrets, right after the next such request.
    fn overtake(&self, trigger: &'static str, names: &'static [&str], entries: &Entries) {
        let data = json!(entries.0);
        self.after(trigger, move |state| {
            state.after_request = None;
            for name in names {
                state.insert(name, json!({"metadata": {"name": name}, "data": data}));
            }
        });
    }
}

#[tokio::test(start_paused = true)]
async fn replicas_agree_under_a_reverting_tool() {
    let (cluster, first, old) = FakeCluster::running().await;
    let second = cluster.replica();
    second.sync().await;
    cluster.keep_reverting_to(&old);
    first.record_keys(&old).await;

    let (keys, second_keys) = tokio::join!(first.sync(), second.sync());
    assert_only_signing_keys_are_new(&keys, &old);
    assert!(second_keys == keys && cluster.stored() == old);
    assert!(cluster.replica().sync_without_delay().await == keys && first.sync().await == keys);

    let updated = old.with_keys(&Keys::replace_all(new_keys()));
    cluster.keep_reverting_to(&updated);
    assert!(first.sync().await == updated && cluster.last_good() == updated);
}

#[tokio::test(start_paused = true)]
async fn first_saved_replacement_wins() {
    let (cluster, replica, old) = FakeCluster::running().await;
    replica.record_keys(&old).await;
    let winner = old.with_keys(&Keys::replace_all(new_keys()));
    let other_replica = async {
        sleep(RESTORE_TIMEOUT - POLL_INTERVAL / 2).await;
        cluster.overtake("GET keys", &[LAST_GOOD], &winner);
    };
    assert!(tokio::join!(replica.sync(), other_replica).0 == winner);
}

#[tokio::test(start_paused = true)]
async fn new_replica_restores_the_last_good_set_alone() {
    let (cluster, _, keys) = FakeCluster::running().await;
    for damaged in [Entries::default(), keys.with(CA_KEY, "no key")] {
        cluster.keep_reverting_to(&damaged);
        let replica = cluster.replica();
        let is_new = replica.secret.sync(Phase::Starting).await.unwrap();
        assert!(!is_new && replica.local() == keys);
    }
}

#[tokio::test(start_paused = true)]
async fn recreated_secret_gets_new_keys() {
    let (cluster, _, old) = FakeCluster::running().await;
    cluster.store(&Entries::default());
    cluster.0.state().objects.get_mut("keys").unwrap()["metadata"]["uid"] = "another".into();

    let replica = cluster.replica();
    let is_new = replica.secret.sync(Phase::Starting).await.unwrap();
    assert!(
        is_new
            && REQUIRED
                .iter()
                .all(|name| replica.local().text(name) != old.text(name))
    );
}

#[tokio::test(start_paused = true)]
async fn good_secret_replaces_any_last_good_set() {
    let (cluster, replica, keys) = FakeCluster::running().await;
    for other in [Entries::default(), keys.with_ca(&new_keys())] {
        cluster.store_in(LAST_GOOD, &other);
        assert!(replica.sync_without_delay().await == keys && cluster.last_good() == keys);
    }

    let version = cluster.0.state().version;
    cluster.replica().sync().await;
    assert_eq!(cluster.0.state().version, version, "nothing is written");
}

#[tokio::test(start_paused = true)]
async fn unusable_or_dropped_last_good_set_is_ignored() {
    let (cluster, replica, old) = FakeCluster::running().await;
    let keys = cluster.drop_keys(&replica).await;
    for bad in [&old, &keys.with(CA_KEY, "no key")] {
        cluster.store(&old);
        cluster.store_in(LAST_GOOD, bad);
        assert!(replica.sync().await == keys && cluster.last_good() == keys);
    }
}

#[tokio::test(start_paused = true)]
async fn outdated_last_good_set_is_not_restored() {
    for request in ["GET keys-last-good", "PUT keys-last-good"] {
        let (cluster, first, old) = FakeCluster::running().await;
        let keys = old.with_ca(&new_keys());
        cluster.0.state().denied = vec![request];
        cluster.store(&keys);
        first.sync_without_delay().await;
        let replica = if request.starts_with("PUT") {
            cluster.replica()
        } else {
            first
        };
        replica.sync().await;

        cluster.0.state().denied.clear();
        cluster.store(&Entries::default());
        assert!(replica.sync().await == keys, "{request}");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_replica_saves_no_outdated_version() {
    let (cluster, _, old) = FakeCluster::running().await;
    let newest = old.with_ca(&new_keys());
    cluster.store(&old.with_ca(&new_keys()));
    cluster.overtake("GET keys", &["keys", LAST_GOOD], &newest);
    cluster.replica().sync_without_delay().await;
    assert!(cluster.last_good() == newest);
}

#[tokio::test(start_paused = true)]
async fn notices_keys_that_are_dropped_during_a_poll() {
    let (cluster, running, old) = FakeCluster::running().await;
    running.record_keys(&old).await;
    let record = cluster.0.state().delete(RECORD);
    cluster.after("GET keys", move |state| {
        drop(state.insert(RECORD, record.clone()))
    });
    assert_only_signing_keys_are_new(&cluster.replica().sync().await, &old);
}

#[tokio::test(start_paused = true)]
async fn gives_up_dropped_keys_while_the_secret_keeps_changing() {
    let (cluster, replica, old) = FakeCluster::running().await;
    replica.record_keys(&old).await;
    cluster.after("GET keys", |state| {
        drop(state.insert("keys", state.objects["keys"].clone()))
    });
    replica
        .run_during(sleep(RESTORE_TIMEOUT + POLL_INTERVAL * 2))
        .await;
    assert_only_signing_keys_are_new(&replica.local(), &old);
}

#[tokio::test(start_paused = true)]
async fn gives_up_dropped_keys_although_no_secret_can_be_updated() {
    let (cluster, replica, old) = FakeCluster::running().await;
    assert!(replica.secret.changed.notified().now_or_never().is_some());
    replica.record_keys(&old).await;
    cluster.0.state().denied = vec!["PUT keys", "PUT keys-last-good"];

    replica.secret.sync(Phase::Running).await.unwrap_err();
    assert_only_signing_keys_are_new(&replica.local(), &old);
    assert!(replica.secret.changed.notified().now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn gives_up_dropped_keys_during_an_edit() {
    let (cluster, first, old) = FakeCluster::running().await;
    let second = cluster.replica();
    second.sync().await;
    first.record_keys(&old).await;
    let new = old.with_keys(&Keys::replace_all(new_keys()));
    cluster.keep_reverting_to(&new.with("serving-ca.key", "no key"));

    let keys = first.sync().await;
    assert_only_signing_keys_are_new(&keys, &old);
    assert!(second.sync_without_delay().await == keys);
}

#[tokio::test(start_paused = true)]
async fn generates_nothing_while_the_last_good_set_is_unknown() {
    let (cluster, _, keys) = FakeCluster::running().await;
    cluster.store(&Entries::default());
    cluster.0.state().failures.insert(LAST_GOOD, 500);

    let result = cluster.replica().secret.sync(Phase::Starting).await;
    assert!(matches!(result, Err(SecretError::LastGoodUnknown)));

    cluster.0.state().failures.clear();
    assert!(cluster.replica().sync().await == keys);
}

#[tokio::test(start_paused = true)]
async fn generates_first_keys_with_an_earlier_chart() {
    for code in [403, 404] {
        let cluster = FakeCluster::new();
        cluster.0.state().failures.insert(LAST_GOOD, code);
        assert!(!cluster.replica().sync().await.is_empty());
    }
}

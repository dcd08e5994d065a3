//! The view stays correct and recent while etcd is slow or the watch cache is stuck.

use gatepass_core::policy::revocation::Principal;

use super::*;
use crate::kubernetes::fake::Incident;

/// The gateway refuses everyone once the view is older than this many seconds.
const BOUND: u64 = 30;
/// So many revocations take longer than [`BOUND`] to list at the permitted rate.
const THOUSANDS: usize = 3500;

const STUCK_CACHE: Incident = Incident {
    etcd_delay: 0,
    is_cache_stuck: true,
    has_old_etcd: false,
    reorders_lists: false,
};
const STUCK_CACHE_WITH_OLD_ETCD: Incident = Incident {
    has_old_etcd: true,
    ..STUCK_CACHE
};

fn slow_etcd(etcd_delay: u64) -> Incident {
    Incident {
        etcd_delay,
        ..Incident::default()
    }
}

fn block_of(user: &str) -> Value {
    json!({"target": {"user": user}, "blockIssuance": true})
}

impl Fixture {
    /// Starts a replica in a healthy cluster that has `count` confirmed revocations.
    async fn running_with(count: usize) -> Self {
        let fixture = Self::new();
        let accepted = json!({"type": "Accepted", "status": "True", "reason": "Checked"});
        for name in (0..count).map(|number| format!("left-{number}")) {
            let object = json!({
                "metadata": {"name": name},
                "spec": {"target": {"user": name}},
                "status": {"conditions": [accepted]},
            });
            fixture.api_server.state().insert(&name, object);
        }

        tokio::spawn(fixture.follow_forever());
        fixture.advance_clocks(5).await;
        fixture.api_server.state().listed_objects = 0;
        fixture
    }

    fn is_blocked(&self, user: &str) -> bool {
        let principal = Principal {
            user,
            uid: "",
            groups: &[],
            login: None,
        };
        let denial = self
            .revocations
            .inspect(|view| view.denies_issuance(&principal, NOW));
        denial.is_some_and(|denial| denial.login_after.is_none())
    }

    /// Lets time pass in a cluster that writes other objects, and checks `invariant` each second.
    async fn holds_for(&self, seconds: u64, invariant: impl Fn(&Self) -> bool) {
        for second in 1..=seconds {
            self.api_server.state().version += 1;
            self.advance_clocks(1).await;
            assert!(invariant(self), "after {second} s: {:?}", self.cache_age());
        }
    }

    fn is_recent(&self) -> bool {
        self.cache_age().is_some_and(|age| age <= BOUND)
    }
}

#[tokio::test(start_paused = true)]
async fn view_stays_recent_while_calls_take_up_to_ten_seconds() {
    for etcd_delay in [2, 3, 4, 8, 10] {
        for has_old_etcd in [false, true] {
            let fixture = Fixture::running_with(1).await;

            fixture.api_server.set_incident(Incident {
                has_old_etcd,
                ..slow_etcd(etcd_delay)
            });

            fixture.holds_for(90, Fixture::is_recent).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn replica_starts_while_etcd_is_slow() {
    let fixture = Fixture::new();
    fixture.insert("bob", block_of("bob"));
    fixture.api_server.set_incident(slow_etcd(10));

    tokio::spawn(fixture.follow_forever());
    fixture.advance_clocks(30).await;

    assert!(fixture.is_blocked("bob"));
    fixture.holds_for(60, Fixture::is_recent).await;
}

#[tokio::test(start_paused = true)]
async fn logout_waits_for_a_slow_write() {
    let fixture = Fixture::new();
    fixture.api_server.set_incident(slow_etcd(12));

    let outcome = fixture.writer.put("a", &spec_for_alice(EARLIER)).await;

    outcome.unwrap();
    assert_eq!(fixture.revocations.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn block_arrives_behind_a_stuck_watch_cache() {
    for incident in [STUCK_CACHE, STUCK_CACHE_WITH_OLD_ETCD] {
        let fixture = Fixture::running_with(1).await;
        fixture.api_server.set_incident(incident);

        for user in ["alice", "bob", "carol"] {
            fixture.insert(user, block_of(user));
            fixture.holds_for(BOUND - 5, Fixture::is_recent).await;
            assert!(fixture.is_blocked(user), "{incident:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn edit_arrives_behind_a_stuck_watch_cache() {
    let fixture = Fixture::running_with(1).await;
    fixture.api_server.set_incident(STUCK_CACHE_WITH_OLD_ETCD);

    fixture.insert("left-0", block_of("left-0"));
    fixture.advance_clocks(20).await;

    assert!(fixture.is_blocked("left-0"));
}

#[tokio::test(start_paused = true)]
async fn list_that_began_before_a_block_does_not_lift_it() {
    for (is_cache_stuck, reorders_lists) in [(false, false), (true, true)] {
        let fixture = Fixture::running_with(1).await;
        fixture.api_server.set_incident(Incident {
            etcd_delay: 14,
            has_old_etcd: true,
            is_cache_stuck,
            reorders_lists,
        });
        fixture.holds_for(16, Fixture::is_recent).await;

        fixture.insert("bob", block_of("bob"));
        for _ in 0..BOUND {
            if !fixture.is_blocked("bob") {
                fixture.holds_for(1, Fixture::is_recent).await;
            }
        }
        assert!(fixture.is_blocked("bob"));

        fixture.holds_for(40, |it| it.is_blocked("bob")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn list_keeps_a_newer_write_of_this_replica() {
    let fixture = Fixture::running_with(1).await;
    let incident = Incident {
        etcd_delay: 14,
        ..STUCK_CACHE_WITH_OLD_ETCD
    };
    fixture.api_server.set_incident(incident);
    fixture.holds_for(20, Fixture::is_recent).await;

    // Only the write is quick.
    fixture.api_server.set_incident(STUCK_CACHE_WITH_OLD_ETCD);
    let spec = serde_json::from_value(block_of("bob")).unwrap();
    fixture.writer.put("bob", &spec).await.unwrap();
    fixture.api_server.set_incident(incident);

    fixture.holds_for(40, |it| it.is_blocked("bob")).await;
}

#[tokio::test(start_paused = true)]
async fn late_response_to_a_write_does_not_undo_a_deletion() {
    let fixture = Fixture::running_with(0).await;
    let gate = Arc::clone(&fixture.api_server.state().create_gate);
    let late_response = gate.lock().await;
    let spec = serde_json::from_value(block_of("bob")).unwrap();

    let (outcome, ()) = tokio::join!(fixture.writer.put("bob", &spec), async {
        fixture.advance_clocks(1).await;
        fixture.api_server.state().delete("bob");
        fixture.advance_clocks(1).await;
        drop(late_response);
    });

    outcome.unwrap();
    assert!(!fixture.is_blocked("bob"));
}

#[tokio::test(start_paused = true)]
async fn restore_during_a_list_leaves_the_restored_revocations() {
    for breaks_the_watch in [false, true] {
        let fixture = Fixture::running_with(0).await;
        fixture.api_server.state().version = 1000;
        fixture.insert("lost", block_of("lost"));
        fixture.api_server.set_incident(Incident {
            has_old_etcd: true,
            ..slow_etcd(20)
        });
        fixture.advance_clocks(12).await;

        *fixture.api_server.state() = Default::default();
        fixture.api_server.set_incident(Incident::default());
        fixture.insert("bob", block_of("bob"));
        fixture.api_server.state().interrupts_watches = breaks_the_watch;
        fixture.advance_clocks(4).await;
        fixture.api_server.state().interrupts_watches = false;
        fixture.advance_clocks(3).await;

        // The lists from before the restore arrive during this time.
        let is_restored = |it: &Fixture| it.is_blocked("bob") && !it.is_blocked("lost");
        fixture.holds_for(30, is_restored).await;
        fixture.insert("carol", block_of("carol"));
        fixture.holds_for(1, |it| it.is_blocked("carol")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn healthy_cluster_is_not_listed() {
    let fixture = Fixture::running_with(3).await;

    fixture.holds_for(60, Fixture::is_recent).await;

    assert_eq!(fixture.api_server.state().listed_objects, 0);
}

#[tokio::test(start_paused = true)]
async fn bookmarks_confirm_thousands_of_revocations_between_rare_lists() {
    let fixture = Fixture::running_with(THOUSANDS).await;
    fixture.api_server.set_incident(slow_etcd(4));

    fixture.holds_for(60, Fixture::is_recent).await;

    assert_eq!(fixture.api_server.state().listed_objects, 2 * THOUSANDS);
}

#[tokio::test(start_paused = true)]
async fn stuck_watch_does_not_confirm_thousands_of_revocations() {
    let fixture = Fixture::running_with(THOUSANDS).await;
    fixture.api_server.set_incident(STUCK_CACHE);
    fixture.holds_for(10, Fixture::is_recent).await;

    fixture.insert("bob", block_of("bob"));
    let blocked_at = fixture.now();

    let is_honest = |it: &Fixture| {
        let since_block = it.now().since(blocked_at).as_secs();
        it.is_blocked("bob") || it.cache_age().unwrap() >= since_block
    };
    fixture.holds_for(40, is_honest).await;
    assert!(fixture.is_blocked("bob"));
}

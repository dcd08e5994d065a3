//! However a block ends, the logins from before stay out, and a new login works.

use gatepass_api::revocation::lift;
use gatepass_core::policy::revocation::{LoginSession, Principal, replacement_name};

use super::*;

/// The login on the stolen laptop, from before the block.
const STOLEN: Timestamp = NOW.add_seconds(-600);
/// The name that an issuer of any release gives the replacement of alice's blocks.
const ALICES_REPLACEMENT: &str = "lifted-by-issuer-nk7gsf6zhziadhj4z732bwzxmm";
const DAY: i64 = 24 * 3600;

fn block() -> Value {
    json!({"target": {"user": "alice"}, "blockIssuance": true})
}

fn block_with(field: &str, value: impl Into<Value>) -> Value {
    let mut spec = block();
    spec[field] = value.into();
    spec
}

fn pruned_users(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|number| format!("leaver-{number}"))
}

impl Fixture {
    /// A running replica that has had the block `alice` for two minutes.
    async fn with_block(spec: Value) -> Self {
        let fixture = Self::new();
        fixture.insert("alice", spec);
        let writer = Writer::new(Arc::clone(&fixture.view));
        tokio::spawn(async move { writer.store_replacements_forever().await });
        tokio::spawn(fixture.follow_forever());
        fixture.advance_clocks(120).await;
        fixture
    }

    /// A running replica that has just seen the deletion of so many blocks, while the API server
    /// refuses new objects.
    async fn after_refused_prune(count: usize) -> Self {
        let fixture = Self::with_block(block()).await;
        for user in pruned_users(count) {
            fixture.insert(&user, block_with("target", json!({"user": user})));
        }
        fixture.advance_clocks(3).await;

        fixture.api_server.state().denied = vec!["POST revocations"];
        for user in pruned_users(count) {
            fixture.delete(&user);
        }
        fixture.advance_clocks(1).await;
        fixture
    }

    fn count_replacements(&self) -> usize {
        let names = self.stored_names().into_iter();
        names.filter(|name| name.starts_with("lifted-")).count()
    }

    /// A new replica that knows only the stored objects.
    async fn restarted(&self) -> Self {
        let fixture = Self::new();
        fixture.time.store(self.now().to_unix(), Ordering::SeqCst);
        fixture.api_server.state().objects = self.api_server.state().objects.clone();
        fixture.api_server.state().version = self.api_server.state().version;
        tokio::spawn(fixture.follow_forever());
        fixture.advance_clocks(1).await;
        fixture
    }

    /// Whether the account `a` is denied under this name. A foreign certificate has no login time.
    fn denies(&self, user: &str, login_time: Option<Timestamp>) -> bool {
        let login = login_time.map(|time| LoginSession {
            provider: None,
            session: "a-b",
            subject_id: "a",
            time,
        });
        let principal = Principal {
            user,
            uid: "",
            groups: &[],
            login,
        };
        self.revocations
            .inspect(|view| view.denies(&principal, self.now()).is_some())
    }

    #[track_caller]
    fn assert_denies_only_until(&self, end: Timestamp) {
        assert!(self.denies("alice", Some(STOLEN)), "the laptop gets in");
        assert!(self.denies("alice", Some(end)));
        assert!(!self.denies("alice", Some(end.add_seconds(2))));
    }

    fn stored_names(&self) -> Vec<String> {
        self.api_server.state().objects.keys().cloned().collect()
    }

    fn delete(&self, name: &str) -> Timestamp {
        self.api_server.state().delete(name);
        self.now()
    }
}

#[tokio::test(start_paused = true)]
async fn deleted_block_is_replaced_for_its_name_and_its_accounts() {
    let fixture = Fixture::with_block(block()).await;
    let status = json!({"accounts": [{"provider": "https://i", "subjectId": "a", "uid": "a"}]});
    let object = json!({"metadata": {"name": "alice"}, "spec": block(), "status": status});
    fixture.api_server.state().insert("alice", object);

    let end = fixture.delete("alice");
    fixture.advance_clocks(3).await;

    assert_eq!(fixture.revocations.count(), 2);
    for replica in [&fixture, &fixture.restarted().await] {
        replica.assert_denies_only_until(end);
        assert!(replica.denies("her-former-name", Some(STOLEN)));
        assert!(!replica.denies("alice", None), "it cannot log in again");
    }
}

#[tokio::test(start_paused = true)]
async fn edit_ends_a_block() {
    let time = |seconds| NOW.add_seconds(seconds).to_rfc3339();
    let mut backdated = block_with("expiresAt", time(-DAY));
    backdated["loggedInBefore"] = time(-2 * DAY).into();

    for edited in [
        block_with("blockIssuance", false),
        block_with("expiresAt", time(-DAY)),
        block_with("expiresAt", "never"),
        backdated,
    ] {
        let fixture = Fixture::with_block(block()).await;

        let end = fixture.now();
        fixture.insert("alice", edited);
        fixture.advance_clocks(3).await;

        fixture.restarted().await.assert_denies_only_until(end);
    }
}

#[tokio::test(start_paused = true)]
async fn edit_that_keeps_the_block_replaces_nothing() {
    let fixture = Fixture::with_block(block()).await;

    let tomorrow = NOW.add_seconds(DAY).to_rfc3339();
    fixture.insert("alice", block_with("expiresAt", tomorrow));
    fixture.advance_clocks(3).await;

    assert_eq!(fixture.stored_names(), ["alice"]);
}

#[tokio::test(start_paused = true)]
async fn list_ends_a_block_that_is_missing_or_has_another_uid() {
    for is_recreated in [false, true] {
        let fixture = Fixture::with_block(block()).await;
        fixture.api_server.set_cut_off(true);
        fixture.advance_clocks(5).await;

        fixture.delete("alice");
        if is_recreated {
            fixture.insert("alice", block());
            let mut state = fixture.api_server.state();
            state.objects.get_mut("alice").unwrap()["metadata"]["uid"] = "other".into();
        }
        fixture.api_server.set_cut_off(false);
        fixture.advance_clocks(5).await;

        assert!(fixture.stored_names().contains(&ALICES_REPLACEMENT.into()));
        assert!(fixture.denies("alice", Some(STOLEN)));
    }
}

#[tokio::test(start_paused = true)]
async fn replacement_that_cannot_be_stored_survives_lists_and_keeps_its_time() {
    let fixture = Fixture::with_block(block()).await;
    fixture.api_server.state().denied = vec!["POST revocations"];

    let end = fixture.delete("alice");
    fixture.advance_clocks(1).await;
    fixture.assert_denies_only_until(end);

    fixture.api_server.state().interrupts_watches = true;
    fixture.advance_clocks(20).await;
    fixture.assert_denies_only_until(end);
    assert!(fixture.stored_names().is_empty());

    fixture.api_server.state().denied.clear();
    fixture.advance_clocks(10).await;
    fixture.restarted().await.assert_denies_only_until(end);
}

#[tokio::test(start_paused = true)]
async fn replacement_has_the_time_of_the_api_server() {
    for clock_skew in [-300, 3600] {
        let fixture = Fixture::with_block(block()).await;
        fixture.api_server.state().clock_skew = clock_skew;

        let end = fixture.delete("alice").add_seconds(-clock_skew);
        fixture.advance_clocks(3).await;

        let expected = lift::replacement(Target::User("alice".into()), end.to_unix());
        assert_eq!(fixture.api_server.revocations()[0].spec, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn block_that_unrevoke_has_replaced_can_be_undone_at_once() {
    let fixture = Fixture::with_block(block()).await;
    let spec = lift::replacement(Target::User("alice".into()), fixture.now().to_unix());

    fixture.insert("lifted-x-1", json!(spec));
    fixture.delete("alice");
    fixture.delete("lifted-x-1");
    fixture.advance_clocks(3).await;

    assert!(fixture.stored_names().is_empty());
    assert!(!fixture.denies("alice", Some(STOLEN)));
}

#[tokio::test(start_paused = true)]
async fn replacement_of_an_earlier_block_does_not_cover_a_new_one() {
    for is_edited in [false, true] {
        let fixture = Fixture::with_block(block()).await;
        let set_blocked = |is_blocked: bool, generation: i64| {
            if !is_edited && !is_blocked {
                fixture.delete("alice");
                return;
            }
            let mut spec = block_with("blockIssuance", is_blocked);
            spec["loggedInBefore"] = NOW.to_rfc3339().into();
            let generation = if is_edited { generation } else { 1 };
            let metadata = json!({"name": "alice", "generation": generation});
            let object = json!({"metadata": metadata, "spec": spec});
            fixture.api_server.state().insert("alice", object);
        };

        set_blocked(false, 2);
        fixture.advance_clocks(5).await;
        set_blocked(true, 3);
        fixture.advance_clocks(5).await;
        let end = fixture.now();
        set_blocked(false, 4);
        fixture.advance_clocks(3).await;

        fixture.assert_denies_only_until(end);
        assert_eq!(fixture.stored_names().len(), 1 + usize::from(is_edited));
    }
}

#[tokio::test(start_paused = true)]
async fn deleting_an_expired_block_spares_the_logins_since_its_expiry() {
    let expiry = NOW.add_seconds(30);
    let fixture = Fixture::with_block(block_with("expiresAt", expiry.to_rfc3339())).await;

    fixture.delete("alice");
    fixture.advance_clocks(3).await;

    fixture.assert_denies_only_until(expiry);
}

#[tokio::test(start_paused = true)]
async fn swept_block_is_not_replaced() {
    let expiry = NOW.add_seconds(30).to_rfc3339();
    let fixture = Fixture::with_block(block_with("expiresAt", expiry)).await;
    fixture.time.fetch_add(30 * DAY, Ordering::SeqCst);

    fixture.view.sweep().await.unwrap();
    fixture.advance_clocks(10).await;

    assert!(fixture.stored_names().is_empty());
}

#[tokio::test(start_paused = true)]
async fn refused_replacements_back_off_and_recover() {
    let fixture = Fixture::after_refused_prune(200).await;
    fixture.advance_clocks(60).await;
    fixture.api_server.take_requests();

    fixture.advance_clocks(60).await;

    let requests = fixture.api_server.take_requests();
    let writes = requests.iter().filter(|it| *it == "POST revocations");
    assert!((3..=12).contains(&writes.count()));

    fixture.api_server.state().denied.clear();
    fixture.advance_clocks(31).await;
    assert_eq!(fixture.count_replacements(), 200);
}

#[tokio::test(start_paused = true)]
async fn replacements_that_cannot_be_written_do_not_hold_up_the_others() {
    let fixture = Fixture::after_refused_prune(20).await;
    let names = pruned_users(20).map(|user| replacement_name(&Target::User(user)));
    let mut names = Vec::from_iter(names);
    names.sort();

    // Other objects have taken the first names.
    for name in &names[..10] {
        fixture.insert(name, json!({"target": {"user": "another"}}));
    }
    fixture.api_server.state().denied.clear();
    fixture.advance_clocks(120).await;

    assert_eq!(fixture.count_replacements(), 20);
}

fn in_seconds(seconds: u64) -> tokio::time::Instant {
    tokio::time::Instant::now() + Duration::from_secs(seconds)
}

#[tokio::test(start_paused = true)]
async fn stopping_replica_stores_its_replacements_without_a_pause() {
    let fixture = Fixture::after_refused_prune(200).await;
    fixture.advance_clocks(60).await;
    fixture.api_server.take_requests();
    let is_write = |request: &String| request == "POST revocations";
    while !fixture.api_server.take_requests().iter().any(is_write) {
        fixture.advance_clocks(1).await;
    }
    fixture.api_server.state().denied.clear();

    let remaining = fixture.writer.finish_replacements(in_seconds(5)).await;

    assert_eq!((remaining.len(), fixture.count_replacements()), (0, 200));
}

#[tokio::test(start_paused = true)]
async fn stopping_replica_names_the_targets_that_remain_at_its_deadline() {
    let fixture = Fixture::after_refused_prune(1).await;
    let deadline = in_seconds(5);

    let remaining = fixture.writer.finish_replacements(deadline).await;

    assert_eq!(remaining, [Target::User("leaver-0".into())]);
    assert_eq!(tokio::time::Instant::now(), deadline);
}

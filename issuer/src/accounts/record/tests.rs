use std::cell::RefCell;
use std::sync::Arc;

use gatepass_enforcement::kubernetes::fake::FakeApiServer;

use super::*;

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);
const DAY: i64 = 24 * 3600;

fn account(subject_id: &str, name: &str, age: i64) -> NamedAccount {
    let time = NOW.add_seconds(-age);
    NamedAccount {
        username: name.into(),
        issued_at: time,
        account: Account {
            provider: "https://idp.test".into(),
            subject_id: subject_id.into(),
            uid: subject_id.into(),
            seen: time.to_rfc3339(),
        },
        is_restored: false,
    }
}

fn record(api_server: &FakeApiServer, cluster_id: &str) -> AccountRecord {
    AccountRecord::new(api_server.client(), "gatepass", cluster_id.into())
}

/// Syncs a replica that knows `own`. Returns the names that were stored before.
async fn sync(record: &AccountRecord, own: &[NamedAccount]) -> Vec<String> {
    let names = RefCell::new(Vec::new());
    let merge = |stored: &KnownAccounts| {
        names.replace(stored.iter().map(|it| it.username.clone()).collect());
        let mut known = KnownAccounts::default();
        for account in own {
            known.add(account.clone());
        }
        known
    };
    record.sync(NOW, merge).await.unwrap();

    let mut names = names.take();
    names.sort();
    names
}

#[test]
fn opens_the_first_format() {
    let sample = br#"{"https://idp.test":{
        "a":{"name":"alice","claims":1790000000,"issued":1790000000},
        "b":{"name":"bob","uid":"employee-7","claims":1789999990,"issued":1790000000}}}"#;

    let accounts = decode(sample).unwrap();

    let mut alice = account("a", "alice", 0);
    alice.is_restored = true;
    assert_eq!(accounts.get("a"), Some(&alice));
    let bob = accounts.get("b").unwrap();
    assert_eq!((&*bob.account.uid, bob.issued_at), ("employee-7", NOW));
    assert_eq!(bob.account.seen, NOW.add_seconds(-10).to_rfc3339());
}

#[tokio::test]
async fn keeps_the_latest_name_of_each_account_that_was_active_in_400_days() {
    let record = record(&FakeApiServer::default(), "one");

    sync(
        &record,
        &[account("a", "zoe", 10), account("b", "bob", 399 * DAY)],
    )
    .await;
    sync(
        &record,
        &[account("a", "ann", 20), account("c", "cy", 400 * DAY)],
    )
    .await;

    assert_eq!(sync(&record, &[]).await, ["bob", "zoe"]);
}

#[tokio::test]
async fn writes_an_active_account_once_a_day() {
    let api_server = FakeApiServer::default();
    let record = record(&api_server, "one");
    sync(&record, &[account("a", "ann", DAY)]).await;
    api_server.take_requests();

    for (age, request_count) in [(1, 1), (0, 2)] {
        sync(&record, &[account("a", "ann", age)]).await;
        assert_eq!(api_server.take_requests().len(), request_count);
    }
}

#[tokio::test]
async fn full_record_drops_the_longest_idle_account_for_a_new_one() {
    let api_server = FakeApiServer::default();
    let record = record(&api_server, "one");
    let name = |number: i64| format!("{number:01000}");
    let idle = (1..1000).map(|number| account(&number.to_string(), &name(number), number));
    sync(&record, &Vec::from_iter(idle)).await;
    let before = sync(&record, &[account("new", &name(0), 0)]).await;

    let after = sync(&record, &[]).await;

    assert!(before.len() < 999, "the record is full");
    assert_eq!(after[0], name(0));
    assert_eq!(after[1..], before[..before.len() - 1]);
}

#[tokio::test]
async fn keeps_what_another_replica_writes_meanwhile() {
    let api_server = FakeApiServer::default();
    let record = record(&api_server, "one");
    sync(&record, &[account("a", "ann", 0)]).await;
    let with_ann = api_server.state().accounts.clone();
    sync(&record, &[account("b", "bob", 0)]).await;
    let with_bob = std::mem::replace(&mut api_server.state().accounts, with_ann);
    api_server.state().after_request = Some(Arc::new(move |state, _| {
        state.accounts = with_bob.clone();
        state.after_request = None;
    }));

    sync(&record, &[account("c", "cy", 0)]).await;

    assert_eq!(sync(&record, &[]).await, ["ann", "bob", "cy"]);
}

#[tokio::test]
async fn damaged_record_is_reported_and_kept() {
    let api_server = FakeApiServer::default();
    let damaged = json!({"metadata": {}, "data": {"one": "W10="}});
    api_server.state().accounts = damaged.clone();

    let result = record(&api_server, "one").sync(NOW, Clone::clone).await;

    assert!(matches!(result, Err(RecordError::Damaged)));
    assert_eq!(api_server.state().accounts, damaged);
}

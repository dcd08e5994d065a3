//! When a running replica writes the record.

use std::sync::Arc;

use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::kubernetes::fake::FakeApiServer;

use super::*;

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);

fn log_in(accounts: &Accounts, subject_id: &str, username: &str, time: Timestamp) {
    let sighting = Sighting {
        provider: "https://idp.test",
        policy: PolicyDigest::default(),
        username,
        uid: subject_id,
        groups: &[],
        is_workload: false,
        session: subject_id,
        login_time: time,
        issued_at: time,
        claims_time: time,
    };
    accounts.add(&sighting, [].into_iter());
}

/// A replica that has just stored so many accounts, each of about a kilobyte.
async fn start(count: usize) -> (Arc<Accounts>, FakeApiServer) {
    let accounts = Arc::new(Accounts::new(Vec::new, Arc::new(|| NOW)));
    for number in 0..count {
        log_in(&accounts, &number.to_string(), &"a".repeat(1000), NOW);
    }

    let api_server = FakeApiServer::default();
    let record = AccountRecord::new(api_server.client(), "gatepass", "one".into());
    let replica = Arc::clone(&accounts);
    tokio::spawn(async move { replica.sync_forever(record, |_, _| {}).await });
    sleep(Duration::from_secs(1)).await;
    api_server.take_requests();
    (accounts, api_server)
}

async fn writes_within(seconds: u64, api_server: &FakeApiServer) -> usize {
    sleep(Duration::from_secs(seconds)).await;
    let requests = api_server.take_requests();
    requests.iter().filter(|it| it.starts_with("PATCH")).count()
}

#[tokio::test(start_paused = true)]
async fn new_accounts_wait_longer_if_the_record_is_large() {
    for (count, early_writes, late_writes) in [(1, 5, 0), (300, 0, 1)] {
        let (accounts, api_server) = start(count).await;

        let mut writes = 0;
        for name in ["ann", "bob", "cy", "dan", "eve"] {
            log_in(&accounts, name, name, NOW);
            writes += writes_within(2, &api_server).await;
        }

        assert_eq!(writes, early_writes);
        assert_eq!(writes_within(30, &api_server).await, late_writes);
    }
}

#[tokio::test(start_paused = true)]
async fn rename_or_revocation_does_not_wait() {
    let (accounts, api_server) = start(300).await;

    log_in(&accounts, "0", "zoe", NOW.add_seconds(1));
    assert_eq!(writes_within(1, &api_server).await, 1);

    log_in(&accounts, "ann", "ann", NOW);
    accounts.request_sync();
    assert_eq!(writes_within(1, &api_server).await, 1);
}

#[tokio::test(start_paused = true)]
async fn notices_that_the_record_is_full() {
    for (count, is_full) in [(800, false), (900, true)] {
        let (accounts, _) = start(count).await;

        assert_eq!(accounts.seen().is_record_full, is_full);
    }
}

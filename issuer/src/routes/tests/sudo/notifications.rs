//! The notifications that are queued when a sudo request changes.

use gatepass_enforcement::kubernetes::fake::NewConnections;

use super::*;
use crate::kubernetes::sudo_requests::WriteOutcome;

fn notifying_issuer() -> TestIssuer {
    TestIssuer::configured(|yaml| {
        yaml + ROLES + "notifications: {format: slack, urlFile: missing}\n"
    })
}

#[tokio::test]
async fn notifies_of_request_and_last_approval() {
    let mut issuer = notifying_issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    alice
        .send_action(&role_request(json!({})))
        .await
        .assert_state("waiting");
    let id = alice.request_role("root").await;
    assert_eq!(alice.request_role("root").await, id);
    bob.approve(&id).await.assert_state("waiting");
    issuer.api_server.state().conflicts = 1;
    test_user(&issuer, "carol", &["oncall"])
        .approve(&id)
        .await
        .assert_state("granted");
    assert_eq!(issuer.outbox.drain(), ["sudo.requested", "sudo.granted"]);
}

#[tokio::test]
async fn notifies_of_denial_but_not_withdrawal() {
    let mut issuer = notifying_issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    let (denied_id, withdrawn_id) = (
        alice.request_role("admin").await,
        alice.request_role("root").await,
    );
    bob.send_action(&json!({"deny": denied_id}))
        .await
        .assert_state("denied");
    alice
        .send_action(&json!({"deny": withdrawn_id}))
        .await
        .assert_state("withdrawn");
    assert_eq!(
        issuer.outbox.drain(),
        ["sudo.requested", "sudo.requested", "sudo.denied"]
    );
}

#[tokio::test]
async fn queues_nothing_without_webhook() {
    let mut issuer = issuer();
    alice_and_bob(&issuer).0.request_role("debug").await;
    assert_eq!(issuer.outbox.drain(), [""; 0]);
}

#[tokio::test]
async fn disconnecting_does_not_suppress_notification() {
    let mut issuer = notifying_issuer();
    let create_gate = Arc::clone(&issuer.api_server.state().create_gate);
    let gate_guard = create_gate.lock().await;
    let (mut alice, _) = alice_and_bob(&issuer);
    let wait_until_stored = async {
        while issuer.api_server.state().objects.is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        _ = alice.request_role("debug") => panic!("the API server has not responded yet"),
        () = wait_until_stored => {}
    }
    drop(gate_guard);
    let id = alice.request_role("debug").await;
    alice.request_token(&id).await.assert_issued();
    assert_eq!(issuer.outbox.drain(), ["sudo.granted"]);
}

#[tokio::test]
async fn notifies_of_writes_that_are_stored_but_lose_their_response() {
    let mut issuer = notifying_issuer();
    let fault = NewConnections::LoseResponses;
    issuer.api_server.set_new_connections(fault);
    let (mut alice, mut bob) = alice_and_bob(&issuer);

    let id = alice.request_role("admin").await;
    bob.approve(&id).await.assert_state("granted");

    assert_eq!(issuer.outbox.drain(), ["sudo.requested", "sudo.granted"]);
}

#[tokio::test]
async fn notifies_of_a_denial_that_is_stored_but_loses_its_response() {
    let mut issuer = notifying_issuer();
    let fault = NewConnections::LoseResponses;
    issuer.api_server.set_new_connections(fault);
    let (mut alice, mut bob) = alice_and_bob(&issuer);

    let id = alice.request_role("admin").await;
    let outcome = bob.send_action(&json!({"deny": id})).await;

    outcome.assert_state("denied");
    assert_eq!(issuer.outbox.drain(), ["sudo.requested", "sudo.denied"]);
}

/// Each write that counts as done sends a notification.
#[tokio::test]
async fn equal_write_of_another_call_is_a_conflict() {
    let issuer = issuer();
    let id = alice_and_bob(&issuer).0.request_role("admin").await;
    let requests = &issuer.app.sudo_requests;
    let cluster = &issuer.app.config.load().cluster;
    let first = requests.get(&id, cluster).await.unwrap();
    let second = requests.get(&id, cluster).await.unwrap();
    let request = first.request.clone();

    let outcomes = [
        requests.replace(first, &request, cluster).await.unwrap(),
        requests.replace(second, &request, cluster).await.unwrap(),
    ];

    assert_eq!(outcomes, [WriteOutcome::Done, WriteOutcome::Conflict]);
}

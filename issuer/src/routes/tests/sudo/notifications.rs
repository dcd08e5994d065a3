//! The notifications that are queued when a sudo request changes.

use super::*;

fn notifying() -> TestIssuer {
    TestIssuer::configured(|yaml| yaml + ROLES + "notifications: {format: slack, urlFile: missing}\n")
}

#[tokio::test]
async fn notifies_of_request_and_last_approval() {
    let mut issuer = notifying();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    alice.call(&role_request(json!({}))).await.is("waiting");
    let id = alice.request_role("root").await;
    assert_eq!(alice.request_role("root").await, id);
    bob.approve(&id).await.is("waiting");
    issuer.api_server.state().conflicts = 1;
    test_user(&issuer, "carol", &["oncall"])
        .approve(&id)
        .await
        .is("granted");
    assert_eq!(issuer.outbox.drain(), ["sudo.requested", "sudo.granted"]);
}

#[tokio::test]
async fn notifies_of_denial_but_not_withdrawal() {
    let mut issuer = notifying();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    let (denied, withdrawn) = (
        alice.request_role("admin").await,
        alice.request_role("root").await,
    );
    bob.call(&json!({"deny": denied})).await.is("denied");
    alice.call(&json!({"deny": withdrawn})).await.is("withdrawn");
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
    let mut issuer = notifying();
    let gate = Arc::clone(&issuer.api_server.state().create_gate);
    let closed = gate.lock().await;
    let (mut alice, _) = alice_and_bob(&issuer);
    let stored = async {
        while issuer.api_server.state().by_name.is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        _ = alice.request_role("debug") => panic!("the API server has not responded yet"),
        () = stored => {}
    }
    drop(closed);
    let id = alice.request_role("debug").await;
    alice.request_token(&id).await.assert_issued();
    assert_eq!(issuer.outbox.drain(), ["sudo.granted"]);
}

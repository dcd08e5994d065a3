//! `sudo` works beside a failed API server, and explains and audits its failure while etcd hangs.

use gatepass_enforcement::kubernetes::fake::NewConnections;
use tokio::time::timeout;

use super::*;
use crate::routes::tests::incidents::HANGS;

/// Makes a call with the plugin's timeout, and returns the reason for its failure.
async fn failure_of(call: impl Future<Output = Outcome>) -> String {
    let outcome = timeout(gatepass_http::connector::REQUEST_TIMEOUT, call).await;
    let outcome = outcome.expect("the issuer should respond before the plugin gives up");
    outcome.assert_refused(500, "internal");
    outcome.body["detail"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn uses_the_connections_of_the_watch_if_new_ones_do_not_work() {
    let issuer = issuer();
    issuer.api_server.set_new_connections(NewConnections::Fail);
    let (mut alice, mut bob) = alice_and_bob(&issuer);

    let id = alice.request_role("admin").await;
    bob.approve(&id).await.assert_state("granted");

    alice.request_token(&id).await.assert_issued();
}

#[tokio::test]
async fn gives_up_before_the_plugin_and_says_what_may_still_be_stored() {
    let issuer = issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    let request = alice.send_and_confirm(&role_request(json!({}))).await.body;
    let id = request["id"].as_str().unwrap();
    tokio::time::pause();
    issuer.delay_etcd(HANGS);

    let ticket = json!({"ticket": request["ticket"]});
    let details = [
        failure_of(alice.send_action(&role_request(json!({})))).await,
        failure_of(bob.approve(id)).await,
        failure_of(bob.send_action(&json!({"deny": id}))).await,
        failure_of(bob.send_action(&json!("list"))).await,
        failure_of(alice.send("/v1/sudo/wait", ticket)).await,
        failure_of(alice.request_token(id)).await,
    ];

    let endings = [
        ", but the request may still be stored.",
        ", but the approval may still be stored.",
        ", but the denial may still be stored.",
        ".",
        ".",
        ".",
    ];
    for (detail, ending) in details.iter().zip(endings) {
        let expected = format!("it did not respond within 18 s{ending}");
        assert!(detail.contains(&expected), "{detail}");
    }
    let records = issuer.records_of("sudo.refused").await;
    assert_eq!(records.len(), 5);
    assert_eq!(records[0]["detail"], details[0]);
}

#[tokio::test]
async fn keeps_waiting_for_an_approver_while_reads_are_slow() {
    let issuer = issuer();
    let (mut alice, _) = alice_and_bob(&issuer);
    let request = alice.send_and_confirm(&role_request(json!({}))).await.body;
    tokio::time::pause();
    issuer.delay_etcd(10);

    let ticket = json!({"ticket": request["ticket"]});
    let outcome = alice.send("/v1/sudo/wait", ticket).await;

    outcome.assert_state("waiting");
    assert!(issuer.records_of("sudo.refused").await.is_empty());
}

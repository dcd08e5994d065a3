//! Waiting for an approval while the API server's watches fail.

use tokio::time::Instant;

use super::*;

/// Requests a role that needs an approval, and returns the body of a call that waits for it.
async fn request_ticket(user: &mut TestUser<'_>) -> Value {
    let response = user.send_and_confirm(&role_request(json!({}))).await;
    json!({"ticket": response.body["ticket"]})
}

#[tokio::test]
async fn failed_watch_is_a_pause_and_no_refusal() {
    let issuer = issuer();
    let (mut alice, _) = alice_and_bob(&issuer);
    let ticket = request_ticket(&mut alice).await;
    issuer.api_server.state().initializing = true;

    let start = Instant::now();
    let response = alice.send("/v1/sudo/wait", ticket).await;

    assert_eq!(response.status, StatusCode::OK, "{}", response.body);
    assert_eq!(response.body["state"], json!(State::Waiting));
    assert!(start.elapsed() >= Duration::from_secs(1));
}

#[tokio::test]
async fn waiting_reports_an_outage() {
    let issuer = issuer();
    let (mut alice, _) = alice_and_bob(&issuer);
    let ticket = request_ticket(&mut alice).await;
    issuer.api_server.state().broken = true;

    let response = alice.send("/v1/sudo/wait", ticket).await;

    assert!(response.status.is_server_error(), "{}", response.body);
}

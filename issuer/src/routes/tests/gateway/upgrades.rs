//! Upgrade requests from which a proxy has removed the `Upgrade` header.

use super::*;

#[tokio::test]
async fn explains_handshake_without_upgrade_header() {
    let alice = GatewayFixture::new().await;
    let exec = "/api/v1/namespaces/a/pods/b/exec";
    for handshake in ["sec-websocket-key", "x-stream-protocol-version"] {
        let (status, body) = alice.send(exec, Some(&alice.key), &[(handshake, "x")]).await;
        assert_eq!(
            (status, &body["reason"]),
            (400, &json!("BadRequest")),
            "{handshake}"
        );
        let intact = [(handshake, "x"), ("upgrade", "websocket")];
        assert_eq!(alice.send(exec, Some(&alice.key), &intact).await.0, 200);
    }
}

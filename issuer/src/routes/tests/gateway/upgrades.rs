//! Upgrade requests from which a proxy has removed the `Upgrade` header.

use super::*;

#[tokio::test]
async fn explains_handshake_without_upgrade_header() {
    let fixture = GatewayFixture::new().await;
    let exec_path = "/api/v1/namespaces/a/pods/b/exec";
    for handshake_header in ["sec-websocket-key", "x-stream-protocol-version"] {
        let (status, body) = fixture
            .get_with_key(exec_path, Some(&fixture.key_id), &[(handshake_header, "x")])
            .await;
        assert_eq!(
            (status, &body["reason"]),
            (400, &json!("BadRequest")),
            "{handshake_header}"
        );
        let complete_headers = [(handshake_header, "x"), ("upgrade", "websocket")];
        assert_eq!(
            fixture
                .get_with_key(exec_path, Some(&fixture.key_id), &complete_headers)
                .await
                .0,
            200
        );
    }
}

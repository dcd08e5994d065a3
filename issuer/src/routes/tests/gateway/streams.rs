//! The audit records of long-running requests.

use super::*;

const WEBSOCKET: [(&str, &str); 3] = [
    ("connection", "upgrade"),
    ("upgrade", "websocket"),
    ("x-status", "101"),
];

impl GatewayFixture {
    /// Returns the gateway's audit records since the last call.
    pub(super) async fn take_records(&self) -> Vec<Value> {
        // Issuing a certificate waits for its audit record, which flushes all earlier records.
        let issued = self.issuer.exchange(&ExchangeRequest::new()).await;
        issued.assert_issued();
        let mut records = self.issuer.memory.records();
        self.issuer.memory.lines.lock().unwrap().clear();
        records.retain(|record| record["subject"].is_null());
        records
    }
}

#[tokio::test]
async fn audits_opening_without_repeating_request_members() {
    let alice = GatewayFixture::new().await;
    let watch = alice.response(Request::get("/api/v1/pods?watch=1"), &[]).await;
    let [opened] = alice.take_records().await.try_into().unwrap();
    assert_eq!(opened["event"], "gateway.opened");
    let members: Vec<_> = opened.as_object().unwrap().keys().collect();
    assert_eq!(members.len(), 6, "{members:?}");
    drop(watch);
    let [closed] = alice.take_records().await.try_into().unwrap();
    assert_eq!(closed["event"], "gateway.passed");
    for member in ["username", "session", "credentialId", "path", "status"] {
        assert!(!closed[member].is_null() && opened[member].is_null(), "{member}");
        assert_eq!(opened["stream"][member], closed[member]);
    }

    let refused = [("x-status", "403")];
    alice
        .send("/api/v1/pods?watch=1", Some(&alice.key), &refused)
        .await;
    let [only] = alice.take_records().await.try_into().unwrap();
    assert_eq!(only["event"], "gateway.passed");
}

#[tokio::test]
async fn audits_pod_container_and_command() {
    let alice = GatewayFixture::new().await;
    let details = async |subresource: &str| {
        let path = format!("/api/v1/namespaces/shop/pods/w%65b/{subresource}");
        alice.send(&path, Some(&alice.key), &WEBSOCKET).await;
        let [opened, closed] = alice.take_records().await.try_into().unwrap();
        assert_eq!(opened["requestId"], closed["requestId"]);
        let members = ["namespace", "pod", "container", "command", "tty"];
        assert!(members.iter().all(|name| opened["stream"][name] == closed[name]));
        json!(members.map(|name| &closed[name]))
    };
    assert_eq!(
        details("exec?container=app&command=echo&command=a+%1bb&tty=true").await,
        json!(["shop", "web", "app", ["echo", r"a \u{1b}b"], true])
    );
    assert_eq!(
        details("attach?container=app").await,
        json!(["shop", "web", "app", null, false])
    );
    assert_eq!(
        details("portforward").await,
        json!(["shop", "web", null, null, null])
    );
    let long = details(&format!("exec?{}", "command=&".repeat(5000))).await;
    assert_eq!(long[3].as_array().unwrap().last().unwrap(), "…");
    assert!(long.to_string().len() < 9000);
}

#[tokio::test]
async fn chooses_audit_id_of_upgrade() {
    let alice = GatewayFixture::new().await;
    let headers = [("upgrade", "websocket"), ("audit-id", "chosen-by-client")];
    let (_, sent) = alice.send_with_headers(&headers).await;
    let id = alice.take_records().await.pop().unwrap()["requestId"].take();
    assert_eq!(id.as_str().unwrap().len(), 36);
    assert_eq!(sent["audit-id"], json!([id]));
}

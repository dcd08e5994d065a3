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
        let mut records = self.issuer.audit_sink.records();
        self.issuer.audit_sink.lines.lock().unwrap().clear();
        records.retain(|record| record["subject"].is_null());
        records
    }
}

#[tokio::test]
async fn open_record_nests_request_members_under_stream() {
    let fixture = GatewayFixture::new().await;
    let watch = fixture
        .start_request(Request::get("/api/v1/pods?watch=1"), &[])
        .await;
    let [open_record] = fixture.take_records().await.try_into().unwrap();
    assert_eq!(open_record["event"], "gateway.opened");
    let members: Vec<_> = open_record.as_object().unwrap().keys().collect();
    let expected = [
        "cluster",
        "event",
        "process",
        "remote",
        "requestId",
        "sequence",
        "stream",
        "time",
    ];
    assert_eq!(members, expected);
    drop(watch);
    let [final_record] = fixture.take_records().await.try_into().unwrap();
    assert_eq!(final_record["event"], "gateway.passed");
    for member in ["username", "session", "credentialId", "path", "status"] {
        assert!(
            !final_record[member].is_null() && open_record[member].is_null(),
            "{member}"
        );
        assert_eq!(open_record["stream"][member], final_record[member]);
    }

    let force_403 = [("x-status", "403")];
    fixture
        .get_with_key("/api/v1/pods?watch=1", Some(&fixture.key_id), &force_403)
        .await;
    let [only_record] = fixture.take_records().await.try_into().unwrap();
    assert_eq!(only_record["event"], "gateway.passed");
}

#[tokio::test]
async fn audits_only_the_program_of_a_command() {
    let fixture = GatewayFixture::new().await;

    for (query, program, omitted) in [
        ("command=ls", json!(["ls"]), Value::Null),
        (
            "command=mysql&command=-phunter2&command=",
            json!(["mysql"]),
            json!(2),
        ),
        ("command=mysql+-phunter2", json!(["mysql"]), json!(1)),
        ("command=mysql%0A-phunter2", json!(["mysql"]), json!(1)),
        (
            "command=PASSWORD%3Dhunter2&command=psql",
            json!(["PASSWORD"]),
            json!(2),
        ),
        ("command=%1bls", json!([r"\u{1b}ls"]), Value::Null),
        ("", json!([]), Value::Null),
    ] {
        let path = format!("/api/v1/namespaces/shop/pods/web/exec?{query}");
        fixture
            .get_with_key(&path, Some(&fixture.key_id), &WEBSOCKET)
            .await;

        let [open_record, final_record] = fixture.take_records().await.try_into().unwrap();
        for request in [&open_record["stream"], &final_record] {
            assert_eq!(request["command"], program, "{query}");
            assert_eq!(request["omittedArguments"], omitted, "{query}");
            assert!(!request.to_string().contains("hunter2"), "{request}");
        }
    }
}

#[tokio::test]
async fn audits_pod_container_and_command() {
    let issuer = TestIssuer::configured(|yaml| {
        yaml.replace("\naudit:\n", "\naudit:\n  commandArguments: true\n") + "gateway: {}\n"
    });
    let fixture = GatewayFixture::with_issuer(issuer, |_| Router::new()).await;
    let audited_members = async |subresource: &str| {
        let path = format!("/api/v1/namespaces/shop/pods/w%65b/{subresource}");
        fixture
            .get_with_key(&path, Some(&fixture.key_id), &WEBSOCKET)
            .await;
        let [open_record, final_record] = fixture.take_records().await.try_into().unwrap();
        assert_eq!(open_record["requestId"], final_record["requestId"]);
        let members = ["namespace", "pod", "container", "command", "tty"];
        assert!(
            members
                .iter()
                .all(|name| open_record["stream"][name] == final_record[name])
        );
        json!(members.map(|name| &final_record[name]))
    };
    assert_eq!(
        audited_members("exec?container=app&command=echo&command=a+%1bb&tty=true").await,
        json!(["shop", "web", "app", ["echo", r"a \u{1b}b"], true])
    );
    assert_eq!(
        audited_members("attach?container=app").await,
        json!(["shop", "web", "app", null, false])
    );
    assert_eq!(
        audited_members("portforward").await,
        json!(["shop", "web", null, null, null])
    );
    let long_command = audited_members(&format!("exec?{}", "command=&".repeat(5000))).await;
    assert_eq!(long_command[3].as_array().unwrap().last().unwrap(), "…");
    assert!(long_command.to_string().len() < 9000);
}

#[tokio::test]
async fn replaces_client_audit_id_on_upgrade() {
    let fixture = GatewayFixture::new().await;
    let headers = [("upgrade", "websocket"), ("audit-id", "chosen-by-client")];
    let (_, upstream_headers) = fixture.list_pods(&headers).await;
    let id = fixture.take_records().await.pop().unwrap()["requestId"].take();
    assert_eq!(id.as_str().unwrap().len(), 36);
    assert_eq!(upstream_headers["audit-id"], json!([id]));
}

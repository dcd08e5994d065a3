use super::*;

#[tokio::test]
async fn issues_certificate_for_valid_request() {
    let issuer = TestIssuer::new();
    let response = issuer.exchange(&ExchangeRequest::new()).await;
    let body = response.assert_issued();
    assert_eq!(body["username"], "idp:alice");
    assert_eq!(body["groups"], json!(["sre", "dev"]));
    assert_eq!(body["bound"], true);
    assert_eq!(body["notBefore"], "2026-09-21T14:11:20Z");
    assert_eq!(body["notAfter"], "2026-09-21T14:23:20Z");
    assert_eq!(body["sessionEnd"], "2026-09-22T02:13:20Z");
    assert_eq!(body["serverTime"], "2026-09-21T14:13:20Z");
}

#[tokio::test]
async fn accepts_every_supported_algorithm() {
    let issuer = TestIssuer::new();
    for alg in [
        "RS256",
        "RS384",
        "RS512",
        "PS256",
        "PS384",
        "PS512",
        "ES256",
        "ES384",
        "ES512",
        "EdDSA",
        "Ed25519",
        "ML-DSA-44",
        "ML-DSA-65",
        "ML-DSA-87",
    ] {
        issuer
            .exchange(&ExchangeRequest {
                alg,
                ..ExchangeRequest::new()
            })
            .await
            .assert_issued();
    }
}

#[tokio::test]
async fn audits_the_plugins_version_as_untrusted_text() {
    let long = format!("kubectl-gatepass/{}", "9".repeat(5000));
    for (user_agent, expected) in [
        ("kubectl-gatepass/0.10.0", json!("0.10.0")),
        ("kubectl-gatepass/1\t\u{202e}", json!(r"1\u{9}\u{202e}")),
        (&long, json!("9".repeat(32))),
        ("curl/8.0", Value::Null),
    ] {
        let issuer = TestIssuer::configured(|yaml| yaml + "gateway: {}\n");
        let exchange = ExchangeRequest::new();
        let body = exchange.body();
        let proofs = exchange.proofs_for("/v1/certificates", issuer.cluster_id(), &body);
        let request = Request::post("/v1/certificates")
            .header("Content-Type", "application/json")
            .header("DPoP", &proofs[0])
            .header("User-Agent", user_agent.as_bytes());

        issuer.send(request.body(Body::from(body)).unwrap()).await;

        let record = issuer.audit_sink.records().remove(0);
        assert_eq!(record["event"], "certificate.issued");
        assert_eq!(record["pluginVersion"], expected);
        let remembered = issuer.app.activity.plugins.all().into_values().next();
        assert_eq!(json!(remembered.map(|report| report.version)), expected);
    }
}

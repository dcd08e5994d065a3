//! Workload tokens: binding through the audience, unbound tokens and claim validation rules.

use super::*;

/// An issuer that accepts workload tokens whose `owner` claim is `example`.
fn workloads(binding: &str) -> TestIssuer {
    workloads_with(binding, "")
}

fn workloads_with(binding: &str, more: &str) -> TestIssuer {
    TestIssuer::configured(|yaml| {
        (yaml + more)
            .replace("flows: [browser]", "flows: [workload]")
            .replace("binding: required", &format!("binding: {binding}"))
            .replace(
                "    claimMappings:",
                "    claimValidationRules: [{claim: owner, requiredValue: example}]\n    claimMappings:",
            )
    })
}

/// A request whose token has no `nonce` claim. `audience` builds the `aud` claim from the nonce.
fn exchange_request(audience: impl Fn(&str) -> Value) -> ExchangeRequest {
    let mut exchange_request = ExchangeRequest::with_claims(json!({"nonce": null, "owner": "example"}));
    exchange_request.claims["aud"] = audience(&exchange_request.login.nonce());
    exchange_request
}

fn bound() -> ExchangeRequest {
    exchange_request(|nonce| json!(format!("{CLIENT}/{nonce}")))
}

#[tokio::test]
async fn nonce_in_audience_binds_token() {
    let issuer = workloads("required");
    // In a Kubernetes service account token, `aud` is a list.
    let in_list = exchange_request(|nonce| json!([format!("{CLIENT}/{nonce}")]));
    for exchange_request in [bound(), in_list] {
        assert_eq!(
            issuer.exchange(&exchange_request).await.assert_issued()["bound"],
            true
        );
        assert_eq!(issuer.memory.records().last().unwrap()["bound"], true);
    }
    let attacker = ExchangeRequest {
        claims: bound().claims,
        ..ExchangeRequest::new()
    };
    issuer
        .exchange(&attacker)
        .await
        .assert_refused(401, "binding_mismatch");
    let plain = exchange_request(|_| json!(CLIENT));
    issuer
        .exchange(&plain)
        .await
        .assert_refused(401, "binding_missing");
}

#[tokio::test]
async fn nonce_audience_requires_workload_client() {
    TestIssuer::new()
        .exchange(&bound())
        .await
        .assert_refused(401, "wrong_audience");
    let other = exchange_request(|nonce| json!(format!("other/{nonce}")));
    workloads("off")
        .exchange(&other)
        .await
        .assert_refused(401, "wrong_audience");
}

#[tokio::test]
async fn binding_off_allows_missing_but_not_wrong_nonce() {
    let issuer = workloads("off");
    let plain = exchange_request(|_| json!(CLIENT));
    let response = issuer.exchange(&plain).await;
    assert_eq!(response.assert_issued()["bound"], false);
    assert_eq!(issuer.memory.records().last().unwrap()["bound"], false);
    // An attacker who uses the token with their own key gets the same session ID, so revoking the session stops the attacker too.
    let stolen = ExchangeRequest {
        claims: plain.claims.clone(),
        ..ExchangeRequest::new()
    };
    let stolen = issuer.exchange(&stolen).await;
    assert_eq!(
        stolen.assert_issued()["session"],
        response.assert_issued()["session"]
    );
    assert_eq!(issuer.exchange(&bound()).await.assert_issued()["bound"], true);
    let attacker = ExchangeRequest {
        claims: bound().claims,
        ..ExchangeRequest::new()
    };
    issuer
        .exchange(&attacker)
        .await
        .assert_refused(401, "binding_mismatch");
    let mut wrong = exchange_request(|_| json!(CLIENT));
    wrong.claims["nonce"] = json!("x");
    issuer
        .exchange(&wrong)
        .await
        .assert_refused(401, "binding_mismatch");
    // A client must not evade a revocation by claiming a login time later than its token's `iat`.
    let mut ahead = exchange_request(|_| json!(CLIENT));
    ahead.login = ClientSession::new((NOW + 31).unsigned_abs());
    issuer
        .exchange(&ahead)
        .await
        .assert_refused(401, "login_time_invalid");
}

#[tokio::test]
async fn allows_any_azp_with_single_audience() {
    let issuer = workloads("required");
    let mut google = bound();
    google.claims["azp"] = json!("113774264463038321964");
    issuer.exchange(&google).await.assert_issued();
    google.claims["aud"] = json!([google.claims["aud"], "other"]);
    issuer.exchange(&google).await.assert_refused(401, "wrong_party");
}

#[tokio::test]
async fn failed_rule_names_claim_but_not_value() {
    let issuer = workloads("required");
    for owner in [json!("stranger"), json!(["example"]), json!(null)] {
        let mut exchange_request = bound();
        merge(&mut exchange_request.claims, &json!({"owner": owner}));
        let response = issuer.exchange(&exchange_request).await;
        response.assert_refused(403, "claim_rule_failed");
        let detail = response.body["detail"].as_str().unwrap();
        assert!(
            detail.contains("`owner`") && !detail.contains("stranger"),
            "{detail}"
        );
    }
}

#[tokio::test]
async fn rejects_workload_logout() {
    let issuer = workloads("off");
    let mut logout = exchange_request(|_| json!(CLIENT));
    logout.raw_body = Some(json!({"token": IDP.sign(logout.alg, &logout.claims)}).to_string());
    let response = issuer.post_to("/v1/logout", &logout).await;
    response.assert_refused(401, "wrong_audience");
    assert!(issuer.revoked().is_empty());
}

#[tokio::test]
async fn discovery_reports_workload_settings() {
    let request = Request::get("/v1/cluster").body(Body::empty()).unwrap();
    let response = Outcome::read(workloads("off").send(request).await).await;
    let idp = &response.body["identityProviders"][0];
    assert_eq!(
        (&idp["flows"], &idp["binding"]),
        (&json!(["workload"]), &json!("off"))
    );
}

#[tokio::test]
async fn each_unbound_token_has_its_own_session() {
    let issuer = workloads("off");
    let session = async |id| {
        let mut exchange_request = exchange_request(|_| json!(CLIENT));
        exchange_request.claims["jti"] = json!(id);
        issuer.exchange(&exchange_request).await.assert_issued()["session"].clone()
    };
    assert_ne!(session("one").await, session("two").await);
}

#[tokio::test]
async fn marks_gateway_token_as_workload() {
    let issuer = workloads_with("required", "\ngateway: {}\n");
    let response = issuer.exchange(&bound()).await;
    let gateway_token = response.assert_issued()["pass"].as_str().unwrap();
    assert!(
        issuer
            .app
            .config
            .load()
            .cluster
            .authenticate_token(gateway_token)
            .unwrap()
            .is_workload
    );
}

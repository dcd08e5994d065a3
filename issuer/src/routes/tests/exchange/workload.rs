//! Workload tokens: binding through the audience, unbound tokens and claim validation rules.

use super::*;

/// An issuer that accepts workload tokens whose `owner` claim is `example`.
fn workload_issuer(binding: &str) -> TestIssuer {
    workload_issuer_with(binding, "")
}

fn workload_issuer_with(binding: &str, extra_yaml: &str) -> TestIssuer {
    TestIssuer::configured(|yaml| {
        (yaml + extra_yaml)
            .replace("flows: [browser]", "flows: [workload]")
            .replace("binding: required", &format!("binding: {binding}"))
            .replace(
                "    claimMappings:",
                "    claimValidationRules: [{claim: owner, requiredValue: example}]\n    \
                 claimMappings:",
            )
    })
}

/// A request whose token has no `nonce` claim. `audience` builds the `aud` claim from the nonce.
fn with_audience(audience: impl Fn(&str) -> Value) -> ExchangeRequest {
    let mut request = ExchangeRequest::with_claims(json!({"nonce": null, "owner": "example"}));
    request.claims["aud"] = audience(&request.login.nonce());
    request
}

fn bound_request() -> ExchangeRequest {
    with_audience(|nonce| json!(format!("{CLIENT}/{nonce}")))
}

#[tokio::test]
async fn nonce_in_audience_binds_token() {
    let issuer = workload_issuer("required");
    // In a Kubernetes service account token, `aud` is a list.
    let list_audience_request = with_audience(|nonce| json!([format!("{CLIENT}/{nonce}")]));
    for request in [bound_request(), list_audience_request] {
        assert_eq!(
            issuer.exchange(&request).await.assert_issued()["bound"],
            true
        );
        assert_eq!(issuer.audit_sink.records().last().unwrap()["bound"], true);
    }
    let attacker_request = ExchangeRequest {
        claims: bound_request().claims,
        ..ExchangeRequest::new()
    };
    issuer
        .exchange(&attacker_request)
        .await
        .assert_refused(401, "binding_mismatch");
    let unbound_request = with_audience(|_| json!(CLIENT));
    issuer
        .exchange(&unbound_request)
        .await
        .assert_refused(401, "binding_missing");
}

#[tokio::test]
async fn nonce_audience_requires_workload_client() {
    TestIssuer::new()
        .exchange(&bound_request())
        .await
        .assert_refused(401, "wrong_audience");
    let other_client_request = with_audience(|nonce| json!(format!("other/{nonce}")));
    workload_issuer("off")
        .exchange(&other_client_request)
        .await
        .assert_refused(401, "wrong_audience");
}

#[tokio::test]
async fn binding_off_allows_missing_but_not_wrong_nonce() {
    let issuer = workload_issuer("off");
    let unbound_request = with_audience(|_| json!(CLIENT));
    let response = issuer.exchange(&unbound_request).await;
    assert_eq!(response.assert_issued()["bound"], false);
    assert_eq!(issuer.audit_sink.records().last().unwrap()["bound"], false);

    // An attacker who uses the token with their own key gets the same session ID, so revoking the
    // session stops the attacker too.
    let stolen_token_request = ExchangeRequest {
        claims: unbound_request.claims.clone(),
        ..ExchangeRequest::new()
    };
    let attacker_response = issuer.exchange(&stolen_token_request).await;
    assert_eq!(
        attacker_response.assert_issued()["session"],
        response.assert_issued()["session"]
    );

    assert_eq!(
        issuer.exchange(&bound_request()).await.assert_issued()["bound"],
        true
    );

    let attacker_request = ExchangeRequest {
        claims: bound_request().claims,
        ..ExchangeRequest::new()
    };
    issuer
        .exchange(&attacker_request)
        .await
        .assert_refused(401, "binding_mismatch");

    let mut wrong_nonce_request = with_audience(|_| json!(CLIENT));
    wrong_nonce_request.claims["nonce"] = json!("x");
    issuer
        .exchange(&wrong_nonce_request)
        .await
        .assert_refused(401, "binding_mismatch");

    // A client must not evade a revocation by claiming a login time later than its token's `iat`.
    let mut future_login_request = with_audience(|_| json!(CLIENT));
    future_login_request.login = ClientSession::new(NOW.add_seconds(31).to_unix().unsigned_abs());
    issuer
        .exchange(&future_login_request)
        .await
        .assert_refused(401, "login_time_invalid");
}

#[tokio::test]
async fn allows_any_azp_with_single_audience() {
    let issuer = workload_issuer("required");
    let mut google_request = bound_request();
    google_request.claims["azp"] = json!("113774264463038321964");
    issuer.exchange(&google_request).await.assert_issued();
    google_request.claims["aud"] = json!([google_request.claims["aud"], "other"]);
    issuer
        .exchange(&google_request)
        .await
        .assert_refused(401, "wrong_party");
}

#[tokio::test]
async fn rule_failure_reports_claim_name_but_not_value() {
    let issuer = workload_issuer("required");
    for owner in [json!("stranger"), json!(["example"]), json!(null)] {
        let mut request = bound_request();
        merge(&mut request.claims, &json!({"owner": owner}));
        let response = issuer.exchange(&request).await;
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
    let issuer = workload_issuer("off");
    let mut logout = with_audience(|_| json!(CLIENT));
    logout.raw_body = Some(json!({"token": IDP.sign(logout.alg, &logout.claims)}).to_string());
    let response = issuer.post_to("/v1/logout", &logout).await;
    response.assert_refused(401, "wrong_audience");
    assert!(issuer.stored_revocations().is_empty());
}

#[tokio::test]
async fn discovery_reports_workload_settings() {
    let request = Request::get("/v1/cluster").body(Body::empty()).unwrap();
    let response = Outcome::read(workload_issuer("off").send(request).await).await;
    let idp = &response.body["identityProviders"][0];
    assert_eq!(
        (&idp["flows"], &idp["binding"]),
        (&json!(["workload"]), &json!("off"))
    );
}

#[tokio::test]
async fn each_unbound_token_has_its_own_session() {
    let issuer = workload_issuer("off");
    let session_for = async |jti| {
        let mut request = with_audience(|_| json!(CLIENT));
        request.claims["jti"] = json!(jti);
        issuer.exchange(&request).await.assert_issued()["session"].clone()
    };
    assert_ne!(session_for("one").await, session_for("two").await);
}

#[tokio::test]
async fn marks_gateway_token_as_workload() {
    let issuer = workload_issuer_with("required", "\ngateway: {}\n");
    let response = issuer.exchange(&bound_request()).await;
    let gateway_token = response.assert_issued()["pass"].as_str().unwrap();
    let credential = issuer
        .app
        .config
        .load()
        .cluster
        .authenticate_token(gateway_token);
    assert!(credential.unwrap().login().unwrap().is_workload);
}

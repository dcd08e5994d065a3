//! The binding of ID tokens to the session key: stolen tokens, the login time and session expiry.

use fakes::b64;

use super::*;

#[tokio::test]
async fn rejects_stolen_id_token() {
    let victim = ExchangeRequest::new();
    let attacker = ExchangeRequest {
        claims: victim.claims.clone(),
        ..ExchangeRequest::new()
    };
    assert_refusal(attacker, 401, "binding_mismatch").await;
}

#[tokio::test]
async fn rejects_stolen_id_token_with_victims_salt() {
    let victim = ExchangeRequest::new();
    let mut attacker = ExchangeRequest {
        claims: victim.claims.clone(),
        ..ExchangeRequest::new()
    };
    attacker.login.salt = victim.login.salt;
    assert_refusal(attacker, 401, "binding_mismatch").await;
}

#[tokio::test]
async fn rejects_stolen_token_pair() {
    let victim = ExchangeRequest::with_login_token(json!({}));
    let attacker = ExchangeRequest {
        claims: victim.claims,
        login_claims: victim.login_claims,
        ..ExchangeRequest::new()
    };
    assert_refusal(attacker, 401, "binding_mismatch").await;
}

#[tokio::test]
async fn rejects_salt_with_altered_login_time() {
    let request = ExchangeRequest::new();
    let mut salt = request.login.salt;
    salt[7] = salt[7].wrapping_add(1);
    let request = ExchangeRequest {
        proof_claims: json!({"salt": b64(salt)}),
        ..request
    };
    assert_refusal(request, 401, "binding_mismatch").await;
}

#[tokio::test]
async fn treats_malformed_nonce_as_mismatch() {
    for nonce in ["", "x", "gatepass"] {
        let request = ExchangeRequest::with_claims(json!({"nonce": nonce}));
        assert_refusal(request, 401, "binding_mismatch").await;
    }
}

#[tokio::test]
async fn requires_nonce_or_login_token() {
    let request = ExchangeRequest::with_claims(json!({"nonce": null}));
    assert_refusal(request, 401, "binding_missing").await;
}

#[tokio::test]
async fn rejects_login_token_without_nonce() {
    let request = ExchangeRequest::with_login_token(json!({"nonce": null}));
    assert_refusal(request, 401, "binding_missing").await;
}

#[tokio::test]
async fn rejects_unbound_login_token_with_bound_id_token() {
    let request = ExchangeRequest::new();
    let mut login_claims = claims(&request.login);
    merge(&mut login_claims, &json!({"nonce": null}));
    let request = ExchangeRequest {
        login_claims: Some(login_claims),
        ..request
    };
    assert_refusal(request, 401, "binding_missing").await;
}

#[tokio::test]
async fn rejects_wrong_nonce_in_login_token() {
    let request = ExchangeRequest::new();
    let login_claims = claims(&ClientSession::new(NOW.to_unix().unsigned_abs()));
    let request = ExchangeRequest {
        login_claims: Some(login_claims),
        ..request
    };
    assert_refusal(request, 401, "binding_mismatch").await;
}

#[tokio::test]
async fn rejects_wrong_nonce_in_id_token() {
    let mut request = ExchangeRequest::with_login_token(json!({}));
    request.claims["nonce"] = json!(ClientSession::new(NOW.to_unix().unsigned_abs()).nonce());
    assert_refusal(request, 401, "binding_mismatch").await;
}

/// Returns a request for a session that started at `login_time`. The time is encoded in the salt
/// from which the nonce is derived.
fn request_with_login_time(login_time: Timestamp) -> ExchangeRequest {
    let mut request = ExchangeRequest::new();
    request.login = ClientSession::new(login_time.to_unix().unsigned_abs());
    request.claims = claims(&request.login);
    request
}

#[tokio::test]
async fn rejects_login_time_after_iat() {
    let request = request_with_login_time(NOW.add_seconds(31));
    assert_refusal(request, 401, "login_time_invalid").await;
    TestIssuer::new()
        .exchange(&request_with_login_time(NOW.add_seconds(30)))
        .await
        .assert_issued();
}

#[tokio::test]
async fn allows_for_entra_backdating_iat() {
    const ENTRA: &str =
        "https://login.microsoftonline.com/11111111-2222-3333-4444-555555555555/v2.0";
    let issuer = TestIssuer::configured(|yaml| yaml.replace(ISSUER, ENTRA));
    let exchange = async |login_time, iat| {
        let mut request = request_with_login_time(login_time);
        merge(&mut request.claims, &json!({"iss": ENTRA, "iat": iat}));
        request.token = Some(OTHER_IDP.sign("ES256", &request.claims));
        issuer.exchange(&request).await
    };
    // Entra ID backdates `iat` by five minutes, so the login time may be that much later than
    // `iat`, plus 30 s of leeway.
    exchange(NOW, NOW.add_seconds(-330)).await.assert_issued();
    exchange(NOW, NOW.add_seconds(-331))
        .await
        .assert_refused(401, "login_time_invalid");
    // The maximum token age is also extended by five minutes.
    exchange(NOW.add_seconds(-3600), NOW.add_seconds(-900))
        .await
        .assert_issued();
    exchange(NOW.add_seconds(-3600), NOW.add_seconds(-901))
        .await
        .assert_refused(401, "token_not_fresh");
}

#[tokio::test]
async fn rejects_overflowing_login_time() {
    let mut request = ExchangeRequest::new();
    request.login = ClientSession::new(u64::MAX);
    request.claims = claims(&request.login);
    assert_refusal(request, 401, "login_time_invalid").await;
}

#[tokio::test]
async fn checks_login_time_against_login_token() {
    // The login token was issued an hour ago, but the client claims to have logged in half an hour
    // ago. The refreshed ID token is new, so only the login token reveals the false claim.
    for id_token_changes in [json!({}), json!({"nonce": null})] {
        let mut request = request_with_login_time(NOW.add_seconds(-1800));
        request.login_claims = Some(request.claims.clone());
        merge(
            request.login_claims.as_mut().unwrap(),
            &json!({"iat": NOW.add_seconds(-3600)}),
        );
        merge(&mut request.claims, &id_token_changes);
        assert_refusal(request, 401, "login_time_invalid").await;
    }
}

#[tokio::test]
async fn session_expires_after_12_hours_without_leeway() {
    let max_age = 12 * 3600;
    let request = request_with_login_time(NOW.add_seconds(-max_age));
    assert_refusal(request, 401, "session_ended").await;
    // A session with less than a minute left is treated as expired.
    let request = request_with_login_time(NOW.add_seconds(-max_age + 59));
    assert_refusal(request, 401, "session_ended").await;
    let issuer = TestIssuer::new();
    let response = issuer
        .exchange(&request_with_login_time(NOW.add_seconds(-max_age + 60)))
        .await;
    assert_eq!(response.assert_issued()["notAfter"], "2026-09-21T14:14:20Z");
    assert_eq!(response.body["sessionEnd"], "2026-09-21T14:14:20Z");
}

#[tokio::test]
async fn session_max_age_is_configurable() {
    let issuer = TestIssuer::configured(|yaml| yaml.replace("maxAge: 12h", "maxAge: 1h"));
    issuer
        .exchange(&request_with_login_time(NOW.add_seconds(-3600)))
        .await
        .assert_refused(401, "session_ended");
    issuer
        .exchange(&request_with_login_time(NOW.add_seconds(-3000)))
        .await
        .assert_issued();
}

//! The login token: a session's first ID token, whose nonce binds the session to its key. The
//! issuer validates it like any other ID token, except that it may be old or expired.

use fakes::{SigningKey, compact};

use super::*;

/// A request whose login token is the string that `make_token` returns.
fn with_raw_login_token(make_token: impl FnOnce(&Value) -> String) -> ExchangeRequest {
    let mut request = ExchangeRequest::with_login_token(json!({}));
    request.login_token = request.login_claims.as_ref().map(make_token);
    request
}

async fn assert_invalid(request: ExchangeRequest) {
    assert_refusal(request, 401, "login_token_invalid").await;
}

#[tokio::test]
async fn expired_login_token_binds_fresh_id_token() {
    let mut request = ExchangeRequest::new();
    request.login = ClientSession::new(NOW.add_seconds(-40_000).to_unix().unsigned_abs());
    request.claims = claims(&request.login);
    let mut login_claims = request.claims.clone();
    merge(&mut request.claims, &json!({"nonce": null}));
    merge(
        &mut login_claims,
        &json!({"iat": NOW.add_seconds(-40_000), "exp": NOW.add_seconds(-39_700)}),
    );
    request.login_claims = Some(login_claims);
    let issuer = TestIssuer::new();
    let response = issuer.exchange(&request).await;
    assert_eq!(response.assert_issued()["bound"], true);
}

#[tokio::test]
async fn still_requires_unexpired_id_token() {
    let mut request = ExchangeRequest::with_login_token(json!({}));
    merge(&mut request.claims, &json!({"exp": NOW.add_seconds(-31)}));
    assert_refusal(request, 401, "token_expired").await;
}

#[tokio::test]
async fn rejects_malformed_login_token() {
    for text in ["", "a.b.c", "e30.e30.e30"] {
        assert_invalid(with_raw_login_token(|_| text.to_owned())).await;
    }
}

#[tokio::test]
async fn rejects_bad_signature() {
    let key = SigningKey::p256();
    let header = json!({"alg": "ES256", "kid": "p256"}).to_string();
    assert_invalid(with_raw_login_token(|claims| {
        compact(&header, &claims.to_string(), |message| {
            key.sign("ES256", message)
        })
    }))
    .await;
}

#[tokio::test]
async fn rejects_different_subject() {
    assert_invalid(ExchangeRequest::with_login_token(
        json!({"sub": "subject-2"}),
    ))
    .await;
}

#[tokio::test]
async fn rejects_different_client() {
    let issuer = TestIssuer::configured(|yaml| {
        yaml.replace(
            r#"audiences: ["gatepass"]"#,
            "audiences: [gatepass, second]",
        )
        .replace(
            "      binding: required",
            "      binding: required\n    - clientId: second",
        )
    });
    let request = ExchangeRequest::with_login_token(json!({"aud": "second"}));
    issuer
        .exchange(&request)
        .await
        .assert_refused(401, "login_token_invalid");
}

#[tokio::test]
async fn rejects_different_provider() {
    let issuer = crate::routes::tests::issuer_with_two_providers();
    let mut request = ExchangeRequest::with_login_token(json!({"iss": OTHER_ISSUER}));
    request.login_token = request
        .login_claims
        .as_ref()
        .map(|claims| OTHER_IDP.sign("ES256", claims));
    let response = issuer.exchange(&request).await;
    response.assert_refused(401, "login_token_invalid");
    assert_eq!(
        response.body["detail"],
        "the session's first ID token and its current ID token have different `iss` claims"
    );
}

#[tokio::test]
async fn rejects_different_sid() {
    let mut request = ExchangeRequest::with_login_token(json!({"sid": "one"}));
    request.claims["sid"] = json!("two");
    assert_invalid(request).await;
}

#[tokio::test]
async fn accepts_matching_or_missing_sid() {
    let issuer = TestIssuer::new();
    issuer
        .exchange(&ExchangeRequest::with_login_token(json!({"sid": "one"})))
        .await
        .assert_issued();
    let mut request = ExchangeRequest::with_login_token(json!({}));
    request.claims["sid"] = json!("one");
    issuer.exchange(&request).await.assert_issued();
    let mut request = ExchangeRequest::with_login_token(json!({"sid": "one"}));
    request.claims["sid"] = json!("one");
    issuer.exchange(&request).await.assert_issued();
}

#[tokio::test]
async fn rejects_login_token_from_the_future() {
    assert_invalid(ExchangeRequest::with_login_token(
        json!({"iat": NOW.add_seconds(31)}),
    ))
    .await;
    assert_invalid(ExchangeRequest::with_login_token(
        json!({"nbf": NOW.add_seconds(31)}),
    ))
    .await;
}

#[tokio::test]
async fn validates_login_token_even_if_id_token_is_bound() {
    let request = ExchangeRequest::new();
    let mut login_claims = claims(&request.login);
    login_claims["aud"] = json!("other");
    assert_invalid(ExchangeRequest {
        login_claims: Some(login_claims),
        ..request
    })
    .await;
}

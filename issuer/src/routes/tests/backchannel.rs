//! `POST /v1/backchannel-logout`: sessions are revoked only for a valid logout token from the
//! identity provider.

use std::fmt::Display;

use gatepass_api::revocation::{Subject, Target};
use gatepass_core::encoding::request_body;
use gatepass_core::token::{id_token, logout_token};
use serde_json::json;

use super::*;

const PATH: &str = "/v1/backchannel-logout";
const EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

fn claims() -> Value {
    json!({
        "iss": ISSUER,
        "aud": CLIENT,
        "sub": "subject-1",
        "iat": NOW,
        "exp": NOW.add_seconds(120),
        "jti": "j-1",
        "sid": "s-1",
        "events": {EVENT: {}},
    })
}

fn claims_with(changes: &Value) -> Value {
    let mut claims = claims();
    merge(&mut claims, changes);
    claims
}

fn sign(claims: &Value) -> String {
    IDP.sign_with_header(
        &json!({"alg": "ES256", "kid": "p256", "typ": "logout+jwt"}),
        claims,
    )
}

async fn post_form(issuer: &TestIssuer, body: String) -> (u16, Value) {
    let request = Request::post(PATH).header("Content-Type", "application/x-www-form-urlencoded");
    let response = issuer.send(request.body(Body::from(body)).unwrap()).await;
    assert_eq!(response.headers()["cache-control"], "no-store");
    let status = response.status().as_u16();
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    (status, serde_json::from_slice(&bytes).unwrap_or_default())
}

/// A request that logs out `subject-1`.
pub(super) fn valid_request() -> Request<Body> {
    let request = Request::post(PATH).header("Content-Type", "application/x-www-form-urlencoded");
    let body = format!("logout_token={}", sign(&claims()));
    request.body(body.into()).unwrap()
}

async fn post_token(issuer: &TestIssuer, token: &str) -> (u16, Value) {
    post_form(issuer, format!("logout_token={token}")).await
}

/// Asserts that the error description contains `expected` and that nothing was revoked.
#[track_caller]
fn assert_refused(issuer: &TestIssuer, (status, body): &(u16, Value), expected: impl Display) {
    assert_eq!(
        (*status, &body["error"]),
        (400, &json!("invalid_request")),
        "{body}"
    );
    let description = body["error_description"].as_str().unwrap();
    assert!(
        description.contains(&expected.to_string()),
        "{description:?} does not contain {expected}"
    );
    assert!(issuer.stored_revocations().is_empty());
}

async fn assert_token_refused(token: &str, expected: impl Display) {
    let issuer = TestIssuer::new();
    let outcome = post_token(&issuer, token).await;
    assert_refused(&issuer, &outcome, expected);
}

async fn assert_claims_refused(changes: Value, expected: impl Display) {
    assert_token_refused(&sign(&claims_with(&changes)), expected).await;
}

async fn assert_accepted(token: &str) -> Revocation {
    let issuer = TestIssuer::new();
    assert_eq!(post_token(&issuer, token).await.0, 200);
    issuer.stored_revocations().remove(0)
}

#[tokio::test]
async fn revokes_subject_for_session_lifetime() {
    let issuer = TestIssuer::new();
    let uid = issuer
        .exchange(&ExchangeRequest::new())
        .await
        .assert_issued()["uid"]
        .as_str()
        .unwrap()
        .to_owned();
    assert_eq!(
        post_token(&issuer, &sign(&claims())).await,
        (200, Value::Null)
    );
    let [revocation] = &issuer.stored_revocations()[..] else {
        panic!()
    };
    assert_eq!(revocation.metadata.name, format!("backchannel-{uid}"));
    let spec = &revocation.spec;
    let subject = Subject {
        issuer: ISSUER.into(),
        subject: "subject-1".into(),
    };
    assert_eq!(spec.target, Target::Subject(subject));
    assert_eq!(
        spec.logged_in_before.as_deref(),
        Some("2026-09-21T14:13:20Z")
    );
    assert_eq!(spec.expires_at.as_deref(), Some("2026-09-22T02:14:50Z"));
    assert!(!spec.block_issuance);
}

#[tokio::test]
async fn revocation_cutoff_only_moves_forward() {
    let issuer = TestIssuer::new();
    for (iat, cutoff) in [
        (NOW.add_seconds(-100), "14:11:40"),
        (NOW, "14:13:20"),
        (NOW.add_seconds(-200), "14:13:20"),
        (NOW, "14:13:20"),
    ] {
        assert_eq!(
            post_token(&issuer, &sign(&claims_with(&json!({"iat": iat}))))
                .await
                .0,
            200
        );
        let [revocation] = &issuer.stored_revocations()[..] else {
            panic!()
        };
        let expected = format!("2026-09-21T{cutoff}Z");
        assert_eq!(revocation.spec.logged_in_before, Some(expected));
    }
}

#[tokio::test]
async fn ignores_unknown_parameters_or_claims() {
    let issuer = TestIssuer::new();
    let token = sign(&claims_with(&json!({"typ": "Logout", "acr": "x"})));
    assert_eq!(
        post_form(&issuer, format!("a=b&logout_token={token}&c=d"))
            .await
            .0,
        200
    );
    assert_eq!(issuer.stored_revocations().len(), 1);
}

#[tokio::test]
async fn accepts_provider_variations() {
    assert_accepted(&sign(&claims_with(&json!({"exp": null})))).await;
    assert_accepted(&sign(&claims_with(&json!({"sid": null})))).await;
    assert_accepted(&sign(&claims_with(&json!({"aud": ["another", CLIENT]})))).await;
    for alg in ["RS256", "Ed25519", "ML-DSA-44", "ML-DSA-65", "ML-DSA-87"] {
        assert_accepted(&IDP.sign(alg, &claims())).await;
    }
    assert_accepted(&IDP.sign_with_header(&json!({"alg": "EdDSA", "kid": "ed25519"}), &claims()))
        .await;
}

#[tokio::test]
async fn requires_exactly_one_token() {
    let token = sign(&claims());
    for body in [
        String::new(),
        "token=a".into(),
        format!("logout_token={token}&logout_token={token}"),
        json!({"logout_token": token}).to_string(),
    ] {
        let issuer = TestIssuer::new();
        let outcome = post_form(&issuer, body).await;
        assert_refused(&issuer, &outcome, request_body::Error::LogoutForm);
    }
}

#[tokio::test]
async fn rejects_wrong_media_type_or_oversized_body() {
    let issuer = TestIssuer::new();
    let body = format!("logout_token={}", sign(&claims()));
    let request = Request::post(PATH).header("Content-Type", "application/json");
    let response = issuer.send(request.body(Body::from(body)).unwrap()).await;
    assert_eq!(response.status(), StatusCode::BAD_REQUEST);
    let outcome = post_token(&issuer, &"a".repeat(257 * 1024)).await;
    assert_refused(&issuer, &outcome, "larger than 256 KiB");
}

#[tokio::test]
async fn rejects_wrong_token_type() {
    for typ in ["at+jwt", "dpop+jwt", "secevent+jwt", ""] {
        let header = json!({"alg": "ES256", "kid": "p256", "typ": typ});
        assert_token_refused(
            &IDP.sign_with_header(&header, &claims()),
            logout_token::Error::Type,
        )
        .await;
    }
}

#[tokio::test]
async fn rejects_unknown_provider() {
    assert_claims_refused(
        json!({"iss": "https://unknown.test"}),
        id_token::Error::UnknownIdp,
    )
    .await;
    assert_claims_refused(json!({"iss": null}), "`iss`").await;
}

#[tokio::test]
async fn rejects_bad_signature() {
    assert_token_refused(
        &OTHER_IDP.sign("ES256", &claims()),
        id_token::Error::BadSignature,
    )
    .await;
}

#[tokio::test]
async fn rejects_wrong_audience() {
    assert_claims_refused(json!({"aud": "another"}), "`aud`").await;
    assert_claims_refused(json!({"aud": []}), "`aud`").await;
    assert_claims_refused(json!({"aud": null}), "`aud`").await;
    assert_claims_refused(json!({"aud": [CLIENT, 1]}), "`aud`").await;
}

#[tokio::test]
async fn rejects_iat_out_of_range() {
    assert_claims_refused(
        json!({"iat": NOW.add_seconds(31)}),
        id_token::Error::NotYetValid(Duration::from_secs(31)),
    )
    .await;
    assert_accepted(&sign(&claims_with(&json!({"iat": NOW.add_seconds(30)})))).await;
    assert_claims_refused(
        json!({"iat": NOW.add_seconds(-301)}),
        logout_token::Error::TooOld(Duration::from_secs(301)),
    )
    .await;
    assert_accepted(&sign(&claims_with(&json!({"iat": NOW.add_seconds(-300)})))).await;
    assert_claims_refused(json!({"iat": null}), "`iat`").await;
    assert_claims_refused(json!({"iat": "now"}), "`iat`").await;
}

#[tokio::test]
async fn rejects_expired_token() {
    assert_claims_refused(
        json!({"exp": NOW.add_seconds(-30)}),
        id_token::Error::Expired(Duration::from_secs(30)),
    )
    .await;
    assert_accepted(&sign(&claims_with(&json!({"exp": NOW.add_seconds(-29)})))).await;
    assert_claims_refused(json!({"exp": "never"}), "`exp`").await;
}

#[tokio::test]
async fn requires_jti() {
    for id in [json!(null), json!(""), json!(1)] {
        assert_claims_refused(json!({"jti": id}), "`jti`").await;
    }
}

#[tokio::test]
async fn requires_logout_event() {
    for events in [
        json!(null),
        json!({}),
        json!([EVENT]),
        json!({EVENT: true}),
        json!({EVENT: null}),
        json!({"http://schemas.openid.net/event/another": {}}),
    ] {
        assert_claims_refused(json!({"events": events}), logout_token::Error::Event).await;
    }
}

#[tokio::test]
async fn rejects_id_token() {
    let exchange_request = ExchangeRequest::new();
    assert_token_refused(
        &IDP.sign("ES256", &exchange_request.claims),
        logout_token::Error::Event,
    )
    .await;
    assert_claims_refused(json!({"nonce": "n"}), logout_token::Error::Nonce).await;
}

#[tokio::test]
async fn requires_subject() {
    assert_claims_refused(json!({"sub": null}), logout_token::Error::Subject).await;
    assert_claims_refused(json!({"sub": ""}), logout_token::Error::Subject).await;
    assert_claims_refused(
        json!({"sub": "s".repeat(1025)}),
        logout_token::Error::Subject,
    )
    .await;
}

#[tokio::test]
async fn returns_503_without_provider_keys() {
    let issuer = TestIssuer::new();
    let active = issuer.app.config.load_full();
    let keys = JwksSources::with_keys(active.cluster.idps(), |_| None);
    issuer.app.config.store(Arc::new(ActiveConfig {
        jwks: Arc::new(keys),
        ..ActiveConfig::clone(&active)
    }));
    let (status, body) = post_token(&issuer, &sign(&claims())).await;
    assert_eq!(
        (status, &body["error"]),
        (503, &json!("temporarily_unavailable"))
    );
}

#[tokio::test]
async fn store_failure_returns_500_without_details() {
    let issuer = TestIssuer::new();
    issuer.api_server.state().broken = true;
    let (status, body) = post_token(&issuer, &sign(&claims())).await;
    assert_eq!((status, &body["error"]), (500, &json!("server_error")));
    assert!(!body.to_string().contains("revocations"), "{body}");
}

#[tokio::test]
async fn audits_both_outcomes() {
    let issuer = TestIssuer::new();
    post_token(&issuer, &sign(&claims())).await;
    post_token(&issuer, &sign(&claims_with(&json!({"nonce": "n"})))).await;
    // Issuing a certificate waits for its audit record, which flushes all earlier records.
    let other_user = ExchangeRequest::with_claims(json!({"sub": "subject-2"}));
    issuer.exchange(&other_user).await.assert_issued();
    let records = issuer.audit_sink.records();
    assert_eq!(records[0]["event"], "subject.logged-out");
    assert_eq!(
        (&records[0]["subject"], &records[0]["tokenId"]),
        (&json!("subject-1"), &json!("j-1"))
    );
    assert_eq!(records[0]["client"], CLIENT);
    assert_eq!(records[1]["event"], "backchannel-logout.refused");
    assert_eq!(records[1]["identityProvider"], ISSUER);
}

#[tokio::test]
async fn accepts_token_for_browser_client() {
    let token = sign(&claims_with(&json!({"aud": "browsers"})));
    let issuer = browser::issuer();
    assert_eq!(post_token(&issuer, &token).await.0, 200);
    // Issuing a certificate waits for its audit record, which flushes all earlier records.
    let other_user = ExchangeRequest::with_claims(json!({"sub": "subject-2"}));
    issuer.exchange(&other_user).await.assert_issued();
    assert_eq!(issuer.audit_sink.records()[0]["client"], "browsers");
}

//! `POST /v1/last-cut`. Alice's log stream was closed because her session was not renewed, and her
//! ID token, credential and session have expired since.

use super::*;

const PATH: &str = "/v1/last-cut";
const LOG: &str = "/api/v1/namespaces/shop/pods/web/log";
const CUT_AT: Timestamp = NOW.add_seconds(720);
const ASKED_AT: Timestamp = NOW.add_seconds(13 * 3600);

/// Returns the gateway and Alice's login.
async fn cut_stream() -> (GatewayFixture, ExchangeRequest) {
    let issuer = TestIssuer::configured(|yaml| yaml + "gateway: {}\n");
    let mut fixture = GatewayFixture::with_issuer(issuer, |_| Router::new()).await;
    let login = ExchangeRequest::new();
    let issued = fixture.issuer.exchange(&login).await;
    fixture.gateway_token = issued.assert_issued()["pass"].as_str().unwrap().into();
    let stream = Request::get(format!("{LOG}?follow=true"));
    let stream = fixture.start_request(stream, &[]).await;

    set_time(&fixture, CUT_AT);
    fixture.gateway.reauthorize();
    drop(stream);

    set_time(&fixture, ASKED_AT);
    (fixture, login)
}

fn set_time(fixture: &GatewayFixture, time: Timestamp) {
    let issuer = &fixture.issuer;
    issuer.clock.store(time.to_unix(), Ordering::Relaxed);
    issuer.cache.mark_synced(time);
}

/// Sends an ID token with these claims, and a proof by `key`.
async fn ask(fixture: &GatewayFixture, claims: &Value, key: &ClientSession) -> (u16, Value) {
    let body = json!({"token": IDP.sign("ES256", claims)});
    let proof = key.proof(
        &format!("{URL}{PATH}"),
        fixture.issuer.cluster_id(),
        body.to_string().as_bytes(),
        ASKED_AT.to_unix(),
    );
    fixture.post(PATH, &[("dpop", &proof)], &body).await
}

/// A login of Alice's account that began this many seconds after the one with the stream.
fn other_login(seconds: i64) -> (Value, ClientSession) {
    let time = NOW.add_seconds(seconds);
    let key = ClientSession::new(time.to_unix().unsigned_abs());
    let mut claims = claims(&key);
    claims["iat"] = json!(time);
    (claims, key)
}

#[tokio::test]
async fn user_and_operator_learn_the_time_and_reason() {
    let (fixture, alice) = cut_stream().await;

    let (_, response) = ask(&fixture, &alice.claims, &alice.login).await;

    let cut = &response["cut"];
    assert_eq!(cut["time"], CUT_AT.to_rfc3339(), "{response}");
    assert_eq!(cut["path"], LOG);
    assert_eq!(cut["reason"], "not-renewed");
    assert_eq!(cut["why"], "your session was not renewed in time");
    assert_eq!(json!(fixture.gateway.activity().cuts), json!([cut]));
}

#[tokio::test]
async fn later_login_sees_the_cut_and_an_earlier_one_does_not() {
    let (fixture, _) = cut_stream().await;

    for (seconds, is_shown) in [(900, true), (-900, false)] {
        let (claims, key) = other_login(seconds);
        let (status, response) = ask(&fixture, &claims, &key).await;
        assert_eq!(status, 200, "{response}");
        assert_eq!(response["cut"].is_object(), is_shown, "{seconds}");
    }
}

#[tokio::test]
async fn another_account_with_the_same_name_sees_no_cut() {
    let (fixture, _) = cut_stream().await;
    let (mut claims, key) = other_login(900);
    claims["sub"] = "subject-2".into();

    let only_the_start = json!({"started": [NOW.to_rfc3339()]});
    assert_eq!(ask(&fixture, &claims, &key).await, (200, only_the_start));
}

#[tokio::test]
async fn id_token_without_its_key_is_refused() {
    let (fixture, alice) = cut_stream().await;
    let (_, other_key) = other_login(0);

    let (_, problem) = ask(&fixture, &alice.claims, &other_key).await;

    assert_eq!(problem["code"], "binding_mismatch");
}

#[tokio::test]
async fn only_a_replica_may_ask_one_replica() {
    let (fixture, _) = cut_stream().await;
    let subject_id = gatepass_core::token::ids::subject_id(ISSUER, "subject-1");
    let query = json!({"subjectId": subject_id, "latestLogin": NOW});

    for path in ["/v1/last-cut/here", "/v1/started/here"] {
        let (status, _) = fixture.post(path, &[], &query).await;
        assert_eq!(status, 403, "{path}");
    }
}

//! What audit records say about how a user authenticated.

use super::*;

/// The members `acr`, `acrs`, `amr` and `authTime` of the event's latest record.
fn recorded_authn(issuer: &TestIssuer, event: &str) -> Value {
    let mut records = issuer.audit_sink.records().into_iter();
    let record = records.rfind(|record| record["event"] == event).unwrap();
    json!(["acr", "acrs", "amr", "authTime"].map(|member| &record[member]))
}

async fn record_of_login(issuer: &TestIssuer, claims: Value) -> Value {
    let request = ExchangeRequest::with_claims(claims);
    issuer.exchange(&request).await.assert_issued();
    recorded_authn(issuer, "certificate.issued")
}

#[tokio::test]
async fn certificate_record_has_the_claims_of_its_token() {
    let claims = json!({"acr": "2", "acrs": ["c1"], "amr": ["pwd", "otp"], "auth_time": NOW});

    assert_eq!(
        record_of_login(&issuer(), claims).await,
        json!(["2", ["c1"], ["pwd", "otp"], "2026-09-21T14:13:20Z"])
    );
}

#[tokio::test]
async fn odd_types_refuse_no_login() {
    let claims = json!({"acr": {}, "acrs": "c1", "amr": [1, ["a"], "otp"], "auth_time": "now"});

    assert_eq!(
        record_of_login(&issuer(), claims).await,
        json!([null, ["c1"], ["otp"], null])
    );
}

#[tokio::test]
async fn long_claims_are_truncated_and_escaped() {
    let claims = json!({"acr": "a".repeat(1000), "amr": vec!["\u{202e}"; 100]});

    assert_eq!(
        record_of_login(&issuer(), claims).await,
        json!(["a".repeat(128) + "…", null, vec![r"\u{202e}"; 16], null])
    );
}

#[tokio::test]
async fn sudo_records_have_only_the_claims_of_the_confirming_login() {
    let issuer = issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    for (user, method) in [(&mut alice, "otp"), (&mut bob, "hwk")] {
        let session_claims = json!({"acr": "pwd", "acrs": ["c1"], "amr": ["pwd"]});
        merge(&mut user.session.claims, &session_claims);
        user.step_up_claims = json!({"acrs": null, "amr": [method]});
    }

    let id = alice.request_role("admin").await;
    bob.approve(&id).await;

    for (event, method) in [("sudo.asked", "otp"), ("sudo.approved", "hwk")] {
        assert_eq!(
            recorded_authn(&issuer, event),
            json!(["phr", null, [method], "2026-09-21T14:13:20Z"])
        );
    }
}

//! ID token validation: format, issuer, signature, audience, authorized party and timestamps.

use aws_lc_rs::hmac;
use fakes::{SigningKey, b64, compact, unsigned};
use gatepass_api::limit;

use super::*;

fn header(alg: &str) -> Value {
    json!({"alg": alg, "kid": IDP.key(alg).0, "typ": "JWT"})
}

/// A valid request, except that `sign` creates its ID token from the claims.
fn with_raw_token(sign: impl FnOnce(&Value) -> String) -> ExchangeRequest {
    let request = ExchangeRequest::new();
    let token = sign(&request.claims);
    ExchangeRequest {
        token: Some(token),
        ..request
    }
}

#[tokio::test]
async fn rejects_too_many_groups_and_reports_count() {
    let issuer = TestIssuer::new();
    // LDAP-style names. Each counts toward the limit with its length plus 12 bytes of overhead.
    let group = |number| {
        format!("CN=app-{number:04}-administrators,OU=Groups,OU=Region West,DC=example,DC=com")
    };
    let request_with_groups = |count| {
        ExchangeRequest::with_claims(json!({"groups": (0..count).map(group).collect::<Vec<_>>()}))
    };
    let max_groups = limit::NAMES / (group(0).len() + 12);
    let issued = issuer.exchange(&request_with_groups(max_groups)).await;
    let der_len = issued.assert_issued()["certificate"]
        .as_str()
        .unwrap()
        .len()
        / 4
        * 3;
    assert!(der_len < 64 * 1024, "too large for TLS: {der_len}");
    let groups_at_limit: Vec<_> = (0..limit::NAMES / 48)
        .map(|number| format!("{number:036}"))
        .collect();
    issuer
        .exchange(&ExchangeRequest::with_claims(
            json!({"groups": groups_at_limit}),
        ))
        .await
        .assert_issued();
    for count in [max_groups + 1, 800, 1900] {
        let response = issuer.exchange(&request_with_groups(count)).await;
        response.assert_refused(413, "too_large");
        let detail = response.body["detail"].as_str().unwrap();
        assert!(detail.contains(&format!("its {count} groups")), "{detail}");
    }
}

#[tokio::test]
async fn rejects_token_with_two_parts() {
    let request = ExchangeRequest::with_token("e30.e30".into());
    assert_refusal(request, 400, "malformed_token").await;
}

#[tokio::test]
async fn rejects_token_with_four_parts() {
    let request = with_raw_token(|claims| format!("{}.e30", IDP.sign("ES256", claims)));
    assert_refusal(request, 400, "malformed_token").await;
}

#[tokio::test]
async fn rejects_base64_padding() {
    let request = with_raw_token(|claims| format!("{}==", IDP.sign("ES256", claims)));
    assert_refusal(request, 400, "malformed_token").await;
}

#[tokio::test]
async fn rejects_non_canonical_base64() {
    // 64 bytes of signature leave 4 unused bits in the last character.
    let request = with_raw_token(|claims| {
        let mut token = IDP.sign("ES256", claims);
        let last_char = token.pop().unwrap();
        token.push(char::from(u8::try_from(last_char).unwrap() + 1));
        token
    });
    assert_refusal(request, 400, "malformed_token").await;
}

#[tokio::test]
async fn rejects_duplicate_claim() {
    let request = with_raw_token(|claims| {
        let payload = claims
            .to_string()
            .replacen('{', r#"{"sub":"subject-2","#, 1);
        IDP.sign_text("ES256", &header("ES256").to_string(), &payload)
    });
    assert_refusal(request, 400, "malformed_token").await;
}

#[tokio::test]
async fn rejects_duplicate_header_member() {
    let request = with_raw_token(|claims| {
        let header_json = header("ES256")
            .to_string()
            .replacen('{', r#"{"alg":"none","#, 1);
        IDP.sign_text("ES256", &header_json, &claims.to_string())
    });
    assert_refusal(request, 400, "malformed_token").await;
}

#[tokio::test]
async fn rejects_nesting_deeper_than_32() {
    let nested_array = |levels| (0..levels).fold(json!(1), |value, _| json!([value]));
    let request = ExchangeRequest::with_claims(json!({"deep": nested_array(32)}));
    assert_refusal(request, 400, "malformed_token").await;
    TestIssuer::new()
        .exchange(&ExchangeRequest::with_claims(
            json!({"deep": nested_array(31)}),
        ))
        .await
        .assert_issued();
}

#[tokio::test]
async fn rejects_array_longer_than_10000() {
    let claims_with_array = |count| json!({"list": vec![0; count]});
    let request = ExchangeRequest::with_claims(claims_with_array(10_001));
    assert_refusal(request, 400, "malformed_token").await;
    TestIssuer::new()
        .exchange(&ExchangeRequest::with_claims(claims_with_array(10_000)))
        .await
        .assert_issued();
}

#[tokio::test]
async fn rejects_crit_header() {
    let mut header = header("ES256");
    header["crit"] = json!(["exp"]);
    header["exp"] = json!(NOW.add_seconds(60));
    let request = with_raw_token(|claims| IDP.sign_with_header(&header, claims));
    assert_refusal(request, 400, "malformed_token").await;
}

#[tokio::test]
async fn rejects_private_key_in_header() {
    for private_key in [
        json!({"jwk": {"kty": "EC", "d": "AA"}}),
        json!({"d": "AA"}),
        json!({"jwk": {"kty": "oct", "k": "AA"}}),
    ] {
        let mut header = header("ES256");
        merge(&mut header, &private_key);
        let request = with_raw_token(|claims| IDP.sign_with_header(&header, claims));
        assert_refusal(request, 400, "malformed_token").await;
    }
}

#[tokio::test]
async fn ignores_unknown_header_members() {
    let header = json!({
        "alg": "ES256",
        "kid": "p256",
        "typ": "jwt",
        "jku": "https://evil.test",
        "x5c": ["AA"],
        "jwk": SigningKey::p256().public_jwk(),
        "b64": false,
    });
    let request = with_raw_token(|claims| IDP.sign_with_header(&header, claims));
    TestIssuer::new().exchange(&request).await.assert_issued();
}

#[tokio::test]
async fn does_not_trust_embedded_jwk() {
    let key = SigningKey::p256();
    let header = json!({"alg": "ES256", "kid": "p256", "jwk": key.public_jwk()}).to_string();
    let request = with_raw_token(|claims| {
        compact(&header, &claims.to_string(), |message| {
            key.sign("ES256", message)
        })
    });
    assert_refusal(request, 401, "bad_signature").await;
}

#[tokio::test]
async fn rejects_missing_required_claim() {
    for claim in ["iss", "sub", "aud", "exp", "iat"] {
        let request = ExchangeRequest::with_claims(json!({claim: null}));
        assert_refusal(request, 400, "malformed_token").await;
    }
}

#[tokio::test]
async fn rejects_claim_of_wrong_type() {
    for claims in [
        json!({"iss": 1}),
        json!({"sub": ["subject-1"]}),
        json!({"sub": ""}),
        json!({"aud": 1}),
        json!({"aud": [CLIENT, 1]}),
        json!({"azp": [CLIENT]}),
        json!({"exp": "1790003600"}),
        json!({"exp": 1e300}),
        json!({"iat": -1}),
        json!({"nbf": "now"}),
        json!({"nonce": 1}),
        json!({"nonce": [""]}),
    ] {
        assert_refusal(ExchangeRequest::with_claims(claims), 400, "malformed_token").await;
    }
}

#[tokio::test]
async fn rejects_null_nonce() {
    let mut request = ExchangeRequest::with_login_token(json!({}));
    request.claims["nonce"] = Value::Null;
    assert_refusal(request, 400, "malformed_token").await;
}

#[tokio::test]
async fn rejects_unknown_provider() {
    for issuer in [
        "https://evil.test",
        "https://idp.test/",
        "https://IDP.test",
        "",
    ] {
        let request = ExchangeRequest::with_claims(json!({"iss": issuer}));
        assert_refusal(request, 401, "unknown_idp").await;
    }
}

#[tokio::test]
async fn rejects_alg_none() {
    for alg in ["none", "None", "NONE", ""] {
        let request = with_raw_token(|claims| unsigned(&header(alg), claims));
        assert_refusal(request, 401, "unsupported_algorithm").await;
    }
}

#[tokio::test]
async fn rejects_hs256_key_confusion() {
    for secret in [
        IDP.key("RS256").1.public_der(),
        IDP.jwks()["keys"][0]["n"].as_str().unwrap().into(),
    ] {
        let request = with_raw_token(|claims| {
            let header = json!({"alg": "HS256", "kid": "rsa"}).to_string();
            compact(&header, &claims.to_string(), |message| {
                hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &secret), message)
                    .as_ref()
                    .to_vec()
            })
        });
        assert_refusal(request, 401, "unsupported_algorithm").await;
    }
}

#[tokio::test]
async fn rejects_unsupported_algorithms() {
    for alg in [
        "HS384", "ES521", "ES256K", "RS1", "rs256", "Ed448", "RSA-OAEP",
    ] {
        let request = with_raw_token(|claims| unsigned(&header(alg), claims));
        assert_refusal(request, 401, "unsupported_algorithm").await;
    }
}

#[tokio::test]
async fn rejects_kid_of_wrong_key_type() {
    for (alg, kid) in [
        ("ES256", "rsa"),
        ("RS256", "p256"),
        ("ES384", "p256"),
        ("ES256", "p384"),
        ("EdDSA", "p256"),
        ("ML-DSA-44", "mldsa65"),
    ] {
        let request =
            with_raw_token(|claims| IDP.sign_with_header(&json!({"alg": alg, "kid": kid}), claims));
        assert_refusal(request, 401, "unknown_key").await;
    }
}

#[tokio::test]
async fn rejects_other_key_under_published_kid() {
    for alg in [
        "RS256",
        "PS384",
        "ES256",
        "ES384",
        "ES512",
        "EdDSA",
        "ML-DSA-44",
        "ML-DSA-65",
        "ML-DSA-87",
    ] {
        let key = SigningKey::for_alg(alg);
        let request = with_raw_token(|claims| {
            compact(&header(alg).to_string(), &claims.to_string(), |message| {
                key.sign(alg, message)
            })
        });
        assert_refusal(request, 401, "bad_signature").await;
    }
}

#[tokio::test]
async fn rejects_mismatched_rsa_algorithm() {
    let request = with_raw_token(|claims| {
        IDP.sign_text("PS256", &header("RS256").to_string(), &claims.to_string())
    });
    assert_refusal(request, 401, "bad_signature").await;
}

#[tokio::test]
async fn rejects_tampered_claims() {
    let request = with_raw_token(|claims| {
        let token = IDP.sign("ES256", claims);
        let mut parts: Vec<&str> = token.split('.').collect();
        let changed_payload = b64(claims.to_string().replace("alice", "admin"));
        parts[1] = &changed_payload;
        parts.join(".")
    });
    assert_refusal(request, 401, "bad_signature").await;
}

#[tokio::test]
async fn rejects_empty_signature() {
    let request = with_raw_token(|claims| unsigned(&header("ES256"), claims));
    assert_refusal(request, 401, "bad_signature").await;
}

#[tokio::test]
async fn rejects_other_typ_in_header() {
    for typ in ["at+jwt", "application/at+jwt", "logout+jwt", "dpop+jwt", ""] {
        let header = json!({"alg": "ES256", "kid": "p256", "typ": typ});
        let request = with_raw_token(|claims| IDP.sign_with_header(&header, claims));
        assert_refusal(request, 401, "not_an_id_token").await;
    }
}

#[tokio::test]
async fn rejects_logout_token() {
    let events = json!({"events": {"http://schemas.openid.net/event/backchannel-logout": {}}});
    assert_refusal(ExchangeRequest::with_claims(events), 401, "not_an_id_token").await;
}

#[tokio::test]
async fn rejects_other_typ_in_payload() {
    for typ in [json!("Bearer"), json!("Refresh"), json!("id"), json!(1)] {
        let request = ExchangeRequest::with_claims(json!({"typ": typ}));
        assert_refusal(request, 401, "not_an_id_token").await;
    }
    TestIssuer::new()
        .exchange(&ExchangeRequest::with_claims(json!({"typ": "ID"})))
        .await
        .assert_issued();
}

#[tokio::test]
async fn rejects_wrong_audience() {
    for audience in [
        json!("kubernetes"),
        json!(["kubernetes", "other"]),
        json!([]),
        json!("Gatepass"),
        json!(""),
    ] {
        let request = ExchangeRequest::with_claims(json!({"aud": audience}));
        assert_refusal(request, 401, "wrong_audience").await;
    }
}

#[tokio::test]
async fn rejects_wrong_audience_despite_matching_azp() {
    let request = ExchangeRequest::with_claims(json!({"aud": "kubernetes", "azp": CLIENT}));
    assert_refusal(request, 401, "wrong_audience").await;
}

#[tokio::test]
async fn rejects_wrong_azp() {
    for azp in ["other", "", "Gatepass"] {
        let request = ExchangeRequest::with_claims(json!({"azp": azp}));
        assert_refusal(request, 401, "wrong_party").await;
        let request = ExchangeRequest::with_claims(json!({"azp": azp, "aud": [CLIENT, azp]}));
        assert_refusal(request, 401, "wrong_party").await;
    }
}

#[tokio::test]
async fn requires_azp_with_multiple_audiences() {
    let request = ExchangeRequest::with_claims(json!({"aud": [CLIENT, "other"]}));
    assert_refusal(request, 401, "wrong_party").await;
    let request = ExchangeRequest::with_claims(json!({"aud": [CLIENT, "other"], "azp": CLIENT}));
    TestIssuer::new().exchange(&request).await.assert_issued();
}

#[tokio::test]
async fn rejects_azp_outside_audience() {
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
    let request = ExchangeRequest::with_claims(json!({"azp": "second"}));
    issuer
        .exchange(&request)
        .await
        .assert_refused(401, "wrong_party");
    issuer
        .exchange(&ExchangeRequest::with_claims(json!({"aud": ["second"]})))
        .await
        .assert_issued();
}

#[tokio::test]
async fn rejects_expired_token_after_leeway() {
    let request = ExchangeRequest::with_claims(json!({"exp": NOW.add_seconds(-30)}));
    assert_refusal(request, 401, "token_expired").await;
}

#[tokio::test]
async fn nearly_expired_token_gets_one_minute_certificate() {
    let issuer = TestIssuer::new();
    for exp in [
        NOW.add_seconds(-29),
        NOW.add_seconds(59),
        NOW.add_seconds(60),
    ] {
        let response = issuer
            .exchange(&ExchangeRequest::with_claims(json!({"exp": exp})))
            .await;
        assert_eq!(response.assert_issued()["notAfter"], "2026-09-21T14:14:20Z");
    }
}

#[tokio::test]
async fn rejects_future_nbf() {
    let request = ExchangeRequest::with_claims(json!({"nbf": NOW.add_seconds(31)}));
    assert_refusal(request, 401, "token_not_yet_valid").await;
    TestIssuer::new()
        .exchange(&ExchangeRequest::with_claims(
            json!({"nbf": NOW.add_seconds(30)}),
        ))
        .await
        .assert_issued();
}

#[tokio::test]
async fn rejects_future_iat() {
    let request = ExchangeRequest::with_claims(json!({"iat": NOW.add_seconds(31)}));
    assert_refusal(request, 401, "token_not_yet_valid").await;
    // An `nbf` that has already passed does not override `iat`.
    let request = ExchangeRequest::with_claims(json!({"iat": NOW.add_seconds(31), "nbf": NOW}));
    assert_refusal(request, 401, "token_not_yet_valid").await;
    TestIssuer::new()
        .exchange(&ExchangeRequest::with_claims(
            json!({"iat": NOW.add_seconds(30)}),
        ))
        .await
        .assert_issued();
}

/// A request for a session that started an hour ago, with an ID token issued at `iat`.
fn with_token_issued_at(iat: i64) -> ExchangeRequest {
    let mut request = ExchangeRequest::new();
    request.login = ClientSession::new(NOW.to_unix().unsigned_abs() - 3600);
    request.claims = claims(&request.login);
    request.claims["iat"] = json!(iat);
    request
}

#[tokio::test]
async fn rejects_token_older_than_ten_minutes() {
    let request = with_token_issued_at(NOW.add_seconds(-601).to_unix());
    assert_refusal(request, 401, "token_not_fresh").await;
    TestIssuer::new()
        .exchange(&with_token_issued_at(NOW.add_seconds(-600).to_unix()))
        .await
        .assert_issued();
}

#[tokio::test]
async fn max_token_age_is_configurable() {
    let issuer = TestIssuer::configured(|yaml| yaml.replace("maxTokenAge: 10m", "maxTokenAge: 1m"));
    issuer
        .exchange(&with_token_issued_at(NOW.add_seconds(-61).to_unix()))
        .await
        .assert_refused(401, "token_not_fresh");
    issuer
        .exchange(&with_token_issued_at(NOW.add_seconds(-60).to_unix()))
        .await
        .assert_issued();
}

#[tokio::test]
async fn reports_seconds_since_exp_or_until_nbf() {
    for (claims, expected) in [
        (json!({"exp": NOW.add_seconds(-100)}), "expired 100 s ago"),
        (json!({"nbf": NOW.add_seconds(100)}), "valid in 100 s"),
    ] {
        let response = TestIssuer::new()
            .exchange(&ExchangeRequest::with_claims(claims))
            .await;
        assert!(
            response.body["detail"].as_str().unwrap().contains(expected),
            "{}",
            response.body
        );
    }
}

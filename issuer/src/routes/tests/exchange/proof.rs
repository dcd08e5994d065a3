//! The proof of possession: its format, its signature and its binding to the request.

use fakes::{SessionKey, b64, unb64};

use super::*;

fn with_proof_header(changes: Value) -> ExchangeRequest {
    ExchangeRequest {
        proof_header: changes,
        ..ExchangeRequest::new()
    }
}

/// Sends a request with the proofs that `make_proofs` derives from the valid one.
async fn exchange_with_proofs(
    make_proofs: impl FnOnce(&ExchangeRequest, String) -> Vec<String>,
) -> Outcome {
    let issuer = TestIssuer::new();
    let mut request = ExchangeRequest::new();
    request.raw_body = Some(request.body());
    let valid_proof = request
        .proofs(issuer.cluster_id(), &request.body())
        .remove(0);
    request.raw_proofs = Some(make_proofs(&request, valid_proof));
    issuer.exchange(&request).await
}

#[tokio::test]
async fn rejects_missing_proof() {
    exchange_with_proofs(|_, _| vec![])
        .await
        .assert_refused(401, "missing_proof");
}

#[tokio::test]
async fn rejects_two_proofs() {
    exchange_with_proofs(|_, valid_proof| vec![valid_proof.clone(), valid_proof])
        .await
        .assert_refused(400, "malformed_proof");
}

#[tokio::test]
async fn rejects_proof_above_8_kib() {
    let request = ExchangeRequest::with_proof_claims(json!({"padding": "a".repeat(6000)}));
    assert_refusal(request, 413, "too_large").await;
    TestIssuer::new()
        .exchange(&ExchangeRequest::with_proof_claims(
            json!({"padding": "a".repeat(5000)}),
        ))
        .await
        .assert_issued();
}

#[tokio::test]
async fn rejects_proof_that_is_not_a_jws() {
    for proof in ["", "a", "a.b.c", "e30.e30.", "e30.e30.e30.e30", "{}"] {
        exchange_with_proofs(|_, _| vec![proof.into()])
            .await
            .assert_refused(400, "malformed_proof");
    }
}

#[tokio::test]
async fn rejects_base64_padding() {
    exchange_with_proofs(|_, valid_proof| vec![valid_proof + "=="])
        .await
        .assert_refused(400, "malformed_proof");
}

#[tokio::test]
async fn rejects_duplicate_claim() {
    let response = exchange_with_proofs(|request, valid_proof| {
        let payload = String::from_utf8(unb64(valid_proof.split('.').nth(1).unwrap())).unwrap();
        let duplicate_claims = payload.replacen('{', r#"{"cluster":"x","#, 1);
        vec![request.login.key.proof_text(
            &request.login.key.proof_header().to_string(),
            &duplicate_claims,
        )]
    });
    response.await.assert_refused(400, "malformed_proof");
}

#[tokio::test]
async fn rejects_wrong_typ() {
    for typ in [
        json!(null),
        json!("JWT"),
        json!("jwt"),
        json!("at+jwt"),
        json!("DPOP+JWT"),
        json!(1),
    ] {
        let request = with_proof_header(json!({"typ": typ}));
        assert_refusal(request, 400, "malformed_proof").await;
    }
}

#[tokio::test]
async fn rejects_wrong_algorithm() {
    for alg in [
        json!(null),
        json!("none"),
        json!("HS256"),
        json!("ES384"),
        json!("EdDSA"),
        json!("RS256"),
    ] {
        let request = with_proof_header(json!({"alg": alg}));
        assert_refusal(request, 400, "malformed_proof").await;
    }
}

#[tokio::test]
async fn rejects_crit_header() {
    let request = with_proof_header(json!({"crit": ["htm"]}));
    assert_refusal(request, 400, "malformed_proof").await;
}

fn with_p384_session_key() -> ExchangeRequest {
    let mut request = ExchangeRequest::new();
    request.login.key = fakes::SessionKey::p384();
    request.claims = claims(&request.login);
    request
}

#[tokio::test]
async fn accepts_session_and_certificate_keys_of_either_curve() {
    let issuer = TestIssuer::new();
    for mut request in [ExchangeRequest::new(), with_p384_session_key()] {
        for key in [CsrKey::P256, CsrKey::P384] {
            request.members = json!({"csr": fakes::csr(key)});
            let response = issuer.exchange(&request).await;
            assert_eq!(response.assert_issued()["bound"], true);
        }
    }
}

#[tokio::test]
async fn requires_algorithm_and_curve_to_agree() {
    for (alg, curve) in [("ES256", "P-384"), ("ES384", "P-256")] {
        let mut request = with_p384_session_key();
        let mut jwk = request.login.key.jwk();
        jwk["crv"] = json!(curve);
        request.proof_header = json!({"alg": alg, "jwk": jwk});
        assert_refusal(request, 400, "malformed_proof").await;
    }
}

#[tokio::test]
async fn requires_well_formed_jwk() {
    let x = b64([1; 32]);
    for jwk in [
        json!(null),
        json!("key"),
        json!({}),
        json!({"kty": "OKP", "crv": "Ed25519", "x": x}),
        json!({"kty": "EC", "crv": "P-384", "x": x, "y": x}),
        json!({"kty": "EC", "crv": "P-256", "x": x}),
        json!({"kty": "EC", "crv": "P-256", "x": b64([1; 31]), "y": x}),
        json!({"kty": "EC", "crv": "P-256", "x": b64([1; 33]), "y": x}),
        json!({"kty": "EC", "crv": "P-256", "x": format!("{x}="), "y": x}),
        json!({"kty": "oct", "k": x}),
    ] {
        let request = with_proof_header(json!({"jwk": jwk}));
        assert_refusal(request, 400, "malformed_proof").await;
    }
}

#[tokio::test]
async fn rejects_private_key_in_header() {
    let request = ExchangeRequest::new();
    let mut jwk = request.login.key.jwk();
    jwk["d"] = json!(b64([1; 32]));
    let request = ExchangeRequest {
        proof_header: json!({"jwk": jwk}),
        ..request
    };
    assert_refusal(request, 400, "malformed_proof").await;
}

#[tokio::test]
async fn rejects_point_not_on_curve() {
    let jwk = json!({"kty": "EC", "crv": "P-256", "x": b64([1; 32]), "y": b64([1; 32])});
    let request = with_proof_header(json!({"jwk": jwk}));
    assert_refusal(request, 401, "bad_proof_signature").await;
}

#[tokio::test]
async fn ignores_unknown_members() {
    let request = ExchangeRequest::new();
    let mut jwk = request.login.key.jwk();
    merge(&mut jwk, &json!({"kid": "x", "use": "sig", "alg": "ES256"}));
    let request = ExchangeRequest {
        proof_header: json!({"jwk": jwk, "kid": "y"}),
        proof_claims: json!({"ath": "z"}),
        ..request
    };
    TestIssuer::new().exchange(&request).await.assert_issued();
}

#[tokio::test]
async fn rejects_missing_claim() {
    for claim in ["htm", "htu", "iat", "jti", "cluster", "salt", "body"] {
        let request = ExchangeRequest::with_proof_claims(json!({claim: null}));
        assert_refusal(request, 400, "malformed_proof").await;
    }
}

#[tokio::test]
async fn rejects_malformed_claim() {
    for claims in [
        json!({"htm": 1}),
        json!({"iat": "now"}),
        json!({"iat": 1.5}),
        json!({"jti": ""}),
        json!({"jti": 7}),
        json!({"cluster": ["c"]}),
        json!({"salt": b64([0; 31])}),
        json!({"salt": b64([0; 33])}),
        json!({"salt": format!("{}=", b64([0; 32]))}),
        json!({"body": b64([0; 31])}),
        json!({"body": "not base64!"}),
    ] {
        let request = ExchangeRequest::with_proof_claims(claims);
        assert_refusal(request, 400, "malformed_proof").await;
    }
}

#[tokio::test]
async fn rejects_non_canonical_salt() {
    let request = ExchangeRequest::new();
    let mut salt = b64(request.login.salt);
    let last_char = u8::try_from(salt.pop().unwrap()).unwrap();
    salt.push(char::from(last_char + 1));
    let request = ExchangeRequest {
        proof_claims: json!({"salt": salt}),
        ..request
    };
    assert_refusal(request, 400, "malformed_proof").await;
}

#[tokio::test]
async fn rejects_jti_above_256_bytes() {
    let request = ExchangeRequest::with_proof_claims(json!({"jti": "j".repeat(257)}));
    assert_refusal(request, 413, "too_large").await;
    TestIssuer::new()
        .exchange(&ExchangeRequest::with_proof_claims(
            json!({"jti": "j".repeat(256)}),
        ))
        .await
        .assert_issued();
}

#[tokio::test]
async fn rejects_signature_by_other_key() {
    let attacker_key = SessionKey::generate();
    let request = with_proof_header(json!({"jwk": attacker_key.jwk()}));
    assert_refusal(request, 401, "bad_proof_signature").await;
}

#[tokio::test]
async fn rejects_tampered_claims() {
    let response = exchange_with_proofs(|_, valid_proof| {
        let mut parts: Vec<String> = valid_proof.split('.').map(str::to_owned).collect();
        let payload = String::from_utf8(unb64(&parts[1])).unwrap();
        parts[1] = b64(payload.replace("POST", "post"));
        vec![parts.join(".")]
    });
    response.await.assert_refused(401, "bad_proof_signature");
}

#[tokio::test]
async fn rejects_wrong_method() {
    for method in ["GET", "post", ""] {
        let request = ExchangeRequest::with_proof_claims(json!({"htm": method}));
        assert_refusal(request, 401, "proof_wrong_url").await;
    }
}

#[tokio::test]
async fn rejects_wrong_url() {
    for url in [
        "https://other.test:8443/v1/certificates",
        "https://gatepass.test/v1/certificates",
        "http://gatepass.test:8443/v1/certificates",
        "https://gatepass.test:8443/v1/certificates/",
        "https://gatepass.test:8443/v1/certificates?x",
        "https://GATEPASS.test:8443/v1/certificates",
        "https://gatepass.test:8443/v1/logout",
        "https://gatepass.test:8443",
        "/v1/certificates",
    ] {
        let request = ExchangeRequest::with_proof_claims(json!({"htu": url}));
        assert_refusal(request, 401, "proof_wrong_url").await;
    }
}

#[tokio::test]
async fn rejects_wrong_cluster() {
    let request = ExchangeRequest::with_proof_claims(json!({"cluster": "another"}));
    assert_refusal(request, 401, "proof_wrong_cluster").await;
}

#[tokio::test]
async fn rejects_wrong_body() {
    let issuer = TestIssuer::new();
    let valid_request = ExchangeRequest::new();
    let body = valid_request.body();
    let proofs = valid_request.proofs(issuer.cluster_id(), &body);
    // Any change invalidates the proof, whether an extra space or a different CSR.
    let other_csr = json!({"csr": fakes::csr(CsrKey::P256)});
    let mut changed_body: Value = serde_json::from_str(&body).unwrap();
    merge(&mut changed_body, &other_csr);
    for body in [format!("{body} "), changed_body.to_string()] {
        let request = ExchangeRequest {
            login: ClientSession::new(NOW.to_unix().unsigned_abs()),
            raw_body: Some(body),
            raw_proofs: Some(proofs.clone()),
            ..ExchangeRequest::new()
        };
        issuer
            .exchange(&request)
            .await
            .assert_refused(401, "proof_wrong_body");
    }
}

#[tokio::test]
async fn rejects_proof_older_than_60_seconds() {
    let request = ExchangeRequest::with_proof_claims(json!({"iat": NOW.add_seconds(-61)}));
    assert_refusal(request, 401, "proof_not_fresh").await;
    TestIssuer::new()
        .exchange(&ExchangeRequest::with_proof_claims(
            json!({"iat": NOW.add_seconds(-60)}),
        ))
        .await
        .assert_issued();
}

#[tokio::test]
async fn rejects_proof_over_60_seconds_in_the_future() {
    for iat in [NOW.add_seconds(61), Timestamp::MAX, Timestamp::MIN] {
        let request = ExchangeRequest::with_proof_claims(json!({"iat": iat}));
        assert_refusal(request, 401, "proof_not_fresh").await;
    }
    TestIssuer::new()
        .exchange(&ExchangeRequest::with_proof_claims(
            json!({"iat": NOW.add_seconds(60)}),
        ))
        .await
        .assert_issued();
}

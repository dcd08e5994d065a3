//! Validation of the request body and its CSR.

use fakes::{csr_der, pem};

use super::*;

fn with_body(edit_body: impl FnOnce(String) -> String) -> ExchangeRequest {
    let request = ExchangeRequest::new();
    let body = edit_body(request.body());
    ExchangeRequest {
        raw_body: Some(body),
        ..request
    }
}

async fn assert_malformed(request: ExchangeRequest) {
    assert_refusal(request, 400, "malformed_request").await;
}

fn with_csr(csr: impl Into<String>) -> ExchangeRequest {
    ExchangeRequest::with_members(json!({"csr": csr.into()}))
}

#[tokio::test]
async fn rejects_non_object_body() {
    for body in ["", "{", "null", "[]", "\"a\"", "{}", "\u{feff}{}"] {
        assert_malformed(with_body(|_| body.to_owned())).await;
    }
}

#[tokio::test]
async fn rejects_positional_array_body() {
    assert_malformed(with_body(|body| {
        let members: Value = serde_json::from_str(&body).unwrap();
        json!([members["idToken"], null, members["csr"], null, null, null]).to_string()
    }))
    .await;
}

#[tokio::test]
async fn rejects_trailing_data() {
    assert_malformed(with_body(|body| body + "{}")).await;
}

#[tokio::test]
async fn rejects_unknown_member() {
    assert_malformed(ExchangeRequest::with_members(json!({"idtoken": "a"}))).await;
    assert_malformed(ExchangeRequest::with_members(json!({"username": "admin"}))).await;
}

#[tokio::test]
async fn rejects_duplicate_member() {
    assert_malformed(with_body(|body| body.replacen('{', r#"{"csr":"x","#, 1))).await;
}

#[tokio::test]
async fn rejects_missing_token_or_csr() {
    assert_malformed(ExchangeRequest::with_members(json!({"idToken": null}))).await;
    assert_malformed(ExchangeRequest::with_members(json!({"csr": null}))).await;
}

#[tokio::test]
async fn rejects_null_member() {
    assert_malformed(with_body(|body| {
        body.replacen('{', r#"{"loginToken":null,"#, 1)
    }))
    .await;
}

#[tokio::test]
async fn rejects_csr_with_rsa_key() {
    assert_refusal(with_csr(fakes::csr(CsrKey::Rsa2048)), 400, "weak_key").await;
}

#[tokio::test]
async fn rejects_csr_with_session_key() {
    let request = ExchangeRequest::new();
    let key = rcgen::KeyPair::try_from(request.login.key.pkcs8()).unwrap();
    let members = json!({"csr": pem(&csr_der(&key))});
    assert_refusal(ExchangeRequest { members, ..request }, 400, "weak_key").await;
}

#[tokio::test]
async fn rejects_malformed_csr() {
    let valid_csr = fakes::csr(CsrKey::P256);
    for csr in [
        String::new(),
        "CSR".into(),
        valid_csr.replace("CERTIFICATE REQUEST", "CERTIFICATE"),
        format!("{valid_csr}{valid_csr}"),
        valid_csr.replace("-----END", "=====END"),
        pem(&[]),
        pem(b"not DER"),
    ] {
        assert_refusal(with_csr(csr), 400, "malformed_csr").await;
    }
}

#[tokio::test]
async fn rejects_csr_with_bad_signature() {
    // First corrupt the signature, which ends at the last byte. Then corrupt the subject, which is
    // part of the signed data.
    let mut der = csr_der(&CsrKey::P256.generate());
    *der.last_mut().unwrap() ^= 1;
    assert_refusal(with_csr(pem(&der)), 400, "bad_csr_signature").await;
    let mut der = csr_der(&CsrKey::P256.generate());
    let offset = der
        .windows(12)
        .position(|window| window == b"system:admin")
        .unwrap();
    der[offset] = b'S';
    assert_refusal(with_csr(pem(&der)), 400, "bad_csr_signature").await;
}

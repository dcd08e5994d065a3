//! The contents of the certificate, the response and the audit record.

use fakes::sha256;
use x509_parser::prelude::*;

use super::*;

fn certificate_der(response: &Value) -> Vec<u8> {
    let (_, block) =
        x509_parser::pem::parse_x509_pem(response["certificate"].as_str().unwrap().as_bytes())
            .unwrap();
    assert_eq!(block.label, "CERTIFICATE");
    block.contents
}

/// Returns the OID, the ASN.1 tag and the value of each attribute.
fn subject_attributes(certificate: &X509Certificate<'_>) -> Vec<(String, u32, String)> {
    let attributes = certificate.subject().iter_rdn().map(|rdn| {
        let mut set = rdn.iter();
        let attribute = set.next().unwrap();
        assert!(set.next().is_none(), "each value is its own RDN");
        (
            attribute.attr_type().to_id_string(),
            attribute.attr_value().tag().0,
            attribute.as_str().unwrap().to_owned(),
        )
    });
    attributes.collect()
}

#[tokio::test]
async fn certificate_matches_documented_profile() {
    let issuer = TestIssuer::new();
    let response = issuer
        .exchange(&ExchangeRequest::with_claims(
            json!({"groups": ["zeta", "alpha", "Zoë"]}),
        ))
        .await;
    let response = response.assert_issued();
    let der = certificate_der(response);
    let (rest, certificate) = X509Certificate::from_der(&der).unwrap();
    assert!(rest.is_empty());
    let (_, ca) = x509_parser::pem::parse_x509_pem(issuer.ca_pem.as_bytes()).unwrap();
    let ca = ca.parse_x509().unwrap();
    certificate.verify_signature(Some(ca.public_key())).unwrap();
    assert_eq!(certificate.issuer().as_raw(), ca.subject().as_raw());
    assert_eq!(certificate.version(), X509Version::V3);

    // In the expected subject, 12 is the ASN.1 tag of UTF8String.
    let uid = response["uid"].as_str().unwrap();
    let subject = subject_attributes(&certificate);
    let session_marker = subject[4].2.clone();
    let expected = [
        ("2.5.4.3", "idp:alice"),
        ("2.5.4.10", "zeta"),
        ("2.5.4.10", "alpha"),
        ("2.5.4.10", "Zoë"),
    ]
    .into_iter()
    .chain([
        ("2.5.4.10", session_marker.as_str()),
        ("1.3.6.1.4.1.57683.2", uid),
    ])
    .map(|(oid, value)| (oid.to_owned(), 12, value.to_owned()));
    assert_eq!(subject, expected.collect::<Vec<_>>());
    let session = response["session"].as_str().unwrap();
    let (payload, mac) = session_marker.rsplit_once(':').unwrap();
    assert_eq!(
        payload,
        format!(
            "gatepass:session:{session}:{}:{}",
            NOW.to_unix(),
            NOW.to_unix() + 600
        )
    );
    assert_eq!(mac.len(), 26);
    assert_eq!(
        response["groups"],
        json!(["zeta", "alpha", "Zoë"]),
        "the response omits the session marker"
    );

    assert_eq!(
        certificate.validity().not_before.timestamp(),
        NOW.to_unix() - 120
    );
    assert_eq!(
        certificate.validity().not_after.timestamp(),
        NOW.to_unix() + 600
    );
    assert_eq!(certificate.raw_serial().len(), 20);
    assert!(certificate.raw_serial()[0] < 0x80);

    let extension = |oid| certificate.get_extension_unique(&oid).unwrap().unwrap();
    let constraints = certificate.basic_constraints().unwrap().unwrap();
    assert!(constraints.critical && !constraints.value.ca);
    let key_usage = certificate.key_usage().unwrap().unwrap();
    assert!(key_usage.critical);
    assert_eq!(
        key_usage.value.flags, 1,
        "digitalSignature and nothing else"
    );
    let extended_key_usage = certificate.extended_key_usage().unwrap().unwrap();
    let client_auth_only = ExtendedKeyUsage {
        any: false,
        server_auth: false,
        client_auth: true,
        code_signing: false,
        email_protection: false,
        time_stamping: false,
        ocsp_signing: false,
        other: vec![],
    };
    assert_eq!(*extended_key_usage.value, client_auth_only);
    let ParsedExtension::SubjectKeyIdentifier(subject_key_id) =
        extension(oid_registry::OID_X509_EXT_SUBJECT_KEY_IDENTIFIER).parsed_extension()
    else {
        panic!()
    };
    assert_eq!(
        subject_key_id.0,
        &sha256(&certificate.public_key().subject_public_key.data)[..20]
    );
    let ParsedExtension::AuthorityKeyIdentifier(authority_key_id) =
        extension(oid_registry::OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER).parsed_extension()
    else {
        panic!()
    };
    let ca_key_id = ca
        .get_extension_unique(&oid_registry::OID_X509_EXT_SUBJECT_KEY_IDENTIFIER)
        .unwrap()
        .unwrap();
    let ParsedExtension::SubjectKeyIdentifier(ca_key_id) = ca_key_id.parsed_extension() else {
        panic!()
    };
    assert_eq!(authority_key_id.key_identifier.as_ref(), Some(ca_key_id));
    assert_eq!(
        certificate.extensions().len(),
        5,
        "no extension is copied from the CSR"
    );

    let hash: String = sha256(&der)
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    assert_eq!(response["credentialId"], format!("X509SHA256={hash}"));
}

#[tokio::test]
async fn response_has_exactly_the_documented_members() {
    let issuer = TestIssuer::new();
    let mut response = issuer.exchange(&ExchangeRequest::new()).await.body;
    for (member, prefix) in [
        ("certificate", "-----BEGIN CERTIFICATE-----\n"),
        ("credentialId", "X509SHA256="),
    ] {
        assert!(response[member].as_str().unwrap().starts_with(prefix));
        response[member] = json!("…");
    }
    let session = response["session"].as_str().unwrap().to_owned();
    let (subject_id, login_id) = session.split_once('-').unwrap();
    assert_eq!(
        (subject_id, login_id.len()),
        ("wgpt3ylysjjcwdof44ls52t7nq", 26)
    );
    response["session"] = json!("…");
    let expected = json!({
        "certificate": "…",
        "notBefore": "2026-09-21T14:11:20Z",
        "notAfter": "2026-09-21T14:23:20Z",
        "credentialId": "…",
        "username": "idp:alice",
        "uid": "wgpt3ylysjjcwdof44ls52t7nq",
        "groups": ["sre", "dev"],
        "session": "…",
        "sessionEnd": "2026-09-22T02:13:20Z",
        "bound": true,
        "serverTime": "2026-09-21T14:13:20Z",
    });
    assert_eq!(response, expected);
}

#[tokio::test]
async fn serial_numbers_differ_for_the_same_key() {
    let issuer = TestIssuer::new();
    let request = ExchangeRequest::new();
    let (first, second) = (
        issuer.exchange(&request).await,
        issuer.exchange(&request).await,
    );
    let serial = |response: &Value| {
        X509Certificate::from_der(&certificate_der(response))
            .unwrap()
            .1
            .raw_serial()
            .to_vec()
    };
    assert_ne!(
        serial(first.assert_issued()),
        serial(second.assert_issued())
    );
    assert_eq!(
        first.body["session"], second.body["session"],
        "one login, one session"
    );
}

#[tokio::test]
async fn each_login_starts_new_session_with_same_uid() {
    let issuer = TestIssuer::new();
    let (first, second) = (
        issuer.exchange(&ExchangeRequest::new()).await,
        issuer.exchange(&ExchangeRequest::new()).await,
    );
    assert_ne!(
        first.assert_issued()["session"],
        second.assert_issued()["session"]
    );
    assert_eq!(first.body["uid"], second.body["uid"]);
}

#[tokio::test]
async fn caps_lifetime_at_token_expiry_by_default() {
    let request = ExchangeRequest::with_claims(json!({"exp": NOW.add_seconds(300)}));
    let response = TestIssuer::new().exchange(&request).await;
    assert_eq!(response.assert_issued()["notAfter"], "2026-09-21T14:18:20Z");
    let uncapped_issuer = TestIssuer::configured(|yaml| {
        yaml.replace("capAtTokenExpiry: true", "capAtTokenExpiry: false")
    });
    assert_eq!(
        uncapped_issuer.exchange(&request).await.assert_issued()["notAfter"],
        "2026-09-21T14:23:20Z"
    );
}

#[tokio::test]
async fn caps_lifetime_at_ca_expiry() {
    let issuer = TestIssuer::new();
    let ca_expiry = issuer.app.config.load().signer.ca().validity().not_after;
    issuer.clock.store(
        (ca_expiry - Duration::from_secs(59)).to_unix(),
        Ordering::Relaxed,
    );
    let request_at = |now: Timestamp| {
        issuer.cache.mark_synced(now);
        let login = ClientSession::new(now.to_unix().unsigned_abs());
        let mut claims = claims(&login);
        merge(
            &mut claims,
            &json!({"iat": now, "exp": now + Duration::from_secs(3600)}),
        );
        ExchangeRequest {
            claims,
            login,
            proof_claims: json!({"iat": now}),
            ..ExchangeRequest::new()
        }
    };

    let response = issuer
        .exchange(&request_at(ca_expiry - Duration::from_secs(59)))
        .await;
    assert_eq!(
        (response.status.as_u16(), &response.body["code"]),
        (500, &json!("internal"))
    );

    issuer.clock.store(
        (ca_expiry - Duration::from_secs(61)).to_unix(),
        Ordering::Relaxed,
    );
    let response = issuer
        .exchange(&request_at(ca_expiry - Duration::from_secs(61)))
        .await;
    let der = certificate_der(response.assert_issued());
    let (_, certificate) = X509Certificate::from_der(&der).unwrap();
    assert_eq!(
        certificate.validity().not_after.timestamp(),
        ca_expiry.to_unix()
    );
}

#[tokio::test]
async fn issues_certificate_with_200_groups() {
    let groups: Vec<String> = (0..200).map(|n| format!("{n:0>90}")).collect();
    let response = TestIssuer::new()
        .exchange(&ExchangeRequest::with_claims(json!({"groups": groups})))
        .await;
    assert_eq!(response.assert_issued()["groups"], json!(groups));
}

#[tokio::test]
async fn writes_audit_record_before_responding() {
    let issuer = TestIssuer::new();
    let mut request = ExchangeRequest::new();
    request.claims["jti"] = json!("token-1");
    request.proof_claims = json!({"jti": "proof\u{1b}[2J"});

    let response = issuer.exchange(&request).await;
    let response = response.assert_issued();

    let records = issuer.audit_sink.records();
    assert_eq!(records.len(), 1);
    let mut record = records[0].clone();
    assert_eq!(record["requestId"].as_str().unwrap().len(), 32);
    assert_eq!(record["serial"].as_str().unwrap().len(), 40);
    assert_eq!(record["sessionKey"], request.login.key.thumbprint());
    for member in [
        "username",
        "groups",
        "uid",
        "session",
        "credentialId",
        "notBefore",
        "notAfter",
        "bound",
    ] {
        assert_eq!(record[member], response[member], "{member}");
    }

    for member in [
        "requestId",
        "serial",
        "sessionKey",
        "session",
        "credentialId",
        "cluster",
        "uid",
        "process",
    ] {
        record.as_object_mut().unwrap().remove(member);
    }
    let expected = json!({
        "time": "2026-09-21T14:13:20Z", "event": "certificate.issued", "remote": "",
        "identityProvider": ISSUER, "client": CLIENT, "subject": "subject-1", "tokenId": "token-1",
        "tokenIssued": "2026-09-21T14:13:20Z", "loginTime": "2026-09-21T14:13:20Z",
        "proofId": r"proof\u{1b}[2J", "bound": true, "sequence": 1,
        "username": "idp:alice", "groups": ["sre", "dev"],
        "notBefore": "2026-09-21T14:11:20Z", "notAfter": "2026-09-21T14:23:20Z",
    });
    assert_eq!(record, expected);
}

#[tokio::test]
async fn withholds_certificate_if_audit_fails() {
    let broken_sink = MemorySink {
        broken: true,
        ..MemorySink::default()
    };
    let issuer = TestIssuer::with_sink(|yaml| yaml, broken_sink);
    let response = issuer.exchange(&ExchangeRequest::new()).await;
    response.assert_refused(503, "audit_unavailable");
    assert!(!response.body.to_string().contains("BEGIN CERTIFICATE"));
    assert!(
        !response.body.to_string().contains("disk full"),
        "internal errors are not exposed"
    );
}

#[tokio::test]
async fn rate_limits_anonymous_refusals_separately() {
    let issuer = TestIssuer::new();
    let anonymous_request = ExchangeRequest {
        raw_body: Some("{}".into()),
        raw_proofs: Some(Vec::new()),
        ..ExchangeRequest::new()
    };

    for path in ["/v1/certificates", "/v1/logout"]
        .into_iter()
        .cycle()
        .take(2000)
    {
        issuer
            .post_to(path, &anonymous_request)
            .await
            .assert_refused(401, "missing_proof");
    }

    let stolen_token_request = ExchangeRequest {
        claims: ExchangeRequest::new().claims,
        ..ExchangeRequest::new()
    };
    issuer
        .exchange(&stolen_token_request)
        .await
        .assert_refused(401, "binding_mismatch");

    issuer
        .clock
        .store(NOW.add_seconds(1).to_unix(), Ordering::Relaxed);
    issuer.exchange(&anonymous_request).await;

    // Issuing a certificate waits for its audit record, which flushes all earlier records.
    issuer
        .exchange(&ExchangeRequest::new())
        .await
        .assert_issued();

    let records = issuer.audit_sink.records();
    let records_with_code = |code: &str| -> Vec<_> {
        records
            .iter()
            .filter(|record| record["code"] == code)
            .collect()
    };
    assert_eq!(records_with_code("binding_mismatch").len(), 1);
    let anonymous_records = records_with_code("missing_proof");
    assert_eq!(
        (anonymous_records.len(), &anonymous_records[10]["leftOut"]),
        (11, &json!(1990))
    );
}

#[tokio::test]
async fn audits_refusals() {
    let issuer = TestIssuer::new();
    issuer
        .exchange(&ExchangeRequest::with_claims(
            json!({"preferred_username": "x\n"}),
        ))
        .await
        .assert_refused(403, "forbidden_name");
    let records = loop {
        let records = issuer.audit_sink.records();
        if !records.is_empty() {
            break records;
        }
        tokio::task::yield_now().await;
    };
    assert_eq!(records[0]["event"], "certificate.refused");
    assert_eq!(records[0]["code"], "forbidden_name");
    assert_eq!(records[0]["subject"], "subject-1");
    assert_eq!(records[0].get("credentialId"), None);
}

#[tokio::test]
async fn does_not_leak_request_secrets() {
    let issuer = TestIssuer::new();
    let mut request = ExchangeRequest::with_login_token(json!({"sub": "subject-2"}));
    request.raw_body = Some(request.body());
    let response = issuer.exchange(&request).await;
    issuer
        .exchange(&ExchangeRequest::new())
        .await
        .assert_issued();
    let records = String::from_utf8(issuer.audit_sink.lines.lock().unwrap().clone()).unwrap();
    for secret in request.body().split('"').filter(|text| text.len() > 60) {
        for part in secret.split('.') {
            assert!(!response.body.to_string().contains(part) && !records.contains(part));
        }
    }
}

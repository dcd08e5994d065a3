//! Fuzzes what clients and identity providers send to the issuer.
//!
//! A fuzzer cannot produce signatures, so the targets sign the tokens and proofs themselves.
//! Uppercase words in an input, such as `NONCE`, are placeholders for values that change with each
//! run.

use fakes::{CsrKey, b64, sha256};
use gatepass_api::path;
use gatepass_core::audit_context::AuditContext;
use gatepass_core::encoding::request_body;
use gatepass_core::flows::credential::CredentialIds;
use gatepass_core::flows::exchange::RawRequest;
use gatepass_core::policy::mapping::reserved_prefix;
use gatepass_core::token::csr::VerifiedCsr;
use serde_json::{Value, json};

use crate::cluster::{FIXTURE, IDP, LIFETIME_SECONDS, NOW, URL, claims};
use crate::{Target, assert_terminal_safe, to_seeds};

/// An ID token or logout token: the header on one line and the claims on the next.
pub(crate) const TOKENS: Target = Target {
    name: "tokens",
    seeds: || {
        assert!(
            FIXTURE
                .request_certificate(&FIXTURE.body(&FIXTURE.token))
                .is_ok(),
            "valid input must be accepted"
        );
        let (mut workload, mut logout) = (claims("NONCE"), claims(""));
        workload["aud"] = json!(["jobs/NONCE"]);
        logout["events"] = json!({"http://schemas.openid.net/event/backchannel-logout": {}});
        logout["jti"] = logout
            .as_object_mut()
            .and_then(|members| members.remove("nonce"))
            .into();
        let header = json!({"alg": "ES256", "kid": "p256", "typ": "JWT"});
        let inputs =
            [claims("NONCE"), workload, logout].map(|claims| format!("{header}\n{claims}"));
        to_seeds(
            inputs
                .into_iter()
                .chain([fakes::unsigned(&header, &claims(""))]),
        )
    },
    run: |input| {
        let text = String::from_utf8_lossy(input).replace("NONCE", &FIXTURE.session.nonce());
        let Some((header, claims)) = text.split_once('\n') else {
            return assert!(
                FIXTURE.request_certificate(&FIXTURE.body(&text)).is_err(),
                "an unsigned token must be rejected"
            );
        };
        let token = FIXTURE.idp.sign_text("ES256", header, claims);
        let _ = FIXTURE.cluster.backchannel_logout(
            &token,
            &FIXTURE.keys,
            NOW,
            &mut AuditContext::default(),
        );
        let approved = match FIXTURE.request_certificate(&FIXTURE.body(&token)) {
            Ok(approved) => approved,
            Err(refusal) => return assert_terminal_safe(&refusal.to_string()),
        };
        let claims: Value =
            serde_json::from_str(claims).expect("the claims of an accepted token are JSON");
        assert_eq!(claims["iss"], IDP);
        assert!((NOW..=NOW.add_seconds(LIFETIME_SECONDS)).contains(&approved.validity().not_after));
        let (user, groups) = (approved.identity().username(), approved.identity().groups());
        assert!(claims["email"] == user && user != "mallory");
        for name in groups.iter().map(String::as_str).chain([user]) {
            assert!(reserved_prefix(name).is_none() && !name.is_empty() && name == name.trim());
            assert!(!name.contains(char::is_control));
        }
        let gateway_credential = FIXTURE.cluster.authenticate_token(
            &FIXTURE
                .cluster
                .issue_token(&approved, &CredentialIds::new(b"")),
        );
        let credential = gateway_credential.expect("a genuine token");
        let identity = credential.identity();
        assert!(identity.username == user && identity.groups == groups);
    },
};

/// A DPoP proof: the header on one line and the claims on the next.
pub(crate) const PROOFS: Target = Target {
    name: "proofs",
    seeds: || {
        let header = json!({
            "typ": "dpop+jwt",
            "alg": "ES256",
            "jwk": {"kty": "EC", "crv": "P-256", "x": "KEY-X", "y": "KEY-Y"},
        });
        let url = format!("{URL}{}", path::CERTIFICATES);
        let mut claims = FIXTURE
            .session
            .proof_claims(&url, "one", b"", NOW.to_unix());
        (claims["salt"], claims["body"]) = ("SALT".into(), "BODY".into());
        let genuine = format!("{header}\n{claims}");
        assert!(is_accepted_proof(&genuine), "valid input must be accepted");
        to_seeds([genuine, fakes::unsigned(&header, &claims)])
    },
    run: |input| {
        let text = String::from_utf8_lossy(input);
        if is_accepted_proof(&text) {
            let (header, claims) = text
                .split_once('\n')
                .expect("an accepted proof has a header and claims");
            let [header, claims]: [Value; 2] =
                [header, claims].map(|json| serde_json::from_str(json).expect("JSON"));
            assert!(header["alg"] == "ES256" && header["jwk"]["x"] == "KEY-X");
            assert!(claims["htm"] == "POST" && claims["cluster"] == "one");
            assert!(claims["salt"] == "SALT" && claims["body"] == "BODY");
        }
    },
};

fn is_accepted_proof(text: &str) -> bool {
    let (key, body) = (&FIXTURE.session.key, FIXTURE.body(&FIXTURE.token));
    let jwk = key.jwk();
    let text = text
        .replace("KEY-X", jwk["x"].as_str().expect("a string"))
        .replace("KEY-Y", jwk["y"].as_str().expect("a string"))
        .replace("SALT", &b64(FIXTURE.session.salt))
        .replace("BODY", &b64(sha256(&body)));
    let signed_proof = text
        .split_once('\n')
        .map(|(header, claims)| key.proof_text(header, claims));
    FIXTURE
        .request_with_proof(signed_proof.as_ref().unwrap_or(&text), &body)
        .is_ok()
}

/// The body of a certificate, logout or `sudo` request.
pub(crate) const REQUESTS: Target = Target {
    name: "requests",
    seeds: || {
        let scope = json!({"by": "agent", "until": NOW.add_seconds(300), "namespaces": ["shop"]});
        let role_request =
            json!({"role": "admin", "reason": "incident", "seconds": 600, "key": "k"});
        to_seeds([
            json!({"idToken": "TOKEN", "loginToken": "TOKEN", "csr": "CSR", "purpose": scope})
                .to_string(),
            json!({"idToken": "TOKEN", "csr": "CSR", "sudo": "id"}).to_string(),
            json!({"idToken": "TOKEN", "action": {"ask": role_request}, "confirmation": "TOKEN"})
                .to_string(),
            json!({"token": "TOKEN", "lent": format!("{0}-{0}", "a".repeat(26))}).to_string(),
            "logout_token=a.b.c&other=%20".into(),
        ])
    },
    run: |input| {
        let _ = (
            request_body::parse_certificate_request(input),
            request_body::parse_logout_token(input),
        );
        let text = String::from_utf8_lossy(input).replace("TOKEN", &FIXTURE.token);
        let body = &text
            .replace("CSR", &FIXTURE.csr.replace('\n', "\\n"))
            .into_bytes();
        match FIXTURE.request_certificate(body) {
            Ok(approved) => {
                assert_eq!(approved.identity().username(), "alice@example.test");
                assert!(
                    (NOW..=NOW.add_seconds(LIFETIME_SECONDS))
                        .contains(&approved.validity().not_after)
                );
                approved
                    .delegation()
                    .inspect(|scope| assert_terminal_safe(&scope.by));
            }
            Err(refusal) => assert_terminal_safe(&refusal.to_string()),
        }
        let (cluster, keys, audit) = (
            &FIXTURE.cluster,
            &FIXTURE.keys,
            &mut AuditContext::default(),
        );
        let proofs = &[&*FIXTURE.proof(path::LOGOUT, body)];
        let _ = cluster.log_out(RawRequest { proofs, body }, keys, NOW, audit);
        let proofs = &[&*FIXTURE.proof(path::SUDO, body)];
        let _ = cluster.verify_sudo(
            RawRequest { proofs, body },
            keys,
            &FIXTURE.revocations,
            NOW,
            audit,
        );
    },
};

/// A CSR in DER or PEM.
pub(crate) const CERTIFICATE_REQUESTS: Target = Target {
    name: "certificate-requests",
    seeds: || {
        let keys = [CsrKey::P256, CsrKey::P384, CsrKey::Ed25519, CsrKey::Rsa2048];
        let requests = keys.map(|key| fakes::csr_der(&key.generate()));
        requests
            .into_iter()
            .chain([FIXTURE.csr.clone().into()])
            .collect()
    },
    run: |input| {
        for pem in [fakes::pem(input), String::from_utf8_lossy(input).into()] {
            if let Ok(request) = VerifiedCsr::verify(&pem, &[]) {
                let point = request.key().subject_public_key.raw_bytes();
                assert!(matches!(point.len(), 65 | 97));
            }
        }
    },
};

use fakes::{Idp, b64};
use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::token::idp::Client;

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);

fn provider(issuer: &str) -> IdentityProvider {
    IdentityProvider {
        issuer: issuer.to_owned(),
        clients: vec![Client {
            id: "gatepass".into(),
            scopes: None,
            parameters: std::collections::BTreeMap::new(),
            redirect_port: None,
            public_secret: None,
            flows: Vec::new(),
            binding: gatepass_api::Binding::Required,
        }],
        max_token_age: std::time::Duration::from_secs(600),
        certificate_authority: None,
    }
}

#[test]
fn rejects_token_of_other_provider() {
    let idp = Idp::new("https://idp.test");
    let keys = KeySet::parse(idp.jwks().to_string().as_bytes()).unwrap();
    let claims = json!({
        "iss": "https://idp.test",
        "sub": "s",
        "aud": "gatepass",
        "iat": NOW,
        "exp": NOW.add_seconds(60),
    });
    let token = idp.sign("ES256", &claims);
    let verify = |issuer: &str| {
        let token = UnverifiedToken::parse(&token).unwrap();
        verify(token, &provider(issuer), Some(&keys), TokenUse::Fresh, NOW)
            .map(|claims| claims.subject().to_owned())
    };
    assert_eq!(verify("https://idp.test"), Ok("s".into()));
    assert_eq!(verify("https://other.test"), Err(Error::UnknownIdp));
}

#[test]
fn rounds_fractional_iat_and_exp_down() {
    let idp = Idp::new("https://idp.test");
    let keys = KeySet::parse(idp.jwks().to_string().as_bytes()).unwrap();
    let now = 1_790_000_000.0;
    let claims = json!({
        "iss": "https://idp.test",
        "sub": "s",
        "aud": "gatepass",
        "iat": now + 0.9,
        "exp": now + 60.9,
        "nbf": now - 0.1,
    });
    let token = idp.sign("ES256", &claims);
    let token = UnverifiedToken::parse(&token).unwrap();
    let claims = verify(
        token,
        &provider("https://idp.test"),
        Some(&keys),
        TokenUse::Fresh,
        NOW,
    )
    .unwrap();
    assert_eq!(
        (claims.issued_at(), claims.expires_at()),
        (NOW, NOW.add_seconds(60))
    );
}

#[test]
fn debug_redacts_claims() {
    let idp = Idp::new("https://idp.test");
    let keys = KeySet::parse(idp.jwks().to_string().as_bytes()).unwrap();
    let claims = json!({
        "iss": "https://idp.test",
        "sub": "person-7",
        "aud": "gatepass",
        "iat": NOW,
        "exp": NOW.add_seconds(60),
    });
    let token = idp.sign("ES256", &claims);
    let token = UnverifiedToken::parse(&token).unwrap();
    let claims = verify(
        token,
        &provider("https://idp.test"),
        Some(&keys),
        TokenUse::Fresh,
        NOW,
    )
    .unwrap();
    assert!(!format!("{claims:?}").contains("person-7"));
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Fuzz target: arbitrary input never panics and never verifies.
    #[test]
    fn arbitrary_token_never_verifies(
        text in ".{0,200}",
        header in ".{0,60}",
        payload in ".{0,60}",
        alg in "(ES256|RS256|EdDSA|none)",
    ) {
        let keys = KeySet::parse(br#"{"keys":[]}"#).unwrap();
        let valid_header = json!({"alg": alg}).to_string();
        let valid_payload = json!({"iss": "i", "sub": payload}).to_string();
        for text in [
            text,
            format!("{}.{}.", b64(&header), b64(&payload)),
            format!("{}.{}.AAAA", b64(&valid_header), b64(&valid_payload)),
        ] {
            if let Ok(token) = UnverifiedToken::parse(&text) {
                prop_assert!(
                    verify(token, &provider("i"), Some(&keys), TokenUse::Fresh, NOW).is_err()
                );
            }
        }
    }
}

#[test]
fn claims_are_readable_but_hidden_from_debug() {
    let idp = Idp::new("https://idp.test");
    let claims = json!({
        "iss": idp.issuer(),
        "aud": "gatepass",
        "sub": "alice",
        "iat": NOW,
        "exp": NOW.add_seconds(60),
    });
    assert_eq!(
        unverified_claims(&idp.sign("ES256", &claims)).unwrap()["sub"],
        "alice"
    );
    let claims = Claims::from_signed(claims.as_object().unwrap().clone(), &provider(idp.issuer()));
    assert_eq!(
        format!("{:?}", claims.unwrap()),
        r#"Claims { issuer: "https://idp.test", .. }"#
    );
}

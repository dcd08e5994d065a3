//! The exact expiry of a session cannot be tested through the HTTP route, which returns the same
//! error code during the session's last minute.

use fakes::{ClientSession, Idp};
use serde_json::json;

use super::*;
use crate::token::id_token::{KeySet, TokenUse, UnverifiedToken, verify};
use crate::token::idp::{Client, IdentityProvider};
use crate::token::proof::{ExpectedRequest, UnverifiedProof};

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);

#[test]
fn session_expires_exactly_at_its_end() {
    let (idp, login) = (
        Idp::new("i"),
        ClientSession::new(NOW.to_unix().unsigned_abs()),
    );
    let provider = IdentityProvider {
        issuer: "i".into(),
        clients: vec![Client {
            id: "c".into(),
            scopes: None,
            parameters: std::collections::BTreeMap::new(),
            redirect_port: None,
            public_secret: None,
            flows: Vec::new(),
            binding: gatepass_api::Binding::Required,
        }],
        max_token_age: Duration::from_secs(600),
        certificate_authority: None,
    };

    let keys = KeySet::parse(idp.jwks().to_string().as_bytes()).unwrap();
    let claims = json!({
        "iss": "i",
        "sub": "s",
        "aud": "c",
        "iat": NOW,
        "exp": NOW.add_seconds(9),
        "nonce": login.nonce(),
    });
    let token = idp.sign("ES256", &claims);
    let claims = verify(
        UnverifiedToken::parse(&token).unwrap(),
        &provider,
        Some(&keys),
        TokenUse::Login,
        NOW,
    )
    .unwrap();

    let proof_jwt = login.proof("u", "c", b"", NOW.to_unix());
    let expected = ExpectedRequest {
        method: "POST",
        issuer: "u",
        path: "",
        cluster_id: "c",
        body: b"",
        now: NOW,
    };
    let proof = UnverifiedProof::parse(&proof_jwt)
        .unwrap()
        .verify(&expected)
        .unwrap();

    let bind_at = |now| bind(&claims, None, &proof, Duration::from_secs(3600), now);
    let binding = bind_at(NOW.add_seconds(3599)).unwrap();
    assert_eq!(
        (binding.login_time(), binding.session_end()),
        (NOW, NOW.add_seconds(3600))
    );
    assert_eq!(
        bind_at(NOW.add_seconds(3600)).unwrap_err(),
        Error::SessionExpired(Duration::from_secs(0))
    );
    assert_eq!(
        bind_at(NOW.add_seconds(3601)).unwrap_err(),
        Error::SessionExpired(Duration::from_secs(1))
    );
}

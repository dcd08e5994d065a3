use fakes::{ClientSession, b64, unb64};
use proptest::prelude::*;
use serde_json::json;

use super::*;

/// The vectors of PROTOCOL.md. The thumbprints and nonces were computed independently (with
/// Python's hashlib).
#[test]
fn commitment_matches_test_vectors() {
    for (algorithm, x, y, jkt, nonce) in [
        (
            KeyAlgorithm::EcdsaP256,
            "MKBCTNIcKUSDii11ySs3526iDZ8AiTo7Tu6KPAqv7D4",
            "4Etl6SRW2YiLUrN5vfvVHuhp7x8PxltmWWlbbM4IFyM",
            "cn-I_WNMClehiVp51i_0VpOENW1upEerA8sEam5hn-s",
            "1Fz-inoDvAS1o35a4i1jodPw2peC5H-ih7QfNUYDIVY",
        ),
        (
            KeyAlgorithm::EcdsaP384,
            "qofKIr6LBTeOscce8yCtdG4dO2KLp5uYWfdB4IJUKjhVAvJdv1UpbDpUXjhydgq3",
            "NhfeSpYmLG9dnpi_kpLcKfj0Hb0omhR86doxE7XwuMAKYLHOHX6BnXpDHXyQ6g5f",
            "-W6Wzot_wuerYbKBVKfGEks3iY2EALna-hBqObnPuJE",
            "fMnF-c-pZjSdewRABdZJjfrjPhXYPdArUn2GGxy5vQE",
        ),
    ] {
        let point = [vec![4], unb64(x), unb64(y)].concat();
        let random: [u8; 24] = std::array::from_fn(|i| u8::try_from(i).unwrap());
        let proof = VerifiedProof {
            thumbprint: thumbprint(algorithm, &point),
            point,
            salt: Salt::new(1_790_000_000, random),
            id: "1".into(),
            wants_bearer_token: false,
        };

        assert_eq!(proof.thumbprint(), jkt);
        assert_eq!(proof.commitment(), nonce);
    }
}

#[test]
fn commitment_matches_nonce_of_fake_client() {
    let login = ClientSession::new(1_790_000_000);
    let text = login.proof("https://i/v1/certificates", "c", b"{}", 1);
    let expected = ExpectedRequest {
        method: "POST",
        issuer: "https://i",
        path: "/v1/certificates",
        cluster_id: "c",
        body: b"{}",
        now: Timestamp::from_unix(1),
    };
    let proof = UnverifiedProof::parse(&text)
        .unwrap()
        .verify(&expected)
        .unwrap();
    assert_eq!(proof.thumbprint(), login.key.thumbprint());
    assert_eq!(proof.commitment(), login.nonce());
    assert_eq!(proof.login_time(), 1_790_000_000);
}

/// Fuzz target: arbitrary input never panics and never verifies.
fn assert_never_verifies(text: &str) {
    if let Ok(proof) = UnverifiedProof::parse(text) {
        let expected = ExpectedRequest {
            method: "POST",
            issuer: "u",
            path: "",
            cluster_id: "c",
            body: b"",
            now: Timestamp::from_unix(0),
        };
        assert!(proof.verify(&expected).is_err());
    }
}

fn with_zero_signature(header: &str, payload: &str) -> String {
    format!("{}.{}.{}", b64(header), b64(payload), b64([0; 64]))
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_text_never_verifies(
        text in ".{0,200}",
        header in ".{0,100}",
        payload in ".{0,100}",
    ) {
        assert_never_verifies(&text);
        assert_never_verifies(&with_zero_signature(&header, &payload));
    }

    #[test]
    fn arbitrary_claims_never_verify(
        salt in "[A-Za-z0-9_-]{0,50}", body in "[A-Za-z0-9_-]{43}", iat: i64, jti in ".{0,20}",
    ) {
        let coordinate = b64([3; 32]);
        let header = json!({
            "typ": "dpop+jwt",
            "alg": "ES256",
            "jwk": {"kty": "EC", "crv": "P-256", "x": coordinate, "y": coordinate},
        });
        let claims = json!({
            "htm": "POST",
            "htu": "u",
            "cluster": "c",
            "salt": salt,
            "body": body,
            "iat": iat,
            "jti": jti,
        });
        assert_never_verifies(&with_zero_signature(&header.to_string(), &claims.to_string()));
    }
}

#[test]
fn size_limit_is_inclusive() {
    let is_too_large = |size| {
        matches!(
            UnverifiedProof::parse(&"a".repeat(size)),
            Err(Error::TooLarge)
        )
    };
    assert!(!is_too_large(limit::PROOF) && is_too_large(limit::PROOF + 1));
}

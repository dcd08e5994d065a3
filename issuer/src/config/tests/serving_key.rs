//! The algorithm of the generated serving key.

use gatepass_algorithm::KeyAlgorithm::{self, EcdsaP256, EcdsaP384};
use rcgen::KeyPair;
use serde_json::json;

use super::*;
use crate::ca::pki;
use crate::config::serving_key::serving_key_pair;

fn served_algorithm(fixture: &Fixture, yaml: &str) -> KeyAlgorithm {
    let config = fixture.read(yaml).unwrap();
    let pair = serving_key_pair(&config.listen, &config.cluster.url).unwrap();
    pki::key_algorithm(&pair.certificate).unwrap()
}

#[test]
fn is_p384_unless_the_ca_is_p256() {
    let fixture = Fixture::new();
    for (algorithm, expected) in [
        (&rcgen::PKCS_ECDSA_P256_SHA256, EcdsaP256),
        (&rcgen::PKCS_ECDSA_P384_SHA384, EcdsaP384),
        (&rcgen::PKCS_ED25519, EcdsaP384),
    ] {
        let key = KeyPair::generate_for(algorithm).unwrap();
        let ca = pki::self_signed_ca(key, "serving", &[], NOW).unwrap();
        let dir = fixture.dir.path();
        std::fs::write(dir.join("serving-ca.crt"), ca.pem()).unwrap();
        std::fs::write(dir.join("serving-ca.key"), ca.key().serialize_pem()).unwrap();

        assert_eq!(served_algorithm(&fixture, &fixture.yaml), expected);
    }
}

#[test]
fn is_p256_for_a_terminating_proxy_that_may_use_tls_1_2() {
    let fixture = Fixture::new();
    for (has_proxy, min_version, expected) in [
        (true, "1.2", EcdsaP256),
        (true, "1.3", EcdsaP384),
        (false, "1.2", EcdsaP384),
    ] {
        let mut config: Value = serde_saphyr::from_str(&fixture.yaml).unwrap();
        config["listen"]["tls"]["minVersion"] = json!(min_version);
        if has_proxy {
            config["listen"]["terminatingProxy"] = json!({"trustedProxies": ["10.0.0.0/16"]});
        }

        assert_eq!(served_algorithm(&fixture, &config.to_string()), expected);
    }
}

//! Which settings are reported before their certificates expire.

use gatepass_algorithm::KeyAlgorithm;
use serde_json::json;

use super::*;
use crate::ca::pki;

const YEAR: i64 = 365 * 24 * 3600;

impl Fixture {
    fn expiring_settings(&self, now: Timestamp) -> Vec<&'static str> {
        let expiries = self.parse(&self.yaml).unwrap().expiries;
        let near = expiries.iter().filter(|expiry| expiry.is_near(now));
        near.map(|expiry| expiry.setting).collect()
    }
}

#[test]
fn reports_certificates_in_the_last_tenth_of_their_lifetime() {
    let fixture = Fixture::new();

    assert!(
        fixture
            .expiring_settings(NOW.add_seconds(9 * YEAR - 3600))
            .is_empty()
    );
    assert_eq!(
        fixture.expiring_settings(NOW.add_seconds(9 * YEAR)),
        [
            "signer",
            "listen.tls.authority",
            "webhooks.tls.certificate",
            "webhooks.clients.ca"
        ]
    );
}

#[test]
fn old_ca_matters_only_in_a_chain() {
    let fixture = Fixture::new();
    let old_ca = pki::generate_ca(
        KeyAlgorithm::DEFAULT,
        "old",
        &[],
        NOW.add_seconds(-9 * YEAR),
    )
    .unwrap();

    for name in ["ca.crt", "serving-ca.crt", "webhook-ca.crt", "webhooks.crt"] {
        let file = fixture.dir.path().join(name);
        let current = std::fs::read_to_string(&file).unwrap();
        std::fs::write(file, current + old_ca.pem().as_str()).unwrap();
    }

    assert_eq!(fixture.expiring_settings(NOW), ["webhooks.tls.certificate"]);
}

#[test]
fn reports_the_client_certificate_that_the_kubeconfig_depends_on() {
    let mut fixture = Fixture::new();
    fixture.yaml = fixture
        .yaml
        .replace("# kubeconfig: FILE", "kubeconfig: api.kubeconfig #");
    let old = pki::generate_ca(
        KeyAlgorithm::DEFAULT,
        "old",
        &[],
        NOW.add_seconds(-9 * YEAR),
    )
    .unwrap();
    std::fs::write(fixture.dir.path().join("old.crt"), old.pem()).unwrap();
    let data = data_encoding::BASE64.encode(old.pem().as_bytes());

    for (user, is_reported) in [
        (json!({"client-certificate-data": data}), true),
        (json!({"client-certificate": "old.crt"}), true),
        (
            json!({"client-certificate": "old.crt", "token": "t"}),
            false,
        ),
    ] {
        let kubeconfig = json!({
            "current-context": "a",
            "contexts": [{"name": "a", "context": {"cluster": "a", "user": "issuer"}}],
            "users": [{"name": "other", "user": {}}, {"name": "issuer", "user": user}],
        });
        let file = fixture.dir.path().join("api.kubeconfig");
        std::fs::write(&file, kubeconfig.to_string()).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();

        let settings = fixture.expiring_settings(NOW);
        assert_eq!(settings == ["revocation.kubeconfig"], is_reported, "{user}");
    }
}

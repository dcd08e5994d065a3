//! Which settings are reported before their certificates expire.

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
    let old_ca = pki::generate_ca("old", &[], NOW.add_seconds(-9 * YEAR)).unwrap();

    for name in ["ca.crt", "serving-ca.crt", "webhook-ca.crt", "webhooks.crt"] {
        let file = fixture.dir.path().join(name);
        let current = std::fs::read_to_string(&file).unwrap();
        std::fs::write(file, current + old_ca.pem().as_str()).unwrap();
    }

    assert_eq!(fixture.expiring_settings(NOW), ["webhooks.tls.certificate"]);
}

//! What `check` reports about a supplied serving certificate and its CAs.

use gatepass_algorithm::KeyAlgorithm;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::json;

use super::*;
use crate::ca::pki;
use crate::commands::check::keys::{check_pinned_ca, check_serving_chain};

type Ca = CertifiedIssuer<'static, KeyPair>;

fn day(number: i64) -> Timestamp {
    NOW.add_seconds(number * 24 * 3600)
}

/// A CA with a new key, which is valid from ten days ago until `last_day`.
fn ca(name: &str, parent: Option<&Ca>, last_day: i64) -> Ca {
    ca_with_key(
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
        name,
        parent,
        last_day,
    )
}

fn ca_with_key(key: KeyPair, name: &str, parent: Option<&Ca>, last_day: i64) -> Ca {
    let mut params = CertificateParams::default();
    pki::set_name_and_validity(&mut params, name, (day(-10), day(last_day))).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

    match parent {
        Some(parent) => Ca::signed_by(params, key, parent).unwrap(),
        None => Ca::self_signed(params, key).unwrap(),
    }
}

fn key_of(ca: &Ca) -> KeyPair {
    KeyPair::from_pem(&ca.key().serialize_pem()).unwrap()
}

/// A configuration whose serving certificate is valid for localhost, from today until day 20.
struct Supplied {
    fixture: Fixture,
    config: Value,
}

impl Supplied {
    /// `chain` follows the leaf. If `authority` is empty, that setting is omitted.
    fn new(signer: &Ca, chain: &[&Ca], authority: &[&Ca]) -> Self {
        let usage = rcgen::ExtendedKeyUsagePurpose::ServerAuth;
        let leaf = pki::issue_certificate(
            KeyAlgorithm::DEFAULT,
            signer,
            "leaf",
            &["localhost"],
            usage,
            (NOW, day(20)),
        )
        .unwrap();
        let bundle = |cas: &[&Ca]| cas.iter().map(|ca| ca.pem()).collect::<String>();

        let fixture = Fixture::new();
        for (name, text) in [
            ("tls.crt", format!("{}{}", *leaf.certificate, bundle(chain))),
            ("serving-ca.key", leaf.key.to_string()),
            ("serving-ca.crt", bundle(authority)),
        ] {
            std::fs::write(fixture.dir.path().join(name), text).unwrap();
        }

        let mut config: Value = serde_saphyr::from_str(&fixture.yaml).unwrap();
        config["listen"]["tls"] = json!({"certificate": "tls.crt", "key": "serving-ca.key"});
        if !authority.is_empty() {
            config["listen"]["tls"]["authority"] = "serving-ca.crt".into();
        }
        Self { fixture, config }
    }

    fn add_terminating_proxy(&mut self) {
        self.config["listen"]["terminatingProxy"] = json!({"trustedProxies": ["192.0.2.1"]});
    }

    fn load(&self) -> RuntimeConfig {
        self.fixture.parse(&self.config.to_string()).unwrap()
    }

    fn warning(&self, now: Timestamp) -> Option<String> {
        check_serving_chain(&self.load(), now).map(|result| result.to_string())
    }

    #[track_caller]
    fn assert_warns(&self, now: Timestamp, reason: &str) {
        let warning = self.warning(now).expect("a warning");
        assert!(warning.contains(reason), "{warning}");
    }

    fn first_expiry(&self) -> Timestamp {
        let expiries = self.load().expiries;
        expiries
            .iter()
            .map(crate::config::expiry::Expiry::time)
            .min()
            .unwrap()
    }
}

#[test]
fn warns_until_authority_has_the_new_key_of_the_ca() {
    let (old, new) = (ca("root", None, 90), ca("root", None, 90));

    Supplied::new(&new, &[], &[&old]).assert_warns(NOW, "BadSignature");
    assert_eq!(Supplied::new(&new, &[], &[&old, &new]).warning(NOW), None);
}

#[test]
fn accepts_a_ca_that_was_renewed_with_the_same_key() {
    let pinned = ca("root", None, 90);
    let renewed = ca_with_key(key_of(&pinned), "root", None, 180);

    assert_eq!(Supplied::new(&renewed, &[], &[&pinned]).warning(NOW), None);
}

#[test]
fn warns_about_a_missing_intermediate_only_if_the_root_is_known() {
    let root = ca("root", None, 90);
    let signer = ca("issuing", Some(&root), 90);

    Supplied::new(&signer, &[], &[&root]).assert_warns(NOW, "UnknownIssuer");
    assert_eq!(Supplied::new(&signer, &[], &[]).warning(NOW), None);
}

#[test]
fn warns_once_the_intermediate_has_expired() {
    let root = ca("root", None, 90);
    let signer = ca("issuing", Some(&root), 5);

    for (authority, reason) in [(&[&root][..], "certificate expired"), (&[], "expired at")] {
        let supplied = Supplied::new(&signer, &[&signer, &root], authority);

        assert_eq!(supplied.warning(day(4)), None);
        supplied.assert_warns(day(6), reason);
    }
}

#[test]
fn warns_about_a_leaf_that_an_expired_intermediate_signed() {
    let signer = ca("issuing", Some(&ca("root", None, 90)), -1);

    Supplied::new(&signer, &[&signer], &[]).assert_warns(NOW, "expired at");
}

#[test]
fn successor_with_another_key_does_not_hide_an_expiry() {
    let root = ca("root", None, 90);
    let signer = ca("issuing", Some(&root), 5);
    let successor = ca("issuing", Some(&root), 90);

    let supplied = Supplied::new(&signer, &[&signer, &successor], &[]);

    assert_eq!(supplied.first_expiry(), day(5));
    supplied.assert_warns(day(6), "expired at");
}

#[test]
fn ignores_an_expired_predecessor_with_any_key() {
    let root = ca("root", None, 90);
    let signer = ca("issuing", Some(&root), 90);

    for key in [
        key_of(&signer),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    ] {
        let predecessor = ca_with_key(key, "issuing", Some(&root), 5);
        for authority in [&[&root][..], &[]] {
            let supplied = Supplied::new(&signer, &[&predecessor, &signer], authority);

            assert_eq!(supplied.first_expiry(), day(20));
            assert_eq!(supplied.warning(day(6)), None);
        }
    }
}

#[test]
fn accepts_another_hostname_only_behind_a_terminating_proxy() {
    let root = ca("root", None, 90);
    let mut supplied = Supplied::new(&root, &[], &[&root]);
    supplied.config["cluster"]["url"] = "https://gatepass.example.com".into();
    supplied.assert_warns(NOW, "not valid for name");

    supplied.add_terminating_proxy();
    assert_eq!(supplied.warning(NOW), None);
    supplied.assert_warns(day(21), "certificate expired");
}

#[test]
fn warns_if_every_pinned_ca_is_short_lived() {
    let (for_90_days, for_a_year) = (ca("short", None, 80), ca("long", None, 355));
    let check =
        |pinned: &[&Ca]| check_pinned_ca(&Supplied::new(&for_90_days, &[], pinned).load().cluster);

    let warning = check(&[&for_90_days]).unwrap().to_string();
    assert!(warning.contains("only 90 day"), "{warning}");
    assert!(check(&[&for_90_days, &for_a_year]).is_none());
    assert!(check(&[]).is_none());
}

#[test]
fn accepts_a_short_lived_ca_that_only_a_proxy_sees() {
    let root = ca("root", None, 80);
    let mut supplied = Supplied::new(&root, &[], &[&root]);
    supplied.add_terminating_proxy();

    assert!(check_pinned_ca(&supplied.load().cluster).is_none());
}

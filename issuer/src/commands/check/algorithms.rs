//! What `check` reports about the algorithms of the long-lived keys. It is a note, and never a
//! problem.

use std::collections::BTreeMap;

use gatepass_algorithm::KeyAlgorithm;
use gatepass_break_glass::kit::KitAlgorithm;
use gatepass_core::timestamp::Timestamp;
use x509_parser::oid_registry::{OID_NIST_EC_P521, OID_SIG_ED25519};
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::ca::pki;
use crate::config::{Configuration, RuntimeConfig, serving_key};

const ED25519: &str = "Ed25519";

/// One line for each algorithm, with the keys that have it.
pub(crate) fn describe(
    configuration: &Configuration,
    config: &RuntimeConfig,
    now: Timestamp,
) -> String {
    let mut keys = client_cas(config, now);
    keys.extend(tls_keys(configuration));
    let short_curves = [KeyAlgorithm::EcdsaP256.to_string(), ED25519.into()];
    let can_migrate = keys
        .iter()
        .any(|(_, algorithm)| short_curves.contains(algorithm));

    let kits = &config.cluster.break_glass;
    keys.extend(
        kits.iter()
            .map(|kit| ("break-glass kit", kit.algorithm().to_string())),
    );
    keys.push(("marker key", "HMAC-SHA-256".into()));

    let mut by_algorithm = BTreeMap::<_, Vec<_>>::new();
    for (name, algorithm) in keys {
        by_algorithm.entry(algorithm).or_default().push(name);
    }

    let mut lines = Vec::new();
    for (algorithm, mut names) in by_algorithm {
        names.dedup();
        lines.push(format!("Keys with {algorithm}: {}", names.join(", ")));
    }
    if can_migrate {
        lines.push(
            "To replace the keys on 256-bit curves, see docs/keys.md#change-the-algorithm".into(),
        );
    }
    for kit in kits
        .iter()
        .filter(|kit| kit.algorithm() == KitAlgorithm::Ed25519)
    {
        lines.push(format!(
            "One Ed25519 key gives emergency access while the kit {} is listed. Unless an API \
             server needs that kit, see docs/break-glass.md#replace-a-kit",
            kit.ca_id()
        ));
    }
    lines.join("\n")
}

/// A key's name and its algorithm.
type NamedKey = (&'static str, String);

fn client_cas(config: &RuntimeConfig, now: Timestamp) -> Vec<NamedKey> {
    let signing_key = config.signer.ca().public_key();
    let mut keys = vec![("client CA", algorithm_name(signing_key))];

    for (key, until) in &config.cluster.trust.ca_keys {
        if key != signing_key && now < *until {
            keys.push(("another trusted client CA", algorithm_name(key)));
        }
    }
    keys
}

/// The keys of all certificates in each configured chain and bundle.
fn tls_keys(configuration: &Configuration) -> Vec<NamedKey> {
    let tls = &configuration.listen.tls;
    let proxy = configuration.listen.terminating_proxy.as_ref();
    let webhooks = configuration.webhooks.as_ref();
    let pods = configuration.pod_certificates.as_ref();
    let files = [
        ("serving CA", tls.authority.as_ref()),
        ("serving certificate chain", tls.certificate.as_ref()),
        (
            "proxy's CA",
            proxy.and_then(|proxy| proxy.public_authority.as_ref()),
        ),
        ("webhook CA", webhooks.map(|webhooks| &webhooks.clients.ca)),
        (
            "webhook certificate",
            webhooks.map(|webhooks| &webhooks.tls.certificate),
        ),
        ("pod CA", pods.map(|pods| &pods.certificate)),
    ];

    let mut keys = Vec::new();
    for (name, file) in files {
        let public_keys = file
            .into_iter()
            .flat_map(|file| pki::public_keys(&file.text));
        keys.extend(public_keys.map(|key| (name, algorithm_name(&key))));
    }
    if tls.certificate.is_none() {
        let algorithm = serving_key::generated_algorithm(&configuration.listen);
        keys.push(("serving certificate", algorithm.to_string()));
    }
    keys
}

/// Names the algorithm of a SubjectPublicKeyInfo. A supplied certificate can have any algorithm.
fn algorithm_name(der: &[u8]) -> String {
    if let Some(algorithm) = KeyAlgorithm::of_public_key(der) {
        return algorithm.to_string();
    }
    let Ok((_, key)) = SubjectPublicKeyInfo::from_der(der) else {
        return "an unknown algorithm".into();
    };

    let parameters = key.algorithm.parameters.as_ref();
    let curve = parameters.and_then(|parameters| parameters.as_oid().ok());
    match (key.parsed(), curve) {
        (Ok(PublicKey::RSA(key)), _) => format!("RSA {}", key.key_size()),
        (_, Some(curve)) if curve == OID_NIST_EC_P521 => "ECDSA P-521".into(),
        (_, Some(curve)) => format!("the curve {curve}"),
        _ if key.algorithm.algorithm == OID_SIG_ED25519 => ED25519.into(),
        _ => format!("the algorithm {}", key.algorithm.algorithm),
    }
}

#[cfg(test)]
mod tests {
    use fakes::quorum::Quorum;
    use rcgen::{KeyPair, PublicKeyData as _};

    use super::*;
    use crate::ca::keys::generate_key_set;
    use crate::routes::tests::{NOW, TestIssuer};

    #[test]
    fn names_the_algorithms_of_supplied_keys() {
        for (algorithm, name) in [
            (&rcgen::PKCS_RSA_SHA256, "RSA 2048"),
            (&rcgen::PKCS_ECDSA_P521_SHA512, "ECDSA P-521"),
            (&rcgen::PKCS_ED25519, "Ed25519"),
        ] {
            let key = KeyPair::generate_for(algorithm).unwrap();
            assert_eq!(algorithm_name(&key.subject_public_key_info()), name);
        }
    }

    #[tokio::test]
    async fn notes_an_ed25519_kit_beside_its_replacement() {
        let issuer = TestIssuer::new();
        let configuration = Configuration::read(&issuer.config_path()).unwrap();
        let mut config = RuntimeConfig::new(&configuration, NOW).unwrap();
        let [old, new] = [KitAlgorithm::Ed25519, KitAlgorithm::EcdsaP384]
            .map(|algorithm| Quorum::generate(None, algorithm).kit);
        config.cluster.break_glass = vec![old.clone(), new.clone()];

        let text = describe(&configuration, &config, NOW);

        assert!(text.contains(&old.ca_id()), "{text}");
        assert!(!text.contains(&new.ca_id()), "{text}");
    }

    #[tokio::test]
    async fn names_cas_that_are_trusted_but_do_not_sign() {
        let issuer = TestIssuer::new();
        let old = generate_key_set(KeyAlgorithm::EcdsaP256, NOW).unwrap();
        for name in ["ca.crt", "serving-ca.crt"] {
            let path = issuer.config_path().with_file_name(name);
            let current = std::fs::read_to_string(&path).unwrap();
            std::fs::write(path, current + old.verifying.ca_certificate.as_str()).unwrap();
        }

        let configuration = Configuration::read(&issuer.config_path()).unwrap();
        let config = RuntimeConfig::new(&configuration, NOW).unwrap();
        insta::assert_snapshot!(describe(&configuration, &config, NOW), @"
        Keys with ECDSA P-256: another trusted client CA, serving CA
        Keys with ECDSA P-384: client CA, serving CA, webhook CA, webhook certificate, serving certificate
        Keys with HMAC-SHA-256: marker key
        To replace the keys on 256-bit curves, see docs/keys.md#change-the-algorithm
        ");
    }
}

//! What `check` reports about the algorithms of the long-lived keys. It is a note, and never a
//! problem.

use std::collections::BTreeMap;
use std::fmt;

use gatepass_algorithm::KeyAlgorithm;
use gatepass_break_glass::kit::KitAlgorithm;
use gatepass_core::timestamp::Timestamp;
use x509_parser::oid_registry::{OID_NIST_EC_P521, OID_SIG_ED25519};
use x509_parser::prelude::FromDer as _;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::ca::pki;
use crate::config::{Configuration, RuntimeConfig, serving_key};

/// The algorithm of a key. A supplied certificate can have any algorithm.
enum Algorithm {
    Ecdsa(KeyAlgorithm),
    Ed25519,
    /// The name of an algorithm that only needs to be shown.
    Other(String),
}

struct Key {
    name: &'static str,
    algorithm: Algorithm,
    /// Whether this is a CA that is only trusted beside the one that signs, as the old CA is at the
    /// end of a migration.
    is_only_trusted: bool,
}

/// One line for each algorithm, with the keys that have it.
pub(crate) fn describe(
    configuration: &Configuration,
    config: &RuntimeConfig,
    now: Timestamp,
) -> String {
    let mut keys = client_cas(config, now);
    keys.extend(tls_keys(configuration));
    let can_migrate = keys
        .iter()
        .any(|key| !key.is_only_trusted && key.algorithm.has_256_bit_curve());

    let kits = &config.cluster.break_glass;
    let kit_keys = kits
        .iter()
        .map(|kit| ("break-glass kit", kit.algorithm().to_string()));
    let named_keys = keys
        .iter()
        .map(|key| (key.name, key.algorithm.to_string()))
        .chain(kit_keys)
        .chain([("marker key", "HMAC-SHA-256".into())]);

    let mut by_algorithm = BTreeMap::<_, Vec<_>>::new();
    for (name, algorithm) in named_keys {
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

fn client_cas(config: &RuntimeConfig, now: Timestamp) -> Vec<Key> {
    let signing_key = config.signer.ca().public_key();
    let mut keys = vec![Key {
        name: "client CA",
        algorithm: Algorithm::of(signing_key),
        is_only_trusted: false,
    }];

    for (key, until) in &config.cluster.trust.ca_keys {
        if key != signing_key && now < *until {
            keys.push(Key {
                name: "another trusted client CA",
                algorithm: Algorithm::of(key),
                is_only_trusted: true,
            });
        }
    }
    keys
}

/// The keys of all certificates in each configured chain and bundle.
fn tls_keys(configuration: &Configuration) -> Vec<Key> {
    let tls = &configuration.listen.tls;
    let proxy = configuration.listen.terminating_proxy.as_ref();
    let proxy_ca = proxy.and_then(|proxy| proxy.public_authority.as_ref());
    let webhooks = configuration.webhooks.as_ref();
    let webhook_ca = webhooks.map(|webhooks| &webhooks.clients.ca);
    let webhook_certificate = webhooks.map(|webhooks| &webhooks.tls.certificate);
    let pod_ca = configuration
        .pod_certificates
        .as_ref()
        .map(|pods| &pods.certificate);
    let generates_certificate = tls.certificate.is_none();

    // The last value says whether the issuer signs with the first CA in the file.
    let files = [
        ("serving CA", tls.authority.as_ref(), generates_certificate),
        ("serving certificate chain", tls.certificate.as_ref(), false),
        ("proxy's CA", proxy_ca, false),
        ("webhook CA", webhook_ca, false),
        ("webhook certificate", webhook_certificate, false),
        ("pod CA", pod_ca, true),
    ];

    let mut keys = Vec::new();
    for (name, file, signs_with_first) in files {
        let public_keys = file
            .into_iter()
            .flat_map(|file| pki::public_keys(&file.text));
        keys.extend(public_keys.enumerate().map(|(index, key)| Key {
            name,
            algorithm: Algorithm::of(&key),
            is_only_trusted: signs_with_first && index > 0,
        }));
    }
    if generates_certificate {
        keys.push(Key {
            name: "serving certificate",
            algorithm: Algorithm::Ecdsa(serving_key::generated_algorithm(&configuration.listen)),
            is_only_trusted: false,
        });
    }
    keys
}

impl Algorithm {
    /// The algorithm of a SubjectPublicKeyInfo.
    fn of(der: &[u8]) -> Self {
        if let Some(algorithm) = KeyAlgorithm::of_public_key(der) {
            return Self::Ecdsa(algorithm);
        }
        let Ok((_, key)) = SubjectPublicKeyInfo::from_der(der) else {
            return Self::Other("an unknown algorithm".into());
        };

        let parameters = key.algorithm.parameters.as_ref();
        let curve = parameters.and_then(|parameters| parameters.as_oid().ok());
        match (key.parsed(), curve) {
            (Ok(PublicKey::RSA(key)), _) => Self::Other(format!("RSA {}", key.key_size())),
            (_, Some(curve)) if curve == OID_NIST_EC_P521 => Self::Other("ECDSA P-521".into()),
            (_, Some(curve)) => Self::Other(format!("the curve {curve}")),
            _ if key.algorithm.algorithm == OID_SIG_ED25519 => Self::Ed25519,
            _ => Self::Other(format!("the algorithm {}", key.algorithm.algorithm)),
        }
    }

    fn has_256_bit_curve(&self) -> bool {
        matches!(self, Self::Ecdsa(KeyAlgorithm::EcdsaP256) | Self::Ed25519)
    }
}

impl fmt::Display for Algorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ecdsa(algorithm) => algorithm.fmt(f),
            Self::Ed25519 => f.write_str("Ed25519"),
            Self::Other(name) => f.write_str(name),
        }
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
            assert_eq!(
                Algorithm::of(&key.subject_public_key_info()).to_string(),
                name
            );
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
    async fn names_retiring_cas_without_advising_a_migration() {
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
        ");
    }

    #[tokio::test]
    async fn advises_a_migration_while_a_p256_ca_signs() {
        for ca in ["ca", "serving-ca"] {
            let issuer = TestIssuer::new();
            let path = |extension| {
                issuer
                    .config_path()
                    .with_file_name(ca)
                    .with_extension(extension)
            };
            let old = generate_key_set(KeyAlgorithm::EcdsaP256, NOW).unwrap();
            let new_ca = std::fs::read_to_string(path("crt")).unwrap();
            std::fs::write(path("crt"), old.verifying.ca_certificate + new_ca.as_str()).unwrap();
            std::fs::write(path("key"), old.ca_key).unwrap();

            let configuration = Configuration::read(&issuer.config_path()).unwrap();
            let config = RuntimeConfig::new(&configuration, NOW).unwrap();
            let text = describe(&configuration, &config, NOW);

            assert!(text.ends_with("#change-the-algorithm"), "{ca}: {text}");
        }
    }
}

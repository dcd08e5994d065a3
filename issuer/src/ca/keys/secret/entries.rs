//! The entries of the Secret that holds the keys.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::BASE64;
use gatepass_algorithm::KeyAlgorithm;
use gatepass_core::policy::key_rotation::Rotation;
use gatepass_core::timestamp::Timestamp;
use gatepass_core::token::ids::base32;
use gatepass_core::token::marker::MarkerKey;
use gatepass_text::Reader;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use rcgen::KeyPair;
use tempfile::NamedTempFile;
use x509_cert::Certificate;
use zeroize::Zeroizing;

use crate::ca::keys::{GenerateError, generate};
use crate::ca::{pki, private_key};

pub(crate) const CA_CERTIFICATE: &str = "ca.crt";
pub(crate) const CA_KEY: &str = "ca.key";
pub(crate) const MARKER_KEY: &str = "marker.key";
/// The newest CA, for API servers in direct mode.
pub(crate) const DIRECT_MODE_CA: &str = "gatepass-ca.crt";
/// The current step of a rotation, and the keys that do not sign.
pub(crate) const ROTATION: &str = "rotation.json";
pub(crate) const SIGNING: [&str; 3] = [CA_CERTIFICATE, CA_KEY, MARKER_KEY];
/// The entries that the issuer creates.
const OWN: [&str; 14] = [
    CA_CERTIFICATE,
    CA_KEY,
    MARKER_KEY,
    DIRECT_MODE_CA,
    ROTATION,
    "serving-ca.crt",
    "serving-ca.key",
    "services.crt",
    "services.key",
    "webhook-ca.crt",
    "webhooks.crt",
    "webhooks.key",
    "authorize.kubeconfig",
    "audit.kubeconfig",
];
/// Placeholder for the issuer's address in the webhook kubeconfigs. An operator replaces it.
const ADDRESS_PLACEHOLDER: &str = "ADDRESS";
/// Starts the name of every local file that is not an entry. Kubernetes allows no entry with this
/// prefix.
const RESERVED_PREFIX: &str = "..";

/// The contents of the Secret or of its local copy, by name.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Entries(pub(crate) BTreeMap<String, ByteString>);

impl Entries {
    pub(crate) fn of(secret: &Secret) -> Self {
        Self(secret.data.clone().unwrap_or_default())
    }

    /// The keys of a new installation.
    pub(super) fn generate(algorithm: KeyAlgorithm, now: Timestamp) -> Result<Self, GenerateError> {
        let mut entries = Self::default();
        for file in generate(algorithm, ADDRESS_PLACEHOLDER, now)? {
            entries.set(
                file.name.trim_start_matches("apiserver/"),
                file.content.as_bytes(),
            );
        }
        Ok(entries)
    }

    pub(crate) fn read(directory: &Path) -> io::Result<Self> {
        let mut entries = Self::default();
        for file in fs::read_dir(directory)? {
            let name = file?.file_name().to_string_lossy().into_owned();
            if !name.starts_with(RESERVED_PREFIX) {
                entries.set(&name, fs::read(directory.join(&name))?);
            }
        }
        Ok(entries)
    }

    pub(super) fn write(&self, directory: &Path) -> io::Result<()> {
        for name in Self::read(directory)?.0.keys() {
            if !self.0.contains_key(name) {
                fs::remove_file(directory.join(name))?;
            }
        }
        let mut entries = self.0.iter();
        entries.try_for_each(|(name, content)| replace_file(&directory.join(name), &content.0))
    }

    /// The entry as the loader reads it. Empty if it is missing or is not text.
    pub(crate) fn text(&self, name: &str) -> String {
        let content = self.0.get(name).map(|content| &content.0[..]);
        let text = Reader::SMALL.lossy().decode(content.unwrap_or_default());
        text.unwrap_or_default().as_str().to_owned()
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0
            .get(name)
            .is_some_and(|content| !content.0.is_empty())
    }

    pub(crate) fn set(&mut self, name: &str, content: impl Into<Vec<u8>>) {
        self.0.insert(name.to_owned(), ByteString(content.into()));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn rotation(&self) -> Rotation {
        Rotation::parse(&self.text(ROTATION), &self.text(MARKER_KEY)).unwrap_or_default()
    }

    /// The fingerprints of all client CAs and marker keys: the signing, next, previous and retired
    /// ones.
    pub(super) fn fingerprints(&self) -> Vec<String> {
        let signing = SIGNING
            .iter()
            .flat_map(|name| fingerprints(&self.text(name)));
        let rotation = self.rotation();
        signing
            .chain(rotation.key_files().flat_map(fingerprints))
            .collect()
    }

    /// Replaces all entries that the issuer creates or is configured with, and keeps the others.
    pub(super) fn with_own_entries_of(
        &self,
        mut other: Self,
        configured: &BTreeSet<String>,
    ) -> Self {
        // A sync that empties the Secret does not mean to remove anything.
        if self.is_empty() {
            return other;
        }

        let is_own = |name: &String| OWN.contains(&name.as_str()) || configured.contains(name);
        other.0.retain(|name, _| is_own(name));
        other
            .0
            .extend(self.0.clone().into_iter().filter(|(name, _)| !is_own(name)));
        other
    }

    /// Replaces the client CA and the marker key, and forgets the keys of a rotation.
    pub(super) fn with_signing_keys_of(&self, other: &Self) -> Self {
        let mut entries = self.clone();
        entries.0.remove(ROTATION);
        for name in SIGNING.into_iter().chain([DIRECT_MODE_CA]) {
            entries.set(name, other.text(name));
        }
        entries
    }
}

/// The algorithm that new signing keys keep: that of the first set with a readable client CA.
pub(crate) fn current_algorithm(sets: &[&Entries]) -> KeyAlgorithm {
    sets.iter()
        .find_map(|set| pki::key_algorithm(&set.text(CA_CERTIFICATE)))
        .unwrap_or(KeyAlgorithm::DEFAULT)
}

pub(crate) fn parse_marker_key(text: &str) -> Option<MarkerKey> {
    let bytes = Zeroizing::new(BASE64.decode(text.trim_end().as_bytes()).ok()?);
    MarkerKey::new(&bytes)
}

/// Identifies the certificates' keys, the private key or the marker key in a file, whatever their
/// encoding. A key pair has one fingerprint.
pub(crate) fn fingerprints(file: &str) -> Vec<String> {
    let pem = pki::extract_certificates(file.as_bytes()).unwrap_or_default();
    let certificates = Certificate::load_pem_chain(pem.as_bytes()).unwrap_or_default();
    let key_pair = private_key::read_key_pair(file).ok();
    let certified = certificates.iter().map(|certificate| {
        let key = certificate.tbs_certificate().subject_public_key_info();
        key.subject_public_key.raw_bytes()
    });
    let public_keys = certified.chain(key_pair.iter().map(KeyPair::public_key_raw));
    // The compressed and the uncompressed form of a point share only its x coordinate. Existing
    // records have the hash of its first 32 bytes, whatever the curve, so that must not change.
    let hashes = public_keys.map(|key| digest(&SHA256, key.get(1..33).unwrap_or(key)));
    let cas = hashes.map(|hash| format!("ca.{}", base32(hash.as_ref())));
    let marker_key = parse_marker_key(file).map(|key| format!("marker.{}", key.fingerprint()));
    cas.chain(marker_key).collect()
}

/// Replaces a file atomically, so that neither a reader nor a crash sees part of it.
pub(super) fn replace_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let directory = path.parent().unwrap_or(Path::new("."));
    let mut file = NamedTempFile::with_prefix_in(RESERVED_PREFIX, directory)?;
    file.write_all(content)?;
    file.persist(path)?;
    Ok(())
}

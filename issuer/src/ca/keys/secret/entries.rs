//! The entries of the Secret that holds the keys, and how a damaged set of them is repaired.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::BASE64;
use gatepass_core::policy::key_rotation::Rotation;
use gatepass_core::token::ids::base32;
use gatepass_core::token::marker::MarkerKey;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use rcgen::KeyPair;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject as _;
use x509_cert::Certificate;
use zeroize::Zeroizing;

use crate::ca::pki;

pub(crate) const CA_CERTIFICATE: &str = "ca.crt";
pub(crate) const CA_KEY: &str = "ca.key";
pub(crate) const MARKER_KEY: &str = "marker.key";
/// The newest CA, for API servers in direct mode.
pub(crate) const DIRECT_MODE_CA: &str = "gatepass-ca.crt";
/// The current step of a rotation, and the keys that do not sign.
pub(crate) const ROTATION: &str = "rotation.json";
pub(crate) const SIGNING: [&str; 3] = [CA_CERTIFICATE, CA_KEY, MARKER_KEY];
/// Starts the name of every local file that is not an entry. Kubernetes allows no entry with this prefix.
const RESERVED_PREFIX: &str = "..";

/// The contents of the Secret or of its local copy, by name.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Entries(pub(crate) BTreeMap<String, ByteString>);

impl Entries {
    pub(crate) fn of(secret: &Secret) -> Self {
        Self(secret.data.clone().unwrap_or_default())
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

    /// Empty if the entry is missing.
    pub(crate) fn text(&self, name: &str) -> String {
        let content = self.0.get(name).map(|content| &content.0[..]);
        String::from_utf8_lossy(content.unwrap_or_default()).into_owned()
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|content| !content.0.is_empty())
    }

    pub(crate) fn set(&mut self, name: &str, content: impl Into<Vec<u8>>) {
        self.0.insert(name.to_owned(), ByteString(content.into()));
    }

    fn copy(&mut self, name: &str, from: &Self) {
        if let Some(content) = from.0.get(name) {
            self.set(name, content.0.clone());
        }
    }

    pub(crate) fn rotation(&self) -> Rotation {
        Rotation::parse(&self.text(ROTATION), &self.text(MARKER_KEY)).unwrap_or_default()
    }

    /// The fingerprints of all client CAs and marker keys: the signing, next, previous and retired ones.
    pub(super) fn fingerprints(&self) -> Vec<String> {
        let signing = SIGNING.iter().flat_map(|name| fingerprints(&self.text(name)));
        let rotation = self.rotation();
        signing
            .chain(rotation.key_files().flat_map(fingerprints))
            .collect()
    }

    /// Whether an entry exists, holds a key if its name says so, and matches the certificate of the same name.
    pub(super) fn is_usable(&self, name: &str) -> bool {
        let first_key = |name| fingerprints(&self.text(name)).into_iter().next();
        let certificate = certificate_of(name);
        if !certificate.ends_with(".crt") {
            return self.has(name);
        }
        first_key(name).is_some_and(|key| !self.has(&certificate) || first_key(&certificate) == Some(key))
    }

    /// Returns these entries, with those of `spare` in place of `required` ones that are missing or unusable.
    pub(super) fn repaired(&self, spare: &Self, required: &BTreeSet<String>) -> Self {
        let is_lost = |name: &str| !self.has(name) && spare.has(name);
        // The loss of a required entry is an accident, and so is the loss of others with it. Any other removal is deliberate.
        let is_accident = self.0.is_empty() || required.iter().any(|name| is_lost(name));
        let is_affected = |name: &&String| *name != ROTATION && (is_accident || required.contains(*name));
        let mut repaired = self.clone();
        // In alphabetical order, each certificate is restored before its key is compared with it.
        for name in spare.0.keys().filter(is_affected) {
            if !repaired.is_usable(name) && (is_lost(name) || spare.is_usable(name)) {
                repaired.copy(name, spare);
                if !repaired.is_usable(name) {
                    repaired.copy(&certificate_of(name), spare);
                }
            }
        }
        // A rotation trusts further keys, so it returns only together with the keys that it was stored with.
        if is_accident && is_lost(ROTATION) || repaired.text(MARKER_KEY) != self.text(MARKER_KEY) {
            repaired.0.remove(ROTATION);
            let is_spare = |name| repaired.text(name) == spare.text(name);
            if is_spare(CA_KEY) && is_spare(MARKER_KEY) {
                repaired.copy(ROTATION, spare);
            }
        }
        repaired
    }
}

pub(crate) fn parse_marker_key(text: &str) -> Option<MarkerKey> {
    let bytes = Zeroizing::new(BASE64.decode(text.trim_end().as_bytes()).ok()?);
    MarkerKey::new(&bytes)
}

fn certificate_of(name: &str) -> String {
    name.replace(".key", ".crt")
}

/// Identifies the certificates' keys, the private key or the marker key in a file, whatever their encoding. A key pair has one fingerprint.
pub(crate) fn fingerprints(file: &str) -> Vec<String> {
    let pem = pki::extract_certificates(file.as_bytes()).unwrap_or_default();
    let certificates = Certificate::load_pem_chain(pem.as_bytes()).unwrap_or_default();
    let private_key = PrivateKeyDer::from_pem_slice(file.as_bytes()).ok();
    let key_pair = private_key.and_then(|key| KeyPair::try_from(&key).ok());
    let certified = certificates.iter().map(|certificate| {
        let key = certificate.tbs_certificate().subject_public_key_info();
        key.subject_public_key.raw_bytes()
    });
    let public_keys = certified.chain(key_pair.iter().map(KeyPair::public_key_raw));
    // The compressed and the uncompressed form of a P-256 point share only its x coordinate.
    let hashes = public_keys.map(|key| digest(&SHA256, key.get(1..33).unwrap_or(key)));
    let cas = hashes.map(|hash| format!("ca.{}", base32(hash.as_ref())));
    let marker_key = parse_marker_key(file).map(|key| format!("marker.{}", key.fingerprint()));
    cas.chain(marker_key).collect()
}

/// Replaces a file atomically, so that neither a reader nor a crash sees part of it.
pub(super) fn replace_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let temporary = path.with_file_name(format!("{RESERVED_PREFIX}{}", std::process::id()));
    let mut options = fs::OpenOptions::new();
    let options = options.write(true).create(true).truncate(true).mode(0o600);
    options.open(&temporary)?.write_all(content)?;
    fs::rename(temporary, path)
}

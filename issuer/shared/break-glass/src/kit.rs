//! The kit: the public file that identifies a break-glass CA, its cluster or fleet, and its
//! holders. It is signed with the CA's key.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;

use data_encoding::HEXLOWER;
use frost_ed25519::keys::PublicKeyPackage;
use frost_ed25519::{Identifier, Signature};
use rustls_pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use time::{Duration, OffsetDateTime};

use crate::armor::{self, ArmorError, Armored};
use crate::certificate::{self, Ca, LeafError, VerifiedLeaf};
use crate::issuers::{Issuers, MAX_URL_LENGTH};
use crate::name::{Escaped, Name, is_one_line};
use crate::recipients::{Recipients, SOLE_ADMINISTRATOR};
use crate::words::{Words, sha256};

/// A kit whose signatures were verified.
#[derive(Clone, Debug)]
pub struct Kit {
    file: KitFile,
    payload: Payload,
    server: Option<Server>,
    certificate: CertificateDer<'static>,
}

/// The server of a kit for one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    /// URL of the API server or of the gateway.
    pub url: String,
    /// The CA of the server's certificate (PEM), or [`SYSTEM_CAS`].
    pub ca: String,
    /// URL of the cluster's issuer, as it appears in kubeconfigs. `None` if the cluster has no
    /// issuer, or if this server is the issuer.
    pub issuer: Option<String>,
}

/// The signed content of a kit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Payload {
    pub(crate) version: u8,
    /// The display name of the cluster or fleet.
    pub cluster: String,
    /// Whether the kit is for every gateway that opts in to it. Such a kit has none of the next
    /// three fields.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fleet: bool,
    pub(crate) issuer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) server: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) server_ca: Option<String>,
    #[serde(with = "time::serde::timestamp")]
    pub created: OffsetDateTime,
    /// The holders in the order of their identifiers, which start at 1.
    pub holders: Vec<Holder>,
    /// The public keys of the shares and of the CA, and the threshold.
    pub keys: PublicKeyPackage,
}

/// A user who holds a share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Holder {
    pub name: Name,
    /// The recipients that the holder's share file is encrypted to.
    pub lock: Recipients,
}

/// The serialized form of a kit. It keeps the payload as the exact bytes that were signed.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct KitFile {
    /// The [`Payload`] as JSON, exactly as the quorum signed it.
    payload: String,
    signature: Signature,
    /// The signature of the CA certificate.
    authority_signature: Signature,
}

impl Armored for KitFile {
    const LABEL: &'static str = "GATEPASS KIT";
}

#[derive(Debug, thiserror::Error)]
pub enum KitError {
    #[error(transparent)]
    Armor(#[from] ArmorError),
    /// The payload cannot be parsed.
    #[error(
        "the kit is corrupted or comes from a different version of the plugin ({0}); use another \
         copy of the kit, update the plugin, or create a new kit with `init --rotate`"
    )]
    Content(Escaped),
    /// The payload fails validation.
    #[error("{0}")]
    Invalid(String),
    /// A signature does not verify against the quorum's key.
    #[error(
        "the kit's signature is invalid, so the file was modified after it was created; use \
         another copy, and find out who changed it"
    )]
    Signature,
    #[error("failed to build the CA certificate from the kit: {0}")]
    Certificate(#[from] der::Error),
}

/// The value of [`Server::ca`] for a server with a publicly trusted certificate. It is an empty PEM
/// block, because earlier releases reject a kit without a block, and holders who run those releases
/// must still be able to approve requests.
pub const SYSTEM_CAS: &str = "-----BEGIN CERTIFICATE-----\n-----END CERTIFICATE-----\n";

/// The CA that a [`Server::ca`] pins; `None` for the system's CAs.
pub fn pinned_ca(server_ca: &str) -> Option<&str> {
    (server_ca != SYSTEM_CAS).then_some(server_ca)
}

/// The first line of the encrypted part of a share file.
pub const AGE_HEADER: &str = "-----BEGIN AGE ENCRYPTED FILE-----";

const VERSION: u8 = 2;

/// It is long so that a kit does not expire while it sits unused.
const CA_LIFETIME: Duration = Duration::days(20 * 365);

const MAX_HOLDERS: usize = 15;

impl Kit {
    /// Reads a kit, from its own file or from a share file, and verifies it.
    pub fn parse(text: &str) -> Result<Self, KitError> {
        match armor::read(text) {
            Err(ArmorError::Content { detail, .. }) => Err(KitError::Content(detail)),
            // Share files from early versions contained no kit.
            Err(ArmorError::NotFound { .. }) if text.contains(AGE_HEADER) => Err(
                KitError::Content(Escaped::new("the share file contains no kit")),
            ),
            file => Self::verify(file?),
        }
    }

    /// Creates a signed kit. `sign` is called for [`signed_message`] and for the CA certificate.
    pub fn sign(
        payload: &Payload,
        mut sign: impl FnMut(&[u8]) -> Result<Signature, frost_ed25519::Error>,
    ) -> Result<Self, KitError> {
        let text = serde_json::to_string(payload).expect("a kit serializes to JSON");
        let tbs = payload.ca()?.tbs_certificate()?;
        let mut sign =
            |message: &[u8]| sign(message).map_err(|error| KitError::Invalid(error.to_string()));
        Self::verify(KitFile {
            signature: sign(&signed_message(&text))?,
            authority_signature: sign(&tbs)?,
            payload: text,
        })
    }

    fn verify(file: KitFile) -> Result<Self, KitError> {
        let payload: Payload = serde_json::from_str(&file.payload)
            // The error may quote the payload, which is untrusted until its signature is verified.
            .map_err(|error| KitError::Content(Escaped::new(&error.to_string())))?;
        payload.check()?;

        let key = payload.keys.verifying_key();
        let verify = |message: &[u8], signature| {
            key.verify(message, signature)
                .map_err(|_| KitError::Signature)
        };
        verify(&signed_message(&file.payload), &file.signature)?;
        let tbs = payload.ca()?.tbs_certificate()?;
        verify(&tbs, &file.authority_signature)?;

        Ok(Self {
            certificate: certificate::assemble(&tbs, &signature_bytes(&file.authority_signature))?,
            server: payload.server()?,
            payload,
            file,
        })
    }

    pub fn file_contents(&self) -> String {
        let owner = if self.payload.fleet {
            "a fleet of Kubernetes clusters"
        } else {
            "a Kubernetes cluster"
        };
        format!(
            "The break-glass kit of {owner}. It is not secret. To verify it and show its contents, \
             run:\nkubectl gatepass break-glass verify THIS-FILE\n\n\
             {}",
            self.armored()
        )
    }

    /// The armored message, without the file's introduction.
    pub fn armored(&self) -> String {
        self.file.armor()
    }

    pub fn payload(&self) -> &Payload {
        &self.payload
    }

    /// `None` for a fleet kit.
    pub fn server(&self) -> Option<&Server> {
        self.server.as_ref()
    }

    /// The hash by which share files and requests refer to this kit.
    pub fn hash(&self) -> Hash {
        Hash(sha256(&[
            b"gatepass/kit/v2\0",
            self.file.payload.as_bytes(),
        ]))
    }

    /// The verification words that users compare to identify this kit.
    pub fn words(&self) -> Words<12> {
        Words::from_hash(&self.hash().0)
    }

    /// The number of holders that form a quorum.
    pub fn threshold(&self) -> usize {
        self.payload.threshold()
    }

    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    /// The CA certificate (PEM), for the API server's client CA bundle.
    pub fn certificate_pem(&self) -> String {
        certificate::pem(&self.certificate)
    }

    /// The CA certificate's validity period.
    pub fn validity(&self) -> Range<OffsetDateTime> {
        let ca = self.ca();
        ca.not_before..ca.not_after
    }

    /// The CA's subject (DER), as an API server lists it among its accepted client CAs.
    pub fn ca_subject(&self) -> Vec<u8> {
        self.ca()
            .subject_der()
            .expect("the subject was encoded when the kit was verified")
    }

    /// Eight hexadecimal digits that identify the CA. They are the suffix of its common name.
    pub fn ca_id(&self) -> String {
        self.ca().id()
    }

    /// Verifies that a client certificate (DER) was signed by this kit's quorum, has exactly the
    /// form that a quorum signs, and is valid at the gateway with the URL `issuer`. The caller must
    /// have checked that the gateway accepts this kit.
    pub fn verify_leaf(&self, der: &[u8], issuer: &str) -> Result<VerifiedLeaf, LeafError> {
        let leaf = self.ca().verify_leaf(der)?;
        if !self.allows(&leaf.issuers) {
            return Err(LeafError::UnexpectedContent);
        }
        if self.payload.fleet && !leaf.issuers.contains(issuer) {
            return Err(LeafError::OtherIssuers);
        }
        Ok(leaf)
    }

    /// The requests and certificates of a fleet kit must list issuers, and those of any other kit
    /// must not.
    pub(crate) fn allows(&self, issuers: &Issuers) -> bool {
        self.payload.fleet != issuers.is_empty()
    }

    pub(crate) fn ca(&self) -> Ca<'_> {
        self.payload.ca().expect("a verified kit has a valid key")
    }

    /// Looks up a holder's FROST identifier.
    pub fn identifier(&self, name: &Name) -> Option<Identifier> {
        let (id, _) = self.holders().find(|(_, holder)| *holder == name)?;
        Some(id)
    }

    /// The holders with their FROST identifiers.
    pub fn holders(&self) -> impl Iterator<Item = (Identifier, &Name)> {
        let numbered = self.payload.holders.iter().enumerate();
        numbered.filter_map(|(index, holder)| Some((identifier(index).ok()?, &holder.name)))
    }
}

/// The bytes that a kit's signature covers. The prefix is a domain separator: the signature is not
/// valid for a certificate or a drill.
fn signed_message(payload: &str) -> Vec<u8> {
    [b"gatepass/kit/v2\0", payload.as_bytes()].concat()
}

/// Encodes an Ed25519 signature (RFC 8032, section 5.1.6).
pub fn signature_bytes(signature: &Signature) -> Vec<u8> {
    signature.serialize().expect("a valid signature serializes")
}

/// The FROST identifier of the holder at a zero-based index.
pub fn identifier(index: usize) -> Result<Identifier, frost_ed25519::Error> {
    let number = u16::try_from(index + 1).unwrap_or_default();
    Identifier::try_from(number)
}

impl Payload {
    /// The content of a new kit. `server` is `None` for a fleet.
    pub fn new(
        cluster: String,
        server: Option<Server>,
        created: OffsetDateTime,
        holders: Vec<Holder>,
        keys: PublicKeyPackage,
    ) -> Self {
        Self {
            version: VERSION,
            cluster,
            fleet: server.is_none(),
            issuer: server.as_ref().and_then(|server| server.issuer.clone()),
            server: server.as_ref().map(|server| server.url.clone()),
            server_ca: server.map(|server| server.ca),
            created: created.truncate_to_second(),
            holders,
            keys,
        }
    }

    pub(crate) fn threshold(&self) -> usize {
        self.keys.min_signers().unwrap_or_default().into()
    }

    fn ca(&self) -> Result<Ca<'_>, KitError> {
        let key = self.keys.verifying_key().serialize().ok();
        let key = key.and_then(|key| key.try_into().ok());
        Ok(Ca {
            cluster: &self.cluster,
            key: key.ok_or_else(|| KitError::Invalid("the kit's CA key is invalid".into()))?,
            not_before: self.created.saturating_sub(Duration::DAY),
            not_after: self.created.saturating_add(CA_LIFETIME),
        })
    }

    fn server(&self) -> Result<Option<Server>, KitError> {
        match (
            self.fleet,
            self.server.clone(),
            self.server_ca.clone(),
            self.issuer.clone(),
        ) {
            (true, None, None, None) => Ok(None),
            (false, Some(url), Some(ca), issuer) => Ok(Some(Server { url, ca, issuer })),
            _ => Err(KitError::Invalid(
                "a kit must either be for a fleet, or name a server and its CA".into(),
            )),
        }
    }

    fn check(&self) -> Result<(), KitError> {
        if self.version != VERSION {
            let version = self.version;
            return Err(KitError::Invalid(format!(
                "unsupported kit version {version} (this plugin supports version {VERSION}); \
                 create a new kit with `init --rotate`"
            )));
        }

        check_cluster(&self.cluster, self.server()?.as_ref())?;
        check_quorum(self.threshold(), &self.holders)?;

        let ids: Result<BTreeSet<_>, _> = (0..self.holders.len()).map(identifier).collect();
        if ids.is_ok_and(|ids| ids.iter().eq(self.keys.verifying_shares().keys())) {
            Ok(())
        } else {
            Err(KitError::Invalid(
                "the kit does not have a key for each holder".into(),
            ))
        }
    }
}

/// Validates a kit's cluster name, URLs and server CA.
pub fn check_cluster(cluster: &str, server: Option<&Server>) -> Result<(), KitError> {
    // The name is shown to approvers in a table row, so it must not be able to imitate other rows.
    if cluster.len() > 100 || !is_one_line(cluster) {
        return Err(KitError::Invalid(
            "the cluster name must be 1 to 100 bytes on one line, with no invisible characters or \
             extra spaces"
                .into(),
        ));
    }

    let Some(server) = server else {
        return Ok(());
    };
    for url in server.issuer.iter().chain([&server.url]) {
        if !url.starts_with("https://")
            || url.len() > MAX_URL_LENGTH
            || url.contains(' ')
            || !is_one_line(url)
        {
            return Err(KitError::Invalid(format!(
                "{} is not a valid https URL of at most {MAX_URL_LENGTH} bytes",
                Escaped::new(url)
            )));
        }
    }

    // Some 0.1.0 plugins reject a kit whose issuer and server URLs are equal, so holders who run
    // them could not approve requests.
    if let Some(issuer) = &server.issuer
        && issuer.trim_end_matches('/') == server.url.trim_end_matches('/')
    {
        return Err(KitError::Invalid(
            "the kit's issuer URL equals its server URL; a kit for a gateway must list the \
             gateway's URL only as the server"
                .into(),
        ));
    }
    match pem::parse_many(&server.ca) {
        Ok(blocks)
            if !blocks.is_empty() && blocks.iter().all(|block| block.tag() == "CERTIFICATE") =>
        {
            Ok(())
        }
        _ => Err(KitError::Invalid(
            "the server CA must consist of PEM certificates".into(),
        )),
    }
}

/// Validates the threshold and the holders. No user may form a quorum alone, so duplicate names and
/// shared keys are rejected.
pub fn check_quorum(threshold: usize, holders: &[Holder]) -> Result<(), KitError> {
    if threshold < 2 {
        return Err(KitError::Invalid(format!(
            "the threshold must be at least 2, so that no holder can gain access alone. \
             {SOLE_ADMINISTRATOR}"
        )));
    }
    if let [Holder { name, .. }] = holders {
        return Err(KitError::Invalid(format!(
            "{name} is the only holder, and a quorum needs at least two. {SOLE_ADMINISTRATOR}"
        )));
    }
    if threshold > holders.len() || holders.len() > MAX_HOLDERS {
        return Err(KitError::Invalid(format!(
            "invalid quorum of {threshold} of {} holders: a kit must have at least as many holders \
             as its threshold, and at most {MAX_HOLDERS}",
            holders.len()
        )));
    }

    for (index, Holder { name, lock }) in holders.iter().enumerate() {
        for other in &holders[..index] {
            if *name == other.name {
                return Err(KitError::Invalid(format!("duplicate holder name: {name}")));
            }
            if lock.shares_key_with(&other.lock) {
                return Err(KitError::Invalid(format!(
                    "holders {} and {name} have the same key, so one user could decrypt both \
                     shares; use a separate key for each holder. {SOLE_ADMINISTRATOR}",
                    other.name
                )));
            }
        }
    }
    Ok(())
}

/// The SHA-256 of a kit or a request, serialized as 64 lowercase hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Hash(pub [u8; 32]);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a hash must be 64 lowercase hexadecimal digits")]
pub struct HashError;

impl TryFrom<String> for Hash {
    type Error = HashError;

    fn try_from(text: String) -> Result<Self, HashError> {
        let bytes = HEXLOWER.decode(text.as_bytes());
        let hash = bytes.ok().and_then(|bytes| bytes.try_into().ok());
        hash.map(Self).ok_or(HashError)
    }
}

impl From<Hash> for String {
    fn from(hash: Hash) -> Self {
        hash.to_string()
    }
}

impl fmt::Display for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for Hash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

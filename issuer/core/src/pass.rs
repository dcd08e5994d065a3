//! A pass names a person to the gateway, for some minutes. It counts only if the client proves the key that the pass names.
//!
//! There are two kinds. A *text* with a tag stands for everything that the person may do. A *certificate* also says how the person was
//! proven, and may be for one purpose. Then that extension is critical: an API server, and a gateway of an earlier
//! version, refuses the certificate because it does not know it.
//!
//! kubectl drops its open connections when its certificate changes. So at a gateway, kubectl shows the session's first certificate
//! until the session ends. That certificate only proves the key. Each renewal brings another pass.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use gatepass_api::revocation::CREDENTIAL_ID_PREFIX;
use gatepass_api::{GROUP_PREFIX, Loan, Marker};
use serde::{Deserialize, Serialize};
use x509_cert::der::Decode as _;
use x509_cert::der::asn1::Utf8StringRef;
use x509_cert::der::oid::ObjectIdentifier;
use x509_parser::certificate::X509Certificate;
use x509_parser::oid_registry::{OID_X509_COMMON_NAME, OID_X509_ORGANIZATION_NAME};
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::SubjectPublicKeyInfo;

use crate::authorize::Why;
use crate::cluster::Cluster;
use crate::exchange::Approved;
use crate::ids::key_id;
use crate::marker::Sealed;
use crate::purpose::{Derived, Elevation, Purpose};
use crate::revocation::{Denial, Holder, Login, View};

/// What a pass says. Only [`Cluster::read_pass`] reads one from text.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Pass {
    /// The URL of the identity provider that proved the person.
    pub provider: String,
    /// The username.
    pub username: String,
    /// The UID.
    pub uid: String,
    /// The groups, without the marker.
    pub groups: Vec<String>,
    /// What else the API server is told about the person.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub extra: BTreeMap<String, Vec<String>>,
    /// The marker of the certificate that was issued with the pass: it names the session and the end.
    pub marker: String,
    /// The credential ID of that certificate.
    pub credential_id: String,
    /// Whether the tokens were bound to the session key.
    pub bound: bool,
    /// Whether it names a workload, not a person.
    #[serde(default)]
    pub is_workload: bool,
    /// When it was written, in Unix seconds. Passes of earlier versions do not say.
    pub issued: Option<i64>,
    /// What it is good for, if it is for one purpose.
    #[serde(skip)]
    pub derived: Option<Derived>,
    key: String,
    /// When whatever proves it no longer counts.
    #[serde(skip)]
    trusted_until: i64,
}

/// What a certificate says beside names and times.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Proven {
    provider: String,
    bound: bool,
    is_workload: bool,
    extra: BTreeMap<String, Vec<String>>,
    issued: Option<i64>,
    /// Replicas that know only loans look for this name. Under another one, they would take the pass for an everyday one.
    #[serde(rename = "lent")]
    derived: Option<Derived>,
}

/// The extension with it, as JSON in a UTF8String. The arc 32473 is for examples (RFC 5612): Gatepass has no number of its own yet.
pub const EXTENSION: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.32473.1");
/// Kubernetes' attribute for a user's UID (k8s.io/apimachinery `pkg/apis/asn1`).
pub const UID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.4.1.57683.2");

/// Why a pass does not count. The person gets another one with the next renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PassError {
    /// No issuer of this cluster wrote it.
    #[error("the token is none of this issuer's")]
    Forged,
    /// The client did not prove the key that it names.
    #[error(
        "the client certificate is missing, or is not the one that the token belongs to. Programs that send only one of the two need \
         `kubectl proxy`"
    )]
    OtherKey,
    /// It has ended.
    #[error("the token has ended")]
    Ended,
    /// The key that proves it no longer counts.
    #[error("the token is from before the issuer's key was changed; type: kubectl gatepass login")]
    OldSigner,
    /// Its purpose has ended. No renewal helps.
    #[error("the time for which this access was given is over")]
    Over,
}

impl Cluster {
    /// Writes the pass that belongs to a certificate.
    pub fn write_pass(&self, approved: &Approved, credential_id: &str) -> String {
        let identity = approved.identity();
        let pass = Pass {
            provider: approved.provider().to_owned(),
            username: identity.username().to_owned(),
            uid: identity.uid().to_owned(),
            groups: identity.groups().to_vec(),
            extra: identity.extra().clone(),
            marker: approved.marker().to_owned(),
            credential_id: credential_id.to_owned(),
            bound: approved.is_bound(),
            is_workload: approved.is_workload(),
            issued: Some(approved.issued),
            derived: None,
            trusted_until: self.trust.texts,
            key: key_id(approved.csr().key().subject_public_key.raw_bytes()),
        };
        self.seal(Sealed::Pass, &pass)
    }

    /// Reads a pass: a text with a tag, or a certificate's DER in base64url. This checks a signature or a tag, so keep the result for
    /// the next request with the same text, and ask [`Pass::check`] each time.
    pub fn read_pass(&self, text: &str) -> Result<Pass, PassError> {
        let pass = match BASE64URL_NOPAD.decode(text.as_bytes()) {
            Ok(der) => self.pass_of(&der),
            Err(_) => self.unseal(Sealed::Pass, text).map(|pass| Pass {
                trusted_until: self.trust.texts,
                ..pass
            }),
        };
        pass.ok_or(PassError::Forged)
    }

    fn pass_of(&self, der: &[u8]) -> Option<Pass> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let mut proven: Option<Proven> = None;
        for extension in certificate.extensions() {
            if extension.oid.as_bytes() == EXTENSION.as_bytes() {
                let text = Utf8StringRef::from_der(extension.value).ok()?;
                proven = Some(serde_json::from_str(text.as_str()).ok()?);
            } else if extension.critical && extension.parsed_extension().unsupported() {
                return None;
            }
        }
        let (mut username, mut uid, mut groups, mut markers) = ("", "", Vec::new(), Vec::new());
        for attribute in certificate.subject().iter_attributes() {
            let value = attribute.as_str().ok()?;
            match attribute.attr_type() {
                id if *id == OID_X509_COMMON_NAME => username = value,
                id if *id == OID_X509_ORGANIZATION_NAME && value.starts_with(GROUP_PREFIX) => {
                    markers.push(value)
                }
                id if *id == OID_X509_ORGANIZATION_NAME => groups.push(value),
                id if id.as_bytes() == UID.as_bytes() => uid = value,
                _ => return None,
            }
        }
        let [marker] = markers[..] else { return None };
        // The same authority may sign for other clusters; the tag is this cluster's. It comes first, so that strangers cause no check of a
        // signature, which takes much longer.
        let parsed = Marker::parse(marker)?;
        let is_here = self
            .markers
            .verify(&self.id, username, groups.iter().copied(), &parsed);
        let is_signer = |(key, _): &&(Vec<u8>, i64)| {
            SubjectPublicKeyInfo::from_der(key)
                .is_ok_and(|(_, key)| certificate.verify_signature(Some(&key)).is_ok())
        };
        if !is_here || !is_as_written(der) {
            return None;
        }
        let trusted_until = self.trust.authorities.iter().rfind(is_signer)?.1;
        let Proven {
            provider,
            bound,
            is_workload,
            extra,
            issued,
            derived,
        } = proven?;
        Some(Pass {
            provider,
            username: username.to_owned(),
            uid: uid.to_owned(),
            groups: groups.into_iter().map(str::to_owned).collect(),
            extra,
            marker: marker.to_owned(),
            credential_id: format!(
                "{CREDENTIAL_ID_PREFIX}{}",
                HEXLOWER.encode(digest(&SHA256, der).as_ref())
            ),
            bound,
            is_workload,
            issued,
            derived,
            trusted_until,
            key: key_id(&certificate.public_key().subject_public_key.data),
        })
    }
}

/// Whether the bytes around the signed part are those that an issuer writes. Any other bytes would give the pass another credential ID.
fn is_as_written(der: &[u8]) -> bool {
    x509_cert::Certificate::from_der(der).is_ok_and(|read| {
        read.signature_algorithm() == read.tbs_certificate().signature()
            && !read.signature().has_unused_bits()
    })
}

impl Approved {
    /// The text of [`EXTENSION`], if the certificate is a pass. With a key in a file, everyday certificates are none yet: during an
    /// upgrade, replicas of the version before could not read them.
    pub fn proven(&self) -> Option<String> {
        let proven = Proven {
            provider: self.provider().to_owned(),
            bound: self.is_bound(),
            is_workload: self.is_workload(),
            extra: self.identity().extra().clone(),
            issued: Some(self.issued),
            derived: self.derived.clone(),
        };
        self.is_pass
            .then(|| serde_json::to_string(&proven).expect("it is plain JSON"))
    }
}

impl Pass {
    /// Whether it counts now, for a client that has proven the key with this [`key_id`]. Only issuers make and read passes, so no
    /// leeway is needed for other clocks.
    pub fn check(&self, key: Option<&str>, now: i64) -> Result<(), PassError> {
        if key != Some(&self.key) {
            return Err(PassError::OtherKey);
        }
        self.check_time(now)
    }

    /// Whether it is for a browser. Nobody has the key of such a pass, and no other pass counts without its key.
    pub fn is_for_browser(&self) -> bool {
        self.derived
            .as_ref()
            .is_some_and(|derived| matches!(derived.purpose, Purpose::Browser { .. }))
    }

    /// Whether it has not ended yet.
    pub fn check_time(&self, now: i64) -> Result<(), PassError> {
        if now >= self.trusted_until {
            return Err(PassError::OldSigner);
        }
        self.check_purpose(now)?;
        match self.session() {
            Some(marker) if now < marker.not_after => Ok(()),
            _ => Err(PassError::Ended),
        }
    }

    /// Whether its purpose goes on. A watch or a shell outlives its pass, but not the purpose.
    pub fn check_purpose(&self, now: i64) -> Result<(), PassError> {
        match &self.derived {
            Some(derived) if derived.until().is_some_and(|until| now >= until) => Err(PassError::Over),
            _ => Ok(()),
        }
    }

    /// What it is good for, if somebody lent it.
    pub fn loan(&self) -> Option<&Loan> {
        self.derived.as_ref()?.loan()
    }

    /// The role that it adds.
    pub fn elevation(&self) -> Option<&Elevation> {
        self.derived.as_ref()?.elevation()
    }

    /// The session that it belongs to.
    pub fn session(&self) -> Option<Marker<'_>> {
        Marker::parse(&self.marker)
    }

    /// The id of that session.
    pub fn session_id(&self) -> &str {
        self.session().map_or("", |marker| marker.session)
    }

    /// Whether both need the same key.
    pub fn has_key_of(&self, other: &Self) -> bool {
        self.key == other.key
    }

    /// The revocation that denies it.
    pub fn denied(&self, view: &View, now: i64) -> Option<Why> {
        let groups: Vec<&str> = self.groups.iter().map(String::as_str).collect();
        let holder = Holder {
            user: &self.username,
            uid: &self.uid,
            groups: &groups,
            login: self.session().map(|marker| Login {
                session: marker.session,
                subject_id: marker.subject_id(),
                time: marker.login_time,
            }),
        };
        let denial = view.denies_credential(&self.credential_id, now);
        let denial = denial.or_else(|| view.denies(&holder, now));
        let Denial { kind, reason } = denial.or_else(|| {
            let everyday = Login {
                session: &self.derived.as_ref()?.session,
                ..holder.login?
            };
            let login = Some(everyday);
            view.denies(&Holder { login, ..holder }, now)
        })?;
        Some(Why::Revoked { target: kind, reason })
    }
}

#[cfg(test)]
mod tests;

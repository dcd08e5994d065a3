//! Emergency sessions: a quorum-signed certificate that the plugin serves until it expires.
//!
//! Each session is a file in the state directory and contains no secrets. The private key is stored
//! in the keyring. If the keyring is unavailable and the user agrees, the key is stored in a file
//! instead.

mod error;
mod store;

pub use error::EmergencySessionError;
use gatepass_break_glass::credential::credential_id;
use gatepass_break_glass::issuers::Issuers;
use gatepass_break_glass::kit::{Hash, Kit, Server};
use gatepass_client::os::clock::seconds;
use gatepass_client::text::escape::Escaped;
use gatepass_client::text::hints::contexts_flags;
use gatepass_client::text::server::same_url;
use rcgen::KeyPair;
use serde::{Deserialize, Serialize};
pub use store::{EmergencySessionStore, EmergencySessions};
use time::{Duration, OffsetDateTime};
use x509_parser::oid_registry::OID_SIG_ED25519;
use x509_parser::pem::parse_x509_pem;

use super::hints::API_SERVER_IGNORES_REVOCATION;
use crate::output::time_of_day;

/// An emergency session. It contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EmergencySession {
    version: u8,
    /// The hash of the kit whose quorum signed the certificate.
    pub kit_hash: Hash,
    /// The display name of the cluster or fleet.
    pub cluster: String,
    /// The gateways that a certificate from a fleet kit lists. Such a session has no `issuer`,
    /// `server` or `server_ca`.
    #[serde(default, skip_serializing_if = "Issuers::is_empty")]
    pub issuers: Issuers,
    /// The contexts that were selected for `issuers`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub contexts: Vec<String>,
    /// The URL of the cluster's issuer, if the kit names one. The session replaces the credentials
    /// from that issuer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
    /// URL of the API server or of the gateway.
    #[serde(with = "empty_as_none")]
    pub server: Option<String>,
    /// The CA of that server's certificate, copied from the kit.
    #[serde(with = "empty_as_none")]
    pub server_ca: Option<String>,
    /// The requester's name, without the `break-glass:` prefix.
    pub who: String,
    /// Start of the certificate's validity, by the API server's clock.
    #[serde(with = "seconds")]
    not_before: OffsetDateTime,
    #[serde(with = "seconds")]
    pub not_after: OffsetDateTime,
    /// When the session was opened, by the local clock.
    #[serde(with = "seconds")]
    opened: OffsetDateTime,
    /// The API server's clock minus the local clock when the session was opened.
    #[serde(with = "seconds")]
    offset: Duration,
    /// The certificate's credential ID: `X509SHA256=…`.
    pub credential_id: String,
    /// The client certificate (PEM).
    pub certificate: String,
    /// The certificates of the sessions that this one has replaced. `close` revokes them, because
    /// revoking them at once would cut the shells in which the repair is under way.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<CertificateId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unsent_evidence: Option<UnsentEvidence>,
}

/// The proof of who signed a certificate, for the gateways that have not recorded it yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnsentEvidence {
    /// The log event of the grant. It stays untyped, so that it can never make a session unreadable.
    pub event: serde_json::Value,
    /// The URLs of those gateways.
    pub gateways: Vec<String>,
}

/// What is needed to revoke a certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CertificateId {
    pub credential_id: String,
    #[serde(with = "seconds")]
    pub not_after: OffsetDateTime,
}

/// The stored format requires a string, which is empty for `None`.
mod empty_as_none {
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(
        value: &Option<String>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(value.as_deref().unwrap_or_default())
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<String>, D::Error> {
        Ok(Some(String::deserialize(deserializer)?).filter(|text| !text.is_empty()))
    }
}

const VERSION: u8 = 1;

/// A session with less time left counts as expired, because its certificate could expire before
/// kubectl's request arrives.
const MIN_REMAINING: Duration = Duration::seconds(10);

/// A local time more than this long before the session was opened means that the clock was set
/// back.
const CLOCK_SET_BACK: Duration = Duration::MINUTE;

/// Maximum session lifetime. It is also the clock offset above which [`EmergencySession::state`]
/// allows for a corrected local clock.
const MAX_LIFETIME: Duration = Duration::HOUR;

/// How long kubectl caches the credential, so that long-running clients notice a closed session.
const MAX_CACHE_AGE: Duration = Duration::minutes(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum State {
    /// Open, with the remaining lifetime.
    Open(Duration),
    Expired,
    /// The local clock was set back to before the session was opened, so the state is unknown.
    ClockSetBack,
}

impl EmergencySession {
    /// Creates a session for a certificate (PEM) that the kit's quorum signed for `who`. `now` is
    /// the local time, and `offset` is the API server's clock minus the local clock, or zero if
    /// that is unknown.
    pub fn new(
        kit: &Kit,
        who: &str,
        certificate: &str,
        now: OffsetDateTime,
        offset: Duration,
    ) -> Result<Self, EmergencySessionError> {
        let (_, leaf) = parse_x509_pem(certificate.as_bytes())
            .map_err(|_| EmergencySessionError::MalformedCertificate)?;
        let parsed = leaf
            .parse_x509()
            .map_err(|_| EmergencySessionError::MalformedCertificate)?;

        let validity = parsed.validity();
        Ok(Self {
            version: VERSION,
            kit_hash: kit.hash(),
            cluster: kit.payload().cluster.clone(),
            issuers: Issuers::default(),
            contexts: Vec::new(),
            issuer: kit.server().and_then(|server| server.issuer.clone()),
            server: kit.server().map(|server| server.url.clone()),
            server_ca: kit.server().map(|server| server.ca.clone()),
            who: who.into(),
            // Use the certificate's own validity period, because that is what the API server
            // checks.
            not_before: validity.not_before.to_datetime(),
            not_after: validity.not_after.to_datetime(),
            opened: now.truncate_to_second(),
            offset: Duration::seconds(offset.whole_seconds()),
            credential_id: credential_id(&leaf.contents),
            certificate: certificate.into(),
            replaced: Vec::new(),
            unsent_evidence: None,
        })
    }

    pub fn certificate_id(&self) -> CertificateId {
        CertificateId {
            credential_id: self.credential_id.clone(),
            not_after: self.not_after,
        }
    }

    /// Records that the gateways with these URLs have the session's evidence.
    pub fn mark_evidence_sent(&mut self, gateways: &[String]) {
        self.unsent_evidence.take_if(|unsent| {
            unsent.gateways.retain(|url| !gateways.contains(url));
            unsent.gateways.is_empty()
        });
    }

    /// Records that this session replaces `previous`, and with it those that `previous` replaced.
    pub fn replace(&mut self, previous: &Self) {
        self.replaced.extend_from_slice(&previous.replaced);
        self.replaced.push(previous.certificate_id());
        self.replaced.retain(|it| it.not_after > self.not_before);
    }

    /// Returns the state at a local time.
    ///
    /// The local time is corrected by the offset that was recorded when the session was opened, so
    /// that a wrong clock neither shortens nor extends the session. If the local clock may have
    /// been adjusted since then, the uncorrected time is also tried. That is the case if the offset
    /// exceeds the maximum lifetime, or if the clock shows a time before the session was opened.
    pub fn state(&self, now: OffsetDateTime) -> State {
        let now = now.truncate_to_second();
        let is_set_back = self.opened - now > CLOCK_SET_BACK;
        let remaining = self.not_after - now.saturating_add(self.offset);
        if !is_set_back && remaining >= MIN_REMAINING {
            return State::Open(remaining);
        }
        let may_be_adjusted = is_set_back || self.offset.abs() > MAX_LIFETIME;
        if may_be_adjusted && now >= self.not_before && self.not_after - now >= MIN_REMAINING {
            return State::Open(self.not_after - now);
        }
        if is_set_back {
            State::ClockSetBack
        } else {
            State::Expired
        }
    }

    /// The local time at which kubectl must request the credential again. For an open session, it
    /// is after `now` and before the certificate expires. For any other session, it is `now`.
    pub fn cache_until(&self, now: OffsetDateTime) -> OffsetDateTime {
        match self.state(now) {
            State::Open(remaining) => now + MAX_CACHE_AGE.min(remaining - MIN_REMAINING / 2),
            State::Expired | State::ClockSetBack => now,
        }
    }

    /// Whether this kit's quorum signed the certificate, according to the recorded kit hash. The
    /// signature is not verified.
    pub fn is_signed_by(&self, kit: &Kit) -> bool {
        self.kit_hash == kit.hash()
    }

    pub fn is_for_fleet(&self) -> bool {
        !self.issuers.is_empty()
    }

    /// The command that revokes the certificate wherever it is valid.
    pub fn revoke_command(&self) -> String {
        self.revoke_command_for(&self.credential_id)
    }

    fn revoke_command_for(&self, credential_id: &str) -> String {
        format!(
            "kubectl gatepass revoke --credential-id {credential_id}{}",
            contexts_flags(&self.contexts)
        )
    }

    /// How to end a session whose certificate is still valid. The last line is the command.
    pub fn revocation_advice(&self) -> String {
        self.revocation_advice_for(&self.credential_id)
    }

    /// The same for the session's own certificate, or for one that it has replaced.
    pub fn revocation_advice_for(&self, credential_id: &str) -> String {
        let advice = format!(
            "To end that access, revoke the certificate:\n  {}",
            self.revoke_command_for(credential_id)
        );
        if self.may_work_at_api_server() {
            return format!("{API_SERVER_IGNORES_REVOCATION}\n{advice}");
        }
        advice
    }

    /// An API server can trust only an Ed25519 kit for one cluster.
    pub fn may_work_at_api_server(&self) -> bool {
        let is_ed25519 = parse_x509_pem(self.certificate.as_bytes()).is_ok_and(|(_, pem)| {
            pem.parse_x509()
                .is_ok_and(|leaf| leaf.signature_algorithm.algorithm == OID_SIG_ED25519)
        });
        is_ed25519 && !self.is_for_fleet()
    }

    /// Whether the session is for this issuer's cluster. If the kit names no issuer, its server is
    /// compared instead, because a gateway has the same URL as its issuer.
    pub fn is_for_issuer(&self, issuer: &str) -> bool {
        if self.is_for_fleet() {
            return self.issuers.contains(issuer);
        }
        let own = self.issuer.as_ref().or(self.server.as_ref());
        own.is_some_and(|own| same_url(own, issuer))
    }

    /// The subject (DER) of the CA that signed the session's certificate.
    pub fn ca_subject(&self) -> Option<Vec<u8>> {
        let (_, leaf) = parse_x509_pem(self.certificate.as_bytes()).ok()?;
        Some(leaf.parse_x509().ok()?.issuer().as_raw().to_vec())
    }

    /// The server that the session's kit names. A fleet's kit has none.
    pub fn kit_server(&self) -> Option<Server> {
        Some(Server {
            url: self.server.clone()?,
            ca: self.server_ca.clone().unwrap_or_default(),
            issuer: self.issuer.clone(),
        })
    }

    /// The notice that is shown each time kubectl requests the session's credential.
    pub fn announcement(&self) -> String {
        format!(
            "BREAK-GLASS: {} as break-glass:{} until {}; close it with: kubectl gatepass \
             break-glass close",
            Escaped(&self.cluster),
            Escaped(&self.who),
            time_of_day(self.not_after)
        )
    }

    fn matches_key(&self, key: &str) -> bool {
        let Ok(key) = KeyPair::from_pem(key) else {
            return false;
        };
        let Ok((_, leaf)) = parse_x509_pem(self.certificate.as_bytes()) else {
            return false;
        };
        let leaf = leaf.parse_x509();
        leaf.is_ok_and(|leaf| leaf.public_key().subject_public_key.data == key.public_key_raw())
    }
}

#[cfg(test)]
pub(crate) mod tests;

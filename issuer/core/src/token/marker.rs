//! The session marker: a group in each certificate that identifies its session and login time.
//!
//! The marker lets a revocation target a session or an account without a list of issued
//! certificates. It has an HMAC tag, so another CA that the API server trusts cannot issue
//! certificates that look like Gatepass's.

use std::fmt;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac::{Context, HMAC_SHA256, Key, sign};
use gatepass_api::Marker;

use crate::timestamp::Timestamp;
use crate::token::ids::{base32, length_prefixed};

/// The minimum length of a marker key, in bytes.
pub const MIN_KEY_BYTES: usize = 32;

/// The kinds of values, other than session markers, that the marker keys authenticate. A MAC for
/// one kind is not valid for any other.
#[derive(Clone, Copy, Debug)]
pub enum MacDomain {
    /// A gateway token that consists of claims and a MAC. The other form of gateway token is a
    /// certificate, which the CA signs.
    GatewayToken,
    BearerToken,
    /// A stored `sudo` request.
    SudoRequest,
    /// The token with which a requester waits for approval of a `sudo` request.
    SudoTicket,
    /// A browser login in progress.
    BrowserLogin,
    /// The hidden form field that records which `sudo` request an approver saw in the browser.
    ApprovalForm,
    /// The link to the result of a revocation from the active-users page.
    RevocationResult,
    /// A request from one replica to another.
    ReplicaRequest,
    /// The ID of a notification.
    Notification,
}

impl MacDomain {
    fn label(self) -> &'static str {
        match self {
            Self::GatewayToken => "gatepass/pass/v1",
            Self::BearerToken => "gatepass/bearer-token/v1",
            Self::SudoRequest => "gatepass/request/v1",
            Self::SudoTicket => "gatepass/ticket/v1",
            Self::BrowserLogin => "gatepass/login/v1",
            Self::ApprovalForm => "gatepass/shown/v1",
            Self::RevocationResult => "gatepass/revocation-result/v1",
            Self::ReplicaRequest => "gatepass/replica/v1",
            Self::Notification => "gatepass/notification/v1",
        }
    }
}

/// An HMAC key for session markers and for the values in [`MacDomain`].
pub struct MarkerKey {
    key: Key,
    id: MarkerKeyId,
}

/// Identifies a marker key across reloads, without revealing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MarkerKeyId([u8; 32]);

impl MarkerKey {
    /// A key of at least [`MIN_KEY_BYTES`] bytes; `None` if there are fewer.
    pub fn new(bytes: &[u8]) -> Option<Self> {
        if bytes.len() < MIN_KEY_BYTES {
            return None;
        }

        let key = Key::new(HMAC_SHA256, bytes);
        // This is not a valid tag of anything, because tags are computed over length-prefixed
        // fields.
        let id = MarkerKeyId(sign(&key, b"gatepass/key-id").as_ref().try_into().ok()?);

        Some(Self { key, id })
    }

    /// Identifies the key without revealing it. Keys that compute the same MACs have the same
    /// fingerprint.
    pub fn fingerprint(&self) -> String {
        base32(&self.id.0)
    }

    fn tag<'a>(&self, fields: impl Iterator<Item = &'a str>) -> String {
        let mut context = Context::with_key(&self.key);
        length_prefixed(fields, |bytes| context.update(bytes));
        base32(&context.sign().as_ref()[..16])
    }

    /// Computes the tag of a marker; `marker.tag` is ignored.
    fn marker_tag<'a>(
        &self,
        cluster_id: &str,
        username: &str,
        groups: impl Iterator<Item = &'a str>,
        marker: &Marker<'_>,
    ) -> String {
        let login_time = marker.login_time.to_string();
        let not_after = marker.not_after.to_string();
        let mut groups: Vec<&str> = groups.collect();
        groups.sort_unstable();

        let fixed_fields = [
            "gatepass/marker/v1",
            cluster_id,
            username,
            marker.session,
            &login_time,
            &not_after,
        ];
        self.tag(fixed_fields.into_iter().chain(groups))
    }
}

/// The marker keys. The first key creates MACs, and a MAC from any of the keys is accepted, which
/// allows key rotation.
#[derive(Debug)]
pub struct MarkerKeys {
    primary: MarkerKey,
    others: Vec<MarkerKey>,
}

impl MarkerKeys {
    /// Takes the keys in configuration order; `None` if there are none.
    pub fn new(keys: Vec<MarkerKey>) -> Option<Self> {
        let mut keys = keys.into_iter();
        Some(Self {
            primary: keys.next()?,
            others: keys.collect(),
        })
    }

    /// The [fingerprints](MarkerKey::fingerprint) of all keys.
    pub fn fingerprints(&self) -> impl Iterator<Item = String> {
        let keys = std::iter::once(&self.primary).chain(&self.others);
        keys.map(MarkerKey::fingerprint)
    }

    /// Creates the session marker of a certificate with this username and these groups.
    pub fn create<'a>(
        &self,
        cluster_id: &str,
        username: &str,
        groups: impl IntoIterator<Item = &'a str>,
        session: &str,
        login_time: Timestamp,
        not_after: Timestamp,
    ) -> String {
        let mut marker = Marker {
            session,
            login_time: login_time.to_unix(),
            not_after: not_after.to_unix(),
            tag: "",
        };

        let tag = self
            .primary
            .marker_tag(cluster_id, username, groups.into_iter(), &marker);
        marker.tag = &tag;

        marker.to_string()
    }

    /// Whether one of the keys created `marker` for this username and exactly these groups (without
    /// the marker, in any order).
    pub fn verify<'a>(
        &self,
        cluster_id: &str,
        username: &str,
        groups: impl Iterator<Item = &'a str> + Clone,
        marker: &Marker<'_>,
    ) -> bool {
        self.marker_signer(cluster_id, username, groups, marker)
            .is_some()
    }

    /// Like [`Self::verify`], and returns the key that created the marker.
    pub(crate) fn marker_signer<'a>(
        &self,
        cluster_id: &str,
        username: &str,
        groups: impl Iterator<Item = &'a str> + Clone,
        marker: &Marker<'_>,
    ) -> Option<MarkerKeyId> {
        self.find(marker.tag, |key| {
            key.marker_tag(cluster_id, username, groups.clone(), marker)
        })
    }

    /// Computes the MAC that proves that an issuer of this cluster wrote `text`.
    pub fn mac(&self, domain: MacDomain, cluster_id: &str, text: &str) -> String {
        self.primary
            .tag([domain.label(), cluster_id, text].into_iter())
    }

    /// The key under which `tag` is the MAC of `text`, if any.
    pub(crate) fn verify_mac(
        &self,
        domain: MacDomain,
        cluster_id: &str,
        text: &str,
        tag: &str,
    ) -> Option<MarkerKeyId> {
        self.find(tag, |key| {
            key.tag([domain.label(), cluster_id, text].into_iter())
        })
    }

    pub(crate) fn contains(&self, id: MarkerKeyId) -> bool {
        self.primary.id == id || self.others.iter().any(|key| key.id == id)
    }

    fn find(&self, tag: &str, compute_tag: impl Fn(&MarkerKey) -> String) -> Option<MarkerKeyId> {
        for key in std::iter::once(&self.primary).chain(&self.others) {
            let expected = compute_tag(key);
            if verify_slices_are_equal(expected.as_bytes(), tag.as_bytes()).is_ok() {
                return Some(key.id);
            }
        }

        None
    }
}

impl fmt::Debug for MarkerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MarkerKey(..)")
    }
}

#[cfg(test)]
mod tests;

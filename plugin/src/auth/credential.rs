//! The short-lived certificate and key that are cached and returned to kubectl.

use std::collections::BTreeSet;

use gatepass_api::{CertificateResponse, Token, gateway::Authentication};
use serde::{Deserialize, Serialize};
use time::{Duration, OffsetDateTime, format_description::well_known::Rfc3339};
use zeroize::Zeroizing;

use crate::{
    clients::exec_credential::{ExecCredential, ServerKind},
    http::Route,
    text::escape::Escaped,
};

/// A credential as stored in the keyring.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Credential {
    version: u8,
    /// PEM, leaf first.
    pub certificate: String,
    /// PKCS#8, PEM.
    pub key: Zeroizing<String>,
    /// The certificate-bound gateway token, if the cluster has a gateway.
    #[serde(default)]
    pass: Option<String>,
    /// The authentication methods that the gateway accepts besides the gateway token. `None` if the cluster has no gateway, or if the
    /// credential was issued or stored by an older version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<Authentication>,
    /// A token that authenticates without the key, if the gateway allows that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bearer_token: Option<Token>,
    /// The route by which the credential was obtained, if the gateway requires renewals. The background process takes the same route.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub route: Option<Route>,
    /// The first certificate issued for this key, if `certificate` is a later one.
    #[serde(default)]
    first_certificate: Option<String>,
    /// The [`Session::fingerprint`](crate::session::Session::fingerprint) of the login that the credential was issued for, or the session
    /// ID if the credential was forwarded.
    #[serde(default)]
    login: String,
    /// The ID of the SSH client that holds the session, if `kubectl gatepass ssh` forwarded the credential. Otherwise empty.
    #[serde(default)]
    #[serde(rename = "laptop")]
    pub ssh_client: String,
    /// Certificate expiry, in Unix seconds by the issuer's clock.
    pub not_after: i64,
    /// The time at which the credential was obtained, in Unix seconds by the local clock.
    obtained: i64,
    /// The time at which renewal is due, in Unix seconds by the issuer's clock.
    renew_at: i64,
    /// The issuer's clock minus the local clock when the credential was obtained, in seconds.
    offset: i64,
    /// `X509SHA256=` followed by the certificate's SHA-256 hash.
    pub credential_id: String,
    /// The certificate's common name.
    pub username: String,
    /// The UID attribute of the certificate's subject.
    pub uid: String,
    /// The user's groups, without the session marker (the group that the issuer adds to identify the session).
    pub groups: Vec<String>,
    /// Explanations for missing groups. Not stored, because they are shown only at login.
    #[serde(skip)]
    pub warnings: Vec<String>,
    /// The session ID.
    pub session: String,
    /// Session expiry, RFC 3339.
    pub session_end: String,
    /// Digests of the CAs of the API servers that this credential was obtained for, including those of the credentials that it replaced.
    /// Empty if unknown.
    #[serde(default)]
    clusters: BTreeSet<String>,
}

const VERSION: u8 = 1;

/// A credential with fewer seconds left is not served, because it could expire before the request arrives.
const MIN_REMAINING_SECONDS: i64 = 10;

/// Renewal is due at a random point between 70% and 85% of the lifetime, so that clients do not all renew at once. Both values are in
/// thousandths of the lifetime.
const RENEW_FROM_PERMILLE: i64 = 700;
const RENEW_SPREAD_PERMILLE: i64 = 150;

/// Maximum certificate lifetime, in seconds.
const MAX_LIFETIME_SECONDS: i64 = 3600;

/// Delay before a failed renewal is retried, in seconds.
const RETRY_DELAY_SECONDS: i64 = 30;

/// The state of a cached credential.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub enum Freshness {
    /// The credential can be used without renewal.
    Fresh,
    /// The credential should be renewed, but can still be used if renewal fails.
    RenewalDue,
    /// The credential must not be used: it has expired, or the local clock was set back.
    Expired,
}

impl Credential {
    /// Wraps a newly issued certificate that expires at `not_after`. `now` is by the local clock, `offset` is the issuer's clock
    /// minus the local one, and `jitter` is a random number.
    pub fn new(
        issued: CertificateResponse,
        not_after: i64,
        key: Zeroizing<String>,
        now: OffsetDateTime,
        offset: Duration,
        jitter: u16,
    ) -> Self {
        let issuer_now = now.saturating_add(offset).unix_timestamp();
        let lifetime = not_after
            .saturating_sub(issuer_now)
            .clamp(0, MAX_LIFETIME_SECONDS);
        let permille = RENEW_FROM_PERMILLE + i64::from(jitter) * RENEW_SPREAD_PERMILLE / i64::from(u16::MAX);
        let escaped = |text: &String| Escaped(text).to_string();
        Self {
            version: VERSION,
            certificate: issued.certificate,
            key,
            pass: issued.pass,
            gateway: None,
            bearer_token: None,
            route: None,
            first_certificate: None,
            login: String::new(),
            ssh_client: String::new(),
            not_after,
            obtained: now.unix_timestamp(),
            renew_at: issuer_now.saturating_add(lifetime * permille / 1000),
            offset: offset.whole_seconds(),
            credential_id: escaped(&issued.credential_id),
            username: escaped(&issued.username),
            uid: escaped(&issued.uid),
            groups: issued.groups.iter().map(escaped).collect(),
            warnings: issued.warnings.iter().map(escaped).collect(),
            session: escaped(&issued.session),
            session_end: escaped(&issued.session_end),
            clusters: BTreeSet::new(),
        }
    }

    /// Marks the credential as obtained for the API server with this CA. It also inherits the clusters of `previous`, which it
    /// replaces.
    pub fn with_cluster_ca(mut self, cluster_ca: Option<&str>, previous: Option<&Self>) -> Self {
        self.clusters.extend(
            previous
                .into_iter()
                .flat_map(|previous| previous.clusters.iter().cloned()),
        );
        self.clusters.extend(cluster_ca.map(str::to_owned));
        self
    }

    /// Records the credential's login. `previous` is the previous credential with the same key.
    pub fn with_login(mut self, login: String, previous: Option<Self>) -> Self {
        self.login = login;
        self.first_certificate =
            previous.map(|previous| previous.first_certificate.unwrap_or(previous.certificate));
        self
    }

    /// Whether the next credential for this login must reuse the key. kubectl drops its open connections when its certificate changes, so
    /// for a gateway the plugin keeps returning the first certificate, and each new gateway token must be bound to that certificate's key.
    pub fn reuses_key(&self, login: &str) -> bool {
        self.pass.is_some() && self.login == login
    }

    /// Whether the gateway closes this credential's open requests unless the session keeps renewing.
    pub fn requires_renewal(&self) -> bool {
        self.gateway
            .as_ref()
            .is_some_and(|gateway| gateway.requires_renewal)
    }

    pub fn gateway_token(&self) -> Option<&str> {
        self.pass.as_deref()
    }

    /// Whether `kubectl gatepass ssh` forwarded the credential from another machine. Only then does `login` hold the session ID.
    pub fn is_forwarded(&self) -> bool {
        !self.login.is_empty() && self.login == self.session
    }

    /// Builds the `ExecCredential` for this kind of server. If the kind is unknown, returns the newest certificate and the gateway token.
    /// That combination works with both kinds, because an API server that accepts the certificate ignores the token.
    pub fn into_exec_credential(self, server: ServerKind) -> ExecCredential {
        ExecCredential {
            expires: self.expires(),
            certificate: match self.first_certificate {
                Some(first) if server == ServerKind::Gateway => first,
                _ => self.certificate,
            },
            key: self.key,
            token: self.pass.filter(|_| server != ServerKind::Api),
        }
    }

    /// Whether the credential may be valid for the API server with this CA. A recreated API server has a new CA and trusts
    /// different client certificates. If API servers with different CAs share an issuer, the first use of each causes a
    /// renewal, and [`Self::with_cluster_ca`] then records its CA.
    pub fn matches_cluster(&self, cluster_ca: Option<&str>) -> bool {
        cluster_ca.is_none_or(|ca| self.clusters.is_empty() || self.clusters.contains(ca))
    }

    /// Whether this cached credential may be returned to a client library. The library may never run the plugin again, so at least half of
    /// the lifetime must remain. `gateway` must also be set, because it tells which form of the credential the library can use.
    pub fn is_usable_by_library(&self, now: OffsetDateTime) -> bool {
        let age = now.unix_timestamp().saturating_sub(self.obtained);
        self.gateway.is_some() && age <= self.remaining(now).whole_seconds()
    }

    /// Parses a keyring entry. Returns `None` if this version cannot use it.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes)
            .ok()
            .filter(|credential: &Self| credential.version == VERSION)
    }

    /// Serializes the credential for the keyring.
    pub fn write(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(serde_json::to_vec(self).expect("a credential is plain JSON"))
    }

    /// Classifies the credential at `now`, which is by the local clock.
    pub fn freshness(&self, now: OffsetDateTime) -> Freshness {
        // If the local clock was set back since issuance, the stored offset is wrong.
        if now.unix_timestamp() < self.obtained.saturating_sub(60)
            || self.remaining(now) < Duration::seconds(MIN_REMAINING_SECONDS)
        {
            Freshness::Expired
        } else if now.unix_timestamp().saturating_add(self.offset) < self.renew_at {
            Freshness::Fresh
        } else {
            Freshness::RenewalDue
        }
    }

    /// Delays the next renewal briefly after a failed one.
    pub fn postpone_renewal(mut self, now: OffsetDateTime) -> Self {
        self.renew_at = now
            .unix_timestamp()
            .saturating_add(self.offset)
            .saturating_add(RETRY_DELAY_SECONDS);
        self
    }

    /// The time to keep the credential in the store. With a gateway token, it is kept until the session expires, because the next
    /// credential must reuse its key.
    pub fn storage_ttl(&self, now: OffsetDateTime) -> std::time::Duration {
        let session_end = OffsetDateTime::parse(&self.session_end, &Rfc3339).ok();
        let ttl = match session_end.filter(|_| self.pass.is_some()) {
            Some(session_end) => session_end - now.saturating_add(Duration::seconds(self.offset)),
            None => self.remaining(now),
        };
        ttl.max(Duration::ZERO).unsigned_abs()
    }

    /// The remaining lifetime. `now` is by the local clock.
    pub fn remaining(&self, now: OffsetDateTime) -> Duration {
        Duration::seconds(
            self.not_after
                .saturating_sub(self.offset)
                .saturating_sub(now.unix_timestamp()),
        )
    }

    /// The expiry reported to kubectl, by the local clock. It is slightly early, so that the certificate does not expire with a
    /// request in flight. It is still later than the time at which [`Self::freshness`] starts to return [`Freshness::Expired`], so kubectl
    /// never receives an expiry in the past.
    pub fn expires(&self) -> OffsetDateTime {
        let expiry = self
            .not_after
            .saturating_sub(self.offset)
            .saturating_sub(MIN_REMAINING_SECONDS / 2);
        OffsetDateTime::from_unix_timestamp(expiry).unwrap_or(OffsetDateTime::UNIX_EPOCH)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use time::macros::datetime;

    use super::*;

    const NOW: OffsetDateTime = datetime!(2026-11-22 00:00:00 UTC);

    /// A minimal issuer response.
    pub(crate) fn issuer_response(username: &str) -> CertificateResponse {
        CertificateResponse {
            missing_groups_claim: None,
            warnings: vec![],
            pass: None,
            certificate: "C".into(),
            credential_id: format!("id-of-{username}"),
            not_before: String::new(),
            not_after: String::new(),
            username: username.into(),
            uid: String::new(),
            groups: vec![],
            session: String::new(),
            session_end: String::new(),
            bound: true,
            server_time: String::new(),
        }
    }

    fn credential(offset: i64, jitter: u16) -> Credential {
        let not_after = NOW.unix_timestamp() + offset + 600;
        let (key, offset) = (Zeroizing::new("K".into()), Duration::seconds(offset));
        Credential::new(issuer_response("alice"), not_after, key, NOW, offset, jitter)
    }

    fn freshness_after(credential: &Credential, seconds: i64) -> Freshness {
        credential.freshness(NOW + Duration::seconds(seconds))
    }

    #[test]
    fn freshness_accounts_for_clock_offset() {
        for offset in [0, 600, -600] {
            let credential = credential(offset, 0);
            assert_eq!(freshness_after(&credential, 0), Freshness::Fresh);
            assert_eq!(freshness_after(&credential, 419), Freshness::Fresh);
            assert_eq!(freshness_after(&credential, 420), Freshness::RenewalDue);
            assert_eq!(freshness_after(&credential, 590), Freshness::RenewalDue);
            assert_eq!(freshness_after(&credential, 591), Freshness::Expired);
        }
    }

    #[test]
    fn inherits_clusters_of_replaced_credential() {
        let without_cluster = credential(0, 0);
        assert!(
            without_cluster.matches_cluster(Some("a")) && without_cluster.matches_cluster(None),
            "no cluster was recorded"
        );
        let first = without_cluster.with_cluster_ca(Some("a"), None);
        assert!(
            first.matches_cluster(Some("a"))
                && first.matches_cluster(None)
                && !first.matches_cluster(Some("b"))
        );
        let second = credential(0, 0).with_cluster_ca(Some("b"), Some(&first));
        assert!(
            second.matches_cluster(Some("a"))
                && second.matches_cluster(Some("b"))
                && !second.matches_cluster(Some("c"))
        );
        assert!(
            Credential::read(&second.write())
                .unwrap()
                .matches_cluster(Some("b"))
        );
    }

    #[test]
    fn gateway_gets_first_certificate_with_new_token() {
        let issue = |certificate: &str, gateway_token: &str| {
            let response = CertificateResponse {
                certificate: certificate.into(),
                pass: Some(gateway_token.into()),
                session_end: "2026-11-22T12:00:00Z".into(),
                ..issuer_response("alice")
            };
            Credential::new(
                response,
                NOW.unix_timestamp() + 600,
                Zeroizing::new("K".into()),
                NOW,
                Duration::ZERO,
                0,
            )
        };
        let first = issue("first", "1").with_login("login".into(), None);
        assert!(first.reuses_key("login") && !first.reuses_key("another login"));
        assert_eq!(
            first.storage_ttl(NOW).as_secs(),
            12 * 3600,
            "the next credential reuses the key"
        );
        let second = issue("second", "2").with_login("login".into(), Some(first));
        let third = issue("third", "3").with_login("login".into(), Some(second));
        for (server, certificate, token) in [
            (ServerKind::Gateway, "first", Some("3")),
            (ServerKind::Api, "third", None),
            (ServerKind::Unknown, "third", Some("3")),
        ] {
            let response = third.clone().into_exec_credential(server);
            assert_eq!(
                (&*response.certificate, response.token.as_deref()),
                (certificate, token)
            );
        }
    }

    #[test]
    fn usable_by_library_for_half_its_lifetime() {
        let mut credential = credential(600, 0);
        assert!(!credential.is_usable_by_library(NOW));
        credential.gateway = Some(Authentication::default());
        assert!(credential.is_usable_by_library(NOW + Duration::seconds(300)));
        assert!(!credential.is_usable_by_library(NOW + Duration::seconds(301)));
    }

    #[test]
    fn names_are_escaped() {
        let key = Zeroizing::new("K".into());
        let credential = Credential::new(issuer_response("a\u{1b}[2J"), 0, key, NOW, Duration::ZERO, 0);
        assert_eq!(credential.username, "a\\u{1b}[2J");
    }

    #[test]
    fn jitters_renewal_time() {
        assert_eq!(freshness_after(&credential(0, u16::MAX), 509), Freshness::Fresh);
        assert_eq!(
            freshness_after(&credential(0, u16::MAX), 510),
            Freshness::RenewalDue
        );
    }

    #[test]
    fn postponing_renewal_does_not_extend_lifetime() {
        let credential = credential(600, 0).postpone_renewal(NOW + Duration::seconds(500));
        assert_eq!(freshness_after(&credential, 529), Freshness::Fresh);
        assert_eq!(freshness_after(&credential, 530), Freshness::RenewalDue);
        assert_eq!(
            freshness_after(&credential.postpone_renewal(NOW + Duration::seconds(585)), 591),
            Freshness::Expired
        );
    }

    #[test]
    fn expires_when_clock_is_set_back() {
        assert_eq!(freshness_after(&credential(0, 0), -61), Freshness::Expired);
    }

    #[test]
    fn reports_expiry_by_local_clock() {
        for offset in [0, 600, -600] {
            let credential = credential(offset, 0);
            assert_eq!(credential.expires(), NOW + Duration::seconds(595));
            assert!(credential.expires() > NOW + Duration::seconds(590));
        }
    }

    #[test]
    fn extreme_timestamps_do_not_panic() {
        for extreme in [i64::MIN, i64::MAX] {
            let mut credential = credential(0, 0);
            (credential.not_after, credential.obtained, credential.offset) = (extreme, extreme, extreme);
            let _ = (
                credential.freshness(NOW),
                credential.remaining(NOW),
                credential.expires(),
            );
        }
    }

    #[test]
    fn round_trips_through_storage_format() {
        let original = credential(5, 9);
        assert_eq!(
            Credential::read(&original.write()).unwrap().not_after,
            original.not_after
        );
        assert!(Credential::read(b"{}").is_none());
    }
}

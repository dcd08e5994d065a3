//! The short-lived certificate and key that are cached and returned to kubectl.

use std::collections::BTreeSet;

use gatepass_api::gateway::Authentication;
use gatepass_api::{CertificateResponse, Token};
use serde::{Deserialize, Serialize};
use time::{Duration, OffsetDateTime};
use zeroize::Zeroizing;

use crate::exec_credential::{ClientIdentity, ExecCredential, ServerKind};
use crate::http::Route;
use crate::os::clock::{from_rfc3339, seconds};
use crate::text::escape::Escaped;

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
    /// The authentication methods that the gateway accepts besides the gateway token. `None` if the
    /// cluster has no gateway, or if the stored credential does not list them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<Authentication>,
    /// A token that authenticates without the key, if the gateway allows that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bearer_token: Option<Token>,
    /// The route by which the credential was obtained, if the gateway requires renewals. It serves
    /// processes that do not know the context's route.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub route: Option<Route>,
    /// The first certificate issued for this key, if `certificate` is a later one.
    #[serde(default)]
    first_certificate: Option<String>,
    /// With `ssh_client`, the stored form of the [`Origin`].
    #[serde(default)]
    login: String,
    #[serde(default, rename = "laptop")]
    ssh_client: String,
    /// Certificate expiry, by the issuer's clock.
    #[serde(with = "seconds")]
    pub not_after: OffsetDateTime,
    /// When the credential was obtained, by the local clock.
    #[serde(with = "seconds")]
    obtained: OffsetDateTime,
    /// When renewal is due, by the issuer's clock.
    #[serde(with = "seconds")]
    renew_at: OffsetDateTime,
    /// The issuer's clock minus the local clock when the credential was obtained.
    #[serde(with = "seconds")]
    offset: Duration,
    /// `X509SHA256=` followed by the certificate's SHA-256 hash.
    pub credential_id: String,
    /// The certificate's common name.
    pub username: String,
    /// The UID attribute of the certificate's subject.
    pub uid: String,
    /// The user's groups, without the session marker (the group that the issuer adds to identify
    /// the session).
    pub groups: Vec<String>,
    /// Explanations for missing groups. Not stored, because they are shown only at login.
    #[serde(skip)]
    pub warnings: Vec<String>,
    /// Why there are no groups, if the session had some before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_groups: Option<String>,
    pub session: String,
    /// Session expiry, RFC 3339.
    pub session_end: String,
    /// Digests of the CAs of the API servers that this credential was obtained for, including those
    /// of the credentials that it replaced. Empty if unknown.
    #[serde(default)]
    clusters: BTreeSet<String>,
}

const VERSION: u8 = 1;

/// A credential with less time left is not served, because it could expire before the request
/// arrives.
const MIN_REMAINING: Duration = Duration::seconds(10);

/// Renewal is due at a random point between 70% and 85% of the lifetime, so that clients do not all
/// renew at once.
const RENEW_FROM_PERMILLE: u32 = 700;
const RENEW_SPREAD_PERMILLE: u32 = 150;

const MAX_LIFETIME: Duration = Duration::HOUR;

const RETRY_DELAY: Duration = Duration::seconds(30);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Origin<'a> {
    /// The login with this [`Session::fingerprint`](crate::session::Session::fingerprint).
    Login(&'a str),
    /// A workload, which starts a new session for each certificate.
    Job,
    /// The client of `kubectl gatepass ssh` with this ID, which holds the session.
    SshClient(&'a str),
}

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
    /// Wraps a newly issued certificate that expires at `not_after`. `now` is by the local clock,
    /// `offset` is the issuer's clock minus the local one, and `jitter` is a random number.
    pub fn new(
        issued: CertificateResponse,
        not_after: OffsetDateTime,
        key: Zeroizing<String>,
        now: OffsetDateTime,
        offset: Duration,
        jitter: u16,
    ) -> Self {
        let obtained = now.truncate_to_second();
        let issuer_now = obtained.saturating_add(offset);
        let lifetime = (not_after - issuer_now).clamp(Duration::ZERO, MAX_LIFETIME);
        let permille =
            RENEW_FROM_PERMILLE + u32::from(jitter) * RENEW_SPREAD_PERMILLE / u32::from(u16::MAX);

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
            obtained,
            renew_at: issuer_now.saturating_add(lifetime * permille / 1000),
            offset,
            credential_id: escaped(&issued.credential_id),
            username: escaped(&issued.username),
            uid: escaped(&issued.uid),
            groups: issued.groups.iter().map(escaped).collect(),
            warnings: issued.warnings.iter().map(escaped).collect(),
            lost_groups: None,
            session: escaped(&issued.session),
            session_end: escaped(&issued.session_end),
            clusters: BTreeSet::new(),
        }
    }

    /// Marks the credential as obtained for the API server with this CA. It also inherits the
    /// clusters of `previous`, which it replaces.
    pub fn with_cluster_ca(mut self, cluster_ca: Option<&str>, previous: Option<&Self>) -> Self {
        let inherited = previous.into_iter().flat_map(|previous| &previous.clusters);
        self.clusters.extend(inherited.cloned());
        self.clusters.extend(cluster_ca.map(str::to_owned));
        self
    }

    /// Records where the credential came from. `previous` is the previous credential with the same
    /// key.
    pub fn with_origin(mut self, origin: Origin<'_>, previous: Option<Self>) -> Self {
        (self.login, self.ssh_client) = match origin {
            Origin::Login(fingerprint) => (fingerprint.into(), String::new()),
            Origin::Job => ("job".into(), String::new()),
            Origin::SshClient(client) => (self.session.clone(), client.into()),
        };

        self.first_certificate =
            previous.map(|previous| previous.first_certificate.unwrap_or(previous.certificate));
        self
    }

    pub fn origin(&self) -> Origin<'_> {
        match self.login.as_str() {
            "job" => Origin::Job,
            login if !login.is_empty() && login == self.session => {
                Origin::SshClient(&self.ssh_client)
            }
            fingerprint => Origin::Login(fingerprint),
        }
    }

    /// Whether the gateway closes this credential's open requests unless the session keeps
    /// renewing.
    pub fn requires_renewal(&self) -> bool {
        self.gateway
            .as_ref()
            .is_some_and(|gateway| gateway.requires_renewal)
    }

    pub fn gateway_token(&self) -> Option<&str> {
        self.pass.as_deref()
    }

    pub fn is_forwarded(&self) -> bool {
        matches!(self.origin(), Origin::SshClient(_))
    }

    /// Builds the `ExecCredential` for this kind of server. If the kind is unknown, returns the
    /// newest certificate and the gateway token. That combination works with both kinds, because an
    /// API server that accepts the certificate ignores the token.
    pub fn into_exec_credential(self, server: ServerKind) -> ExecCredential {
        let expires = self.expires();
        let (certificate, token) = match server {
            ServerKind::Gateway => (
                self.first_certificate.unwrap_or(self.certificate),
                self.pass,
            ),
            ServerKind::Unknown => (self.certificate, self.pass),
            ServerKind::Api => (self.certificate, None),
        };

        ExecCredential {
            identity: Some(ClientIdentity {
                certificate,
                key: self.key,
            }),
            token,
            expires,
        }
    }

    /// Whether the credential may be valid for the API server with this CA. A recreated API server
    /// has a new CA and trusts different client certificates. If API servers with different CAs
    /// share an issuer, the first use of each causes a renewal, and [`Self::with_cluster_ca`] then
    /// records its CA.
    pub(crate) fn matches_cluster(&self, cluster_ca: Option<&str>) -> bool {
        cluster_ca.is_none_or(|ca| self.clusters.is_empty() || self.clusters.contains(ca))
    }

    /// Whether this cached credential may be returned to a client library. The library may never
    /// run the plugin again, so at least half of the lifetime must remain. `gateway` must also be
    /// set, because it tells which form of the credential the library can use.
    pub(crate) fn is_usable_by_library(&self, now: OffsetDateTime) -> bool {
        self.gateway.is_some() && now.truncate_to_second() - self.obtained <= self.remaining(now)
    }

    /// Parses a keyring entry. Returns `None` if this version cannot use it.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes)
            .ok()
            .filter(|credential: &Self| credential.version == VERSION)
    }

    pub fn write(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(serde_json::to_vec(self).expect("a credential is plain JSON"))
    }

    /// Classifies the credential at `now`, which is by the local clock.
    pub fn freshness(&self, now: OffsetDateTime) -> Freshness {
        if self.was_clock_set_back(now) || self.remaining(now) < MIN_REMAINING {
            Freshness::Expired
        } else if self.issuer_time(now) < self.renew_at {
            Freshness::Fresh
        } else {
            Freshness::RenewalDue
        }
    }

    /// When the credential stops being fresh, by the local clock.
    pub(crate) fn renewal_time(&self, now: OffsetDateTime) -> OffsetDateTime {
        if self.was_clock_set_back(now) {
            return OffsetDateTime::UNIX_EPOCH;
        }

        let unusable_from = self
            .not_after
            .saturating_sub(MIN_REMAINING - Duration::SECOND);
        self.renew_at.min(unusable_from).saturating_sub(self.offset)
    }

    /// If so, the stored offset is wrong.
    fn was_clock_set_back(&self, now: OffsetDateTime) -> bool {
        self.obtained - now > Duration::MINUTE
    }

    /// Delays the next renewal briefly after a failed one.
    pub fn postpone_renewal(mut self, now: OffsetDateTime) -> Self {
        self.renew_at = self.issuer_time(now).saturating_add(RETRY_DELAY);
        self
    }

    /// The time to keep the credential in the store. With a gateway token, it is kept until the
    /// session expires, because the next credential must reuse its key.
    pub(crate) fn storage_ttl(&self, now: OffsetDateTime) -> std::time::Duration {
        let keep_until = match from_rfc3339(&self.session_end) {
            Some(session_end) if self.pass.is_some() => session_end,
            _ => self.not_after,
        };

        let ttl = keep_until - self.issuer_time(now);
        ttl.max(Duration::ZERO).unsigned_abs()
    }

    /// The remaining lifetime. `now` is by the local clock.
    pub fn remaining(&self, now: OffsetDateTime) -> Duration {
        self.not_after - self.issuer_time(now)
    }

    /// The time until the session expires. `now` is by the local clock.
    pub fn session_remaining(&self, now: OffsetDateTime) -> Option<Duration> {
        Some(from_rfc3339(&self.session_end)? - self.issuer_time(now))
    }

    /// The expiry reported to kubectl, by the local clock. It is slightly early, so that the
    /// certificate does not expire with a request in flight. It is still later than the time at
    /// which [`Self::freshness`] starts to return [`Freshness::Expired`], so kubectl never receives
    /// an expiry in the past.
    pub fn expires(&self) -> OffsetDateTime {
        self.local_not_after().saturating_sub(MIN_REMAINING / 2)
    }

    /// The certificate's expiry, by the local clock.
    pub(crate) fn local_not_after(&self) -> OffsetDateTime {
        self.not_after.saturating_sub(self.offset)
    }

    fn issuer_time(&self, now: OffsetDateTime) -> OffsetDateTime {
        now.truncate_to_second().saturating_add(self.offset)
    }
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;
    use crate::testing::fixtures::{issuer_response, test_credential};

    const NOW: OffsetDateTime = datetime!(2026-11-22 00:00:00 UTC);

    fn credential(offset: i64, jitter: u16) -> Credential {
        let offset = Duration::seconds(offset);
        let not_after = NOW + offset + Duration::minutes(10);
        let key = Zeroizing::default();
        Credential::new(
            issuer_response("alice"),
            not_after,
            key,
            NOW,
            offset,
            jitter,
        )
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
        let matches = |credential: &Credential| {
            [None, Some("a"), Some("b"), Some("c")].map(|ca| credential.matches_cluster(ca))
        };
        assert_eq!(
            matches(&credential(0, 0)),
            [true; 4],
            "no cluster was recorded"
        );
        let first = credential(0, 0).with_cluster_ca(Some("a"), None);
        assert_eq!(matches(&first), [true, true, false, false]);
        let second = credential(0, 0).with_cluster_ca(Some("b"), Some(&first));
        let second = Credential::read(&second.write()).unwrap();
        assert_eq!(matches(&second), [true, true, true, false]);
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
            test_credential(response, NOW)
        };
        let first = issue("first", "1").with_origin(Origin::Job, None);

        assert_eq!(
            first.storage_ttl(NOW).as_secs(),
            12 * 3600,
            "the next credential reuses the key"
        );
        let second = issue("second", "2").with_origin(Origin::Job, Some(first));
        let third = issue("third", "3").with_origin(Origin::Job, Some(second));
        for (server, certificate, token) in [
            (ServerKind::Gateway, "first", Some("3")),
            (ServerKind::Api, "third", None),
            (ServerKind::Unknown, "third", Some("3")),
        ] {
            let response = third.clone().into_exec_credential(server);
            assert_eq!(
                (
                    &*response.identity.unwrap().certificate,
                    response.token.as_deref()
                ),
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
        let credential = test_credential(issuer_response("a\u{1b}[2J"), NOW);
        assert_eq!(credential.username, "a\\u{1b}[2J");
    }

    #[test]
    fn jitters_renewal_time() {
        assert_eq!(
            freshness_after(&credential(0, u16::MAX), 509),
            Freshness::Fresh
        );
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
            freshness_after(
                &credential.postpone_renewal(NOW + Duration::seconds(585)),
                591
            ),
            Freshness::Expired
        );
    }

    #[test]
    fn renewal_time_agrees_with_freshness() {
        let postponed = credential(-600, 0).postpone_renewal(NOW + Duration::seconds(585));
        for credential in [credential(600, 0), postponed] {
            for now in (-100..700).map(|seconds| NOW + Duration::seconds(seconds)) {
                let is_fresh = credential.freshness(now) == Freshness::Fresh;
                assert_eq!(now < credential.renewal_time(now), is_fresh, "{now}");
            }
        }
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
            let mut stored = serde_json::to_value(credential(0, 0)).unwrap();
            for member in ["notAfter", "obtained", "renewAt", "offset"] {
                stored[member] = extreme.into();
                let credential = Credential::read(stored.to_string().as_bytes()).unwrap();
                let _ = (credential.freshness(NOW), credential.expires());
            }
        }
    }

    #[test]
    fn round_trips_through_storage_format() {
        let original = credential(5, 9);
        let parsed = Credential::read(&original.write()).unwrap();
        assert_eq!(parsed.not_after, original.not_after);
        assert!(Credential::read(b"{}").is_none());
    }

    #[test]
    fn is_stored_until_session_ends_only_with_gateway_token() {
        let now = OffsetDateTime::UNIX_EPOCH;
        let mut stored = credential(0, 0);
        stored.not_after = now + Duration::minutes(10);
        stored.session_end = "1970-01-01T01:00:00Z".into();

        for (token, seconds) in [(None, 600), (Some("token".into()), 3600)] {
            stored.pass = token;
            assert_eq!(stored.storage_ttl(now).as_secs(), seconds);
        }
    }
}

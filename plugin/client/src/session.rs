//! A session: one login of one account at one identity provider on this machine.

mod id;

use std::ops::Not;

use data_encoding::BASE64;
use gatepass_api::{SALT_LEN, Salt, Token};
use serde::{Deserialize, Serialize};
use time::{Duration, OffsetDateTime};
use zeroize::Zeroizing;

use crate::keys::{KeyError, SessionKey, random, sha256_base64url};
use crate::os::clock::{from_unix, seconds};
use crate::tenant::Tenant;

/// A session as stored in the keyring. It is secret, because it contains the session key and the
/// tokens.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Session {
    version: u8,
    /// The account's `sub` at the identity provider.
    pub subject: String,
    /// The session key, base64-encoded, in a format that [`SessionKey::read`] accepts.
    key: Zeroizing<String>,
    salt: [u8; SALT_LEN],
    /// The first ID token, returned by the login itself. Its nonce binds the session to its key.
    pub login_token: Token,
    /// The latest ID token, if a refresh returned one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    refreshed: Option<IdToken>,
    #[serde(with = "seconds")]
    login_token_iat: OffsetDateTime,
    /// A stored session may lack this time.
    #[serde(default, with = "seconds")]
    login_token_exp: Option<OffsetDateTime>,
    /// The OAuth scopes requested at login.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// The tenant that the login requested.
    #[serde(default, skip_serializing_if = "Tenant::is_empty")]
    pub tenant: Tenant,
    /// Refreshes trust only this CA, because another issuer that shares the session may name
    /// another. A stored session may lack the CA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idp_ca: Option<LoginCa>,
    /// If this is set, the refresh token is kept only so that logout can revoke it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cannot_refresh: Option<CannotRefresh>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refresh_token: Option<Token>,
    /// The token endpoint for refreshes, taken from the identity provider's metadata at login.
    pub token_endpoint: String,
    /// The endpoint at which logout revokes the refresh token, taken from the same metadata.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revocation_endpoint: Option<String>,
    /// Earlier sessions that may still be valid, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<ReplacedSession>,
}

/// The identity provider's CA that a login trusted.
#[derive(Clone, Serialize, Deserialize)]
pub enum LoginCa {
    #[serde(rename = "")]
    System,
    #[serde(untagged)]
    Pem(String),
}

/// Why a refresh token is no longer used. The serialized sentences are a stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CannotRefresh {
    #[error("the identity provider returns no ID token for a refresh token")]
    #[serde(rename = "the identity provider returns no ID token for a refresh token")]
    #[serde(alias = "the identity provider returns no ID token when refreshing")]
    NoIdToken,
    /// The identity provider refused the token. Any unknown sentence is read as this, to fail
    /// closed.
    #[error("{0}")]
    #[serde(untagged)]
    Refused(String),
}

impl CannotRefresh {
    pub fn refused(problem: &str) -> Self {
        Self::Refused(format!(
            "your session at the identity provider has ended: {problem}"
        ))
    }
}

/// A session that a later login replaced. Its `sudo` roles, `lend` credentials and open streams
/// remain valid, so a logout must still revoke it.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReplacedSession {
    /// The session, without its refresh token.
    pub session: Session,
    /// The IDs of the clusters at which it was used.
    pub clusters: Vec<String>,
    /// Whether the current session keeps this one's streams open.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub is_handed_over: bool,
}

/// An ID token with the expected `iss` and `aud` claims.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct IdToken {
    pub token: Token,
    /// By the identity provider's clock.
    #[serde(with = "seconds")]
    pub iat: OffsetDateTime,
    /// A stored session may lack this time.
    #[serde(default, with = "seconds")]
    pub exp: Option<OffsetDateTime>,
    pub subject: String,
    /// The user's name, for messages. It is neither escaped nor stored.
    #[serde(skip)]
    pub display_name: String,
    /// Whether the token contains the login's nonce.
    pub has_nonce: bool,
}

impl IdToken {
    /// A token that contains the nonce, and whose other claims are not needed.
    pub fn new(token: Token, subject: &str, iat: OffsetDateTime) -> Self {
        Self {
            token,
            iat,
            exp: None,
            subject: subject.into(),
            display_name: subject.into(),
            has_nonce: true,
        }
    }
}

/// The session key and salt (login time and random bytes) that are chosen before a login. Their
/// hash is sent as the OIDC nonce, which binds the resulting ID token to the key.
pub struct Commitment {
    key: Zeroizing<Vec<u8>>,
    salt: Salt,
    pub nonce: String,
}

impl Commitment {
    /// Creates a commitment with a new key for a login that starts at `now`, by the issuer's clock.
    pub fn new(now: OffsetDateTime) -> Result<Self, KeyError> {
        Self::with_key(SessionKey::generate()?.1, now)
    }

    /// Like `new`, but with an existing key in a format that [`SessionKey::read`] accepts.
    pub fn with_key(key: Zeroizing<Vec<u8>>, now: OffsetDateTime) -> Result<Self, KeyError> {
        let login_time = now.unix_timestamp().try_into().unwrap_or_default();
        let salt = Salt::new(login_time, random()?);

        Ok(Self {
            nonce: SessionKey::read(&key)?.nonce(&salt),
            key,
            salt,
        })
    }

    /// The time at which the login began, by the issuer's clock.
    pub fn login_time(&self) -> OffsetDateTime {
        login_time(&self.salt)
    }
}

fn login_time(salt: &Salt) -> OffsetDateTime {
    from_unix(salt.login_time().try_into().unwrap_or_default())
}

/// The tokens that an identity provider returns for a login.
pub struct Tokens {
    /// The ID token, which carries the login's nonce.
    pub id_token: IdToken,
    pub refresh_token: Option<Token>,
    /// The OAuth scopes requested at login.
    pub scopes: Vec<String>,
    pub token_endpoint: String,
    /// The endpoint at which logout revokes the refresh token.
    pub revocation_endpoint: Option<String>,
}

const VERSION: u8 = 1;

/// The plugin stops using a session this long after its login, even if issuers would still accept
/// it.
pub(crate) const MAX_AGE: Duration = Duration::days(30);

/// An ID token is refreshed at this fraction of the maximum token age that the issuer accepts.
const REFRESH_FRACTION: f64 = 0.8;

impl Session {
    pub fn new(commitment: &Commitment, tokens: Tokens) -> Self {
        Self {
            version: VERSION,
            subject: tokens.id_token.subject,
            key: Zeroizing::new(BASE64.encode(&commitment.key)),
            salt: *commitment.salt.as_bytes(),
            login_token: tokens.id_token.token,
            login_token_iat: tokens.id_token.iat,
            login_token_exp: tokens.id_token.exp,
            scopes: tokens.scopes,
            tenant: Tenant::default(),
            refreshed: None,
            idp_ca: None,
            cannot_refresh: None,
            refresh_token: tokens.refresh_token,
            token_endpoint: tokens.token_endpoint,
            revocation_endpoint: tokens.revocation_endpoint,
            replaced: Vec::new(),
        }
    }

    /// A session that cannot be refreshed, such as a workload's.
    pub fn from_id_token(commitment: &Commitment, id_token: IdToken) -> Self {
        let tokens = Tokens {
            id_token,
            refresh_token: None,
            scopes: Vec::new(),
            token_endpoint: String::new(),
            revocation_endpoint: None,
        };
        Self::new(commitment, tokens)
    }

    /// Returns the sessions that this session replaced, followed by this session itself without its
    /// refresh token, refreshed ID token and identity provider CA. `clusters` are the IDs of the
    /// clusters at which it was used. A session that is not handed over also takes with it those
    /// that were handed over to it.
    pub fn into_replaced(
        mut self,
        clusters: Vec<String>,
        is_handed_over: bool,
    ) -> Vec<ReplacedSession> {
        let mut replaced = std::mem::take(&mut self.replaced);
        for earlier in &mut replaced {
            earlier.is_handed_over &= is_handed_over;
        }

        self.refresh_token = None;
        self.refreshed = None;
        self.idp_ca = None;

        replaced.push(ReplacedSession {
            session: self,
            clusters,
            is_handed_over,
        });
        replaced
    }

    /// Whether this session keeps open the streams of the login with this fingerprint.
    pub fn has_taken_over(&self, login: &str) -> bool {
        self.replaced
            .iter()
            .any(|earlier| earlier.is_handed_over && earlier.session.fingerprint() == login)
    }

    /// The sessions that had the streams of the login with this fingerprint before this one did.
    pub(crate) fn intermediates_after(&self, login: &str) -> impl Iterator<Item = &Self> {
        let handed_over = self.replaced.iter().filter(|it| it.is_handed_over);
        let sessions = handed_over.map(|it| &it.session);
        sessions
            .skip_while(move |it| it.fingerprint() != login)
            .skip(1)
    }

    /// The session's ID at a cluster. `provider` is the OIDC issuer URL.
    pub(crate) fn id_at(&self, cluster_id: &str, provider: &str) -> Result<String, KeyError> {
        Ok(id::session_id(
            cluster_id,
            provider,
            &self.subject,
            &self.nonce()?,
        ))
    }

    /// Parses a stored session. Returns `None` if this version cannot use it or it is too old.
    pub fn read(bytes: &[u8], now: OffsetDateTime) -> Option<Self> {
        Self::read_ignoring_age(bytes).filter(|session| !session.remaining(now).is_zero())
    }

    /// Parses a stored session of any age, because logout also revokes old sessions.
    pub fn read_ignoring_age(bytes: &[u8]) -> Option<Self> {
        let session: Self = serde_json::from_slice(bytes).ok()?;
        (session.version == VERSION && session.key().is_ok()).then_some(session)
    }

    pub fn write(&self) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(serde_json::to_vec(self).expect("a session is plain JSON"))
    }

    /// The time until the session reaches its maximum age.
    pub fn remaining(&self, now: OffsetDateTime) -> std::time::Duration {
        let age = now.truncate_to_second() - self.login_time();
        (MAX_AGE - age)
            .clamp(Duration::ZERO, MAX_AGE)
            .unsigned_abs()
    }

    pub fn key(&self) -> Result<SessionKey, KeyError> {
        SessionKey::read(&Zeroizing::new(
            BASE64.decode(self.key.as_bytes()).unwrap_or_default(),
        ))
    }

    pub fn salt(&self) -> Salt {
        Salt::from(self.salt)
    }

    /// The time at which the login began, by the issuer's clock.
    pub fn login_time(&self) -> OffsetDateTime {
        login_time(&self.salt())
    }

    /// The OIDC nonce that was requested at login.
    pub fn nonce(&self) -> Result<String, KeyError> {
        Ok(self.key()?.nonce(&self.salt()))
    }

    /// Stores the tokens that a refresh returned, keeping the previous ones if it omitted them.
    pub fn apply_refresh(&mut self, id_token: Option<IdToken>, refresh_token: Option<Token>) {
        self.refreshed = id_token.or(self.refreshed.take());
        self.refresh_token = refresh_token.or(self.refresh_token.take());
    }

    /// Whether a refresh has returned an ID token.
    pub(crate) fn was_refreshed(&self) -> bool {
        self.refreshed.is_some()
    }

    pub fn id_token(&self) -> &Token {
        self.refreshed
            .as_ref()
            .map_or(&self.login_token, |latest| &latest.token)
    }

    /// Returns the login token if the latest ID token lacks the nonce. The issuer then needs both
    /// tokens to verify the binding to the key.
    pub fn login_token_to_send(&self) -> Option<&Token> {
        match &self.refreshed {
            Some(latest) if !latest.has_nonce => Some(&self.login_token),
            _ => None,
        }
    }

    pub(crate) fn is_refreshed(&self) -> bool {
        self.refreshed.is_some()
    }

    /// Whether the latest ID token has passed half of its lifetime, or most of the maximum age that
    /// the issuer accepts. `now` is the issuer's time.
    pub(crate) fn needs_refresh(&self, now: OffsetDateTime, max_token_age: Duration) -> bool {
        let half_lifetime = self.id_token_lifetime() / 2_u8;
        now - self.iat_and_exp().0 >= half_lifetime.min(max_token_age * REFRESH_FRACTION)
    }

    /// The lifetime of the latest ID token. Unlimited if the stored session lacks its expiry.
    pub(crate) fn id_token_lifetime(&self) -> Duration {
        let (iat, exp) = self.iat_and_exp();
        exp.map_or(Duration::MAX, |exp| exp - iat)
    }

    /// Whether the latest ID token has expired. `now` is the issuer's time.
    pub(crate) fn is_id_token_expired(&self, now: OffsetDateTime) -> bool {
        self.iat_and_exp().1.is_some_and(|exp| exp <= now)
    }

    /// Whether there is a refresh token that may still work.
    pub fn can_refresh(&self) -> bool {
        self.refresh_token.is_some() && self.cannot_refresh.is_none()
    }

    /// The identity provider's refusal to refresh this session, if any. The account may be
    /// disabled, so the session's ID tokens must no longer be exchanged for certificates, even if
    /// issuers would still accept them.
    pub fn refusal(&self) -> Option<&str> {
        match self.cannot_refresh.as_ref()? {
            CannotRefresh::Refused(reason) => Some(reason),
            CannotRefresh::NoIdToken => None,
        }
    }

    /// Whether the issuer still accepts the latest ID token. `now` is the issuer's time.
    pub fn is_fresh(&self, now: OffsetDateTime, max_token_age: Duration) -> bool {
        let age = now.truncate_to_second() - self.iat_and_exp().0;
        age <= max_token_age && !self.is_id_token_expired(now)
    }

    /// How much longer the issuer accepts the latest ID token. `now` is the issuer's time.
    pub fn id_token_remaining(&self, now: OffsetDateTime, max_token_age: Duration) -> Duration {
        let age = now - self.iat_and_exp().0;
        self.id_token_lifetime()
            .min(max_token_age)
            .saturating_sub(age)
    }

    /// The `required` scopes that were not requested at login, separated by spaces. Returns `None`
    /// if there are none or the requested scopes are unknown.
    pub fn missing_scopes(&self, required: &[String]) -> Option<String> {
        if self.scopes.is_empty() {
            return None;
        }

        let missing: Vec<_> = required
            .iter()
            .filter(|scope| !self.scopes.contains(scope) && !self.can_do_without(scope))
            .map(String::as_str)
            .collect();
        (!missing.is_empty()).then(|| missing.join(" "))
    }

    /// The only purpose of `offline_access` is a refresh token. If one cluster could demand it
    /// anyway, a session that it shares would outlast a sign-out at Keycloak for the others too.
    pub(crate) fn can_do_without(&self, scope: &str) -> bool {
        scope == "offline_access" && self.refresh_token.is_some()
    }

    /// Whether `other` comes from the same login. Every login has a unique salt.
    pub(crate) fn is_same_login(&self, other: &Self) -> bool {
        self.salt == other.salt
    }

    /// A non-secret identifier of this session: the hash of its salt.
    pub fn fingerprint(&self) -> String {
        sha256_base64url(&self.salt)
    }

    /// `iat` and `exp` of the latest ID token.
    fn iat_and_exp(&self) -> (OffsetDateTime, Option<OffsetDateTime>) {
        let login_claims = (self.login_token_iat, self.login_token_exp);
        self.refreshed
            .as_ref()
            .map_or(login_claims, |latest| (latest.iat, latest.exp))
    }
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;
    use crate::testing::fixtures::{test_id_token, test_session};

    fn session() -> Session {
        test_session("sub", NOW, "login")
    }

    const NOW: OffsetDateTime = datetime!(1970-01-01 00:16:40 UTC);

    #[test]
    fn round_trips_through_serialization() {
        let original = session();
        let parsed = Session::read(&original.write(), NOW).unwrap();
        assert_eq!(original.nonce().unwrap(), parsed.nonce().unwrap());
        assert_eq!(parsed.login_time(), NOW);
    }

    #[test]
    fn reads_session_of_older_version() {
        let text = String::from_utf8(session().write().to_vec()).unwrap();
        let text = text.replace(r#","loginTokenExp":null,"scopes":[]"#, "");
        for newer_field in ["revocationEndpoint", "loginTokenExp", "scopes"] {
            assert!(!text.contains(newer_field), "{text}");
        }
        let session = Session::read(text.as_bytes(), NOW).unwrap();
        assert!(session.revocation_endpoint.is_none());
        assert_eq!(session.missing_scopes(&["openid".into()]), None);
    }

    #[test]
    fn rejects_corrupt_entry_or_unknown_version() {
        assert!(Session::read(b"junk", NOW).is_none());
        let text = String::from_utf8(session().write().to_vec()).unwrap();
        assert!(
            Session::read(
                text.replace("\"version\":1", "\"version\":9").as_bytes(),
                NOW
            )
            .is_none()
        );
        assert!(
            Session::read(text.replace("\"salt\":[", "\"salt\":[1,").as_bytes(), NOW).is_none()
        );
    }

    #[test]
    fn expires_after_thirty_days() {
        let bytes = session().write();
        assert!(Session::read(&bytes, NOW + Duration::days(30) - Duration::SECOND).is_some());
        assert!(Session::read(&bytes, NOW + Duration::days(30)).is_none());
        assert!(
            Session::read_ignoring_age(&bytes).is_some(),
            "logout can still read an expired session"
        );
    }

    #[test]
    fn sends_login_token_only_if_nonce_is_lost() {
        let mut session = session();
        assert!(session.login_token_to_send().is_none());
        session.apply_refresh(Some(test_id_token("sub", NOW, "r")), None);
        assert!(session.login_token_to_send().is_none());
        let without_nonce = IdToken {
            has_nonce: false,
            ..test_id_token("sub", NOW, "r")
        };
        session.apply_refresh(Some(without_nonce), None);
        assert_eq!(session.login_token_to_send().unwrap().expose(), "login");
        assert_eq!(session.id_token().expose(), "r");
    }

    #[test]
    fn refreshes_at_half_life_or_80_percent_of_max_age() {
        let mut session = session();
        let is_due = |session: &Session, age| {
            session.needs_refresh(NOW + Duration::seconds(age), Duration::seconds(600))
        };
        assert!(
            !is_due(&session, 479) && is_due(&session, 480),
            "a session without `exp` is refreshed at 80% of the maximum age"
        );
        for (lifetime, age) in [(3600, 480), (300, 150), (20, 10)] {
            session.login_token_exp = Some(NOW + Duration::seconds(lifetime));
            assert!(
                !is_due(&session, age - 1) && is_due(&session, age),
                "{lifetime}"
            );
        }
    }
}

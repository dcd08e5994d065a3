//! The issuers that this machine trusts, and their pins.
//!
//! This works like ssh's `known_hosts`. Trusting an issuer pins its URL, CA, cluster ID, identity
//! provider, client ID and tenant. No token is sent to an issuer before it is trusted, and no pin
//! changes silently afterwards.

mod error;
mod file;

use std::collections::BTreeMap;

pub use error::TrustError;
pub use file::{NewIssuer, TrustedIssuersFile};
use gatepass_api::gateway::Discovery;
use gatepass_api::{Binding, ClusterInfo, Flow, IdentityProvider, seconds_dated_back};
use serde::{Deserialize, Serialize};
use time::{Duration, OffsetDateTime};

use crate::config::settings::{IssuerUrl, Settings, SettingsError, read_pem};
use crate::os::clock::{MAX_OFFSET, seconds};
use crate::session::{LoginCa, MAX_AGE, ReplacedSession};
use crate::store::Entry;
use crate::tenant::Tenant;

/// A trusted issuer's pins and the state recorded for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TrustedIssuer {
    pub url: String,
    /// The issuer's private CA as PEM; `None` means the system's CAs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_authority: Option<String>,
    pub cluster_id: String,
    pub cluster_name: String,
    pub identity_provider: PinnedIdp,
    /// The issuer's clock minus the local clock, as measured at the last contact. It is never
    /// applied to other issuers.
    #[serde(default, rename = "clockOffsetSeconds", with = "seconds")]
    pub measured_offset: Duration,
    /// The longest session lifetime that this issuer has granted, if one has been recorded.
    #[serde(default, rename = "longestSessionSeconds", with = "seconds")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub longest_session: Option<Duration>,
    /// The fingerprint of the last session used at this issuer, keyed by profile. A logout sets the
    /// value to an empty string.
    #[serde(default)]
    pub shown: BTreeMap<String, String>,
    /// The fingerprints of the sessions used at this issuer, oldest first. There are several if two
    /// machines, or a desktop and an SSH shell, share the home directory. Each session is recorded
    /// before it is first used, so that a logout can always revoke it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub logins: Vec<String>,
    /// The user's decisions on whether hosts reached with `kubectl gatepass ssh` may use this
    /// cluster. Keyed by host and profile. A stored decision may lack the profile.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub hosts: BTreeMap<String, bool>,
}

impl TrustedIssuer {
    /// The issuer's clock minus the local clock.
    pub fn clock_offset(&self) -> Duration {
        self.measured_offset.clamp(-MAX_OFFSET, MAX_OFFSET)
    }

    /// Whether the session with this fingerprint has been used at this issuer.
    pub fn has_seen(&self, profile: &str, fingerprint: &String) -> bool {
        self.logins.contains(fingerprint) || self.shown.get(profile) == Some(fingerprint)
    }

    /// Whether a replaced session was used at this issuer and may still be valid there. `now` is
    /// the local clock's time.
    pub fn may_accept(&self, replaced: &ReplacedSession, now: OffsetDateTime) -> bool {
        /// Allows for an inaccurate local clock.
        const LEEWAY: Duration = Duration::HOUR;

        let age = now + self.clock_offset() - LEEWAY - replaced.session.login_time();
        let was_used = replaced.clusters.contains(&self.cluster_id)
            || self.logins.contains(&replaced.session.fingerprint());
        was_used && age < self.longest_session.unwrap_or(MAX_AGE)
    }

    /// Records that the session with this fingerprint is about to be used at this issuer.
    pub fn record_login(&mut self, profile: &str, fingerprint: &str) {
        /// Enough for all machines that share a home directory.
        const MAX_LOGINS: usize = 32;

        self.shown.insert(profile.into(), fingerprint.into());
        self.logins.retain(|known| known != fingerprint);
        self.logins.push(fingerprint.into());

        let excess = self.logins.len().saturating_sub(MAX_LOGINS);
        self.logins.drain(..excess);
    }

    /// Removes the fingerprints of sessions that were logged out. Other fingerprints are kept,
    /// because another machine or the desktop keyring may still hold a newer session. If
    /// `logged_out` is empty, clears only the profile's last used fingerprint.
    pub fn forget_logins(&mut self, profile: &str, logged_out: &[String]) {
        self.logins
            .retain(|fingerprint| !logged_out.contains(fingerprint));

        if let Some(last_used) = self.shown.get_mut(profile)
            && (logged_out.is_empty() || logged_out.contains(last_used))
        {
            last_used.clear();
        }
    }

    pub fn credential_entry<'a>(&'a self, profile: &'a str) -> Entry<'a> {
        Entry::Credential {
            issuer: &self.url,
            profile,
        }
    }

    /// The profiles that have been used at this issuer, including those that have since logged out.
    pub fn profiles(&self) -> impl Iterator<Item = &String> {
        self.shown.keys()
    }
}

/// The identity provider used with an issuer. The OIDC issuer URL, client ID and tenant are pinned;
/// the scopes and maximum token age are those that the issuer reported at the last login.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PinnedIdp {
    /// The OIDC issuer URL.
    pub issuer: String,
    /// Gatepass's client ID at the provider.
    pub client_id: String,
    #[serde(default, skip_serializing_if = "Tenant::is_empty")]
    pub tenant: Tenant,
    /// The client secret, if the provider requires one. It is not confidential.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret: Option<String>,
    pub scopes: Vec<String>,
    /// The provider's private CA as PEM. It comes from `login --idp-ca`, or from the issuer at the
    /// time that the user trusted it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_authority: Option<String>,
    pub max_token_age_seconds: u64,
}

impl PinnedIdp {
    /// Creates a placeholder for the identity provider of a stored session, for use when no trusted
    /// issuer pins that provider any longer.
    pub fn unpinned(issuer: &str, client_id: &str) -> Self {
        Self {
            issuer: issuer.into(),
            client_id: client_id.into(),
            tenant: Tenant::default(),
            client_secret: None,
            scopes: Vec::new(),
            certificate_authority: None,
            max_token_age_seconds: 0,
        }
    }

    /// The provider's private CA as PEM, from the configuration file or else from the pins.
    pub fn ca(&self, settings: &Settings) -> Result<Option<String>, SettingsError> {
        match settings.file.identity_provider(&self.issuer) {
            Some(configured) => Ok(Some(read_pem(configured.certificate_authority.clone())?)),
            None => Ok(self.certificate_authority.clone()),
        }
    }

    /// The CA for requests that carry a session's refresh token. `login_ca` is the CA that the
    /// login trusted, if known. It takes precedence over the pinned CA, but not over the
    /// configuration file.
    pub fn ca_for_session(
        &self,
        login_ca: Option<&LoginCa>,
        settings: &Settings,
    ) -> Result<Option<String>, SettingsError> {
        let is_configured = settings.file.identity_provider(&self.issuer).is_some();
        if is_configured {
            return self.ca(settings);
        }

        match login_ca {
            Some(LoginCa::System) => Ok(None),
            Some(LoginCa::Pem(ca)) => Ok(Some(ca.clone())),
            None => self.ca(settings),
        }
    }

    /// The maximum age of an ID token, measured from its `iat`. It is extended for a provider that
    /// backdates `iat`.
    pub fn max_token_age(&self) -> Duration {
        let seconds: i64 = self.max_token_age_seconds.try_into().unwrap_or(i64::MAX);
        Duration::seconds(seconds.saturating_add(seconds_dated_back(&self.issuer)))
    }

    pub fn session_entry<'a>(&'a self, profile: &'a str) -> Entry<'a> {
        Entry::Session {
            idp: &self.issuer,
            client_id: &self.client_id,
            profile,
        }
    }

    pub(crate) fn is_client(&self, offered: &IdentityProvider) -> bool {
        offered.issuer == self.issuer && offered.client_id == self.client_id
    }

    /// Restores the pinned scopes in the response of an issuer that could not ask the provider
    /// which scopes it supports.
    pub(crate) fn correct_guessed_scopes(&self, discovery: &mut Discovery) {
        for offered in &mut discovery.cluster.identity_providers {
            if self.is_client(offered) && discovery.unreachable.contains(&offered.issuer) {
                offered.scopes.clone_from(&self.scopes);
            }
        }
    }

    /// Whether two clusters share a session, which they do if they use the same identity provider
    /// and client ID.
    pub fn shares_session_with(&self, other: &Self) -> bool {
        self.issuer == other.issuer && self.client_id == other.client_id
    }
}

/// Checks an issuer's response against the pins. Returns the issuer's current settings for the
/// pinned identity provider.
pub fn check_pins<'i>(
    pinned: &TrustedIssuer,
    url: &IssuerUrl,
    info: &'i ClusterInfo,
) -> Result<&'i IdentityProvider, TrustError> {
    let pin_changed = |what, was: &str, now: &str| TrustError::pin_changed(url, what, was, now);
    if pinned.cluster_id != info.cluster_id {
        return Err(pin_changed(
            "the cluster ID",
            &pinned.cluster_id,
            &info.cluster_id,
        ));
    }

    let idp = &pinned.identity_provider;
    let offered = &info.identity_providers;
    let matching_idp = offered.iter().find(|offered| idp.is_client(offered));
    let matching_idp = matching_idp.ok_or_else(|| {
        let describe = |issuer, client_id| format!("{issuer} (client ID {client_id})");
        let offered_names: Vec<_> = offered
            .iter()
            .map(|offered| describe(&offered.issuer, &offered.client_id))
            .collect();
        let pinned_name = describe(&idp.issuer, &idp.client_id);
        pin_changed(
            "the identity provider",
            &pinned_name,
            &offered_names.join(", "),
        )
    })?;

    let tenant = Tenant::requested_by(matching_idp);
    if tenant != idp.tenant {
        let what = "the tenant at the identity provider";
        return Err(pin_changed(
            what,
            &idp.tenant.to_string(),
            &tenant.to_string(),
        ));
    }

    match matching_idp.binding {
        Binding::Required => Ok(matching_idp),
        Binding::Off if matching_idp.flows == [Flow::Workload] => Ok(matching_idp),
        _ => Err(pin_changed(
            "binding ID tokens to a key",
            "required",
            "not required",
        )),
    }
}

#[cfg(test)]
mod tests;

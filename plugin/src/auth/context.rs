//! [`AuthContext`]: the settings, issuer, store, clock and terminal that one command works with.

use time::{Duration, OffsetDateTime};

#[cfg(unix)]
use crate::auth::forwarded_sockets;
use crate::{
    auth::{
        attempts::Attempts,
        credential::{Credential, Freshness},
    },
    clients::{
        issuer::{IssuerClient, IssuerError},
        ssh_agent::SshAgent,
    },
    config::{
        settings::{IssuerUrl, Settings},
        trusted_issuers::{TrustedIssuer, TrustedIssuersFile},
    },
    error::Error,
    os::{
        clock::{Clock, describe_offset},
        paths::Paths,
        terminal::Ui,
    },
    session::Session,
    store::{Entry, Store, StoreError, lock::Locks},
};

/// The `consequence` argument of [`AuthContext::warn_not_saved`] when a session could not be stored.
pub const LOG_IN_AGAIN: &str = "you will have to log in again when the credential expires";

/// The settings and services that a command uses to authenticate.
pub struct AuthContext<'a> {
    pub settings: &'a Settings,
    /// The issuer to get a credential from.
    pub issuer: &'a IssuerUrl,
    pub paths: &'a Paths,
    pub store: &'a Store,
    /// The local clock.
    pub clock: &'a dyn Clock,
    /// The user's terminal.
    pub ui: &'a dyn Ui,
    /// Digest of the target API server's CA, if kubectl provided it.
    pub cluster_ca: Option<&'a str>,
}

/// Returns the stored session and the name of the backend that holds it. `(None, Some(backend))` means that the entry exists but is
/// unusable: it is unreadable or too old, or another account has logged in since it was stored. The next login replaces such an entry.
pub fn stored_session(
    store: &Store,
    entry: &Entry<'_>,
    now: OffsetDateTime,
) -> Result<(Option<Session>, Option<&'static str>), StoreError> {
    let Some(found) = store.find(entry)? else {
        return Ok((None, None));
    };
    let attempts = Attempts::new(&store.metadata_dir(), now);
    let session = Session::read(&found.secret, now)
        .filter(|stored| !attempts.is_superseded_by_other_account(entry, stored));
    Ok((session, Some(found.backend)))
}

impl AuthContext<'_> {
    /// Prints a message for the user, prefixed with the program name.
    pub fn say(&self, text: &str) {
        self.ui.say(&format!("kubectl-gatepass: {text}"));
    }

    /// The locks that guard this store's entries.
    pub fn locks(&self) -> Locks {
        Locks::new(self.store.metadata_dir().join("locks"))
    }

    pub fn agent(&self) -> SshAgent<'_> {
        SshAgent {
            settings: self.settings,
            locks: self.locks(),
            ui: self.ui,
        }
    }

    pub fn attempts(&self) -> Attempts {
        Attempts::new(&self.store.metadata_dir(), self.clock.now())
    }

    pub fn trusted_issuers(&self) -> TrustedIssuersFile {
        TrustedIssuersFile::new(self.paths.state_dir())
    }

    /// Updates the issuer's entry in the trusted issuers file. A failure is logged and does not fail the command.
    pub fn update_issuer(&self, update: impl FnOnce(&mut TrustedIssuer)) {
        if let Err(error) = self.trusted_issuers().update(self.issuer.as_str(), update) {
            tracing::warn!(%error, "failed to update the trusted issuers file");
        }
    }

    pub fn credential_entry(&self) -> Entry<'_> {
        Entry::Credential {
            issuer: self.issuer.as_str(),
            profile: &self.settings.profile,
        }
    }

    pub fn session_entry<'e>(&'e self, trusted: &'e TrustedIssuer) -> Entry<'e> {
        trusted.identity_provider.session_entry(&self.settings.profile)
    }

    /// Loads the stored session. Returns `None` if there is no usable session, or if another account has logged in since it was stored.
    pub fn session(&self, trusted: &TrustedIssuer) -> Result<Option<Session>, StoreError> {
        Ok(stored_session(self.store, &self.session_entry(trusted), self.clock.now())?.0)
    }

    /// Loads the cached credential.
    pub fn credential(&self) -> Option<Credential> {
        if !self.settings.caches_credentials {
            return None;
        }
        let stored = Credential::read(&self.store.load(&self.credential_entry()).ok()??);
        #[cfg(unix)]
        let stored = stored.filter(|stored| {
            forwarded_sockets::may_use_cached(forwarded_sockets::SOCKET_DIR.as_ref(), stored)
        });
        stored
    }

    /// Loads the cached credential if it needs no renewal. Call this again after each wait: another process may have renewed it.
    pub fn fresh_credential(&self) -> Option<Credential> {
        let is_fresh = |stored: &Credential| {
            let now = self.clock.now();
            stored.freshness(now) == Freshness::Fresh
                && stored.matches_cluster(self.cluster_ca)
                && (!self.settings.is_for_library || stored.is_usable_by_library(now))
        };
        self.credential().filter(is_fresh)
    }

    /// Stores a credential. If that fails, the command still uses the credential.
    pub fn save_credential(&self, credential: &Credential) {
        let ttl = credential.storage_ttl(self.clock.now());
        let saved = self
            .store
            .save(&self.credential_entry(), &credential.write(), Some(ttl));
        if let Err(error) = saved {
            self.warn_not_saved("credential", "the next command will request a new one", &error);
        }
    }

    /// Warns the user that a secret could not be stored. `kind` names the secret, and `consequence` describes the effect on the user. If
    /// the session and the credential fail for the same reason, the reason and the hint are shown only once.
    pub fn warn_not_saved(&self, kind: &str, consequence: &str, error: &StoreError) {
        self.say(&match self.store.check_hint_shown(error) {
            false => format!(
                "the {kind} could not be stored, so {consequence}: {error}\n  next: {}",
                error.hint()
            ),
            true => format!("the {kind} could not be stored either, so {consequence}"),
        });
    }

    /// The error for a process that cannot prompt for a login.
    pub fn login_required(&self, why: String) -> Error {
        Error::LoginRequired {
            issuer: self.issuer.clone(),
            profile: self.settings.profile.clone(),
            why,
        }
    }

    /// Builds a client for the issuer. `ca` is the issuer's private CA, if it has one.
    pub fn issuer_client(&self, ca: Option<&str>) -> Result<IssuerClient<'_>, IssuerError> {
        IssuerClient::new(
            self.issuer,
            self.settings.trust(ca),
            self.settings.route.as_ref(),
            self.clock,
        )
    }

    /// Stores `offset`, the issuer's clock minus the local clock, and warns if it exceeds a minute. Does neither if the offset is within
    /// 5 s of the stored one, to avoid needless writes.
    pub fn save_clock_offset(&self, trusted: &TrustedIssuer, offset: Duration) {
        if (offset - trusted.clock_offset()).abs() <= Duration::seconds(5) {
            return;
        }
        if offset.abs() > Duration::minutes(1) {
            let difference = describe_offset(-offset);
            self.say(&format!(
                "this machine's clock is {difference} the issuer's; check this machine's time synchronization"
            ));
        }
        self.update_issuer(|trusted| trusted.clock_offset_seconds = offset.whole_seconds());
    }
}

#[cfg(test)]
mod tests;

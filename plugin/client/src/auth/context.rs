//! [`AuthContext`]: the settings, issuer, store, clock and terminal that one command works with.

use std::ops::Deref;

use gatepass_http::connector::REQUEST_TIMEOUT;
use time::{Duration, OffsetDateTime};

use crate::auth::advice;
use crate::auth::attempts::Attempts;
use crate::auth::credential::Credential;
#[cfg(unix)]
use crate::auth::forwarded_sockets;
use crate::config::settings::{IssuerUrl, Settings};
use crate::config::trusted_issuers::{TrustError, TrustedIssuer, TrustedIssuersFile};
use crate::error::{Error, with_hint};
use crate::http::Route;
use crate::issuer::{Fallback, IssuerClient, IssuerError};
use crate::os::clock::{Clock, describe_offset};
use crate::os::files::LockGuard;
use crate::os::paths::Paths;
use crate::os::terminal::Ui;
use crate::session::Session;
use crate::ssh_agent::{SshAgent, extra_timeout};
use crate::store::lock::{LockError, LockKind, Locks};
use crate::store::{Entry, MEMORY, Store, StoreError};

/// How long a command waits for the identity provider's response to a refresh.
pub(crate) const COMMAND_REFRESH_TIMEOUT: Duration =
    Duration::seconds(REQUEST_TIMEOUT.as_secs().cast_signed());

/// How long the background process may wait for that response. Nobody is waiting for the process,
/// and a provider that rotates refresh tokens ends the session if the response is lost.
pub const MAX_REFRESH_TIMEOUT: Duration = Duration::minutes(2);

/// How long to wait for another process's refresh. It exceeds [`MAX_REFRESH_TIMEOUT`].
pub const REFRESH_LOCK_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(150);

/// How long to wait for another process to obtain this cluster's certificate: a refresh and two
/// issuer requests with retries.
const ISSUE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(180);

#[derive(Clone, Copy)]
pub struct AuthContext<'a> {
    pub settings: &'a Settings,
    pub issuer: &'a IssuerUrl,
    pub paths: &'a Paths,
    pub store: &'a Store,
    pub clock: &'a dyn Clock,
    pub ui: &'a dyn Ui,
    /// Digest of the target API server's CA, if kubectl provided it.
    pub cluster_ca: Option<&'a str>,
    /// The proxy or tunnel to the issuer, if the kubeconfig specifies one.
    pub route: Option<&'a Route>,
    pub fallback: Fallback,
    pub purpose: Purpose,
    /// How long to wait for the identity provider's response to a refresh.
    pub refresh_timeout: Duration,
}

/// What a credential is obtained for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Command,
    /// A client library other than client-go, which connects to a gateway and may run the plugin
    /// only once.
    Library,
    /// The background process that renews while streams are open.
    Background,
}

/// Returns the stored session and the name of the backend that holds it. `(None, Some(backend))`
/// means that the entry exists but is unusable: it is unreadable or too old, or another account has
/// logged in since it was stored. The next login replaces such an entry.
pub fn stored_session(
    store: &Store,
    entry: &Entry<'_>,
    now: OffsetDateTime,
) -> Result<(Option<Session>, Option<&'static str>), StoreError> {
    let Some(found) = store.find_session(entry)? else {
        return Ok((None, None));
    };

    let session = Session::read(&found.secret, now);
    // A login replaces this home's session in memory. The record of the last login may be that of
    // another container, which shares `/dev/shm`.
    if found.backend == MEMORY {
        return Ok((session, Some(found.backend)));
    }

    let attempts = Attempts::new(store, entry, now);
    let session = session.filter(|stored| !attempts.is_superseded_by_other_account(stored));
    Ok((session, Some(found.backend)))
}

impl<'a> AuthContext<'a> {
    pub fn new(
        issuer: &'a IssuerUrl,
        settings: &'a Settings,
        paths: &'a Paths,
        store: &'a Store,
        clock: &'a dyn Clock,
        ui: &'a dyn Ui,
    ) -> Self {
        Self {
            settings,
            issuer,
            paths,
            store,
            clock,
            ui,
            cluster_ca: None,
            route: None,
            fallback: Fallback::UnlessProxied,
            purpose: Purpose::Command,
            refresh_timeout: COMMAND_REFRESH_TIMEOUT,
        }
    }

    /// Prints a message for the user, prefixed with the program name.
    pub fn say(&self, text: &str) {
        self.ui.say(&format!("kubectl-gatepass: {text}"));
    }

    /// Like [`Self::say`], for a [`Ui::prompt`].
    pub fn prompt(&self, text: &str) {
        self.ui.prompt(&format!("kubectl-gatepass: {text}"));
    }

    pub fn locks(&self) -> Locks {
        Locks::new(self.store.metadata_dir().join("locks"))
    }

    /// Acquires the lock for obtaining this cluster's certificate.
    pub async fn lock_credential(&self) -> Result<LockGuard, LockError> {
        let entry = self.credential_entry();
        let timeout = ISSUE_TIMEOUT + extra_timeout(self.settings);
        self.locks().acquire(&entry, LockKind::Issue, timeout).await
    }

    pub fn try_lock_credential(&self) -> Option<LockGuard> {
        self.locks()
            .try_acquire(&self.credential_entry(), LockKind::Issue)
    }

    pub fn agent(&self) -> SshAgent<'_> {
        SshAgent {
            settings: self.settings,
            locks: self.locks(),
            ui: self.ui,
        }
    }

    /// The attempts to obtain this cluster's credential.
    pub fn attempts(&self) -> Attempts {
        let entry = self.credential_entry();
        Attempts::new(self.store, &entry, self.clock.now())
    }

    pub fn trusted_issuers(&self) -> TrustedIssuersFile {
        TrustedIssuersFile::new(self.paths.state_dir())
    }

    pub fn with_pins(self, pins: TrustedIssuer) -> TrustedContext<'a> {
        TrustedContext {
            context: self,
            pins,
        }
    }

    /// Adds the stored pins, for a command that never trusts a new issuer.
    pub fn pinned(self) -> Result<TrustedContext<'a>, TrustError> {
        let pins = self.trusted_issuers().find(self.issuer)?;
        Ok(self.with_pins(pins.ok_or_else(|| TrustError::NotTrusted(self.issuer.clone()))?))
    }

    /// Updates the issuer's entry in the trusted issuers file. A failure is logged and does not
    /// fail the command.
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

    /// Stores a credential. If that fails, the command still uses the credential.
    pub fn save_credential(&self, credential: &Credential) {
        let ttl = Some(credential.storage_ttl(self.clock.now()));
        let entry = self.credential_entry();
        if let Err(error) = self.store.save(&entry, &credential.write(), ttl) {
            self.warn_not_saved(
                "credential",
                "the next command will request a new one",
                &error,
            );
        }
    }

    /// Shows the hint before a login, because the user may then not need to log in, and the new
    /// session could probably not be stored.
    pub fn warn_session_unreadable(&self, error: &StoreError) {
        if !self.store.check_hint_shown(error) {
            let problem = format!("your session could not be read: {error}");
            self.say(&with_hint(problem, Some(error.hint())));
        }
    }

    /// Warns the user that a secret could not be stored. `kind` names the secret, and `consequence`
    /// describes the effect on the user. If the session and the credential fail for the same
    /// reason, the reason and the hint are shown only once.
    fn warn_not_saved(&self, kind: &str, consequence: &str, error: &StoreError) {
        let message = if self.store.check_hint_shown(error) {
            format!("the {kind} could not be stored either, so {consequence}")
        } else {
            let hint = error.hint();
            format!("the {kind} could not be stored, so {consequence}: {error}\n  next: {hint}")
        };
        self.say(&message);
    }

    /// The error for a process that cannot prompt for a login.
    pub fn login_required(&self, why: String) -> Error {
        let has_found_no_bus = self.store.has_found_no_bus();
        let bus_hint = has_found_no_bus.then(|| self.settings.bus_variables.hint());

        Error::LoginRequired {
            issuer: self.issuer.clone(),
            profile: self.settings.profile.clone(),
            why,
            bus_hint: bus_hint.flatten(),
        }
    }

    /// Builds a client for the issuer. `ca` is the issuer's private CA, if it has one.
    pub fn issuer_client(&self, ca: Option<&str>) -> Result<IssuerClient<'_>, IssuerError> {
        let trust = self.settings.trust(ca);
        match self.route {
            Some(route) if self.fallback.may_bypass(route, self.issuer) => {
                IssuerClient::preferring(self.issuer, trust, route, self.clock)
            }
            route => IssuerClient::new(self.issuer, trust, route, self.clock),
        }
    }
}

/// A context whose issuer is trusted. Only such a context has access to the session.
#[derive(Clone)]
pub struct TrustedContext<'a> {
    context: AuthContext<'a>,
    /// What the user has agreed to trust: the issuer's CA, cluster ID and identity provider.
    pub pins: TrustedIssuer,
}

impl<'a> Deref for TrustedContext<'a> {
    type Target = AuthContext<'a>;

    fn deref(&self) -> &Self::Target {
        &self.context
    }
}

impl TrustedContext<'_> {
    pub(crate) fn issuer_time(&self) -> OffsetDateTime {
        self.clock.now() + self.pins.clock_offset()
    }

    pub fn session_entry(&self) -> Entry<'_> {
        self.pins
            .identity_provider
            .session_entry(&self.settings.profile)
    }

    pub fn session_attempts(&self) -> Attempts {
        let entry = self.session_entry();
        Attempts::new(self.store, &entry, self.clock.now())
    }

    /// Loads the stored session. Returns `None` if there is no usable session, or if another
    /// account has logged in since it was stored.
    pub fn session(&self) -> Result<Option<Session>, StoreError> {
        Ok(stored_session(self.store, &self.session_entry(), self.clock.now())?.0)
    }

    /// Acquires the lock for refreshing or changing the stored session.
    pub(crate) async fn lock_session(&self) -> Result<LockGuard, LockError> {
        let entry = self.session_entry();
        self.locks()
            .acquire(&entry, LockKind::Refresh, REFRESH_LOCK_TIMEOUT)
            .await
    }

    /// Stores a session, and returns whether that succeeded. `kind` names it in the warning.
    pub fn save_session(&self, session: &Session, kind: &str) -> bool {
        let ttl = Some(session.remaining(self.clock.now()));
        let saved = self.store.save_session(&self.session_entry(), session, ttl);

        if let Err(error) = &saved {
            let consequence = "you will have to log in again when the credential expires";
            self.warn_not_saved(kind, consequence, error);
        }
        saved.is_ok()
    }

    /// Records that a session is about to be sent to the issuer, so that a logout contacts this
    /// issuer even if the response is lost.
    pub(crate) fn record_session_use(&self, session: &Session) {
        let fingerprint = session.fingerprint();
        if !self.pins.logins.contains(&fingerprint) {
            self.update_issuer(|trusted| {
                trusted.record_login(&self.settings.profile, &fingerprint)
            });
        }
    }

    /// Shows the [`advice`] for a session that cannot be renewed.
    pub fn advise(&self, session: &Session) {
        if let Some((problem, hint)) = advice::for_session(session, &self.pins.identity_provider) {
            self.say(&with_hint(problem, Some(hint)));
        }
    }

    pub(crate) fn issuers_sharing_session(&self) -> Result<Vec<TrustedIssuer>, TrustError> {
        self.trusted_issuers()
            .sharing_session(&self.pins.identity_provider)
    }

    pub fn client(&self) -> Result<IssuerClient<'_>, IssuerError> {
        self.issuer_client(self.pins.certificate_authority.as_deref())
    }

    /// Stores `offset`, the issuer's clock minus the local clock, and warns if it exceeds a minute.
    /// Does neither if the offset is within 5 s of the stored one, to avoid needless writes.
    pub(crate) fn save_clock_offset(&self, offset: Duration) {
        if (offset - self.pins.clock_offset()).abs() <= Duration::seconds(5) {
            return;
        }

        if offset.abs() > Duration::minutes(1) {
            let difference = describe_offset(-offset);
            self.say(&format!(
                "this machine's clock is {difference} the issuer's; check this machine's time \
                 synchronization"
            ));
        }

        self.update_issuer(|trusted| trusted.measured_offset = offset);
    }
}

#[cfg(test)]
mod tests;

//! Revocations, which deny otherwise valid certificates and block new ones.
//!
//! A revocation is an object in the cluster. Every replica watches these objects and keeps an
//! in-memory index of them, the [`RevocationView`] or *view*. Authorization and certificate
//! issuance both query it. A revocation is matched against a certificate's login time, not its
//! issue time, so it also denies a certificate that a replica signed just before it received the
//! revocation.

mod view;

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use gatepass_api::revocation::status::Account;
use gatepass_api::revocation::{MAX_REASON, RevocationSpec, Target, TargetError};
pub use view::{Denial, IssuanceDenial, LoginSession, Principal, RevocationView};

use crate::timestamp::Timestamp;

/// The age after which a view is stale.
pub const MAX_VIEW_AGE: Duration = Duration::from_secs(10);
/// The maximum configurable `session.maxAge`.
const MAX_SESSION_AGE: Duration = Duration::from_hours(30 * 24);

/// The issuer's behavior while it cannot read the revocations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Keep using the last loaded revocations, and log that they are stale.
    BestEffort,
    /// While the view is stale, issue no certificates and respond to authorization requests with an
    /// error.
    Strict,
}

/// The view cannot be used: no revocations were read yet, or the view is stale under
/// [`Mode::Strict`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StaleView {
    #[error("the revocations have not been loaded from the API server yet")]
    NotLoaded,
    #[error(
        "the revocation cache is stale: it was last synced with the API server {} s ago",
        .0.as_secs()
    )]
    TooOld(Duration),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    #[error("spec.target: {0}")]
    Target(#[from] TargetError),
    #[error("spec.{0} is not an RFC 3339 time")]
    Time(&'static str),
    #[error(
        "spec.loggedInBefore is missing, and the object has no creationTimestamp to use instead"
    )]
    NoLoggedInBefore,
    #[error("spec.reason is longer than 1 KiB")]
    Reason,
    #[error(
        "spec.blockIssuance cannot be used with a credential ID: revoke its session or user instead"
    )]
    BlockWithCredentialId,
}

/// A revocation whose `spec` is valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidRevocation<'a> {
    spec: &'a RevocationSpec,
    logged_in_before: Timestamp,
    expires_at: Option<Timestamp>,
    accounts: &'a [Account],
}

impl<'a> ValidRevocation<'a> {
    /// Validates a `spec`. `created` is the object's creation time by the API server's clock.
    pub fn new(spec: &'a RevocationSpec, created: Option<Timestamp>) -> Result<Self, SpecError> {
        spec.target.check()?;
        if let Some(reason) = &spec.reason
            && reason.len() > MAX_REASON
        {
            return Err(SpecError::Reason);
        }
        if spec.block_issuance && matches!(spec.target, Target::CredentialId(_)) {
            return Err(SpecError::BlockWithCredentialId);
        }

        let parse_time = |text: &Option<String>, name| {
            text.as_deref()
                .map(|text| Timestamp::parse_rfc3339(text).ok_or(SpecError::Time(name)))
                .transpose()
        };
        let logged_in_before = parse_time(&spec.logged_in_before, "loggedInBefore")?;
        let expires_at = parse_time(&spec.expires_at, "expiresAt")?;

        // By default, a session's revocation expires after the longest possible session, regardless
        // of `session.maxAge`.
        let session_end = match (&spec.target, created) {
            (Target::Session(_), Some(created)) => Some(created + MAX_SESSION_AGE),
            _ => None,
        };

        Ok(Self {
            spec,
            logged_in_before: logged_in_before
                .or(created)
                .ok_or(SpecError::NoLoggedInBefore)?,
            expires_at: expires_at.or(session_end),
            accounts: &[],
        })
    }

    /// Whether the revocation extends to the accounts that were seen with its target. A block on a
    /// username does, because an account can be renamed. So does the revocation of a UID, because
    /// an account may have another UID in its older credentials, or none at an API server before
    /// Kubernetes 1.33.
    pub fn follows_accounts(&self) -> bool {
        match self.spec.target {
            Target::User(_) => self.spec.block_issuance,
            Target::Uid(_) => true,
            Target::Subject(_)
            | Target::Group(_)
            | Target::Session(_)
            | Target::CredentialId(_) => false,
        }
    }

    /// Extends the revocation to the accounts in its status, if it [follows
    /// accounts](Self::follows_accounts).
    pub fn with_accounts(mut self, accounts: &'a [Account]) -> Self {
        if self.follows_accounts() {
            self.accounts = accounts;
        }
        self
    }

    pub fn spec(&self) -> &'a RevocationSpec {
        self.spec
    }

    /// When the revocation expires; `None` if it lasts until it is deleted.
    pub fn expires_at(&self) -> Option<Timestamp> {
        self.expires_at
    }

    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expires_at.is_some_and(|end| end <= now)
    }

    /// The latest login time that is denied, before the leeway for clock skew is added.
    pub fn logged_in_before(&self) -> Timestamp {
        self.logged_in_before
    }
}

/// This replica's view of the revocations, and the age of that view.
#[derive(Debug)]
pub struct RevocationCache {
    mode: Mode,
    state: RwLock<CacheState>,
}

#[derive(Debug, Default)]
struct CacheState {
    view: RevocationView,
    /// When the view was last up to date; `None` before the first read.
    synced_at: Option<Timestamp>,
    /// Why the watch is disconnected; `None` while it delivers new revocations.
    disconnect_reason: Option<&'static str>,
    invalid_count: usize,
}

impl RevocationCache {
    /// Creates a cache that has not been loaded yet.
    pub fn new(mode: Mode) -> Self {
        Self {
            mode,
            state: RwLock::default(),
        }
    }

    pub fn mode(&self) -> Mode {
        self.mode
    }

    /// Queries the view, unless it is unusable.
    ///
    /// In both modes, this fails until the revocations have been loaded once. Otherwise, a replica
    /// that starts while the API server is unreachable would accept every revoked user.
    pub fn query<T>(
        &self,
        now: Timestamp,
        read: impl FnOnce(&RevocationView) -> T,
    ) -> Result<T, StaleView> {
        let state = self.state();
        let age = state.age(now).ok_or(StaleView::NotLoaded)?;
        if self.mode == Mode::Strict && age > MAX_VIEW_AGE {
            return Err(StaleView::TooOld(age));
        }

        Ok(read(&state.view))
    }

    /// The time since the view was last up to date; `None` before the first read.
    pub fn age(&self, now: Timestamp) -> Option<Duration> {
        self.state().age(now)
    }

    /// The number of revocations, including expired ones that are not deleted yet.
    pub fn count(&self) -> usize {
        self.state().view.len()
    }

    /// The number of revoked session IDs that start with `prefix`. A session ID starts with the
    /// user's subject ID, so this count enforces the per-user logout limit. It accepts a stale
    /// view, because logout must keep working.
    pub fn count_sessions(&self, prefix: &str) -> usize {
        self.state().view.count_sessions(prefix)
    }

    /// Number of revocations that are ignored because they are invalid.
    pub fn invalid_count(&self) -> usize {
        self.state().invalid_count
    }

    pub fn set_invalid_count(&self, invalid_count: usize) {
        self.state_mut().invalid_count = invalid_count;
    }

    /// Whether a certificate is revoked by its credential ID. This accepts a stale view, because
    /// the result is used only to report suspicious use.
    pub fn is_credential_revoked(&self, credential_id: &str, now: Timestamp) -> bool {
        self.state()
            .view
            .denies_credential(credential_id, now)
            .is_some()
    }

    /// Reads the view even if it is stale. Use this only to report on revocations, never to
    /// authorize.
    pub fn inspect<T>(&self, read: impl FnOnce(&RevocationView) -> T) -> T {
        read(&self.state().view)
    }

    pub fn expired_names(&self, now: Timestamp) -> Vec<String> {
        self.state()
            .view
            .expired_names(now)
            .map(str::to_owned)
            .collect()
    }

    pub fn update(&self, change: impl FnOnce(&mut RevocationView)) {
        change(&mut self.state_mut().view);
    }

    /// Records that the view was up to date at `now`.
    pub fn mark_synced(&self, now: Timestamp) {
        let mut state = self.state_mut();
        state.synced_at = Some(now);
        state.disconnect_reason = None;
    }

    /// Records why the watch is disconnected. The next sync clears the reason.
    pub fn mark_disconnected(&self, reason: &'static str) {
        self.state_mut().disconnect_reason = Some(reason);
    }

    /// Why the watch is disconnected; `None` unless it is disconnected and the view is stale. A
    /// stale view alone is not reported, because a connected watch still delivers new revocations.
    pub fn disconnect_reason(&self, now: Timestamp) -> Option<&'static str> {
        let state = self.state();
        let is_fresh = state.age(now).is_some_and(|age| age <= MAX_VIEW_AGE);
        if is_fresh {
            return None;
        }

        state.disconnect_reason
    }

    fn state(&self) -> RwLockReadGuard<'_, CacheState> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn state_mut(&self) -> RwLockWriteGuard<'_, CacheState> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CacheState {
    /// The age is an absolute difference, because `synced_at` is in the future after the clock is
    /// set back. A negative age would make a disconnected replica look up to date until the clock
    /// caught up.
    fn age(&self, now: Timestamp) -> Option<Duration> {
        self.synced_at.map(|synced_at| now.abs_diff(synced_at))
    }
}

#[cfg(test)]
mod tests;

//! Shares a replica's view of the revocations between its many readers and its one writer.

use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use super::RevocationView;
use crate::timestamp::Timestamp;

/// The age after which a view is stale.
pub const MAX_VIEW_AGE: Duration = Duration::from_secs(10);
/// The age after which a view admits no login, whatever the [`Mode`].
const MAX_AGE_FOR_LOGINS: Duration = Duration::from_secs(30);

/// The issuer's behavior while it cannot read the revocations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Keep using the last loaded revocations, for as long as [`RevocationCache::check_recent`] allows.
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

/// This replica's view of the revocations, and the age of that view.
#[derive(Debug)]
pub struct RevocationCache {
    mode: Mode,
    state: RwLock<CacheState>,
}

/// The only way to change a [`RevocationCache`]. A reader cannot obtain it.
#[derive(Debug)]
pub struct CacheWriter(Arc<RevocationCache>);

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
    /// Creates a cache that has not been loaded yet, and its writer.
    pub fn new(mode: Mode) -> (Arc<Self>, CacheWriter) {
        let cache = Arc::new(Self {
            mode,
            state: RwLock::default(),
        });
        (Arc::clone(&cache), CacheWriter(cache))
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

    /// Fails if the view is too old to admit a user who has logged in. [`Self::query`] does not check
    /// this, because the revocations that it knows must still apply to break-glass.
    pub fn check_recent(&self, now: Timestamp) -> Result<(), StaleView> {
        match self.age(now) {
            None => Err(StaleView::NotLoaded),
            Some(age) if age > MAX_AGE_FOR_LOGINS => Err(StaleView::TooOld(age)),
            Some(_) => Ok(()),
        }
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

    /// Whether a certificate is revoked by its credential ID. This accepts a stale view, because
    /// the result is used only to report suspicious use.
    pub fn is_credential_revoked(&self, credential_id: &str, now: Timestamp) -> bool {
        self.state()
            .view
            .denies_credential(credential_id, now)
            .is_some()
    }

    /// Reads the view even if it is stale, so never use this to admit a request. It serves to write
    /// statuses, including the accounts that a block extends to.
    pub fn inspect<T>(&self, read: impl FnOnce(&RevocationView) -> T) -> T {
        read(&self.state().view)
    }

    pub fn obsolete_names(&self, now: Timestamp) -> Vec<String> {
        self.state()
            .view
            .obsolete_names(now)
            .map(str::to_owned)
            .collect()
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
}

impl CacheWriter {
    pub fn as_reader(&self) -> Arc<RevocationCache> {
        Arc::clone(&self.0)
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

    pub fn set_invalid_count(&self, invalid_count: usize) {
        self.state_mut().invalid_count = invalid_count;
    }

    fn state_mut(&self) -> RwLockWriteGuard<'_, CacheState> {
        self.0.state.write().unwrap_or_else(PoisonError::into_inner)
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

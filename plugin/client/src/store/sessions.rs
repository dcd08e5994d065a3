//! Sessions of which there are several under one name.
//!
//! A login that cannot reach the desktop keyring is stored in a volatile backend, and the keyring
//! may still hold an earlier one. The later login is used. Both stay stored until the next login or
//! logout, because only a session's own key can revoke its delegations.

use std::time::Duration;

use super::{Backend, Entry, Store, StoreError, StoredSecret};
use crate::session::Session;

impl Store {
    /// Returns the session with the latest login. Of two copies of one login, this is the volatile
    /// one, because a later write to the desktop keyring would have deleted it.
    pub(crate) fn find_session(
        &self,
        entry: &Entry<'_>,
    ) -> Result<Option<StoredSecret>, StoreError> {
        let login_time = |stored: &StoredSecret| {
            Session::read_ignoring_age(&stored.secret).map(|session| session.login_time())
        };

        // Unlike `max_by_key`, this does not parse a single copy.
        let copies = self.all(entry)?.into_iter();
        Ok(copies.max_by(|first, second| login_time(first).cmp(&login_time(second))))
    }

    /// A new login replaces all stored sessions, which it lists in [`Session::replaced`]. A
    /// refreshed session replaces only its own copies.
    pub(crate) fn save_session(
        &self,
        entry: &Entry<'_>,
        session: &Session,
        expires_in: Option<Duration>,
    ) -> Result<(), StoreError> {
        let key = entry.key(&self.state_dir);
        let secret = session.write();
        let read = |backend: &dyn Backend| Session::read_ignoring_age(&backend.get(&key).ok()??);

        // In the usual case, do not spend a call on the desktop keyring.
        let has_volatile_copy = self
            .volatile
            .iter()
            .any(|backend| read(&**backend).is_some());
        if !has_volatile_copy {
            return self.save(entry, &secret, expires_in);
        }

        let copies: Vec<_> = self
            .backends(entry)
            .map(|(backend, _)| read(backend))
            .collect();
        let is_own = |copy: &Session| copy.is_same_login(session);
        let is_new_login = !copies.iter().flatten().any(is_own);

        let writable = self
            .backends(entry)
            .zip(&copies)
            .filter(|(_, copy)| is_new_login || copy.as_ref().is_none_or(is_own))
            .map(|(backend, _)| backend);
        self.save_in(writable, entry, &secret, expires_in)
    }
}

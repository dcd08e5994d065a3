//! Chooses the set of keys that a replica and the Secret should hold.
//!
//! A Secret that is empty, lacks a configured entry or holds a dropped key is restored at once. One
//! with an entry that does not load, such as an expired CA, is restored after `EDIT_TIMEOUT`.
//!
//! Entries that the issuer neither creates nor is configured with stay as they are. An invalid
//! configuration or an unreachable signer changes no key.

use std::time::Duration;

use gatepass_core::timestamp::Timestamp;

use super::dropped::DroppedKeys;
use super::entries::{CA_CERTIFICATE, DIRECT_MODE_CA, Entries, current_algorithm, fingerprints};
use super::{KeyLoader, SecretError};

/// How long a replica without usable keys waits for another one to restore the Secret.
pub(super) const RESTORE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an unusable version is left in the Secret, so that a script can replace a certificate
/// and its key one after the other.
pub(super) const EDIT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Plan {
    pub(super) action: Action,
    pub(super) entries: Entries,
    /// How long other replicas, or the client that is editing the Secret, get to act first.
    pub(super) delay: Duration,
    /// What is wrong with the Secret.
    pub(super) problem: Option<SecretProblem>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Action {
    Take,
    Restore,
    Generate,
    /// No set loads. Startup then creates the missing CAs, or reports the error.
    TakeUnusable,
}

#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum SecretProblem {
    #[error("the Secret is empty")]
    Empty,
    #[error("the Secret holds keys that `rotate --emergency` dropped")]
    DroppedKey,
    #[error("{0}")]
    Unusable(String),
}

/// The sets that a replica chooses from. One that does not exist is empty.
pub(super) struct Candidates<'a> {
    pub(super) stored: &'a Entries,
    /// The set that another replica has saved.
    pub(super) shared: &'a Entries,
    pub(super) local: &'a Entries,
    pub(super) dropped: &'a DroppedKeys,
    pub(super) loader: &'a dyn KeyLoader,
    pub(super) is_starting: bool,
    pub(super) now: Timestamp,
}

impl Candidates<'_> {
    pub(super) fn plan(&self) -> Result<Plan, SecretError> {
        let problem = self.check(self.stored).err();
        let (action, chosen, delay) = match &problem {
            None => (Action::Take, self.stored.clone(), Duration::ZERO),
            Some(SecretProblem::Empty | SecretProblem::DroppedKey) => self.replace_lost_keys()?,
            Some(SecretProblem::Unusable(reason)) => self.undo_edit(reason)?,
        };

        let mut entries = self
            .stored
            .with_own_entries_of(chosen, &self.loader.configured_entries());
        // The issuer never loads this copy of the CA, but operators give it to API servers.
        if self
            .dropped
            .contains_any(fingerprints(&entries.text(DIRECT_MODE_CA)))
        {
            entries.set(DIRECT_MODE_CA, entries.text(CA_CERTIFICATE));
        }

        Ok(Plan {
            action,
            entries,
            delay,
            problem,
        })
    }

    /// Replaces a version that must never be taken, even if no other set loads: the fault may be
    /// in the configuration.
    fn replace_lost_keys(&self) -> Result<(Action, Entries, Duration), SecretError> {
        if let Some(spare) = self.best_spare() {
            return Ok((Action::Restore, spare, Duration::ZERO));
        }

        Ok((Action::Generate, self.generate()?, RESTORE_TIMEOUT))
    }

    /// Replaces a version that does not load, but only with a set that does.
    fn undo_edit(&self, reason: &str) -> Result<(Action, Entries, Duration), SecretError> {
        let uses_dropped_key = self.dropped.is_in(self.local);
        let is_complete = self
            .loader
            .configured_entries()
            .iter()
            .all(|name| self.stored.has(name));
        let grace = if is_complete && !uses_dropped_key {
            EDIT_TIMEOUT
        } else {
            Duration::ZERO
        };

        if let Some(spare) = self.best_spare()
            && self.check(&spare).is_ok()
        {
            return Ok((Action::Restore, spare, grace));
        }

        if uses_dropped_key {
            let generated = self.generate()?;
            if self.check(&generated).is_ok() {
                return Ok((Action::Generate, generated, RESTORE_TIMEOUT));
            }
        }

        if self.is_starting || uses_dropped_key {
            return Ok((
                Action::TakeUnusable,
                self.stored.clone(),
                grace + RESTORE_TIMEOUT,
            ));
        }
        Err(SecretError::Unusable(reason.to_owned()))
    }

    fn best_spare(&self) -> Option<Entries> {
        let spares = [self.shared, self.local].into_iter();
        let spares = spares.filter(|set| !set.is_empty() && !self.dropped.is_in(set));
        self.best_of(spares.cloned())
    }

    /// Generates signing keys. The other entries stay, above all the serving CA, which users pin.
    fn generate(&self) -> Result<Entries, SecretError> {
        let sets = [self.shared, self.local, self.stored];
        let new = Entries::generate(current_algorithm(&sets), self.now)?;
        let renewed = sets
            .into_iter()
            .filter(|set| !set.is_empty())
            .map(|set| set.with_signing_keys_of(&new));
        Ok(self.best_of(renewed).unwrap_or(new))
    }

    /// The first set that loads, or else the first.
    fn best_of(&self, sets: impl Iterator<Item = Entries>) -> Option<Entries> {
        sets.min_by_key(|set| self.check(set).is_err())
    }

    fn check(&self, set: &Entries) -> Result<(), SecretProblem> {
        if set.is_empty() {
            return Err(SecretProblem::Empty);
        }
        if self.dropped.is_in(set) {
            return Err(SecretProblem::DroppedKey);
        }
        self.loader
            .load(set, self.now)
            .map_err(SecretProblem::Unusable)
    }
}

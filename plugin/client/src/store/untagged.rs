//! The entries that 0.8.0 and earlier releases stored in a shared backend. Their names have no
//! [tag](super::tagged), so another home directory may have written them.
//!
//! A session is used if this home's key decrypts it, and keeps its name until it ends. Moving it
//! would take it from a running `lend`, and copying it would fork a rotating refresh token.
//! Credentials and host leases are never read, because nothing shows whose they are.

use super::encryption_key::KeySource;
use super::tagged::TAG_SEPARATOR;
use super::{Attributes, Backend, KERNEL, Secret, StoreError, entry};
use crate::session::Session;

#[derive(Debug)]
pub(super) struct Untagged<B> {
    pub(super) backend: B,
    pub(super) keys: KeySource,
}

impl<B: Backend> Untagged<B> {
    /// Other kinds of entries need no such check before they are deleted: a credential is renewed
    /// without a login, and the name of an emergency key is unique.
    fn is_foreign_session(&self, name: &str) -> Result<bool, StoreError> {
        Ok(entry::kind(name) == entry::SESSION && self.get(name)?.is_none())
    }
}

impl<B: Backend> Backend for Untagged<B> {
    fn name(&self) -> &'static str {
        self.backend.name()
    }

    fn get(&self, name: &str) -> Result<Option<Secret>, StoreError> {
        match entry::kind(name) {
            // This key is not encrypted. Only the home that has its certificate knows its name.
            entry::BREAK_GLASS if self.name() == KERNEL => return self.backend.get(name),
            entry::BREAK_GLASS | entry::SESSION => {}
            _ => return Ok(None),
        }

        let Some(ciphertext) = self.backend.get(name)? else {
            return Ok(None);
        };
        let decrypted = self.keys.decrypt(name, &ciphertext)?;
        Ok(decrypted.map(|(secret, _)| secret))
    }

    /// Accepts only a newer state of the session that is already here.
    fn accepts(&self, name: &str, secret: &[u8]) -> bool {
        let Ok(Some(stored)) = self.get(name) else {
            return false;
        };

        let sessions = Session::read_ignoring_age(&stored).zip(Session::read_ignoring_age(secret));
        sessions.is_some_and(|(stored, new)| stored.is_same_login(&new))
    }

    fn set(&self, name: &str, secret: &[u8], attributes: &Attributes) -> Result<(), StoreError> {
        let ciphertext = self.keys.get_or_create()?.encrypt(name, secret)?;
        self.backend.set(name, &ciphertext, attributes)
    }

    fn delete(&self, name: &str) -> Result<bool, StoreError> {
        if self.is_foreign_session(name)? {
            return Ok(false);
        }
        self.backend.delete(name)
    }

    fn keys(&self) -> Result<Vec<String>, StoreError> {
        let mut names = self.backend.keys()?;
        names.retain(|name| {
            !name.contains(TAG_SEPARATOR) && self.is_foreign_session(name) != Ok(true)
        });
        Ok(names)
    }
}

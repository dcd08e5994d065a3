//! The kernel's user keyring, which the tests share with the user who runs them.

use std::fs;

#[cfg(target_os = "linux")]
use linux_keyutils::{Key, KeyRing, KeyRingIdentifier, KeySerialId};

use crate::system::optional::require;

/// A key that `/proc/keys` lists. It stays there for a while after it was unlinked.
pub struct KernelKey {
    pub id: i32,
    pub description: String,
}

pub fn keys() -> Vec<KernelKey> {
    let parse = |line: &str| {
        let columns: Vec<_> = line.split_ascii_whitespace().collect();
        Some(KernelKey {
            id: i32::from_str_radix(columns.first()?, 16).ok()?,
            description: columns.get(8)?.strip_suffix(':')?.to_owned(),
        })
    };

    let listing = fs::read("/proc/keys").unwrap_or_default();
    String::from_utf8_lossy(&listing)
        .lines()
        .filter_map(parse)
        .collect()
}

/// Whether tests can add keys, and find them again to remove them. Containers deny one or both.
pub fn is_usable() -> bool {
    #[cfg(target_os = "linux")]
    if user_keyring().is_none() {
        return false;
    }

    !keys().is_empty()
}

pub fn require_kernel_keyring() {
    require(is_usable(), "the kernel keyring");
}

#[cfg(target_os = "linux")]
fn user_keyring() -> Option<KeyRing> {
    KeyRing::from_special_id(KeyRingIdentifier::User, false).ok()
}

impl KernelKey {
    pub fn is_linked(&self) -> bool {
        #[cfg(target_os = "linux")]
        if let Some(keyring) = user_keyring() {
            let found = keyring.search(&self.description);
            return found.is_ok_and(|key| key.get_id() == KeySerialId(self.id));
        }

        false
    }

    pub fn unlink(&self) {
        #[cfg(target_os = "linux")]
        if let Some(keyring) = user_keyring() {
            let _may_be_unlinked = keyring.unlink_key(Key::from_id(KeySerialId(self.id)));
        }
    }
}

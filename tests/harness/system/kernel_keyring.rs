//! The kernel's user keyring, which the tests share with the user who runs them.

use std::fs;
use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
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

/// Decrypts one of the plugin's keys, as any program can that reads its state directory.
pub fn decrypt(description: &str, payload: &[u8], state_dir: &Path) -> Vec<u8> {
    let file_name = HEXLOWER.encode(digest(&SHA256, b"gatepass:session-key").as_ref());
    let file = fs::read(state_dir.join("secrets").join(file_name)).expect("the home has a key");
    let key = &file[file.len() - AES_256_GCM.key_len()..];
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("the length fits"));

    let name = description.strip_prefix("gatepass:").expect("the prefix");
    let (ciphertext, nonce) = payload.split_at(payload.len() - NONCE_LEN);
    let nonce = Nonce::try_assume_unique_for_key(nonce).expect("the length fits");
    key.open_in_place(nonce, Aad::from(name), &mut ciphertext.to_vec())
        .expect("the key belongs to this home")
        .to_vec()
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

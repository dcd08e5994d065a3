//! The public keys that a kit lists for each holder.
//!
//! Verifying a kit encrypts nothing, so the keys are only strings here. The ceremony parses them
//! with age when it creates a kit, and stores their canonical form.

use data_encoding::{BASE64, BASE64_NOPAD, HEXLOWER};
use serde::{Deserialize, Serialize};

use crate::name::is_one_line;
use crate::words::sha256;

pub(crate) const SOLE_ADMINISTRATOR: &str = "A sole administrator can be two holders, with two \
    names and two keys: see docs/break-glass.md#if-you-are-the-only-administrator";

/// The recipients of a share file: either a passphrase, or a list of public keys. Any one of the
/// matching private keys decrypts the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct Recipients(Vec<String>);

/// Invalid recipients. The messages never quote the input, which may be a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecipientError {
    /// Not a recipient type that age supports, or a damaged key.
    #[error(
        "cannot read this public key. Each key must be complete and alone on its line: not \
         wrapped, and without a label. Use an age public key (age1…, age1pq1…), the ssh-ed25519 \
         or ssh-rsa line of a .pub file, an age plugin key such as age1yubikey1…, or the word \
         `passphrase` (SSH agents and SSH security keys can only sign, not decrypt)"
    )]
    Unknown,
    #[error(
        "a share file can be encrypted to keys or with a passphrase, but not both. {}",
        SOLE_ADMINISTRATOR
    )]
    PassphraseWithKeys,
    #[error("several keys are on one line; put each key on a line of its own, or repeat --holder")]
    SeveralKeys,
    #[error(
        "post-quantum keys (age1pq1…, age1tagpq1…) cannot be mixed with other keys of the same \
         holder, which would undo their protection; list only one kind for this holder"
    )]
    Mixed,
}

/// The keyword that selects passphrase encryption.
const PASSPHRASE: &str = "passphrase";

/// Maximum length of a key that users compare in full. Longer keys, such as post-quantum keys, are
/// too long to read aloud.
const MAX_SPOKEN_LENGTH: usize = 100;

impl Recipients {
    /// Parses public keys, or the keyword `passphrase`. `parse_key` returns the form in which a key
    /// is stored, or `None` to reject it.
    pub fn parse_with<T: AsRef<str>>(
        strings: &[T],
        parse_key: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, RecipientError> {
        let parse_line = |line: &T| {
            let words = line.as_ref().split_whitespace();
            if words.filter(|word| resembles_key(word)).count() > 1 {
                return Err(RecipientError::SeveralKeys);
            }
            parse_key(line.as_ref()).ok_or(RecipientError::Unknown)
        };

        match strings {
            [] => Err(RecipientError::Unknown),
            [only] if only.as_ref() == PASSPHRASE => Ok(Self(vec![PASSPHRASE.into()])),
            keys if keys.iter().any(|text| text.as_ref() == PASSPHRASE) => {
                Err(RecipientError::PassphraseWithKeys)
            }
            keys => Ok(Self(keys.iter().map(parse_line).collect::<Result<_, _>>()?)),
        }
    }

    /// Whether this is a passphrase. The holder must then type it on the machine that creates the
    /// share file.
    pub fn is_passphrase(&self) -> bool {
        self.0 == [PASSPHRASE]
    }

    /// The public keys in their usual text form, or the single keyword `passphrase`.
    pub fn as_strings(&self) -> &[String] {
        &self.0
    }

    /// The keys in a form that users can compare by phone. An SSH key is shown as its fingerprint
    /// (as in `ssh-keygen -lf`), and a very long key is shown as its SHA-256 hash (as in
    /// `sha256sum`).
    pub fn fingerprints(&self) -> Vec<String> {
        let fingerprint = |text: &String| {
            let (_, key) = text.split_once(' ')?;
            let key = BASE64.decode(key.as_bytes()).ok()?;
            let hash = BASE64_NOPAD.encode(&sha256(&[key.as_slice()]));
            Some(format!("SHA256:{hash}"))
        };
        let describe = |text: &String| match fingerprint(text) {
            Some(fingerprint) => fingerprint,
            None if text.len() > MAX_SPOKEN_LENGTH => HEXLOWER.encode(&sha256(&[text.as_bytes()])),
            None => text.clone(),
        };
        self.0.iter().map(describe).collect()
    }

    /// Whether `self` and `other` have a key in common. Passphrases are assumed to be distinct.
    pub(crate) fn shares_key_with(&self, other: &Self) -> bool {
        // A modified plugin could disguise an SSH key with a comment, or an age key in uppercase.
        let comparable = |key: &String| without_comment(key).to_ascii_lowercase();
        let other_keys: Vec<_> = other.0.iter().map(comparable).collect();

        !self.is_passphrase()
            && self
                .0
                .iter()
                .any(|key| other_keys.contains(&comparable(key)))
    }
}

/// Accepts keys of any type that are safe to display. A kit is valid for 20 years, and must keep
/// working for the other holders if one holder's key type is no longer supported.
impl TryFrom<Vec<String>> for Recipients {
    type Error = RecipientError;

    fn try_from(strings: Vec<String>) -> Result<Self, RecipientError> {
        Self::parse_with(&strings, |key| {
            let is_printable = key.is_ascii() && is_one_line(key);
            is_printable.then(|| key.to_owned())
        })
    }
}

/// Drops the comment that follows an OpenSSH key.
pub fn without_comment(key: &str) -> String {
    let words: Vec<_> = key.split_whitespace().take(2).collect();
    words.join(" ")
}

/// Whether a word is the base64 of an SSH key, or contains an age key.
fn resembles_key(word: &str) -> bool {
    const MIN_KEY_LENGTH: usize = 60;
    word.len() >= MIN_KEY_LENGTH && (word.starts_with("AAAA") || word.contains("age1"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_shared_key_in_another_spelling() {
        let stored = |key: &str| Recipients::try_from(vec![key.to_owned()]).unwrap();

        for (key, other, is_shared) in [
            ("age1qqqq", "AGE1QQQQ", true),
            ("ssh-ed25519 AAAA", "ssh-ed25519 AAAA bob@work", true),
            ("ssh-ed25519 AAAA", "ssh-ed25519 AAAB", false),
            ("passphrase", "passphrase", false),
        ] {
            assert_eq!(
                stored(key).shares_key_with(&stored(other)),
                is_shared,
                "{other}"
            );
        }
    }
}

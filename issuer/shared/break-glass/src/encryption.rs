//! Recipients and identities for share files: age keys, OpenSSH keys, age plugins and passphrases.
//! The age crate parses all of them.

use std::io::Cursor;
use std::sync::Arc;
use std::{fmt, slice};

use age::armor::ArmoredReader;
use age::plugin::RecipientPluginV1;
use age::secrecy::SecretString;
use age::{Callbacks, IdentityFile, encrypted};
use data_encoding::{BASE64, BASE64_NOPAD, HEXLOWER};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::name::{Escaped, is_one_line};
use crate::words::sha256;

/// Prompts the user when a key needs a passphrase, a PIN or a touch. All strings passed to these
/// methods are safe to print on a terminal.
pub trait Prompter: Send + Sync {
    /// Shows a message, such as a request to touch a hardware key.
    fn show(&self, message: &str);
    /// Asks a question with one or two choices. Returns `None` if prompting is not possible.
    fn confirm(&self, question: &str, yes: &str, no: Option<&str>) -> Option<bool>;
    /// Prompts for a non-secret value. Returns `None` if prompting is not possible.
    fn prompt_text(&self, question: &str) -> Option<String>;
    /// Prompts for a passphrase or PIN. Returns `None` if prompting is not possible or the user
    /// cancels.
    fn prompt_secret(&self, question: &str) -> Option<Zeroizing<String>>;
}

/// The recipients of a share file: either a passphrase, or a list of public keys. Any one of the
/// matching private keys decrypts the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct Recipients(Vec<String>);

/// Invalid recipients. The messages never quote the input, which may be a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecipientError {
    /// Not a recipient type that age supports.
    #[error(
        "unsupported key for encrypting a share file; use an age public key (age1…), the \
         ssh-ed25519 or ssh-rsa line of a .pub file, an age plugin key such as age1yubikey1…, or \
         the word `passphrase` (SSH agents and SSH security keys can only sign, not decrypt)"
    )]
    Unknown,
    #[error("a share file can be encrypted to keys or with a passphrase, but not both")]
    PassphraseWithKeys,
    #[error("several keys are on one line; put each key on a line of its own, or repeat --holder")]
    SeveralKeys,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file} cannot be used to decrypt a share file: {reason}")]
pub struct IdentityError {
    file: Escaped,
    reason: Escaped,
}

/// The first line of the encrypted part of a share file.
pub(crate) const AGE_HEADER: &str = "-----BEGIN AGE ENCRYPTED FILE-----";

/// Maximum accepted scrypt work factor, as a power of two.
pub(crate) const MAX_WORK_FACTOR: u8 = 22;

/// The keyword that selects passphrase encryption.
const PASSPHRASE: &str = "passphrase";

/// Maximum length of a key that users compare in full. Longer keys, such as post-quantum keys, are
/// too long to read aloud.
const MAX_SPOKEN_LENGTH: usize = 100;

/// A parsed age recipient.
enum Key {
    X25519(age::x25519::Recipient),
    Tag(age::tag::Recipient),
    Ssh(age::ssh::Recipient),
    Plugin(age::plugin::Recipient),
}

impl Key {
    fn parse(text: &str) -> Result<Self, RecipientError> {
        // Drop the comment that follows an OpenSSH key, unless it contains another key.
        let words: Vec<_> = text.split_whitespace().collect();
        if words.iter().filter(|word| resembles_key(word)).count() > 1 {
            return Err(RecipientError::SeveralKeys);
        }
        let text = words[..words.len().min(2)].join(" ");

        // Try plugins last, because age parses any `age1name1…` as a plugin recipient.
        (text.parse().map(Self::X25519).ok())
            .or_else(|| text.parse().map(Self::Tag).ok())
            .or_else(|| text.parse().map(Self::Ssh).ok())
            .or_else(|| text.parse().map(Self::Plugin).ok())
            .ok_or(RecipientError::Unknown)
    }

    fn into_recipient(
        self,
        prompter: &Arc<dyn Prompter>,
    ) -> Result<Box<dyn age::Recipient>, age::EncryptError> {
        Ok(match self {
            Self::X25519(key) => Box::new(key),
            Self::Tag(key) => Box::new(key),
            Self::Ssh(key) => Box::new(key),
            Self::Plugin(key) => {
                let callbacks = PrompterCallbacks(Arc::clone(prompter));
                let plugin =
                    RecipientPluginV1::new(key.plugin(), slice::from_ref(&key), &[], callbacks);
                Box::new(plugin.map_err(age::EncryptError::PluginResolve)?)
            }
        })
    }
}

/// Whether a word is the base64 of an SSH key, or contains an age key.
fn resembles_key(word: &str) -> bool {
    const MIN_KEY_LENGTH: usize = 60;
    word.len() >= MIN_KEY_LENGTH && (word.starts_with("AAAA") || word.contains("age1"))
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::X25519(key) => key.fmt(f),
            Self::Tag(key) => key.fmt(f),
            Self::Ssh(key) => key.fmt(f),
            Self::Plugin(key) => key.fmt(f),
        }
    }
}

impl Recipients {
    /// Parses public keys, or the keyword `passphrase`.
    pub fn parse<T: AsRef<str>>(strings: &[T]) -> Result<Self, RecipientError> {
        match strings {
            [] => Err(RecipientError::Unknown),
            [only] if only.as_ref() == PASSPHRASE => Ok(Self(vec![PASSPHRASE.into()])),
            keys if keys.iter().any(|text| text.as_ref() == PASSPHRASE) => {
                Err(RecipientError::PassphraseWithKeys)
            }
            keys => {
                let keys = keys
                    .iter()
                    .map(|text| Ok(Key::parse(text.as_ref())?.to_string()));
                Ok(Self(keys.collect::<Result<_, _>>()?))
            }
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
        !self.is_passphrase() && self.0.iter().any(|key| other.0.contains(key))
    }

    /// Converts the keys to age recipients. Fails if a required age plugin is not installed.
    pub(crate) fn to_age(
        &self,
        prompter: &Arc<dyn Prompter>,
    ) -> Result<Vec<Box<dyn age::Recipient>>, age::EncryptError> {
        let keys = self.0.iter().filter_map(|text| Key::parse(text).ok());
        keys.map(|key| key.into_recipient(prompter)).collect()
    }
}

impl TryFrom<Vec<String>> for Recipients {
    type Error = RecipientError;

    fn try_from(strings: Vec<String>) -> Result<Self, RecipientError> {
        let is_printable = |text: &String| text.is_ascii() && is_one_line(text);
        match Self::parse(&strings) {
            // Accept unknown key types. A kit is valid for 20 years, and must keep working for the
            // other holders if one holder's key type is no longer supported.
            Err(RecipientError::Unknown)
                if !strings.is_empty() && strings.iter().all(is_printable) =>
            {
                Ok(Self(strings))
            }
            recipients => recipients,
        }
    }
}

/// Parses an age identity file, which may be passphrase-encrypted, or an OpenSSH private key.
/// `name` identifies the file in messages.
pub fn read_identities(
    name: &str,
    file: &[u8],
    prompter: &Arc<dyn Prompter>,
) -> Result<Vec<Box<dyn age::Identity>>, IdentityError> {
    let identity_error = |reason: &dyn fmt::Display| IdentityError {
        file: Escaped::new(name),
        reason: error_summary(reason),
    };
    let callbacks = PrompterCallbacks(Arc::clone(prompter));
    let reader = ArmoredReader::new(Cursor::new(file.to_vec()));
    if let Ok(Some(key)) = encrypted::Identity::from_buffer(
        reader,
        Some(name.into()),
        callbacks.clone(),
        Some(MAX_WORK_FACTOR),
    ) {
        return Ok(vec![Box::new(key)]);
    }
    if let Ok(key) = age::ssh::Identity::from_buffer(file, Some(name.into())) {
        if let age::ssh::Identity::Unsupported(reason) = &key {
            return Err(identity_error(&fmt::from_fn(|f| {
                reason.display(f, Some(name))
            })));
        }
        return Ok(vec![Box::new(key.with_callbacks(callbacks))]);
    }
    let file = IdentityFile::from_buffer(file).map_err(|error| identity_error(&error))?;
    let keys = file.with_callbacks(callbacks).into_identities();
    let keys = keys.map_err(|error| identity_error(&error))?;
    match keys.is_empty() {
        true => Err(identity_error(&"it contains no key")),
        false => Ok(keys.into_iter().map(|key| key as _).collect()),
    }
}

/// Adapts a [`Prompter`] to age's callbacks. Messages from age plugins are escaped, because they
/// come from another program.
#[derive(Clone)]
struct PrompterCallbacks(Arc<dyn Prompter>);

fn escaped(text: &str) -> String {
    Escaped::new(&without_isolates(text)).to_string()
}

impl Callbacks for PrompterCallbacks {
    fn display_message(&self, message: &str) {
        self.0.show(&escaped(message));
    }

    fn confirm(&self, message: &str, yes: &str, no: Option<&str>) -> Option<bool> {
        let no = no.map(escaped);
        self.0
            .confirm(&escaped(message), &escaped(yes), no.as_deref())
    }

    fn request_public_string(&self, description: &str) -> Option<String> {
        self.0.prompt_text(&escaped(description))
    }

    fn request_passphrase(&self, description: &str) -> Option<SecretString> {
        let mut secret = self.0.prompt_secret(&escaped(description))?;
        Some(SecretString::from(std::mem::take(&mut *secret)))
    }
}

/// Removes the Unicode directional isolates that age puts around names. They would otherwise be
/// displayed as escape sequences.
fn without_isolates(text: &str) -> String {
    text.replace(['\u{2068}', '\u{2069}'], "")
}

/// The first line of an age error. The remaining lines are hints for age's own CLI.
pub(crate) fn error_summary(error: &dyn fmt::Display) -> Escaped {
    let text = without_isolates(&error.to_string());
    Escaped::new(text.lines().next().unwrap_or_default())
}

//! Recipients and identities for share files: age keys, OpenSSH keys, age plugins and passphrases.
//! The age crate parses all of them.

#![expect(
    deprecated,
    reason = "age deprecates X25519 and SSH keys, which holders still have"
)]

use std::io::Cursor;
use std::sync::Arc;
use std::{fmt, slice};

use age::armor::ArmoredReader;
use age::plugin::RecipientPluginV1;
use age::secrecy::SecretString;
use age::{Callbacks, IdentityFile, encrypted};
use gatepass_break_glass::name::Escaped;
use gatepass_break_glass::recipients::{RecipientError, Recipients, without_comment};
use zeroize::Zeroizing;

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

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{file} cannot be used to decrypt a share file: {reason}")]
pub struct IdentityError {
    file: Escaped,
    reason: Escaped,
}

/// Maximum accepted scrypt work factor, as a power of two.
pub(crate) const MAX_WORK_FACTOR: u8 = 22;

/// The stanzas that age writes for `age1tag1…` and `age1tagpq1…` keys. Only an age plugin can
/// decrypt them, and older plugins ignore these versions.
pub(crate) const TAG_STANZA: &str = "p256tagv2";
pub(crate) const POST_QUANTUM_TAG_STANZA: &str = "mlkem768p256tagv2";

/// A parsed age recipient.
enum Key {
    X25519(age::x25519::Recipient),
    Tag(age::tag::Recipient),
    PostQuantum(Box<age::pq::Recipient>),
    TaggedPostQuantum(Box<age::tagpq::Recipient>),
    Ssh(age::ssh::Recipient),
    Plugin(age::plugin::Recipient),
}

impl Key {
    fn parse(text: &str) -> Option<Self> {
        let text = without_comment(text);
        // Bech32 allows either case, but age reads its own public keys only in lowercase.
        let native = text.to_ascii_lowercase();

        // Try plugins last, because age parses any `age1name1…` as a plugin recipient.
        (native.parse().map(Self::X25519).ok())
            .or_else(|| native.parse().map(Self::Tag).ok())
            .or_else(|| native.parse().map(Box::new).map(Self::PostQuantum).ok())
            .or_else(|| {
                native
                    .parse()
                    .map(Box::new)
                    .map(Self::TaggedPostQuantum)
                    .ok()
            })
            .or_else(|| text.parse().map(Self::Ssh).ok())
            .or_else(|| text.parse().map(Self::Plugin).ok())
    }

    fn is_post_quantum(&self) -> bool {
        matches!(self, Self::PostQuantum(_) | Self::TaggedPostQuantum(_))
    }

    fn into_recipient(
        self,
        prompter: &Arc<dyn Prompter>,
    ) -> Result<Box<dyn age::Recipient>, age::EncryptError> {
        Ok(match self {
            Self::X25519(key) => Box::new(key),
            Self::Tag(key) => Box::new(key),
            Self::PostQuantum(key) => key,
            Self::TaggedPostQuantum(key) => key,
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

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::X25519(key) => key.fmt(f),
            Self::Tag(key) => key.fmt(f),
            Self::PostQuantum(key) => key.fmt(f),
            Self::TaggedPostQuantum(key) => key.fmt(f),
            Self::Ssh(key) => key.fmt(f),
            Self::Plugin(key) => key.fmt(f),
        }
    }
}

/// Parses public keys, or the keyword `passphrase`, for a new kit. Rejects keys that age cannot
/// encrypt to, and converts the others to their canonical form.
pub fn parse_recipients<T: AsRef<str>>(strings: &[T]) -> Result<Recipients, RecipientError> {
    Recipients::parse_with(strings, |text| Key::parse(text).map(|key| key.to_string()))
}

/// The stanza that the holder's age plugin must support, if the holder has a tagged key.
pub fn required_plugin_stanza(recipients: &Recipients) -> Option<&'static str> {
    let mut keys = recipients.as_strings().iter();
    keys.find_map(|text| match Key::parse(text)? {
        Key::Tag(_) => Some(TAG_STANZA),
        Key::TaggedPostQuantum(_) => Some(POST_QUANTUM_TAG_STANZA),
        Key::X25519(_) | Key::PostQuantum(_) | Key::Ssh(_) | Key::Plugin(_) => None,
    })
}

/// Rejects a post-quantum key beside a key that age would refuse in the same file. Only an age
/// plugin knows the kind of its keys, so this encrypts a header as a trial.
pub fn check_key_mix(
    recipients: &Recipients,
    prompter: &Arc<dyn Prompter>,
) -> Result<(), RecipientError> {
    let mut keys = recipients
        .as_strings()
        .iter()
        .filter_map(|text| Key::parse(text));
    if !keys.any(|key| key.is_post_quantum()) {
        return Ok(());
    }

    let trial = age_recipients(recipients, prompter)
        .and_then(|keys| age::Encryptor::with_recipients(keys.iter().map(AsRef::as_ref)));
    match trial {
        Err(age::EncryptError::IncompatibleRecipients { .. }) => Err(RecipientError::Mixed),
        // Any other failure is reported when the share is encrypted.
        _ => Ok(()),
    }
}

/// Converts the keys to age recipients. Fails if a required age plugin is not installed.
pub(crate) fn age_recipients(
    recipients: &Recipients,
    prompter: &Arc<dyn Prompter>,
) -> Result<Vec<Box<dyn age::Recipient>>, age::EncryptError> {
    let keys = recipients
        .as_strings()
        .iter()
        .filter_map(|text| Key::parse(text));
    keys.map(|key| key.into_recipient(prompter)).collect()
}

const SSH_KEY_HEADERS: [&[u8]; 2] = [
    b"-----BEGIN RSA PRIVATE KEY-----",
    b"-----BEGIN OPENSSH PRIVATE KEY-----",
];

/// The age library encrypts to such a key, but reports its private key as it does a damaged one.
pub(crate) const UNBALANCED_RSA_KEY: &str = "an RSA key with primes of unequal size, as from \
    python-rsa. For such a key, replace the share file's AGE ENCRYPTED FILE section with the \
    output of `age -d -i KEY SECTION | age -a -r NEW-PUBLIC-KEY`, and use the new key";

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

    let is_ssh_key = SSH_KEY_HEADERS
        .iter()
        .any(|header| file.starts_with(header));
    if is_ssh_key {
        let reason = format!("it is damaged, or it is {UNBALANCED_RSA_KEY}");
        return Err(identity_error(&reason));
    }

    // age reads private keys only in uppercase, but one may have been typed from a paper copy.
    let uppercase = Zeroizing::new(file.to_ascii_uppercase());
    let file =
        IdentityFile::from_buffer(uppercase.as_slice()).map_err(|error| identity_error(&error))?;
    let keys = file.with_callbacks(callbacks).into_identities();
    let keys = keys.map_err(|error| identity_error(&error))?;
    if keys.is_empty() {
        Err(identity_error(&"it contains no key"))
    } else {
        Ok(keys.into_iter().map(|key| key as _).collect())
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

//! A share's file, which contains the kit and the share, encrypted so that only the holder can read
//! it.

use std::io::{Read as _, Write as _};
use std::mem;
use std::sync::Arc;

use age::armor::{ArmoredWriter, Format};
use age::secrecy::SecretString;
use age::{DecryptError, Decryptor, EncryptError, Encryptor, scrypt};
use data_encoding::{BASE64, HEXLOWER};
use gatepass_break_glass::armor::normalize;
use gatepass_break_glass::kit::{AGE_HEADER, Hash, Kit, KitError};
use gatepass_break_glass::name::{Escaped, Name};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::encryption::{
    MAX_WORK_FACTOR, POST_QUANTUM_TAG_STANZA, Prompter, TAG_STANZA, UNBALANCED_RSA_KEY,
    age_recipients, error_summary,
};
use crate::scheme;
use crate::share::{Secret, Share};

#[derive(Debug, thiserror::Error)]
pub enum ShareError {
    #[error(transparent)]
    Kit(#[from] KitError),
    /// The file has no encrypted part.
    #[error("not a share file: expected a kit and a section that starts with {AGE_HEADER}")]
    NotAShare,
    #[error("the encrypted part of the share file is incomplete or corrupted; use another copy")]
    Damaged,
    /// The file is encrypted to another key.
    #[error(
        "none of the given keys can decrypt this share file; to list each holder's public keys, \
         run: kubectl gatepass break-glass verify FILE"
    )]
    WrongKey,
    /// The file is encrypted to a tagged key, and has this stanza for it.
    #[error(
        "none of the given keys can decrypt this share file. If the key is right, update its age \
         plugin to a version that supports {0}. To list each holder's public keys, run: kubectl \
         gatepass break-glass verify FILE"
    )]
    WrongKeyOrOldPlugin(&'static str),
    /// The passphrase of the holder's private key or of the share file is wrong.
    #[error("incorrect passphrase")]
    WrongPassphrase,
    /// The file is encrypted to an RSA key, and the holder's private key did not open.
    #[error("incorrect passphrase, or the key is {UNBALANCED_RSA_KEY}")]
    WrongPassphraseOrUnbalancedKey,
    #[error("a passphrase is required, but none was entered")]
    NoPassphrase,
    /// The new passphrase is too short, or its confirmation differs.
    #[error(
        "the new passphrase must have at least {MIN_PASSPHRASE_LENGTH} characters, and both \
         entries must match"
    )]
    BadPassphrase,
    #[error(
        "the share file was modified: its key share does not match the kit in the same file; use \
         another copy"
    )]
    KitMismatch,
    #[error("{0}")]
    Age(Escaped),
}

/// The plaintext of a share file's encrypted part.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Plaintext {
    kit: Hash,
    holder: Name,
    /// The secret, in hexadecimal.
    key: Zeroizing<String>,
}

const MAX_PLAINTEXT_SIZE: usize = 4096;

/// The scrypt work factor (2^18 takes about a second). By default, age calibrates the factor to the
/// machine that encrypts, and a slower or busier machine may then refuse to decrypt the file as too
/// expensive.
const WORK_FACTOR: u8 = if cfg!(test) { 10 } else { 18 };

/// Minimum passphrase length. An attacker with a copy of the file can guess offline for years.
const MIN_PASSPHRASE_LENGTH: usize = 12;

const INTRODUCTION: &str = "The break-glass share of";
const AGE_LABEL: &str = "AGE ENCRYPTED FILE";

/// The size of an encrypted [`Plaintext`] with its authentication tag, less the name and the key.
const PAYLOAD_OVERHEAD: usize = 111;

/// A share file that was checked as far as is possible without the holder's key.
pub struct ShareFile {
    pub kit: Kit,
    ciphertext: Vec<u8>,
}

impl ShareFile {
    /// Like a kit, the encrypted part may be quoted, indented, rewrapped or surrounded by notes.
    pub fn parse(text: &str) -> Result<Self, ShareError> {
        let kit = Kit::parse(text)?;

        let text: String = text.chars().filter_map(normalize).collect();
        let (_, body) = text
            .split_once(&format!("-BEGIN {AGE_LABEL}-"))
            .ok_or(ShareError::NotAShare)?;
        let (body, _) = body
            .split_once(&format!("-END {AGE_LABEL}"))
            .ok_or(ShareError::Damaged)?;
        let base64 = body.replace([' ', '>', '-'], "");
        let ciphertext = BASE64
            .decode(base64.as_bytes())
            .map_err(|_| ShareError::Damaged)?;

        // After age has read its header, the payload remains. A lost line shows only in its size.
        let mut payload = ciphertext.as_slice();
        Decryptor::new_buffered(&mut payload).map_err(|_| ShareError::Damaged)?;
        let key_len = HEXLOWER.encode_len(scheme::of(kit.algorithm()).secret_len());
        let fits = |name: &Name| payload.len() == PAYLOAD_OVERHEAD + key_len + name.as_str().len();
        if !kit.holders().any(|(_, name)| fits(name)) {
            return Err(ShareError::Damaged);
        }
        Ok(Self { kit, ciphertext })
    }

    /// Whether age's header has a recipient of this type, such as `ssh-ed25519`.
    pub fn has_recipient_type(&self, key_type: &str) -> bool {
        String::from_utf8_lossy(&self.ciphertext).contains(&format!("\n-> {key_type} "))
    }

    fn tag_stanza(&self) -> Option<&'static str> {
        [TAG_STANZA, POST_QUANTUM_TAG_STANZA]
            .into_iter()
            .find(|stanza| self.has_recipient_type(stanza))
    }

    /// Whether the text is a share file or a part of one, rather than a kit's own file.
    pub fn resembles(text: &str) -> bool {
        text.contains(INTRODUCTION) || text.contains(AGE_LABEL)
    }
}

impl Share {
    /// Returns the contents of the share file. `prompter` asks for a new passphrase, or for any
    /// input that an age plugin needs.
    pub fn encrypt(&self, prompter: &Arc<dyn Prompter>) -> Result<String, ShareError> {
        let mut holders = self.kit().payload().holders.iter();
        let holder = holders.find(|holder| holder.name == *self.holder());
        let holder_keys = &holder.ok_or(ShareError::KitMismatch)?.lock;
        let recipients = if holder_keys.is_passphrase() {
            let passphrase = prompt_new_passphrase(prompter.as_ref(), self.holder())?;
            let mut recipient = scrypt::Recipient::new(passphrase);
            recipient.set_work_factor(WORK_FACTOR);
            vec![Box::new(recipient) as Box<dyn age::Recipient>]
        } else {
            age_recipients(holder_keys, prompter).map_err(encrypt_error)?
        };

        let encryptor = Encryptor::with_recipients(recipients.iter().map(AsRef::as_ref))
            .map_err(encrypt_error)?;
        let write = || {
            let armor = ArmoredWriter::wrap_output(Vec::new(), Format::AsciiArmor)?;
            let mut file = encryptor.wrap_output(armor)?;
            file.write_all(&self.plaintext())?;
            file.finish()?.finish()
        };

        let ciphertext = write().map_err(|error| encrypt_error(error.into()))?;
        let ciphertext = String::from_utf8(ciphertext).expect("armor is ASCII");
        Ok(format!(
            "{INTRODUCTION} {}. Only this holder can decrypt it. Keep this file and its key\n\
             where you can reach them during an identity provider outage. To approve a request, \
             run:\nkubectl gatepass break-glass approve --share THIS-FILE\n\n\
             {}\n{ciphertext}",
            self.holder(),
            self.kit().armored()
        ))
    }

    /// Decrypts a share file with one of `keys`, or asks `prompter` for the passphrase if the file
    /// uses one.
    pub fn decrypt(
        file: &str,
        keys: &[Box<dyn age::Identity>],
        prompter: &dyn Prompter,
    ) -> Result<Self, ShareError> {
        let file = ShareFile::parse(file)?;

        let decryptor =
            Decryptor::new_buffered(file.ciphertext.as_slice()).map_err(decrypt_error)?;
        let reader = if decryptor.is_scrypt() {
            let mut passphrase = prompter
                .prompt_secret("passphrase for the share file")
                .ok_or(ShareError::NoPassphrase)?;
            let mut key = scrypt::Identity::new(SecretString::from(mem::take(&mut *passphrase)));
            key.set_max_work_factor(MAX_WORK_FACTOR);
            let reader = decryptor.decrypt([&key as &dyn age::Identity].into_iter());
            reader.map_err(|error| match error {
                DecryptError::DecryptionFailed => ShareError::WrongPassphrase,
                other => decrypt_error(other),
            })
        } else {
            decryptor
                .decrypt(keys.iter().map(AsRef::as_ref))
                .map_err(|error| match (error, file.tag_stanza()) {
                    (DecryptError::NoMatchingKeys, Some(stanza)) => {
                        ShareError::WrongKeyOrOldPlugin(stanza)
                    }
                    (DecryptError::KeyDecryptionFailed, _)
                        if file.has_recipient_type("ssh-rsa") =>
                    {
                        ShareError::WrongPassphraseOrUnbalancedKey
                    }
                    (other, _) => decrypt_error(other),
                })
        };
        let mut plaintext = Zeroizing::new(Vec::with_capacity(MAX_PLAINTEXT_SIZE));
        reader?
            .take(MAX_PLAINTEXT_SIZE as u64)
            .read_to_end(&mut plaintext)
            .map_err(|error| decrypt_error(error.into()))?;
        // Discard the parser's error, which could quote the secret.
        let plaintext: Plaintext =
            serde_json::from_slice(&plaintext).map_err(|_| ShareError::KitMismatch)?;
        let secret = HEXLOWER
            .decode(plaintext.key.as_bytes())
            .map_err(|_| ShareError::KitMismatch)?;

        let scheme = scheme::of(file.kit.algorithm());
        let share = Self::new(file.kit, plaintext.holder, Secret::new(secret));
        if plaintext.kit == share.kit().hash() && scheme.matches_kit(&share) {
            Ok(share)
        } else {
            Err(ShareError::KitMismatch)
        }
    }

    fn plaintext(&self) -> Zeroizing<Vec<u8>> {
        let plaintext = Plaintext {
            kit: self.kit().hash(),
            holder: self.holder().clone(),
            key: Zeroizing::new(HEXLOWER.encode(self.secret())),
        };
        // Allocate once, because a growing vector leaves copies of the secret in memory.
        let mut json = Zeroizing::new(Vec::with_capacity(MAX_PLAINTEXT_SIZE));
        serde_json::to_writer(&mut *json, &plaintext).expect("a share serializes to JSON");
        json
    }
}

fn prompt_new_passphrase(
    prompter: &dyn Prompter,
    holder: &Name,
) -> Result<SecretString, ShareError> {
    let question = format!(
        "new passphrase for the share file of {holder} (at least {MIN_PASSPHRASE_LENGTH} \
         characters)"
    );
    let mut passphrase = prompter
        .prompt_secret(&question)
        .ok_or(ShareError::NoPassphrase)?;
    let confirmation = prompter
        .prompt_secret("confirm the passphrase")
        .ok_or(ShareError::NoPassphrase)?;
    if passphrase.chars().count() >= MIN_PASSPHRASE_LENGTH && *passphrase == *confirmation {
        Ok(SecretString::from(mem::take(&mut *passphrase)))
    } else {
        Err(ShareError::BadPassphrase)
    }
}

fn decrypt_error(error: DecryptError) -> ShareError {
    match error {
        DecryptError::NoMatchingKeys => ShareError::WrongKey,
        DecryptError::KeyDecryptionFailed => ShareError::WrongPassphrase,
        other => ShareError::Age(error_summary(&other)),
    }
}

fn encrypt_error(error: EncryptError) -> ShareError {
    ShareError::Age(error_summary(&error))
}

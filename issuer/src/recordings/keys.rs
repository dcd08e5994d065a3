//! Encrypts and decrypts segments with age. The gateway has only public keys, so it cannot read the recordings that it writes.

use std::io::{self, Read as _, Write as _};
use std::path::Path;

use age::{DecryptError, Decryptor, Encryptor, IdentityFile, ssh, x25519};
use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use zeroize::Zeroizing;

/// A public key that recordings are encrypted to.
#[derive(Debug)]
pub(crate) enum Recipient {
    Age(x25519::Recipient),
    Ssh(ssh::Recipient),
}

impl Recipient {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let age = text.parse().map(Self::Age).ok();
        age.or_else(|| text.parse().map(Self::Ssh).ok())
    }
}

/// Encrypts a segment so that each of the recipients can decrypt it. The result reuses the memory of `buffer`.
pub(crate) fn encrypt(
    recipients: &[Recipient],
    plaintext: &[u8],
    mut buffer: Vec<u8>,
) -> io::Result<Vec<u8>> {
    let recipients = recipients.iter().map(|recipient| match recipient {
        Recipient::Age(key) => key as &dyn age::Recipient,
        Recipient::Ssh(key) => key,
    });
    let encryptor = Encryptor::with_recipients(recipients).map_err(io::Error::other)?;
    // Leave room for age's header and authentication tags, so that the buffer is not reallocated while it is written.
    buffer.clear();
    buffer.reserve(plaintext.len() + 4096);
    let mut writer = encryptor.wrap_output(buffer)?;
    writer.write_all(plaintext)?;
    writer.finish()
}

/// The hash of an encrypted segment, as in the audit log and as `sha256sum` prints it.
pub(crate) fn hash(ciphertext: &[u8]) -> String {
    HEXLOWER.encode(digest(&SHA256, ciphertext).as_ref())
}

/// An auditor's private keys.
#[derive(Default)]
pub(crate) struct Identities(Vec<Box<dyn age::Identity>>);

impl Identities {
    /// Adds the keys from an age identity file or an SSH private key file. Errors never include the file's contents.
    pub(crate) fn add_file(&mut self, path: &Path) -> io::Result<()> {
        let contents = Zeroizing::new(std::fs::read(path)?);
        if let Ok(key @ ssh::Identity::Unencrypted(_)) = ssh::Identity::from_buffer(&contents[..], None) {
            self.0.push(Box::new(key));
            return Ok(());
        }
        let keys = IdentityFile::from_buffer(&contents[..]).ok();
        let keys = keys.and_then(|file| file.into_identities().ok());
        let keys = keys.filter(|keys| !keys.is_empty()).ok_or_else(|| {
            io::Error::other(
                "expected a file from age-keygen or an SSH private key, without a passphrase; for an encrypted file, use \
                 --identity <(age --decrypt FILE)",
            )
        })?;
        self.0.extend(keys.into_iter().map(|key| key as _));
        Ok(())
    }

    pub(crate) fn decrypt(&self, ciphertext: &[u8]) -> Result<Vec<u8>, DecryptError> {
        let mut reader = Decryptor::new_buffered(ciphertext)?.decrypt(self.0.iter().map(Box::as_ref))?;
        let mut plaintext = Vec::new();
        reader.read_to_end(&mut plaintext)?;
        Ok(plaintext)
    }
}

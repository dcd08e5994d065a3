//! Encrypts and decrypts segments with age. The gateway has only public keys, so it cannot read the
//! recordings that it writes.

use std::io::{self, Read as _, Write as _};
use std::path::Path;

use age::{DecryptError, Decryptor, Encryptor, IdentityFile, ssh, x25519};
use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use gatepass_text::Reader;

/// A public key that recordings are encrypted to.
#[derive(Debug)]
pub enum Recipient {
    Age(x25519::Recipient),
    Ssh(ssh::Recipient),
}

impl Recipient {
    /// Parses entries with one key on each line, such as pasted `.pub` files.
    pub fn parse_all(entries: &[String]) -> Option<Vec<Self>> {
        let mut recipients = Vec::new();
        for entry in entries {
            let text = Reader::SMALL.decode(entry.as_bytes()).ok()?;
            let lines = text.lines().map(str::trim);
            let mut keys = lines
                .filter(|line| !line.is_empty() && !line.starts_with('#'))
                .peekable();
            // An entry without a key may be an auditor whom a template has left out.
            keys.peek()?;
            for key in keys {
                recipients.push(Self::parse(key)?);
            }
        }
        Some(recipients)
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        // An SSH key's comment would swallow a second key. The data of every SSH key starts so.
        let is_key =
            |word: &&str| word.starts_with("AAAA") || word.parse::<x25519::Recipient>().is_ok();
        if text.split([' ', '\t', ',', ';']).filter(is_key).count() > 1 {
            return None;
        }

        let age = text.parse().map(Self::Age).ok();
        age.or_else(|| text.parse().map(Self::Ssh).ok())
    }
}

/// Encrypts a segment so that each of the recipients can decrypt it. The result reuses the memory
/// of `buffer`.
pub fn encrypt(
    recipients: &[Recipient],
    plaintext: &[u8],
    mut buffer: Vec<u8>,
) -> io::Result<Vec<u8>> {
    let recipients = recipients.iter().map(|recipient| match recipient {
        Recipient::Age(key) => key as &dyn age::Recipient,
        Recipient::Ssh(key) => key,
    });
    let encryptor = Encryptor::with_recipients(recipients).map_err(io::Error::other)?;
    // Leave room for age's header and authentication tags, so that the buffer is not reallocated
    // while it is written.
    buffer.clear();
    buffer.reserve(plaintext.len() + 4096);
    let mut writer = encryptor.wrap_output(buffer)?;
    writer.write_all(plaintext)?;
    writer.finish()
}

/// The hash of an encrypted segment, as in the audit log and as `sha256sum` prints it.
pub fn hash(ciphertext: &[u8]) -> String {
    HEXLOWER.encode(digest(&SHA256, ciphertext).as_ref())
}

/// An auditor's private keys.
#[derive(Default)]
pub struct Identities(Vec<Box<dyn age::Identity>>);

impl Identities {
    /// Adds the keys from an age identity file or an SSH private key file. Errors never include the
    /// file's contents.
    pub fn add_file(&mut self, path: &Path) -> io::Result<()> {
        let contents = Reader::SMALL.lossy().read(path)?;
        if let Ok(key @ ssh::Identity::Unencrypted(_)) =
            ssh::Identity::from_buffer(contents.as_bytes(), None)
        {
            self.0.push(Box::new(key));
            return Ok(());
        }

        let keys = IdentityFile::from_buffer(contents.as_bytes()).ok();
        let keys = keys.and_then(|file| file.into_identities().ok());
        let keys = keys.filter(|keys| !keys.is_empty()).ok_or_else(|| {
            io::Error::other(
                "expected a file from age-keygen or an SSH private key, without a passphrase; for \
                 an encrypted file, use --identity <(age --decrypt FILE)",
            )
        })?;

        self.0.extend(keys.into_iter().map(|key| key as _));
        Ok(())
    }

    pub fn decrypt(&self, ciphertext: &[u8]) -> Result<Vec<u8>, DecryptError> {
        let mut reader =
            Decryptor::new_buffered(ciphertext)?.decrypt(self.0.iter().map(Box::as_ref))?;
        let mut plaintext = Vec::new();
        reader.read_to_end(&mut plaintext)?;
        Ok(plaintext)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SSH_KEY: &str =
        "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOvI/uDQjvPZsRdEi4iUK8kkYS9YVAviX70OxPuE7BAw auditor";

    #[test]
    fn second_key_in_an_entry_is_never_dropped() {
        let count = |entry: String| Recipient::parse_all(&[entry]).map(|keys| keys.len());
        for second in [
            SSH_KEY,
            &x25519::Identity::generate().to_public().to_string(),
        ] {
            assert_eq!(
                count(format!("{SSH_KEY}\r\n# spare\n\n{second}\n")),
                Some(2)
            );
            assert_eq!(count(format!("{SSH_KEY} {second}")), None);
            assert_eq!(count(format!("{SSH_KEY},{second}")), None);
        }
        assert_eq!(count(String::new()), None);
    }
}

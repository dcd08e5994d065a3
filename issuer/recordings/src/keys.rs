//! Encrypts and decrypts segments with age. The gateway has only public keys, so it cannot read the
//! recordings that it writes.

#![expect(
    deprecated,
    reason = "age deprecates X25519 and SSH keys, which auditors still have"
)]

use std::io::{self, Read as _, Write as _};
use std::path::Path;

use age::{DecryptError, Decryptor, Encryptor, IdentityFile, pq, ssh, tagpq, x25519};
use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use gatepass_text::Reader;

/// Room for one recipient in age's header. A post-quantum key needs the most, about 1,600 bytes.
const STANZA_CAPACITY: usize = 2048;

const SSH_KEY_HEADERS: [&str; 2] = [
    "-----BEGIN RSA PRIVATE KEY-----",
    "-----BEGIN OPENSSH PRIVATE KEY-----",
];
/// The age library reports both causes in the same way.
const UNREADABLE_SSH_KEY: &str = "the key is damaged, or it is an RSA key with primes of unequal \
    size, as from python-rsa. For such a key, run `age --decrypt --identity KEY` on each segment: \
    see docs/reference/recordings.md#format";

/// A public key that recordings are encrypted to.
#[derive(Debug)]
pub enum Recipient {
    Age(x25519::Recipient),
    Ssh(ssh::Recipient),
    PostQuantum(Box<pq::Recipient>),
    /// A post-quantum key whose private key is in hardware.
    TaggedPostQuantum(Box<tagpq::Recipient>),
}

impl PartialEq for Recipient {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Age(a), Self::Age(b)) => a == b,
            (Self::Ssh(a), Self::Ssh(b)) => ssh_key_data(a) == ssh_key_data(b),
            (Self::PostQuantum(a), Self::PostQuantum(b)) => a == b,
            (Self::TaggedPostQuantum(a), Self::TaggedPostQuantum(b)) => a == b,
            _ => false,
        }
    }
}

/// The encoded public key, without its comment. age cannot compare SSH recipients.
fn ssh_key_data(recipient: &ssh::Recipient) -> &[u8] {
    match recipient {
        ssh::Recipient::SshRsa(data, _) | ssh::Recipient::SshEd25519(data, _) => data,
    }
}

/// The messages must not quote an entry, which may be a private key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecipientError {
    #[error(
        "must list one or more public keys: `age1…` as printed by age-keygen, `ssh-ed25519 …` or \
         `ssh-rsa …`, each on its own line"
    )]
    Invalid,
    #[error(
        "post-quantum keys (`age1pq1…`, `age1tagpq1…`) cannot be mixed with other keys, which \
         would undo their protection; have every auditor create a key with `age-keygen -pq`, or \
         list only X25519 and SSH keys"
    )]
    Mixed,
}

impl Recipient {
    /// Parses entries with one key on each line, such as pasted `.pub` files.
    pub fn parse_all(entries: &[String]) -> Result<Vec<Self>, RecipientError> {
        let keys = Self::parse_lines(entries).filter(|keys| !keys.is_empty());
        let keys = keys.ok_or(RecipientError::Invalid)?;

        // age would refuse the mix only when a shell is recorded.
        if keys.iter().any(Self::is_post_quantum) && !keys.iter().all(Self::is_post_quantum) {
            return Err(RecipientError::Mixed);
        }
        Ok(keys)
    }

    fn parse_lines(entries: &[String]) -> Option<Vec<Self>> {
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
        let is_key = |word: &&str| word.starts_with("AAAA") || Self::parse_age(word).is_some();
        if text.split([' ', '\t', ',', ';']).filter(is_key).count() > 1 {
            return None;
        }

        Self::parse_age(text).or_else(|| text.parse().map(Self::Ssh).ok())
    }

    fn parse_age(text: &str) -> Option<Self> {
        // Bech32 allows either case, but age reads public keys only in lowercase.
        let text = text.to_ascii_lowercase();

        (text.parse().map(Self::Age).ok())
            .or_else(|| text.parse().map(Box::new).map(Self::PostQuantum).ok())
            .or_else(|| text.parse().map(Box::new).map(Self::TaggedPostQuantum).ok())
    }

    fn is_post_quantum(&self) -> bool {
        matches!(self, Self::PostQuantum(_) | Self::TaggedPostQuantum(_))
    }
}

/// Encrypts a segment so that each of the recipients can decrypt it. The result reuses the memory
/// of `buffer`.
pub fn encrypt(
    recipients: &[Recipient],
    plaintext: &[u8],
    mut buffer: Vec<u8>,
) -> io::Result<Vec<u8>> {
    let keys = recipients.iter().map(|recipient| match recipient {
        Recipient::Age(key) => key as &dyn age::Recipient,
        Recipient::Ssh(key) => key,
        Recipient::PostQuantum(key) => key.as_ref(),
        Recipient::TaggedPostQuantum(key) => key.as_ref(),
    });
    let encryptor = Encryptor::with_recipients(keys).map_err(io::Error::other)?;
    // Leave room for age's header and authentication tags, so that the buffer is not reallocated
    // while it is written.
    buffer.clear();
    buffer.reserve(plaintext.len() + 4096 + recipients.len() * STANZA_CAPACITY);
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
        let mut contents = Reader::SMALL.lossy().read(path)?;
        let is_ssh_key = SSH_KEY_HEADERS
            .iter()
            .any(|header| contents.starts_with(header));
        match ssh::Identity::from_buffer(contents.as_bytes(), None) {
            Ok(key @ ssh::Identity::Unencrypted(_)) => {
                self.0.push(Box::new(key));
                return Ok(());
            }
            Err(_) if is_ssh_key => return Err(io::Error::other(UNREADABLE_SSH_KEY)),
            _ => {}
        }

        // age reads private keys only in uppercase.
        contents.make_ascii_uppercase();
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
    use age::secrecy::ExposeSecret as _;

    use super::*;

    const TAGGED_KEY: &str = include_str!("../../../tests/fakes/keys/tagpq.pub");
    const SSH_KEY: &str =
        "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOvI/uDQjvPZsRdEi4iUK8kkYS9YVAviX70OxPuE7BAw auditor";

    #[test]
    fn second_key_in_an_entry_is_never_dropped() {
        let count = |entry: String| Recipient::parse_all(&[entry]).ok().map(|keys| keys.len());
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

    fn post_quantum_keys() -> [String; 2] {
        [
            pq::Identity::generate().to_public().to_string(),
            TAGGED_KEY.to_owned(),
        ]
    }

    fn assert_round_trip(public_keys: &[String], private_key: &str) {
        let recipients = Recipient::parse_all(public_keys).unwrap();
        let ciphertext = encrypt(&recipients, b"segment", Vec::new()).unwrap();

        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(private_key.as_bytes()).unwrap();
        let mut identities = Identities::default();
        identities.add_file(file.path()).unwrap();

        assert_eq!(identities.decrypt(&ciphertext).unwrap(), b"segment");
    }

    #[test]
    fn encrypts_to_post_quantum_keys() {
        let key = pq::Identity::generate();
        assert_round_trip(
            &[TAGGED_KEY.to_owned(), key.to_public().to_string()],
            key.to_string().expose_secret(),
        );
    }

    #[test]
    fn reads_age_keys_in_either_case() {
        let key = x25519::Identity::generate();
        assert_round_trip(
            &[key.to_public().to_string().to_uppercase()],
            &key.to_string().expose_secret().to_lowercase(),
        );
    }

    #[test]
    fn error_for_an_unbalanced_rsa_key_names_the_procedure() {
        let key = include_str!("../../../tests/fakes/keys/unbalanced-rsa.key");
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, key).unwrap();

        let error = Identities::default().add_file(file.path()).unwrap_err();

        let error = error.to_string();
        assert!(error.contains("primes of unequal size"), "{error}");
        assert!(error.contains("age --decrypt --identity KEY"), "{error}");
    }

    #[test]
    fn rejects_mix_of_post_quantum_and_classical_keys() {
        let x25519_key = x25519::Identity::generate().to_public().to_string();
        for post_quantum in post_quantum_keys() {
            for classical in [SSH_KEY, &x25519_key] {
                let two_entries = [post_quantum.clone(), classical.to_owned()];
                let one_entry = [format!("{classical}\n{post_quantum}")];
                for entries in [&two_entries[..], &one_entry] {
                    let error = Recipient::parse_all(entries).err();
                    assert_eq!(error, Some(RecipientError::Mixed));
                }
            }
        }
    }

    #[test]
    fn post_quantum_key_is_not_taken_for_an_ssh_comment() {
        for key in post_quantum_keys() {
            let error = Recipient::parse_all(&[format!("{SSH_KEY} {key}")]).err();
            assert_eq!(error, Some(RecipientError::Invalid));
        }
    }
}

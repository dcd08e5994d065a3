//! Decrypts the share files of the holders at this terminal.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use gatepass_break_glass::kit::Kit;
use gatepass_ceremony::encryption::{self, Prompter};
use gatepass_ceremony::share::Share;
use gatepass_ceremony::share_file::{ShareError, ShareFile};

use super::error::BreakGlassError;
use super::files::{read_private_key, read_text};
use super::kits::{self, ShareFiles};
use super::terminal::CeremonyTerminal;

/// The number of decryption attempts per holder. Retries are allowed so that one typo does not
/// abort the ceremony for everyone.
const MAX_ATTEMPTS: usize = 5;

/// Returns the kit of a share file, and fails unless the encrypted part can be read too.
pub fn read_kit(path: &Path) -> Result<Kit, BreakGlassError> {
    parse_kit(path, &read_text(path)?)
}

/// Like [`read_kit`], but also accepts a kit's own file. Also returns whether it is a share file.
pub fn read_kit_or_share(path: &Path) -> Result<(Kit, bool), BreakGlassError> {
    let text = read_text(path)?;
    let has_share_name = path
        .extension()
        .is_some_and(|extension| extension == "share");
    if has_share_name || ShareFile::resembles(&text) {
        return Ok((parse_kit(path, &text)?, true));
    }
    Ok((kits::parse(path, &text)?, false))
}

fn parse_kit(path: &Path, text: &str) -> Result<Kit, BreakGlassError> {
    let file = ShareFile::parse(text).map_err(|source| BreakGlassError::Share {
        path: path.to_owned(),
        source,
    })?;
    Ok(file.kit)
}

/// Decrypts a share file, and prompts the holder for a missing key or passphrase. Also returns
/// `files`, with the key paths replaced if the holder entered one.
pub fn decrypt(
    files: &ShareFiles,
    terminal: &Arc<CeremonyTerminal>,
) -> Result<(Share, ShareFiles), BreakGlassError> {
    let ciphertext = read_text(&files.share)?;
    let mut files = files.clone();
    let mut attempts = 0;
    let mut default_key =
        default_ssh_key(&ciphertext, terminal).filter(|key| !files.identities.contains(key));

    loop {
        let error = match decrypt_with_any_key(&files, &ciphertext, terminal) {
            Ok(share) => return Ok((share, files)),
            Err(error) => error,
        };
        attempts += 1;
        let needs_key = match &error {
            BreakGlassError::Share {
                source: ShareError::WrongPassphrase | ShareError::WrongPassphraseOrUnbalancedKey,
                ..
            } => false,
            BreakGlassError::Share {
                source:
                    ShareError::WrongKey | ShareError::WrongKeyOrOldPlugin(_) | ShareError::Age(_),
                ..
            }
            | BreakGlassError::Identity(_)
            | BreakGlassError::File { .. } => true,
            _ => return Err(error),
        };
        if attempts == MAX_ATTEMPTS {
            return Err(error);
        }
        // If no key has been given yet, skip the error and only prompt for a key.
        if !needs_key || !files.identities.is_empty() {
            terminal.say(&format!("  {error}"));
        }
        if needs_key {
            let question = format!(
                "Path to the age or OpenSSH private key that decrypts {}:",
                files.share.display()
            );
            let answer = match default_key.take() {
                Some(key) => terminal.prompt_path_or(&question, &key)?,
                None => terminal.prompt_path(&question)?,
            };
            let Some(path) = answer else {
                return Err(error);
            };
            files.identities = vec![path];
        }
    }
}

/// OpenSSH's default key of the type that the share file is encrypted to.
fn default_ssh_key(text: &str, terminal: &CeremonyTerminal) -> Option<PathBuf> {
    let file = ShareFile::parse(text).ok()?;

    ["ed25519", "rsa"]
        .into_iter()
        .filter(|key_type| file.has_recipient_type(&format!("ssh-{key_type}")))
        .find_map(|key_type| terminal.offerable_file(&format!(".ssh/id_{key_type}")))
}

/// Tries each key in turn, and continues after an error, because the keys may belong to several
/// holders.
fn decrypt_with_any_key(
    files: &ShareFiles,
    ciphertext: &str,
    terminal: &Arc<CeremonyTerminal>,
) -> Result<Share, BreakGlassError> {
    let prompter = Arc::clone(terminal) as Arc<dyn Prompter>;
    let decrypt_with = |keys: &[_]| {
        Share::decrypt(ciphertext, keys, prompter.as_ref()).map_err(|source| {
            BreakGlassError::Share {
                path: files.share.clone(),
                source,
            }
        })
    };

    let mut last_error = None;
    let mut keys = Vec::new();
    for path in &files.identities {
        match read_private_key(path) {
            Ok(key) => keys.push((path, key)),
            Err(error) => last_error = Some(error),
        }
    }

    // Try age plugin keys last, so that one holder is not prompted to touch a hardware key for
    // another holder's share.
    keys.sort_by_key(|(_, key)| String::from_utf8_lossy(key).contains("AGE-PLUGIN-"));
    for (path, key) in keys {
        let keys = encryption::read_identities(&path.display().to_string(), &key, &prompter);
        match keys
            .map_err(BreakGlassError::from)
            .and_then(|keys| decrypt_with(&keys))
        {
            Ok(share) => return Ok(share),
            Err(error) => last_error = Some(error),
        }
    }

    match last_error {
        Some(error) => Err(error),
        None => decrypt_with(&[]),
    }
}

/// Bundles the paths without reading the files.
pub fn share_files(share: PathBuf, identities: &[PathBuf]) -> ShareFiles {
    ShareFiles {
        share,
        identities: identities.to_vec(),
    }
}

#[cfg(test)]
mod tests;

//! A store of files that only their owner can read. With `store: file`, it holds all secrets
//! unencrypted. With other settings, it holds the encryption key or the ciphertexts and, if
//! the user agrees, the key of an emergency session.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use zeroize::Zeroizing;

use super::{Attributes, Backend, SERVICE, Secret, StoreError};
use crate::keys::sha256_hex;
use crate::os::files::{TEMP_PREFIX, persist};
use crate::os::paths::{PathsError, create_private_dir};
use crate::os::platform::{insecure_permissions, open_file};

/// One file per entry. The directory is created on the first write.
#[derive(Debug)]
pub(super) struct Files {
    dir: PathBuf,
}

impl Files {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self { dir }
    }

    /// The path of an entry's file. The file name is a digest, because entry names contain URLs and
    /// can exceed the file name limit.
    fn path(&self, key: &str) -> PathBuf {
        self.dir
            .join(sha256_hex(format!("{SERVICE}:{key}").as_bytes()))
    }
}

impl Backend for Files {
    fn name(&self) -> &'static str {
        "the file store"
    }

    /// Reads an entry. If its file is incomplete or belongs to another entry, deletes the file and
    /// returns `None`.
    fn get(&self, key: &str) -> Result<Option<Secret>, StoreError> {
        let path = self.path(key);
        let Some(content) = read_private(&path)? else {
            return Ok(None);
        };

        match parse(&content) {
            Some((name, secret)) if name == key => Ok(Some(Zeroizing::new(secret.to_vec()))),
            _ => {
                tracing::warn!(
                    path = %path.display(),
                    "deleted a corrupted file from the secret store"
                );
                fs::remove_file(&path).map_err(|error| io_error(&path, &error))?;
                Ok(None)
            }
        }
    }

    /// Writes and flushes a new file, then renames it over the old one.
    fn set(&self, key: &str, secret: &[u8], _: &Attributes) -> Result<(), StoreError> {
        create_private_dir(&self.dir).map_err(|error| match error {
            PathsError::Untrusted { path, fault } => StoreError::Untrusted { path, fault },
            PathsError::Unusable { path, source } => io_error(&path, &source),
            PathsError::NoHome => StoreError::Unsupported {
                store: "home directory",
            },
        })?;

        let path = self.path(key);
        let write = || {
            let mut file = tempfile::Builder::new()
                .prefix(TEMP_PREFIX)
                .tempfile_in(&self.dir)?;
            write!(file, "{MAGIC}{key}\n{}\n", secret.len())?;
            file.write_all(secret)?;
            file.as_file().sync_all()?;

            delete_stale_temp_files(&self.dir, file.as_file());
            persist(file, &path)
        };
        let written = match write() {
            // A concurrent logout of another session has deleted the temporary file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => write(),
            written => written,
        };
        written.map_err(|error| io_error(&path, &error))
    }

    fn delete(&self, key: &str) -> Result<bool, StoreError> {
        delete_file(&self.path(key))
    }

    fn delete_unfinished(&self) -> Result<(), StoreError> {
        temp_files(&self.dir).try_for_each(|file| delete_file(&file.path()).map(drop))
    }

    fn keys(&self) -> Result<Vec<String>, StoreError> {
        let files = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            files => files.map_err(|error| io_error(&self.dir, &error))?,
        };

        let read_key = |path: &Path| {
            let content = read_private(path).ok()??;
            let (key, _) = parse(&content)?;
            (self.path(key) == path).then(|| key.to_owned())
        };
        Ok(files
            .flatten()
            .filter_map(|file| read_key(&file.path()))
            .collect())
    }
}

/// The file header. The entry's name, the secret's length and the secret follow it.
const MAGIC: &str = "gatepass 1\ngatepass:";
/// Read limit. No valid file is larger.
const MAX_FILE_BYTES: u64 = 1024 * 1024;

fn parse(content: &[u8]) -> Option<(&str, &[u8])> {
    let mut lines = content
        .strip_prefix(MAGIC.as_bytes())?
        .splitn(3, |&byte| byte == b'\n');
    let key = str::from_utf8(lines.next()?).ok()?;
    let length: usize = str::from_utf8(lines.next()?).ok()?.parse().ok()?;
    let secret = lines.next()?;

    (secret.len() == length).then_some((key, secret))
}

/// Reads a file, or returns `None` if it does not exist. Fails if other users could have read or
/// written it.
fn read_private(path: &Path) -> Result<Option<Secret>, StoreError> {
    let untrusted = |fault| {
        Err(StoreError::Untrusted {
            path: path.into(),
            fault,
        })
    };

    // An attacker could use a symlink to redirect the read, or a pipe to block it.
    let file = match open_file(path, OpenOptions::new().read(true), false) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(_) if path.is_symlink() => return untrusted("it is a symbolic link"),
        file => file.map_err(|error| io_error(path, &error))?,
    };

    let metadata = file.metadata().map_err(|error| io_error(path, &error))?;
    if !metadata.is_file() {
        return untrusted("it is not a regular file");
    }
    if let Some(fault) = insecure_permissions(&metadata, 0o077) {
        return untrusted(fault);
    }

    let mut content = Zeroizing::new(Vec::with_capacity(16 * 1024));
    file.take(MAX_FILE_BYTES)
        .read_to_end(&mut content)
        .map_err(|error| io_error(path, &error))?;
    Ok(Some(content))
}

/// Deletes a file and returns whether it existed.
fn delete_file(path: &Path) -> Result<bool, StoreError> {
    match fs::remove_file(path) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(io_error(path, &error)),
    }
}

fn temp_files(dir: &Path) -> impl Iterator<Item = fs::DirEntry> {
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    files.filter(|file| file.file_name().to_string_lossy().starts_with(TEMP_PREFIX))
}

/// Deletes temporary files that crashed writers left behind. Their age is measured against the
/// modification time of `just_written`, because the file system's clock may differ from the system
/// clock.
fn delete_stale_temp_files(dir: &Path, just_written: &File) {
    const MAX_AGE: Duration = Duration::from_secs(60);
    let modified_at =
        |metadata: io::Result<fs::Metadata>| metadata.and_then(|metadata| metadata.modified()).ok();
    let now = modified_at(just_written.metadata());

    for file in temp_files(dir) {
        let age = || now?.duration_since(modified_at(file.metadata())?).ok();
        if age().is_some_and(|age| age > MAX_AGE) {
            // Another process may have deleted it already. If it stays, the next write tries again.
            let _ = fs::remove_file(file.path());
        }
    }
}

fn io_error(path: &Path, error: &io::Error) -> StoreError {
    StoreError::Io {
        path: path.into(),
        kind: error.kind(),
    }
}

#[cfg(test)]
mod tests;

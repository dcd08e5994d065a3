//! Size-limited reads and atomic writes.
//!
//! A path on the command line may refer to any kind of file, including a pipe. A file that the plugin opens on its own, such as a stored
//! kit, must be a regular file, because reading a pipe or a device could block indefinitely.

use std::{
    fs::{File, OpenOptions},
    io::{self, Read, Write as _},
    path::{Path, PathBuf},
};

use zeroize::Zeroizing;

use super::error::BreakGlassError;
use crate::os::files::{open_regular, parent_dir, persist, sync_parent_dir};

/// Maximum file size in bytes, chosen to fit large logs. Kits, share files and keys are much smaller.
const MAX_FILE_SIZE: u64 = 16 * 1024 * 1024;

/// Reads a user-specified file that may contain a secret.
pub(crate) fn read(path: &Path) -> Result<Zeroizing<Vec<u8>>, BreakGlassError> {
    let bytes = File::open(path).and_then(read_limited);
    bytes.map_err(|source| file_error(path, source))
}

/// Reads a user-specified text file.
pub(crate) fn read_text(path: &Path) -> Result<String, BreakGlassError> {
    decode_utf8(path, &read(path)?)
}

pub(crate) fn read_regular_text(path: &Path) -> Result<String, BreakGlassError> {
    let bytes = open_regular(path, OpenOptions::new().read(true)).and_then(read_limited);
    decode_utf8(path, &bytes.map_err(|source| file_error(path, source))?)
}

/// Reads at most `limit` bytes of a regular file that may contain a secret.
pub(crate) fn read_regular(path: &Path, limit: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(Vec::new());
    let file = open_regular(path, OpenOptions::new().read(true))?;
    file.take(limit).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn read_limited(file: impl Read) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(Vec::new());
    file.take(MAX_FILE_SIZE + 1).read_to_end(&mut bytes)?;
    match bytes.len() as u64 > MAX_FILE_SIZE {
        true => Err(io::Error::other("the file is too large")),
        false => Ok(bytes),
    }
}

fn decode_utf8(path: &Path, bytes: &[u8]) -> Result<String, BreakGlassError> {
    let text = String::from_utf8(bytes.to_vec());
    text.map_err(|_| file_error(path, io::Error::other("the file is not UTF-8 text")))
}

/// Checks that a directory is writable, so that a failure surfaces before the holders are prompted.
pub(crate) fn check_writable(dir: &Path) -> Result<(), BreakGlassError> {
    tempfile::tempfile_in(dir)
        .map(drop)
        .map_err(|source| file_error(dir, source))
}

/// Writes a new file. Fails if it already exists.
pub(crate) fn write_new(path: &Path, text: &str) -> Result<(), BreakGlassError> {
    let file = write_temporary(path, text.as_bytes()).map_err(|source| file_error(path, source))?;
    match file.persist_noclobber(path) {
        Ok(_) => {
            sync_parent_dir(path);
            Ok(())
        }
        Err(error) if error.error.kind() == io::ErrorKind::AlreadyExists => {
            Err(BreakGlassError::Exists(path.to_owned()))
        }
        Err(error) => Err(file_error(path, error.error)),
    }
}

pub(crate) fn replace(path: &Path, text: &str) -> Result<(), BreakGlassError> {
    write_atomically(path, text.as_bytes()).map_err(|source| file_error(path, source))
}

pub(crate) fn write_atomically(path: &Path, content: &[u8]) -> io::Result<()> {
    persist(write_temporary(path, content)?, path)
}

/// Writes a temporary file next to `path`, to be renamed over it. A crash then leaves either the old or the new content.
fn write_temporary(path: &Path, content: &[u8]) -> io::Result<tempfile::NamedTempFile> {
    let mut file = tempfile::Builder::new()
        .prefix(".unfinished-")
        .tempfile_in(parent_dir(path))?;
    file.write_all(content)?;
    file.as_file().sync_all()?;
    Ok(file)
}

pub(crate) fn file_error(path: &Path, source: io::Error) -> BreakGlassError {
    BreakGlassError::File {
        path: PathBuf::from(path),
        source,
    }
}

#[cfg(test)]
#[cfg(unix)]
pub(crate) mod tests;

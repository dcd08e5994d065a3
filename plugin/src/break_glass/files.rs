//! Size-limited reads and atomic writes.
//!
//! A path on the command line may refer to any kind of file, including a pipe. A file that the
//! plugin opens on its own, such as a stored kit, must be a regular file, because reading a pipe or
//! a device could block indefinitely.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use gatepass_client::os::files::{
    open_regular, sync_parent_dir, write_atomically, write_temporary,
};
use gatepass_text::Reader;
use zeroize::Zeroizing;

use super::error::BreakGlassError;

/// The maximum file size, chosen to fit large logs. Kits, share files and keys are much smaller.
const MAX_FILE_MIB: u64 = 16;
const READER: Reader = Reader::up_to_mib(MAX_FILE_MIB);

/// The start of a key file that is encrypted with a passphrase and is not text.
const AGE_BINARY_HEADER: &[u8] = b"age-encryption.org/";

/// Reads a kit, a share file, public keys or a CA. Notes around them may be in a legacy encoding.
pub(crate) fn read_text(path: &Path) -> Result<String, BreakGlassError> {
    public_text(path, READER.lossy().read(path))
}

pub(crate) fn read_regular_text(path: &Path) -> Result<String, BreakGlassError> {
    let file = open_regular(path, OpenOptions::new().read(true));
    public_text(path, file.and_then(|file| READER.lossy().read_from(file)))
}

/// Reads another machine's log. A replaced character would look like a forgery, so it is an error.
pub(crate) fn read_log(path: &Path) -> Result<String, BreakGlassError> {
    public_text(path, READER.read(path))
}

fn public_text(
    path: &Path,
    text: io::Result<Zeroizing<String>>,
) -> Result<String, BreakGlassError> {
    let mut text = text.map_err(|source| file_error(path, source))?;
    Ok(std::mem::take(&mut *text))
}

/// Reads a private key in the form that age's parsers need.
pub(crate) fn read_private_key(path: &Path) -> Result<Zeroizing<Vec<u8>>, BreakGlassError> {
    let read = || {
        // The extra byte lets `decode` see that the file is too large.
        let mut bytes = Zeroizing::new(Vec::new());
        File::open(path)?
            .take(MAX_FILE_MIB * 1024 * 1024 + 1)
            .read_to_end(&mut bytes)?;
        if bytes.starts_with(AGE_BINARY_HEADER) {
            return Ok(bytes);
        }

        let text = READER.lossy().decode(&bytes)?;
        let lines: Vec<_> = text
            .trim()
            .lines()
            .flat_map(|line| [line.trim(), "\n"])
            .collect();
        Ok(Zeroizing::new(lines.concat().into_bytes()))
    };
    read().map_err(|source| file_error(path, source))
}

/// Reads at most `limit` bytes of a regular file that may contain a secret.
pub(crate) fn read_regular(path: &Path, limit: u64) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(Vec::new());
    let file = open_regular(path, OpenOptions::new().read(true))?;
    file.take(limit).read_to_end(&mut bytes)?;
    Ok(bytes)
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

pub(crate) fn file_error(path: &Path, source: io::Error) -> BreakGlassError {
    BreakGlassError::File {
        path: PathBuf::from(path),
        source,
    }
}

#[cfg(test)]
#[cfg(unix)]
pub(crate) mod tests;

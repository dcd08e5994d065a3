//! Reads the text files that users supply to the plugin and the issuer.
//!
//! The result has `\n` line ends and no byte order marks. Nothing else changes, so the text can be
//! checked against a hash or signature.
//!
//! An error never quotes the file. The caller adds the file's name, because only the caller knows
//! whether the path is safe to print.
//!
//! A file is UTF-8, or UTF-16 with a byte order mark, and its lines end with LF or CRLF. Only the
//! comments in certificate files and fleet files may be in a legacy encoding such as Windows-1252.
//! Certificates and their keys are PEM, not DER.
//!
//! This crate may depend only on libraries that decode text, and on `zeroize`.

mod decode;
mod lines;
pub mod saved_forms;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

pub use lines::lines;
use zeroize::Zeroizing;

const MIB: u64 = 1024 * 1024;
/// Any private key fits, so no reallocation leaves a copy of one in freed memory.
const INITIAL_CAPACITY: usize = 16 * 1024;

/// Reads whole files up to a size limit.
#[derive(Clone, Copy, Debug)]
pub struct Reader {
    max_mib: u64,
    is_lossy: bool,
}

impl Reader {
    /// For keys, certificates, tokens and configuration files.
    pub const SMALL: Self = Self::up_to_mib(1);
    /// For files that grow with a fleet or over time, such as kubeconfigs.
    pub const LARGE: Self = Self::up_to_mib(64);

    pub const fn up_to_mib(max_mib: u64) -> Self {
        Self {
            max_mib,
            is_lossy: false,
        }
    }

    /// Reads invalid UTF-8 as U+FFFD. Use this only for an ASCII format, such as PEM, whose
    /// comments may be in a legacy encoding.
    pub const fn lossy(self) -> Self {
        Self {
            is_lossy: true,
            ..self
        }
    }

    /// Reads a file of any type, including a pipe.
    pub fn read(self, path: &Path) -> io::Result<Zeroizing<String>> {
        let file = File::open(path)?;
        if let Ok(metadata) = file.metadata() {
            self.check_size(metadata.len())?;
        }

        self.read_from(file)
    }

    /// Reads an open file or standard input, which may be endless.
    pub fn read_from(self, source: impl Read) -> io::Result<Zeroizing<String>> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(INITIAL_CAPACITY));
        source
            .take(self.max_mib * MIB + 1)
            .read_to_end(&mut bytes)?;

        self.decode(&bytes)
    }

    /// Decodes the contents of a file.
    pub fn decode(self, bytes: &[u8]) -> io::Result<Zeroizing<String>> {
        self.check_size(bytes.len() as u64)?;

        decode::decode(bytes, self.is_lossy)
    }

    fn check_size(self, size: u64) -> io::Result<()> {
        if size > self.max_mib * MIB {
            let message = format!(
                "it exceeds the limit of {} MiB; check that it is the right file",
                self.max_mib
            );
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;

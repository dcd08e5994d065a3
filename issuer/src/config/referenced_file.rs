//! Loads the files that the configuration refers to, such as keys and certificates.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use gatepass_text::Reader;
use serde::Deserialize;
use zeroize::Zeroizing;

use crate::ca::pki;

/// A file that the configuration refers to. Two files are equal if their paths and contents are
/// equal.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "PathBuf")]
pub struct File {
    /// The path. It is relative to the configuration file until [`File::read`] resolves it.
    pub path: PathBuf,
    /// The contents. Empty until [`File::read`] is called.
    pub text: Zeroizing<String>,
}

impl From<PathBuf> for File {
    fn from(path: PathBuf) -> Self {
        let text = Zeroizing::default();
        Self { path, text }
    }
}

/// The expected contents of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileKind {
    /// Plain text, such as the configuration itself.
    Text,
    /// PEM certificates, possibly with other text between them.
    Certificates,
    /// Like `Certificates`, but key service headers are preserved.
    SignerCertificates,
    /// A secret that must not be world-accessible. Group access is allowed, because `fsGroup` makes
    /// mounted Secrets group-readable.
    Secret,
}

impl FileKind {
    fn reader(self) -> Reader {
        match self {
            Self::Certificates | Self::SignerCertificates => Reader::SMALL.lossy(),
            Self::Text | Self::Secret => Reader::SMALL,
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{name} {kind}")]
pub(super) struct FileError {
    /// The file's name in the message: its path, or a generic phrase for a secret file.
    pub(super) name: String,
    kind: FileErrorKind,
}

#[derive(Debug, thiserror::Error)]
enum FileErrorKind {
    #[error("cannot be read: {0}")]
    Io(std::io::Error),
    #[error("is world-accessible: run `chmod o=` on it")]
    WorldAccessible,
}

impl File {
    /// Reads the file, resolving its path relative to `directory`. From a certificate file,
    /// everything but the certificates (and key headers) is dropped. If it has no valid
    /// certificates, its text is kept, so that the code that parses it reports the error.
    pub(super) fn read(&mut self, directory: &Path, file_kind: FileKind) -> Result<(), FileError> {
        self.path = directory.join(&self.path);
        // Never print the path of a secret file: the operator may have pasted the key itself in
        // place of the path.
        let name = match file_kind {
            FileKind::Secret => "the file".to_owned(),
            _ => self.path.display().to_string(),
        };
        let error = |kind| FileError {
            name: name.clone(),
            kind,
        };
        let io_error = |cause| error(FileErrorKind::Io(cause));
        let metadata = fs::metadata(&self.path).map_err(io_error)?;
        if file_kind == FileKind::Secret && metadata.permissions().mode() & 0o007 != 0 {
            return Err(error(FileErrorKind::WorldAccessible));
        }

        let text = file_kind.reader().read(&self.path).map_err(io_error)?;
        self.set_text(text, file_kind);
        Ok(())
    }

    /// Like [`File::read`], with `content` as the bytes of the file.
    pub(super) fn decode(&mut self, content: &[u8], file_kind: FileKind) -> std::io::Result<()> {
        self.set_text(file_kind.reader().decode(content)?, file_kind);
        Ok(())
    }

    fn set_text(&mut self, text: Zeroizing<String>, file_kind: FileKind) {
        let certificates = match file_kind {
            FileKind::Certificates => pki::extract_certificates(text.as_bytes()),
            FileKind::SignerCertificates => pki::extract_with_key_headers(text.as_bytes()),
            FileKind::Text | FileKind::Secret => None,
        };
        self.text = certificates.map_or(text, Zeroizing::new);
    }
}

/// Shows only the path, because the contents may be secret.
impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

#[cfg(test)]
mod schema {
    use std::borrow::Cow;

    use schemars::{JsonSchema, Schema, SchemaGenerator};

    use super::File;

    impl JsonSchema for File {
        fn schema_name() -> Cow<'static, str> {
            "File".into()
        }

        fn json_schema(generator: &mut SchemaGenerator) -> Schema {
            String::json_schema(generator)
        }

        fn inline_schema() -> bool {
            true
        }
    }
}

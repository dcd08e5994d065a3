//! Configuration errors.

use std::fmt::{self, Display};
use std::path::{Path, PathBuf};

use serde_path_to_error::Segment;

/// A configuration file that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {problem}", file.display())]
pub struct ConfigError {
    pub file: PathBuf,
    pub problem: InvalidSetting,
    /// The digest of the file's text, if it was read but did not yield a configuration.
    pub(crate) digest: Option<String>,
}

impl ConfigError {
    pub(crate) fn new(file: &Path, problem: InvalidSetting) -> Self {
        Self {
            file: file.to_owned(),
            problem,
            digest: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct InvalidSetting {
    /// The path of the key, such as `sudo[0].role`. `None` if the error is not about one key.
    pub key: Option<String>,
    /// A description of the problem and its fix.
    pub reason: String,
}

impl InvalidSetting {
    pub(crate) fn new(key: impl Display, reason: impl Display) -> Self {
        Self {
            key: Some(key.to_string()),
            reason: reason.to_string(),
        }
    }

    pub(crate) fn without_key(reason: impl Display) -> Self {
        Self {
            key: None,
            reason: reason.to_string(),
        }
    }
}

impl Display for InvalidSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.key {
            Some(key) => write!(f, "{key}: {}", self.reason),
            None => f.write_str(&self.reason),
        }
    }
}

impl From<serde_path_to_error::Error<serde_json::Error>> for InvalidSetting {
    fn from(error: serde_path_to_error::Error<serde_json::Error>) -> Self {
        // serde names the Rust type that it expected, which means nothing to an operator.
        let reason = error.inner().to_string();
        let reason = match reason.rsplit_once(", expected struct ") {
            Some((problem, _)) => format!("{problem}, expected a mapping"),
            None => reason,
        };
        if error
            .path()
            .iter()
            .all(|segment| matches!(segment, Segment::Unknown))
        {
            Self::without_key(reason)
        } else {
            Self::new(error.path(), reason)
        }
    }
}

/// Attributes an error to a key, for use with `map_err`.
pub(super) fn at_key<E: Display>(key: impl Display) -> impl FnOnce(E) -> InvalidSetting {
    move |error| InvalidSetting::new(key, error)
}

//! File locations, following the XDG Base Directory specification.

use std::path::{Component, Path, PathBuf, Prefix};
use std::{fs, io};

use crate::os::platform::{HOME, insecure_permissions, make_private_dir};
use crate::text::escape;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Paths {
    config: PathBuf,
    state: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub enum PathsError {
    #[error("cannot find the home directory: {HOME} is not set to an absolute path")]
    NoHome,
    #[error("cannot use the directory {path}: {source}", path = path.display())]
    Unusable { path: PathBuf, source: io::Error },
    #[error("the directory {path} is not safe to use: {fault}", path = path.display())]
    Untrusted { path: PathBuf, fault: &'static str },
}

impl Paths {
    /// Reads the directories from an environment lookup. A relative XDG value is ignored, as the
    /// specification requires.
    pub fn from_env(lookup: impl Fn(&str) -> Option<PathBuf>) -> Result<Self, PathsError> {
        let absolute = |name| lookup(name).filter(|path| path.is_absolute());
        let resolve = |xdg_variable, home_subdir: &str| {
            let base = match absolute(xdg_variable) {
                Some(base) => base,
                None => absolute(HOME).ok_or(PathsError::NoHome)?.join(home_subdir),
            };
            Ok(base.join("gatepass"))
        };
        Ok(Self {
            config: resolve("XDG_CONFIG_HOME", ".config")?,
            state: resolve("XDG_STATE_HOME", ".local/state")?,
        })
    }

    /// The configuration file, whether it exists or not.
    pub fn config_file(&self) -> PathBuf {
        self.config.join("config.yaml")
    }

    /// The directory for state files and locks. The store keeps its files in subdirectories.
    pub fn state_dir(&self) -> &Path {
        &self.state
    }

    /// The directory for break-glass kits.
    pub fn kit_dir(&self) -> PathBuf {
        self.config.join("break-glass")
    }

    /// The directory for emergency sessions and the break-glass log.
    pub fn break_glass_dir(&self) -> PathBuf {
        self.state.join("break-glass")
    }

    /// The log of credentials that `kubectl gatepass ssh` has provided to remote hosts.
    pub fn ssh_log(&self) -> PathBuf {
        self.state.join("ssh.log")
    }
}

/// Whether opening this path would contact another machine, as `\\host\share` does on Windows.
/// Windows would authenticate to that machine, whose owner would learn the user's identity and
/// could try to crack their password.
pub fn is_remote(path: &Path) -> bool {
    let is_nt_path = path.as_os_str().as_encoded_bytes().starts_with(br"\??\");
    let prefix = path.components().next();
    is_nt_path
        || matches!(prefix, Some(Component::Prefix(prefix))
            if !matches!(prefix.kind(), Prefix::Disk(_) | Prefix::VerbatimDisk(_)))
}

/// Creates a directory and its missing parents with mode 0700. An existing directory must pass
/// [`check_private_dir`].
pub fn create_private_dir(path: &Path) -> Result<(), PathsError> {
    make_private_dir(path).map_err(|source| unusable(path, source))?;
    check_private_dir(path)
}

/// Fails unless a directory belongs to this user, and others cannot write to it.
pub(crate) fn check_private_dir(path: &Path) -> Result<(), PathsError> {
    let untrusted = |fault| {
        Err(PathsError::Untrusted {
            path: path.to_owned(),
            fault,
        })
    };

    let metadata = fs::symlink_metadata(path).map_err(|source| unusable(path, source))?;
    if metadata.is_symlink() {
        return untrusted("it is a symbolic link");
    }
    if !metadata.is_dir() {
        return untrusted("it is not a directory");
    }
    match insecure_permissions(&metadata, 0o022) {
        Some(fault) => untrusted(fault),
        None => Ok(()),
    }
}

fn unusable(path: &Path, source: io::Error) -> PathsError {
    PathsError::Unusable {
        path: path.to_owned(),
        source,
    }
}

/// Suggests how to fix an unusable file or directory in the state directory.
pub(crate) fn permission_hint(path: &Path) -> String {
    match topmost_foreign_entry(path) {
        Some(dir) => format!(
            "take ownership of {0}, which another user such as root created, by running: sudo \
             chown -R \"$(id -u)\" {0}",
            escape::argument(&dir.to_string_lossy(), "DIRECTORY")
        ),
        None => "make sure that the directory is writable by you and not by other users; if chmod \
                 does not help, set XDG_STATE_HOME to another directory"
            .into(),
    }
}

/// Walks up from `path` to the first directory that the current user owns, and returns the last
/// entry on the way that another user owns.
fn topmost_foreign_entry(path: &Path) -> Option<&Path> {
    let mut foreign_entry = None;
    for dir in path.ancestors() {
        match fs::symlink_metadata(dir) {
            Ok(metadata) if insecure_permissions(&metadata, 0).is_none() => return foreign_entry,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            _ => foreign_entry = Some(dir),
        }
    }
    None
}

#[cfg(test)]
mod tests;

//! JSON files that several processes update concurrently. Updates are atomic and serialized by a lock.

use std::{
    fs::OpenOptions,
    io::{self, Write as _},
    marker::PhantomData,
    path::{Path, PathBuf},
    time::Duration,
};

use serde::{Serialize, de::DeserializeOwned};

use crate::os::{
    files::{lock_with_timeout, open_regular, parent_dir, persist},
    memory_dir,
    paths::{PathsError, check_private_dir, create_private_dir},
};

/// How long to wait for another process that is writing the file.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// A file in the state directory. If that directory is read-only, as in most containers, changes go to a tmpfs copy.
pub struct StateFile<T> {
    pub path: PathBuf,
    content: PhantomData<T>,
}

impl<T: Default + Serialize + DeserializeOwned> StateFile<T> {
    /// Neither reads nor creates the file.
    pub fn new(path: PathBuf) -> Self {
        let content = PhantomData;
        Self { path, content }
    }

    /// Reads the file. A missing file is treated as empty.
    pub fn read(&self) -> io::Result<T> {
        let changed = |path: &Path| path.metadata().and_then(|file| file.modified()).ok();
        match self.in_memory(false) {
            // A stale tmpfs copy must not hide later changes in the home directory.
            Some(path) if changed(&path) > changed(&self.path) => Self::read_at(&path),
            _ => Self::read_at(&self.path),
        }
    }

    /// The tmpfs path to use while the home directory is read-only. `create` is passed to [`memory_dir::dir`].
    fn in_memory(&self, create: bool) -> Option<PathBuf> {
        let home = parent_dir(&self.path);
        let fallback = memory_dir::is_read_only(home).then(|| memory_dir::fallback_for(home, create))??;
        Some(fallback.join(self.path.file_name()?))
    }

    fn read_at(path: &Path) -> io::Result<T> {
        match check_private_dir(parent_dir(path)) {
            // Reject the file, because another user could have written it.
            Err(error @ PathsError::Untrusted { .. }) => return Err(io::Error::other(error)),
            // The directory is missing or inaccessible, so treat the file as empty.
            Err(_) => return Ok(T::default()),
            Ok(()) => {}
        }
        match open_regular(path, OpenOptions::new().read(true)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
            file => Ok(serde_json::from_str(&io::read_to_string(file?)?)?),
        }
    }

    /// Reads, modifies and writes the file under a lock. Content that a crash truncated is treated as empty.
    pub fn change<R>(&self, change: impl FnOnce(&mut T) -> R) -> io::Result<R> {
        let path = self.in_memory(true).unwrap_or_else(|| self.path.clone());
        let dir = parent_dir(&path);
        create_private_dir(dir).map_err(io::Error::other)?;
        let _locked = match lock_with_timeout(&path.with_extension("lock"), LOCK_TIMEOUT) {
            Err(error) if error.kind() == io::ErrorKind::TimedOut => return Err(error),
            // Continue without the lock, because some network file systems do not support locking. A concurrent update may then be lost.
            locked => locked.ok(),
        };
        let mut content = match self.read() {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
                ) =>
            {
                T::default()
            }
            content => content?,
        };
        let outcome = change(&mut content);
        let mut file = tempfile::NamedTempFile::new_in(dir)?;
        file.write_all(&serde_json::to_vec_pretty(&content)?)?;
        file.as_file().sync_all()?;
        persist(file, &path)?;
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, fs};

    use super::*;

    type Notes = StateFile<BTreeSet<u8>>;

    #[test]
    fn resets_corrupt_file_only_on_write() {
        let home = tempfile::tempdir().unwrap();
        let notes = Notes::new(home.path().join("notes.json"));
        for corrupt in ["", "{", "[1,", "[1]x", "\u{0}"] {
            fs::write(&notes.path, corrupt).unwrap();
            assert!(
                notes.read().is_err(),
                "a read must leave the file for the user to fix"
            );
            notes.change(|notes| notes.insert(2)).unwrap();
            assert_eq!(notes.read().unwrap(), [2].into(), "{corrupt:?}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn rejects_directory_writable_by_others() {
        use std::os::unix::fs::PermissionsExt as _;
        let home = tempfile::tempdir().unwrap();
        let notes = Notes::new(home.path().join("notes.json"));
        notes.change(|notes| notes.insert(1)).unwrap();
        fs::set_permissions(home.path(), fs::Permissions::from_mode(0o777)).unwrap();
        assert!(
            notes
                .read()
                .unwrap_err()
                .to_string()
                .contains("writable by other users")
        );
        assert!(notes.change(|notes| notes.insert(2)).is_err());
    }
}

//! JSON files that several processes update concurrently. Updates are atomic and serialized by a
//! lock.

use std::fs::OpenOptions;
use std::io;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::os::files::{lock_with_timeout, open_regular, parent_dir, write_atomically};
use crate::os::memory_dir;
use crate::os::paths::{PathsError, check_private_dir, create_private_dir};

/// How long to wait for another process that is writing the file.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// A file in the state directory. If that directory is read-only, as in most containers, changes go
/// to a tmpfs copy.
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
        let modified_at = |path: &Path| path.metadata().and_then(|file| file.modified()).ok();
        match self.tmpfs_path(false) {
            // A stale tmpfs copy must not hide later changes in the home directory.
            Some(path) if modified_at(&path) > modified_at(&self.path) => Self::read_at(&path),
            _ => Self::read_at(&self.path),
        }
    }

    /// The tmpfs path to use while the home directory is read-only. `create` is passed to
    /// [`memory_dir::dir`].
    fn tmpfs_path(&self, create: bool) -> Option<PathBuf> {
        let dir = parent_dir(&self.path);
        let fallback =
            memory_dir::is_read_only(dir).then(|| memory_dir::fallback_for(dir, create))??;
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

    /// Reads, modifies and writes the file under a lock. Content that does not parse, for example
    /// after a crash, is treated as empty.
    pub fn update<R>(&self, change: impl FnOnce(&mut T) -> R) -> io::Result<R> {
        let path = self.tmpfs_path(true).unwrap_or_else(|| self.path.clone());
        let dir = parent_dir(&path);
        create_private_dir(dir).map_err(io::Error::other)?;
        let _guard = match lock_with_timeout(&path.with_extension("lock"), LOCK_TIMEOUT) {
            Err(error) if error.kind() == io::ErrorKind::TimedOut => return Err(error),
            // Continue without the lock, because some network file systems do not support locking.
            // A concurrent update may then be lost.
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

        write_atomically(&path, &serde_json::to_vec_pretty(&content)?)?;
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;

    use super::*;
    use crate::testing::private_tempdir;

    type TestFile = StateFile<BTreeSet<u8>>;

    #[test]
    fn resets_corrupt_file_only_on_write() {
        let home = private_tempdir();
        let file = TestFile::new(home.path().join("notes.json"));
        for corrupt in ["", "{", "[1,", "[1]x", "\u{0}"] {
            fs::write(&file.path, corrupt).unwrap();
            // A read leaves the file for the user to fix.
            let error = file.read().unwrap_err();
            assert!(error.to_string().contains("at line 1"), "{error}");

            file.update(|numbers| numbers.insert(2)).unwrap();
            assert_eq!(file.read().unwrap(), [2].into(), "{corrupt:?}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn rejects_directory_writable_by_others() {
        use std::os::unix::fs::PermissionsExt as _;
        let home = private_tempdir();
        let file = TestFile::new(home.path().join("notes.json"));
        file.update(|numbers| numbers.insert(1)).unwrap();
        fs::set_permissions(home.path(), fs::Permissions::from_mode(0o777)).unwrap();
        assert!(
            file.read()
                .unwrap_err()
                .to_string()
                .contains("writable by other users")
        );
        let error = file.update(|numbers| numbers.insert(2)).unwrap_err();
        assert!(
            error.to_string().contains("writable by other users"),
            "{error}"
        );
    }
}

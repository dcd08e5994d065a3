//! Helpers for the plugin's own files: non-blocking open, locking and atomic replacement.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use tempfile::NamedTempFile;

use crate::os::platform::open_file;

/// Starts the name of a file that has not yet been renamed to its path.
pub(crate) const TEMP_PREFIX: &str = ".unfinished-";

/// Opens one of the plugin's own files. Anything but a regular file is rejected, without blocking
/// on a pipe. A new file is accessible only to its owner.
pub fn open_regular(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    let file = open_file(path, options, true).map_err(|error| {
        // If the path is not a regular file, report that instead of the OS error, which for a
        // socket is a confusing "no such device".
        let file_check = fs::metadata(path).and_then(ensure_regular);
        match error.kind() {
            io::ErrorKind::NotFound => error,
            _ => file_check.err().unwrap_or(error),
        }
    })?;
    ensure_regular(file.metadata()?)?;
    Ok(file)
}

fn ensure_regular(metadata: fs::Metadata) -> io::Result<()> {
    match (metadata.is_file(), metadata.is_dir()) {
        (true, _) => Ok(()),
        (_, true) => Err(io::Error::other("it is a directory, not a regular file")),
        _ => Err(io::Error::other(
            "it is a pipe, a socket or a device, not a regular file",
        )),
    }
}

/// Opens or creates an empty lock file. Windows can lock it only if it is open for writing, and a
/// shared lock on NFS needs it open for reading.
pub(crate) fn open_lock(path: &Path) -> io::Result<File> {
    open_regular(
        path,
        OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false),
    )
}

/// Holds a lock until dropped. Contains `None` if locking is unavailable.
#[derive(Debug)]
#[must_use = "the lock is released when this is dropped"]
pub struct LockGuard(pub Option<File>);

impl Drop for LockGuard {
    /// Unlocks explicitly, because closing the file is not enough. If another thread is spawning a
    /// child process, the child shares the open file, and would hold the lock until it calls
    /// `exec`.
    fn drop(&mut self) {
        // If this fails, closing the file releases the lock right after.
        let _ = self.0.as_ref().map(File::unlock);
    }
}

/// Waits up to `timeout` for the lock. Use it only for locks that are held briefly, because the
/// timeout error blames a hung process.
pub(crate) fn lock_with_timeout(path: &Path, timeout: Duration) -> io::Result<LockGuard> {
    let file = open_lock(path)?;
    let (sender, receiver) = mpsc::sync_channel(0);
    // If the thread acquires the lock after the timeout, the send fails and drops the guard, which
    // releases the lock.
    let wait = move || drop(sender.send(lock(file)));
    thread::Builder::new().name("lock".into()).spawn(wait)?;
    let timed_out = |_| {
        let reason = "timed out waiting for another process to release the lock; if a \
            kubectl-gatepass process is hung, stop it";
        io::Error::new(io::ErrorKind::TimedOut, reason)
    };
    receiver.recv_timeout(timeout).map_err(timed_out)?
}

/// Acquires the lock without a timeout.
pub fn lock(file: File) -> io::Result<LockGuard> {
    loop {
        match file.lock() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            locked => return locked.map(|()| LockGuard(Some(file))),
        }
    }
}

/// Creates or replaces a file that only its owner can access. A crash leaves either the old file or
/// the new one.
pub fn write_atomically(path: &Path, content: &[u8]) -> io::Result<()> {
    persist(write_temporary(path, content)?, path)
}

/// Writes and flushes a temporary file next to `path`, to be renamed to it.
pub fn write_temporary(path: &Path, content: &[u8]) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::with_prefix_in(TEMP_PREFIX, parent_dir(path))?;
    file.write_all(content)?;
    file.as_file().sync_all()?;
    Ok(file)
}

/// Atomically renames a finished file to `path`, and waits for the disk.
pub(crate) fn persist(file: NamedTempFile, path: &Path) -> io::Result<()> {
    rename(file, path)?;
    sync_parent_dir(path);
    Ok(())
}

/// Atomically renames a finished file to `path`, without waiting for the disk.
pub fn rename(mut file: NamedTempFile, path: &Path) -> io::Result<()> {
    // On Windows the rename fails briefly while a process reads the old file or a virus scanner
    // reads the new one.
    let mut failures = 0;
    while let Err(failure) = file.persist(path) {
        failures += 1;
        if cfg!(unix) || failures == 100 {
            return Err(failure.error);
        }
        file = failure.file;
        #[expect(
            clippy::disallowed_methods,
            reason = "there is no notification when the reader closes the file"
        )]
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}

/// Flushes the file's directory entry to disk. Errors are ignored: the file exists regardless, and
/// not every system supports this.
pub fn sync_parent_dir(path: &Path) {
    let _ = File::open(parent_dir(path)).and_then(|dir| dir.sync_all());
}

/// The directory that contains a file; `.` for a bare file name.
pub fn parent_dir(path: &Path) -> &Path {
    match path.parent() {
        Some(dir) if !dir.as_os_str().is_empty() => dir,
        _ => Path::new("."),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Seek as _;

    use super::*;

    /// Any user who could open the file could also hold the lock.
    #[cfg(unix)]
    #[test]
    fn lock_file_is_owner_only() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let lock = open_lock(&dir.path().join("lock")).unwrap();
        assert_eq!(lock.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    /// Windows cannot lock a file that is open only for appending.
    #[test]
    fn lock_file_is_not_append_only() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let mut lock = open_lock(&path).unwrap();
        lock.write_all(b"ab").unwrap();
        lock.rewind().unwrap();
        lock.write_all(b"c").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"cb");
    }

    #[test]
    fn times_out_on_held_lock() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let guard = lock_with_timeout(&path, Duration::from_secs(5)).unwrap();
        let error = lock_with_timeout(&path, Duration::from_millis(50)).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        drop(guard);
        assert!(lock_with_timeout(&path, Duration::from_secs(5)).is_ok());
    }

    #[test]
    fn replaces_file_while_it_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, "old").unwrap();
        let reader = File::open(&path).unwrap();
        let (sender, receiver) = mpsc::channel::<()>();
        let reader_thread = thread::spawn(move || {
            let _ = receiver.recv_timeout(Duration::from_millis(100));
            drop(reader);
        });
        persist(NamedTempFile::new_in(dir.path()).unwrap(), &path).unwrap();
        drop(sender);
        reader_thread.join().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"");
    }
}

//! kubectl's lock on a kubeconfig: `FILE.lock`, which exists while a program writes `FILE`.
//!
//! kubectl fails at a lock instead of waiting, and a lock never expires. So hold one only briefly,
//! and only while signals are intercepted.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gatepass_client::os::files::parent_dir;
use gatepass_client::os::terminal::Ui;
use gatepass_client::text::escape;
use tokio::time::{Instant, sleep};

const LOCK_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Removes the lock file when dropped.
pub(super) struct Lock(PathBuf);

impl Drop for Lock {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.0) {
            tracing::warn!(%error, path = %self.0.display(), "failed to remove the lock");
        }
    }
}

#[derive(Default)]
pub(super) struct Locker {
    /// Other programs' locks that have outlasted the timeout.
    stale: BTreeSet<PathBuf>,
}

impl Locker {
    /// Locks the files. Holds no lock while it waits for another.
    pub(super) async fn lock(
        &mut self,
        files: impl Iterator<Item = &Path>,
        ui: &dyn Ui,
    ) -> Vec<Lock> {
        let paths = files.filter_map(lock_path).collect();
        let deadline = Instant::now() + LOCK_TIMEOUT;

        loop {
            let busy = match self.try_lock(&paths) {
                Ok(locks) => return locks,
                Err(busy) => busy,
            };
            if Instant::now() < deadline {
                sleep(POLL_INTERVAL).await;
                continue;
            }

            ui.say(&format!(
                "kubectl-gatepass: WARNING: the lock {} was not released within {} s, so setup \
                 continues without it\n  next: if no other program is writing the file, delete the \
                 lock, because it makes `kubectl config` fail",
                escape::path(&busy),
                LOCK_TIMEOUT.as_secs()
            ));
            self.stale.insert(busy);
        }
    }

    /// Fails with the path of a lock to wait for.
    fn try_lock(&self, paths: &BTreeSet<PathBuf>) -> Result<Vec<Lock>, PathBuf> {
        let mut locks = Vec::new();
        for path in paths {
            match File::create_new(path).map_err(|error| error.kind()) {
                Ok(_) => locks.push(Lock(path.clone())),
                Err(io::ErrorKind::AlreadyExists) if !self.stale.contains(path) => {
                    return Err(path.clone());
                }
                // A file may be writable although its directory is not.
                Err(error) => tracing::info!(%error, "continuing without a lock"),
            }
        }
        Ok(locks)
    }
}

/// Resolves the directory, so that one lock never has two names.
fn lock_path(file: &Path) -> Option<PathBuf> {
    let dir = parent_dir(file);
    let dir = fs::canonicalize(dir).unwrap_or_else(|_| dir.into());
    Some(dir.join(file.file_name()?).with_added_extension("lock"))
}

//! Writes the prepared files without losing what another program has written in the meantime.

use std::path::PathBuf;

use gatepass_client::error::Error;
use gatepass_client::os::files::sync_parent_dir;
use gatepass_client::os::platform::Signals;
use gatepass_client::os::runtime::RuntimeError;
use gatepass_client::os::terminal::Ui;

use super::SetupError;
use super::lock::Locker;
use super::yaml_file::{Prepared, YamlFile, prepare_all};
use crate::scoped::program::unless_interrupted;

/// Each failed attempt means that another writer has succeeded.
const MAX_ATTEMPTS: usize = 100;

/// If a file has changed since it was read, `edit_again` must read all files and repeat the edit.
pub(super) async fn commit(
    mut files: Vec<Prepared>,
    ui: &dyn Ui,
    mut edit_again: impl FnMut() -> Result<Vec<YamlFile>, SetupError>,
) -> Result<(), Error> {
    // From here on, a signal ends the command only at an `await`, where no lock is held.
    let mut signals = Signals::listen().map_err(RuntimeError::from)?;
    let mut locker = Locker::default();

    let attempts = async {
        for _ in 0..MAX_ATTEMPTS {
            if write_if_unchanged(files, &mut locker, ui).await? {
                return Ok(());
            }

            tokio::task::yield_now().await;
            files = prepare_all(&edit_again()?)?;
        }
        Err(SetupError::ConcurrentChange)
    };
    let work = async { Ok(attempts.await.map_err(SetupError::after_trusting)?) };
    unless_interrupted(&mut signals, work).await
}

/// Returns whether the files were written.
async fn write_if_unchanged(
    files: Vec<Prepared>,
    locker: &mut Locker,
    ui: &dyn Ui,
) -> Result<bool, SetupError> {
    let locks = locker
        .lock(files.iter().flat_map(Prepared::names), ui)
        .await;
    for file in &files {
        if file.is_outdated()? {
            return Ok(false);
        }
    }

    let written = files.into_iter().map(Prepared::write);
    let paths: Vec<PathBuf> = written.collect::<Result<_, _>>()?;
    drop(locks);

    for path in paths {
        sync_parent_dir(&path);
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::time::Duration;

    use gatepass_client::testing::fake_home::FakeUi;
    use tokio::time::{Instant, sleep};

    use super::*;

    /// Adds a key to the file, and returns the messages.
    async fn add_key(path: &Path) -> String {
        let edit = || {
            let mut file = YamlFile::read(path)?;
            file.documents[0]["ours"] = 1.into();
            Ok(vec![file])
        };
        let ui = FakeUi::default();

        let files = prepare_all(&edit().unwrap()).unwrap();
        commit(files, &ui, edit).await.unwrap();
        ui.output()
    }

    #[tokio::test(start_paused = true)]
    async fn waits_for_the_lock_and_keeps_its_holders_change() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.yaml");
        let lock = dir.path().join("config.yaml.lock");
        fs::write(&lock, "").unwrap();
        let kubectl = async {
            sleep(Duration::from_secs(14)).await;
            fs::write(&path, "theirs: 2").unwrap();
            fs::remove_file(&lock).unwrap();
        };

        let (messages, ()) = tokio::join!(add_key(&path), kubectl);

        assert_eq!(messages, "");
        let text = fs::read_to_string(&path).unwrap();
        assert!(
            text.contains("ours: 1") && text.contains("theirs: 2"),
            "{text}"
        );
        assert!(!lock.exists());
    }

    #[tokio::test(start_paused = true)]
    async fn waits_once_for_a_stale_lock_and_leaves_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        let lock = dir.path().join("config.lock");
        fs::write(&lock, "").unwrap();
        let editor = async {
            sleep(Duration::from_secs(1)).await;
            fs::write(&path, "theirs: 2").unwrap();
        };
        let start = Instant::now();

        let (messages, ()) = tokio::join!(add_key(&path), editor);

        assert_eq!(start.elapsed().as_secs(), 15);
        assert!(messages.contains("config.lock"), "{messages}");
        assert!(fs::read_to_string(&path).unwrap().contains("ours: 1"));
        assert!(lock.exists());
    }

    #[cfg(unix)]
    #[tokio::test(start_paused = true)]
    async fn respects_the_locks_of_a_link_and_of_its_target() {
        for lock in ["link.lock", "target.lock"] {
            let dir = tempfile::tempdir().unwrap();
            let link = dir.path().join("link");
            std::os::unix::fs::symlink("target", &link).unwrap();
            fs::write(&link, "").unwrap();
            fs::write(dir.path().join(lock), "").unwrap();

            assert!(add_key(&link).await.contains(lock));
        }
    }

    #[cfg(unix)]
    #[tokio::test(start_paused = true)]
    async fn takes_one_lock_in_a_linked_directory() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(".", dir.path().join("link")).unwrap();
        fs::write(dir.path().join("config"), "").unwrap();

        assert_eq!(add_key(&dir.path().join("link/config")).await, "");
    }

    #[cfg(unix)]
    #[tokio::test(start_paused = true)]
    async fn writes_where_no_lock_can_be_created() {
        // Unlike a read-only directory, a name that is too long for the lock also stops root.
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("c".repeat(255));

        assert_eq!(add_key(&path).await, "");
        assert!(path.exists());
    }
}

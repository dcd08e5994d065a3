//! Working directories under `target/e2e`: one for each test file, with a subdirectory for each
//! test.

use std::path::PathBuf;
use std::sync::Mutex;

use crate::system::netns;
use crate::system::paths::root;

/// The directory of one test file.
pub struct TestDirs {
    name: &'static str,
    used_names: Mutex<Vec<&'static str>>,
}

impl TestDirs {
    /// Uses the directory `target/e2e/<name>`. Files remain until the next run, so that failures
    /// can be investigated.
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            used_names: Mutex::new(Vec::new()),
        }
    }

    /// Creates an empty subdirectory. Other subdirectories are kept, because a concurrent test
    /// process may be using them.
    pub fn dir(&self, name: &'static str) -> PathBuf {
        let mut used_names = self.used_names.lock().expect("the mutex is not poisoned");
        assert!(
            !used_names.contains(&name),
            "two tests of {} use the same directory name: {name}",
            self.name
        );
        used_names.push(name);
        let dir = root().join("target/e2e").join(self.name).join(name);
        // A test that was re-run in a network namespace continues in the directory that the outer
        // run prepared.
        if dir.exists() && !netns::is_isolated_in(&dir) {
            std::fs::remove_dir_all(&dir).expect("an earlier run's directory can be removed");
        }
        std::fs::create_dir_all(&dir).expect("target/ is writable");
        dir
    }
}

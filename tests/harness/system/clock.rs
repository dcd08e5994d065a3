//! The real clock, and fake clocks based on libfaketime, so that no test has to wait for an expiry.
//!
//! Go programs get the time directly from the kernel and are not affected. That includes the API
//! server and kubectl. To simulate elapsed time, a test therefore sets the fake clock to the past,
//! logs in, resets the clock, and then runs kubectl.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::system::paths::faketime;
use crate::system::process::write_atomically;

/// The current time in Unix seconds.
#[expect(
    clippy::disallowed_methods,
    reason = "the only place where the harness reads the clock"
)]
pub fn unix_time() -> i64 {
    let since_epoch = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since_epoch
        .expect("the clock is past 1970")
        .as_secs()
        .try_into()
        .expect("the time fits in an i64")
}

/// A fake clock, defined as an offset from the real time.
pub struct Clock {
    file: PathBuf,
    library: PathBuf,
}

impl Clock {
    /// Creates a clock that is `offset_seconds` ahead, or behind if negative. Its file is in `dir`.
    pub fn new(dir: &Path, offset_seconds: i64) -> Self {
        let clock = Self {
            file: dir.join("clock"),
            library: faketime(),
        };
        clock.set(offset_seconds);
        clock
    }

    /// Changes the offset for all programs that use this clock, including running ones.
    pub fn set(&self, offset_seconds: i64) {
        write_atomically(&self.file, &format!("{offset_seconds:+}\n"));
    }

    /// Makes `command` use this clock. This only affects programs that link libc dynamically.
    pub fn apply_to(&self, command: &mut Command) {
        for (name, value) in self.variables() {
            command.env(name, value);
        }
    }

    /// Returns the environment variables that make a program use this clock.
    pub fn variables(&self) -> [(&'static str, String); 4] {
        [
            ("LD_PRELOAD", self.library.display().to_string()),
            ("FAKETIME_TIMESTAMP_FILE", self.file.display().to_string()),
            ("FAKETIME_NO_CACHE", "1".into()),
            // Timers and timeouts keep using real time.
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ]
    }
}

//! The real clock, and fake clocks based on libfaketime, so that no test has to wait for an expiry.
//!
//! Go programs get the time directly from the kernel and are not affected. That includes the API
//! server and kubectl. To simulate elapsed time, a test therefore sets the fake clock to the past,
//! logs in, resets the clock, and then runs kubectl.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::net::http::Http;
use crate::system::paths::faketime;
use crate::system::process::{open_for_append, until, write_atomically};

const FILE_VARIABLE: &str = "FAKETIME_TIMESTAMP_FILE";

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
    ///
    /// The step ages an issuer's view of the revocations, which real time would not. So this waits
    /// until each [registered](register_issuer) issuer that was up to date is up to date again.
    pub fn set(&self, offset_seconds: i64) {
        let list = fs::read_to_string(issuers_file(&self.file)).unwrap_or_default();
        let issuers: Vec<_> = (list.lines())
            .filter(|url| has_recent_view(url) == Some(true))
            .collect();

        write_atomically(&self.file, &format!("{offset_seconds:+}\n"));

        until("the issuers have confirmed their revocations", || {
            issuers
                .iter()
                .all(|url| has_recent_view(url) != Some(false))
        });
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
            (FILE_VARIABLE, self.file.display().to_string()),
            ("FAKETIME_NO_CACHE", "1".into()),
            // Timers and timeouts keep using real time.
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ]
    }
}

/// Makes [`Clock::set`] wait for an issuer, if its environment variables name a fake clock.
pub(crate) fn register_issuer(variables: &[(&str, String)], metrics_url: &str) {
    for (_, file) in variables.iter().filter(|(name, _)| *name == FILE_VARIABLE) {
        let mut list = open_for_append(&issuers_file(Path::new(file)));
        writeln!(list, "{metrics_url}").expect("the test directory is writable");
    }
}

fn issuers_file(clock_file: &Path) -> PathBuf {
    clock_file.with_extension("issuers")
}

/// `None` if the issuer does not run.
fn has_recent_view(metrics_url: &str) -> Option<bool> {
    let response = Http::plain().send("GET", metrics_url, &[], Vec::new());
    let metrics = String::from_utf8(response.ok()?.body).ok()?;

    let age = (metrics.lines())
        .find_map(|line| line.strip_prefix("gatepass_revocation_view_age_seconds "))?;
    Some(age.parse::<f64>().ok()? <= 10.0)
}

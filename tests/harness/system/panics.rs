//! Fails a test if a program that it started has panicked.
//!
//! The exit status does not reveal a panic: the issuer survives one by design, and kubectl reports
//! a crashed plugin like any other failure. So the harness looks for the panic's message.

use std::path::Path;
use std::process::{Command, Output};

/// Follows the name and ID of the thread in the message of Rust's default panic hook.
pub(crate) const MARKER: &str = " panicked at ";

/// Asserts that `output` reports no panic. It does nothing in a test that has already failed, so
/// that destructors can call it.
#[track_caller]
pub fn assert_none(source: &str, output: &str) {
    if std::thread::panicking() {
        return;
    }

    if let Some((_, report)) = output.split_once(MARKER) {
        let place_and_message: Vec<_> = report.lines().take(2).collect();
        panic!("{source} panicked at {}", place_and_message.join("\n"));
    }
}

/// Like [`assert_none`], for a log file.
#[track_caller]
pub fn assert_none_in_file(source: &str, log: &Path) {
    let bytes = std::fs::read(log).unwrap_or_default();
    assert_none(source, &String::from_utf8_lossy(&bytes));
}

/// Replaces [`Command::output`] wherever a command may run the issuer or the plugin.
pub trait CheckedOutput {
    /// Runs the command to its end, and asserts that it started and that nothing panicked.
    fn checked_output(&mut self) -> Output;
}

impl CheckedOutput for Command {
    #[track_caller]
    fn checked_output(&mut self) -> Output {
        let output = self
            .output()
            .unwrap_or_else(|error| panic!("{self:?} failed to start: {error}"));

        let program = self.get_program().to_string_lossy();
        for stream in [&output.stdout, &output.stderr] {
            assert_none(&program, &String::from_utf8_lossy(stream));
        }
        output
    }
}

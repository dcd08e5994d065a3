//! What a machine may lack: system packages, the kernel keyring, namespaces, or Linux itself.
//!
//! A test stops where it first needs one that is missing, and `tests/run` reports it as skipped.

/// `tests/run` recognizes a line that starts with this.
const MARKER: &str = "skipped: needs ";

pub fn skip(requirement: &str) -> ! {
    panic!("{MARKER}{requirement}")
}

pub fn require(is_available: bool, requirement: &str) {
    if !is_available {
        skip(requirement);
    }
}

/// For code that reads `/proc`.
pub fn require_linux() {
    require(cfg!(target_os = "linux"), "Linux");
}

/// Skips the test if `output` is that of a child process that was skipped.
pub fn propagate_skip(output: &str) {
    if let Some(requirement) = output.lines().find_map(|line| line.strip_prefix(MARKER)) {
        skip(requirement);
    }
}

//! Searches output, files and command lines for leaked secrets.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use crate::system::process::poll_delay;

/// Splits secrets into fragments that reveal a leak even if a log truncates or wraps the value. The
/// fragments are a JWT's payload and signature (the header is not secret), each line of a PEM body,
/// and any other value as a whole.
pub fn fragments(values: impl IntoIterator<Item = String>) -> BTreeSet<String> {
    let mut fragments = BTreeSet::new();
    for value in values {
        let parts: Vec<_> = value.split('.').collect();
        if value.contains("-----BEGIN") {
            fragments.extend(
                value
                    .lines()
                    .filter(|line| !line.starts_with("-----"))
                    .map(str::to_owned),
            );
        } else if parts.len() == 3 && parts[0].starts_with("eyJ") {
            fragments.extend(parts[1..].iter().map(|part| (*part).to_owned()));
        } else {
            fragments.insert(value);
        }
    }
    // Shorter fragments could match by chance.
    fragments.retain(|fragment| fragment.len() >= 16);
    fragments
}

/// Reports each of `fragments` that occurs in `text`, prefixed with `label`.
pub fn in_text(label: &str, text: &str, fragments: &BTreeSet<String>) -> Vec<String> {
    let leaked = fragments
        .iter()
        .filter(|fragment| text.contains(fragment.as_str()));
    leaked
        .map(|fragment| format!("{label}: {}…", &fragment[..8]))
        .collect()
}

/// Reports each of `fragments` that occurs in a file under `dir`, skipping files for which
/// `is_exempt` returns true.
pub fn in_files(
    dir: &Path,
    fragments: &BTreeSet<String>,
    is_exempt: &dyn Fn(&Path) -> bool,
) -> Vec<String> {
    let mut leaks = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        let file_type = entry.file_type().expect("the file type is readable");
        if file_type.is_dir() {
            leaks.extend(in_files(&path, fragments, is_exempt));
        } else if file_type.is_file() && !is_exempt(&path) {
            let bytes = fs::read(&path).unwrap_or_default();
            leaks.extend(in_text(
                &path.display().to_string(),
                &String::from_utf8_lossy(&bytes),
                fragments,
            ));
        }
    }
    leaks
}

/// Polls the command lines of all processes, as any other local user could.
pub struct CommandLineMonitor {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<BTreeSet<String>>,
}

impl CommandLineMonitor {
    pub fn start() -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let should_stop = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let mut command_lines = BTreeSet::new();
            while !should_stop.load(Ordering::SeqCst) {
                for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
                    // The process may have just exited.
                    let arguments = fs::read(entry.path().join("cmdline")).unwrap_or_default();
                    command_lines.insert(String::from_utf8_lossy(&arguments).replace('\0', " "));
                }
                poll_delay();
            }
            command_lines
        });
        Self { stop, thread }
    }

    /// Stops polling and returns every command line seen.
    pub fn finish(self) -> BTreeSet<String> {
        self.stop.store(true, Ordering::SeqCst);
        self.thread
            .join()
            .expect("the polling thread does not panic")
    }
}

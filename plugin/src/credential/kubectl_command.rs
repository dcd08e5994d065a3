//! Reads the command line of the kubectl that has run the plugin.

use std::ffi::{OsStr, OsString};
use std::path::Path;

/// Returns the subcommand and the arguments after it. `None` if the program is not kubectl, or if
/// the subcommand is uncertain.
pub(super) fn subcommand(command_line: &[OsString]) -> Option<(&str, &[OsString])> {
    let (program, args) = command_line.split_first()?;
    if !is_kubectl(Path::new(program)) {
        return None;
    }

    let mut words = args.iter();
    loop {
        match words.next()?.to_str()? {
            "--context" | "--kubeconfig" | "--namespace" | "-n" => _ = words.next(),
            flag if flag.starts_with('-') && flag.contains('=') => {}
            // After an unknown flag, the next word may be its value.
            flag if flag.starts_with('-') => return None,
            subcommand => return Some((subcommand, words.as_slice())),
        }
    }
}

/// The name may end with a version, as in kuberlr's `kubectl1.34.1` and gcloud's `kubectl.1.34`.
fn is_kubectl(program: &Path) -> bool {
    let is_in_version = |character: char| character.is_ascii_digit() || character == '.';
    let stem = program.file_stem().and_then(OsStr::to_str);

    stem.is_some_and(|stem| stem.trim_end_matches(is_in_version) == "kubectl")
}

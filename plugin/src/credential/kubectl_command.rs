//! Reads the command line of the kubectl that has run the plugin.

use std::ffi::OsString;
use std::path::Path;

/// Returns the subcommand and the arguments after it. `None` if the program is not kubectl, or if
/// the subcommand is uncertain.
pub(super) fn subcommand(command_line: &[OsString]) -> Option<(&str, &[OsString])> {
    let (program, args) = command_line.split_first()?;
    if Path::new(program).file_stem() != Some("kubectl".as_ref()) {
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

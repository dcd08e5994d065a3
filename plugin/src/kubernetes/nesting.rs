//! Keeps the plugin and a script named kubectl from starting each other without end.
//!
//! The plugin marks kubectl's environment, and a plugin that the script starts finds the mark. The
//! variables cannot begin with `GATEPASS_`, because `get-credential` refuses unknown ones.
//!
//! While the mark is set, every command except `status`, `version` and `get-credential` fails
//! without doing anything. These scripts remain a problem:
//!
//! - One that clears the environment, as `env -i` does, loses the mark. It must put the real
//!   kubectl first in the `PATH` that it gives the plugin.
//! - With one that runs `login` or `setup` and stops at errors, `lend` and `sudo` need `--context`.
//! - One that puts its own `--kubeconfig` after `"$@"` overrides the user's, as for kubectl.

use std::env::args_os;
use std::io::Write;
use std::path::absolute;

use gatepass_client::config::settings::Environment;
use gatepass_client::error::{CommandError, Error};

use super::locations::kubeconfig_files;
use crate::cli::{Command, LendArgs, SudoArgs};

/// Set while the plugin asks kubectl for its configuration or its version.
pub const INSPECTION_VARIABLE: &str = "KUBECTL_GATEPASS_INSPECTS_KUBECTL";

const REPORT_PREFIX: &str = "kubectl-gatepass would select";

#[derive(Debug, thiserror::Error)]
#[error(
    "this command was not run, because a script named kubectl started it while the plugin was \
     running that script"
)]
struct RecursionError {
    variable: String,
}

impl CommandError for RecursionError {
    fn hint(&self) -> Option<String> {
        Some(format!(
            "make the script skip this command while {} is set",
            self.variable
        ))
    }
}

/// The variable that is set while this subcommand sends a request with kubectl. The script may then
/// run any other subcommand, such as `sudo` for a request of `revoke`.
pub fn request_variable() -> String {
    let command = args_os().nth(1).unwrap_or_default();
    let mut name = command.to_string_lossy().to_uppercase();
    name.retain(|c| c.is_ascii_alphabetic());
    format!("KUBECTL_GATEPASS_IN_{name}")
}

pub fn is_under_inspection(env: &Environment) -> bool {
    env.var(INSPECTION_VARIABLE).is_some()
}

/// Fails if `command` must not run beneath the plugin that has started kubectl.
pub fn refuse_recursion(
    command: &Command,
    env: &Environment,
    out: &mut impl Write,
) -> Result<(), Error> {
    let variable = request_variable();
    if env.var(&variable).is_some() {
        return Err(RecursionError { variable }.into());
    }
    if !is_under_inspection(env) {
        return Ok(());
    }

    // An inspection must have no effect: `sudo` would request a role, and a login would be hidden.
    match command {
        Command::GetCredential(_)
        | Command::RenewStreams(_)
        | Command::Status(_)
        | Command::Version { .. } => return Ok(()),
        Command::Lend(LendArgs { cluster, .. }) | Command::Sudo(SudoArgs { cluster, .. }) => {
            let report = selection_report(cluster.context.as_deref(), env);
            writeln!(out, "{report}").map_err(Error::Output)?;
        }
        _ => {}
    }

    let variable = INSPECTION_VARIABLE.into();
    Err(RecursionError { variable }.into())
}

/// Whether an inspection's output shows that the script runs kubectl under `lend` or `sudo`, in the
/// context that is current in this process's own files.
pub fn script_follows_files(stdout: &[u8], env: &Environment) -> bool {
    let stdout = String::from_utf8_lossy(stdout);
    match env.kubeconfig_flag {
        // The script passes the flag on to kubectl, where it overrides the script's selection.
        Some(_) => stdout.contains(REPORT_PREFIX),
        None => stdout.contains(&selection_report(None, env)),
    }
}

/// The paths are absolute, because the script may change its directory.
fn selection_report(context: Option<&str>, env: &Environment) -> String {
    let context = context.unwrap_or_default();
    let files: Vec<_> = kubeconfig_files(None, env)
        .into_iter()
        .map(|path| absolute(&path).unwrap_or(path))
        .collect();
    format!("{REPORT_PREFIX} the context {context:?} in {files:?}")
}

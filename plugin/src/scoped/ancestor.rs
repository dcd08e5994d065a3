//! Prevents child processes of `lend` from accidentally using the user's full permissions.
//!
//! AI agents start their MCP servers with a scrubbed environment. Without `KUBECONFIG`, such a
//! server reads `~/.kube/config` and runs this plugin, which finds `lend` among its ancestors. A
//! background job loses its ancestors instead, so `lend` also marks the environment.
//!
//! These checks guard against mistakes and are not a sandbox: any process of the same user can read
//! the session from the keyring.

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};

use gatepass_client::config::settings::Environment;
use gatepass_client::error::CommandError;
use gatepass_client::os::files::{LockGuard, open_regular};
use gatepass_client::os::memory_dir::is_read_only;
use gatepass_client::os::paths::Paths;
use gatepass_client::os::platform::process_ancestry;

/// Names the credential directory of `lend`. The mark is void once that directory is gone, because
/// a tmux server keeps its environment for much longer.
pub const LEND_DIR_VARIABLE: &str = "KUBECTL_GATEPASS_LEND_DIR";
/// The process ID of that `lend`, by which a detached `lend` finds its limits.
pub const LEND_PID_VARIABLE: &str = "KUBECTL_GATEPASS_LEND_PID";

#[derive(Debug, thiserror::Error)]
pub enum InsideLendError {
    #[error(
        "this program runs under `kubectl gatepass lend` (process {0}) but is not using the \
         kubeconfig that lend gave it, so it would get your full permissions"
    )]
    Descendant(u32),
    #[error(
        "this program was started under `kubectl gatepass lend` but is not using the kubeconfig \
         that lend gave it, so it would get your full permissions"
    )]
    Detached,
}

impl CommandError for InsideLendError {
    /// Agents follow hints, so these must not describe a way around the check.
    fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Descendant(_) => {
                "pass KUBECONFIG on to the program. For an MCP server, configure its command as: \
                 kubectl gatepass lend --read -- SERVER"
            }
            Self::Detached => {
                "keep the KUBECONFIG that lend set. If this is your own window in a tmux server \
                 that began under lend, restart tmux from your own terminal"
            }
        };
        Some(hint.into())
    }
}

/// Holds a shared lock until the guard is dropped. [`refuse_under_lend_fast`] tests this lock to
/// detect that `lend` is running a program.
pub fn register(paths: &Paths) -> LockGuard {
    // NFS grants a shared lock only on a file that is open for reading.
    let file = open_regular(
        &lock_path(paths),
        File::options().read(true).append(true).create(true),
    );
    let locked = file.and_then(|file| file.lock_shared().map(|()| file));
    if let Err(error) = &locked {
        tracing::info!(%error, "cannot lock lend.lock in the state directory");
    }

    LockGuard(locked.ok())
}

/// Fails if this process runs under `lend`, even if it has detached from it.
pub fn refuse_under_lend(env: &Environment) -> Result<(), InsideLendError> {
    refuse_descendant()?;
    if is_marked(env) {
        return Err(InsideLendError::Detached);
    }
    Ok(())
}

/// Fails if an ancestor of this process is `lend`.
pub fn refuse_descendant() -> Result<(), InsideLendError> {
    let mut ancestors = process_ancestry().into_iter().skip(1);
    match ancestors.find(|(_, command_line)| is_lend(command_line)) {
        Some((pid, _)) => Err(InsideLendError::Descendant(pid)),
        None => Ok(()),
    }
}

/// A faster [`refuse_under_lend`] for `get-credential`. It inspects the ancestor processes only if
/// the environment is marked, or a `lend` process with the same state directory may be running.
pub fn refuse_under_lend_fast(paths: &Paths, env: &Environment) -> Result<(), InsideLendError> {
    let may_be_running = match open_regular(&lock_path(paths), File::options().write(true)) {
        Ok(file) => file.try_lock().is_err(),
        // `lend` cannot create the lock file in a read-only directory, so a missing file proves
        // nothing there.
        Err(_) => is_read_only(paths.state_dir()),
    };

    if !may_be_running && !is_marked(env) {
        return Ok(());
    }
    refuse_under_lend(env)
}

/// The process ID of the running `lend` whose environment this process has.
pub fn marked_lend(env: &Environment) -> Option<u32> {
    let pid = env.var(LEND_PID_VARIABLE)?.parse().ok()?;
    is_marked(env).then_some(pid)
}

fn is_marked(env: &Environment) -> bool {
    env.var(LEND_DIR_VARIABLE)
        .is_some_and(|dir| Path::new(dir).exists())
}

fn lock_path(paths: &Paths) -> PathBuf {
    paths.state_dir().join("lend.lock")
}

/// Recognizes `lend` by its arguments alone, because links and version managers change the
/// executable's name.
pub fn is_lend(command_line: &[OsString]) -> bool {
    let [_, command, options @ ..] = command_line else {
        return false;
    };
    command == "lend" && options.contains(&"--read".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_lend_by_its_arguments() {
        for (command_line, expected) in [
            ("/usr/bin/kubectl-gatepass lend --read -- codex", true),
            ("gp lend -n shop --read codex", true),
            ("kubectl-gatepass sudo --reason lend -- cat --read", false),
            ("make lend", false),
            ("init", false),
        ] {
            let args: Vec<_> = command_line.split(' ').map(OsString::from).collect();
            assert_eq!(is_lend(&args), expected, "{command_line}");
        }
    }
}

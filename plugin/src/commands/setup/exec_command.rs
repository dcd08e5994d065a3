//! Chooses the `command` of the kubeconfig's user entry: a name for this program that stays valid
//! after an upgrade.

use std::env::consts::EXE_SUFFIX;
use std::env::{current_exe, split_paths};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use gatepass_client::config::settings::Environment;
use tokio::process::Command;
use tokio::time::timeout;

use crate::kubernetes::kubeconfig::is_this_program;

const PROGRAM_NAME: &str = "kubectl-gatepass";

const SHIM_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the command that runs this program. Prefers an absolute path, because programs started
/// from a desktop (Lens, VS Code) do not inherit the shell's `PATH`.
///
/// Prefers a shim or link in `PATH` over the executable's own path, because package and version
/// managers install the executable into a directory that the next upgrade removes.
pub(super) async fn command(env: &Environment) -> String {
    let candidates: Vec<_> = split_paths(env.var("PATH").unwrap_or_default())
        .filter(|dir| dir.is_absolute())
        .map(|dir| dir.join(format!("{PROGRAM_NAME}{EXE_SUFFIX}")))
        .filter(|path| path.is_file())
        .collect();

    // A shim may have put the versioned directory first in `PATH`, so look at every entry.
    for path in &candidates {
        if !is_this_program(path) && starts_this_program(path).await {
            return path.to_string_lossy().into();
        }
    }
    let path = match candidates.into_iter().find(|path| is_this_program(path)) {
        // Some version managers put a versioned directory in `PATH` instead of a shim. Use the bare
        // name, which survives an upgrade.
        Some(path) if is_versioned(&path) => None,
        Some(path) => Some(path),
        None => current_exe().ok(),
    };

    // The bare name is enough for `/usr/bin`, which is in every `PATH`.
    path.filter(|path| path.parent() != Some(Path::new("/usr/bin")))
        .map_or(PROGRAM_NAME.into(), |path| path.to_string_lossy().into())
}

/// Whether `path` is a shim for this executable, rather than another installation.
async fn starts_this_program(path: &Path) -> bool {
    let mut shim = Command::new(path);
    shim.args(["version", "--path"])
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let Ok(Ok(output)) = timeout(SHIM_TIMEOUT, shim.output()).await else {
        return false;
    };
    is_this_program(&PathBuf::from(
        String::from_utf8_lossy(&output.stdout).trim_end(),
    ))
}

/// Whether the path contains a version number such as `1.2`.
fn is_versioned(path: &Path) -> bool {
    let mut triples = path.as_os_str().as_encoded_bytes().windows(3);
    triples.any(|triple| matches!(triple, [b'0'..=b'9', b'.', b'0'..=b'9']))
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::env::join_paths;
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    /// Adds a link to `target` in the directory `name`, and returns the directory.
    fn install(root: &Path, name: &str, target: &Path) -> PathBuf {
        let dir = root.join(name);
        fs::create_dir_all(&dir).unwrap();
        symlink(target, dir.join(PROGRAM_NAME)).unwrap();
        dir
    }

    /// Adds a shim that reports `target` as the executable it starts.
    fn install_shim(root: &Path, name: &str, target: &Path) -> PathBuf {
        let script = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fake/shim"));
        let dir = install(root, name, script);
        fs::write(dir.join("target"), target.as_os_str().as_encoded_bytes()).unwrap();
        dir
    }

    async fn command_for_path(dirs: &[&Path]) -> PathBuf {
        let env = Environment::new([("PATH".into(), join_paths(dirs).unwrap())]);
        command(&env).await.into()
    }

    #[tokio::test]
    async fn prefers_shim_to_versioned_executable() {
        let (root, executable) = (tempfile::tempdir().unwrap(), current_exe().unwrap());
        let shims = install_shim(root.path(), "shims", &executable);
        let install_dir = install(root.path(), "installs/one", &executable);
        assert_eq!(command_for_path(&[&shims]).await, shims.join(PROGRAM_NAME));
        assert_eq!(
            command_for_path(&[&install_dir, &shims]).await,
            shims.join(PROGRAM_NAME)
        );
    }

    #[tokio::test]
    async fn ignores_another_installation() {
        let root = tempfile::tempdir().unwrap();
        let other = install_shim(root.path(), "other", Path::new("/bin/sh"));
        assert_eq!(command_for_path(&[&other]).await, current_exe().unwrap());
    }

    #[tokio::test]
    async fn uses_bare_name_for_versioned_directory() {
        let root = tempfile::tempdir().unwrap();
        let install_dir = install(root.path(), "installs/v1.2.0/bin", &current_exe().unwrap());
        assert_eq!(
            command_for_path(&[&install_dir]).await,
            Path::new(PROGRAM_NAME)
        );
    }
}

//! Where kubectl looks for its files.

use std::env::split_paths;
use std::path::{Path, PathBuf};

use gatepass_client::config::settings::Environment;
use gatepass_client::text::document::expand_tilde;

/// The kubeconfig's files, in order of precedence. `path` is the value of `--kubeconfig`.
pub fn kubeconfig_files(path: Option<&Path>, env: &Environment) -> Vec<PathBuf> {
    if let Some(path) = path.or(env.kubeconfig_flag.as_deref().map(Path::new)) {
        return vec![expand_tilde(path)];
    }
    default_kubeconfig_files(env)
}

/// The files that kubectl reads without `--kubeconfig`.
pub fn default_kubeconfig_files(env: &Environment) -> Vec<PathBuf> {
    let mut paths: Vec<_> = split_paths(env.var("KUBECONFIG").unwrap_or_default())
        .filter(|path| !path.as_os_str().is_empty())
        .collect();
    if paths.is_empty() {
        paths.push(kube_dir_file(env, "config"));
    }
    paths
}

/// Whether this is a pipe or a device, which a read may wait for or use up.
pub fn is_special_file(path: &Path) -> bool {
    let is_special = path
        .metadata()
        .is_ok_and(|found| !found.is_file() && !found.is_dir());
    is_special && path != Path::new("/dev/null")
}

/// Whether a kubeconfig comes from a shell's `<(command)`. Unlike a named pipe, that has a writer.
pub fn has_inherited_pipe(env: &Environment) -> bool {
    let paths = kubeconfig_files(None, env);
    paths
        .iter()
        .any(|path| path.starts_with("/dev/fd") || path.starts_with("/proc/self/fd"))
}

/// The path of a file in the `.kube` directory. On Windows, there are up to three home directories,
/// and kubectl uses the first that contains a kubeconfig. If none does, kubectl prefers `HOME`,
/// then `USERPROFILE`, because `HOMEDRIVE` may be a network drive that is not always reachable.
pub fn kube_dir_file(env: &Environment, name: &str) -> PathBuf {
    let drive = env.var("HOMEDRIVE").zip(env.var("HOMEPATH"));
    let drive = drive.map(|(drive, path)| format!("{drive}{path}"));
    let homes = [env.var("HOME"), drive.as_deref(), env.var("USERPROFILE")];
    let homes = if cfg!(windows) { &homes } else { &homes[..1] };

    let directories = homes
        .iter()
        .flatten()
        .map(|home| Path::new(home).join(".kube"));
    let directories: Vec<_> = directories.collect();

    let with_config = directories.iter().find(|kube| kube.join("config").exists());
    let fallback = match env.var("HOME") {
        Some(_) => directories.first(),
        None => directories.last(),
    };
    with_config
        .or(fallback)
        .cloned()
        .unwrap_or_default()
        .join(name)
}

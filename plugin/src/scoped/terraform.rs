//! Terraform's Kubernetes and Helm providers ignore `KUBECONFIG`, and have variables of their own.
//! Those are changed only if that cannot move Terraform to another cluster.
//!
//! A provider merges its own settings over the kubeconfig, and would send a static token from that
//! file to its own `host`. Terraform therefore gets a [`kubeconfig`] whose user runs this plugin,
//! and [`credential`] decides which requests get the scoped credential.

mod credential;
mod fallback;
mod kubeconfig;

use std::env::{join_paths, split_paths};
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

pub use credential::scoped_credential;
use gatepass_client::config::settings::Environment;
use gatepass_client::text::document::expand_tilde;
use gatepass_client::text::escape::Escaped;
use gatepass_client::text::server::same_url;

use super::credential_dir::{AccessKind, CredentialDir, CredentialDirError, KubeconfigSpec};
use crate::kubernetes::kubeconfig::{Config, Context, KubeconfigError};

const PATH_VARIABLE: &str = "KUBE_CONFIG_PATH";
const LIST_VARIABLE: &str = "KUBE_CONFIG_PATHS";
/// The variables that replace a part of the context.
const OVERRIDES: [&str; 3] = ["KUBE_HOST", "KUBE_CTX_CLUSTER", "KUBE_CTX_AUTH_INFO"];

/// The kubeconfig for each variable. `get-credential` recognizes a redirect by these names.
const PATH_FILE: &str = "gatepass-scoped-config-path";
const LIST_FILE: &str = "gatepass-scoped-config-paths";

/// Is `true` under `lend`, also in a process that has detached from it. The name must not begin
/// with `GATEPASS_`, because released plugins refuse unknown ones.
const DELEGATED_VARIABLE: &str = "KUBECTL_GATEPASS_DELEGATED";

/// Is `true` in the generated user entry. Providers 2.x merge their `exec` block into that entry,
/// which replaces its arguments but keeps this variable.
const ENTRY_VARIABLE: &str = "KUBECTL_GATEPASS_SCOPED_ENTRY";

/// Why Terraform may not be using the selected context.
#[derive(Debug, thiserror::Error)]
enum Mismatch {
    #[error("{0} overrides its current context")]
    Overridden(&'static str),
    #[error("a relative path depends on Terraform's working directory")]
    RelativePath,
    #[error("it does not name regular files")]
    NotRegular,
    #[error(transparent)]
    Kubeconfig(#[from] KubeconfigError),
    #[error("its current context is {}", Escaped(.0))]
    OtherContext(String),
    #[error("its current context has the server {}", Escaped(.0))]
    OtherServer(String),
}

/// The access to pass on to Terraform.
pub(super) struct Redirect<'a> {
    pub(super) dir: &'a CredentialDir,
    pub(super) spec: &'a KubeconfigSpec<'a>,
    pub(super) issuer: &'a str,
    pub(super) profile: &'a str,
    pub(super) state_dir: &'a Path,
}

impl Redirect<'_> {
    /// Writes Terraform's files, and returns the variables to set for the program. Reports the
    /// decision for each of Terraform's variables that is set.
    pub(super) fn prepare(
        &self,
        env: &Environment,
        say: impl Fn(&str),
    ) -> Result<Vec<(&'static str, OsString)>, CredentialDirError> {
        // `sudo` resets this, because a tmux server may have kept it from an earlier `lend`.
        let is_delegated = self.spec.kind == AccessKind::Delegation;
        let mut variables = vec![(DELEGATED_VARIABLE, is_delegated.to_string().into())];

        for name in [PATH_VARIABLE, LIST_VARIABLE] {
            let Some(paths) = paths_in(name, env) else {
                continue;
            };

            match check(&paths, self.spec.source, env) {
                Ok(current) => {
                    credential::record_access(self)?;
                    let value = match name {
                        LIST_VARIABLE => self.redirect_list(&paths, &current, &say)?,
                        _ => self.redirect_path(&paths, &current)?,
                    };
                    variables.push((name, value));
                    say(&format!(
                        "{name} points to the new kubeconfig, so that Terraform uses this access"
                    ));
                }
                Err(mismatch) => say(&format!(
                    "WARNING: Terraform will not use this access. {name} is unchanged: {mismatch}"
                )),
            }
        }
        Ok(variables)
    }

    /// Returns the new value of `KUBE_CONFIG_PATHS`.
    fn redirect_list(
        &self,
        paths: &[PathBuf],
        current: &Context,
        say: impl Fn(&str),
    ) -> Result<OsString, CredentialDirError> {
        let config = kubeconfig::build(self, current, self.dir.path())?;
        self.dir.write(LIST_FILE, &config.to_string())?;
        let mut generated = vec![self.dir.path().join(LIST_FILE)];

        if self.spec.kind == AccessKind::Delegation {
            match fallback::write(self, current) {
                Ok(path) => generated.push(path),
                Err(error) => say(&format!(
                    "WARNING: if Terraform outlives this command, its state backend gets your full \
                     permissions. To prevent that, set {PATH_VARIABLE} instead, or make the state \
                     directory writable: {error}"
                )),
            }
        }

        // The first file of a list wins, except in providers 2.x, where the last one does.
        let mut list: Vec<_> = generated.iter().chain(paths).collect();
        if has_same_server_in_reverse(paths, current) {
            list.extend(generated.iter().rev());
        } else {
            say(&format!(
                "WARNING: providers 2.x will not use this access, because a later file in \
                 {LIST_VARIABLE} gives the context another server"
            ));
        }
        Ok(join_paths(list).map_err(io::Error::other)?)
    }

    /// Returns the new value of `KUBE_CONFIG_PATH`.
    fn redirect_path(
        &self,
        paths: &[PathBuf],
        current: &Context,
    ) -> Result<OsString, CredentialDirError> {
        let mut config = kubeconfig::build(self, current, self.dir.path())?;

        // `lend` copies nothing, because its directory may be mounted into a sandbox.
        if self.spec.kind == AccessKind::Role {
            for path in paths {
                kubeconfig::copy_other_entries(path, &mut config)?;
            }
        }
        self.dir.write(PATH_FILE, &config.to_string())?;
        Ok(self.dir.path().join(PATH_FILE).into())
    }
}

/// The files that one of Terraform's variables names, or `None` if it is not set.
fn paths_in(variable: &str, env: &Environment) -> Option<Vec<PathBuf>> {
    let mut paths = match env.var(variable)? {
        list if variable == LIST_VARIABLE => split_paths(list).collect(),
        path => vec![PathBuf::from(path)],
    };

    paths.retain(|path| !path.as_os_str().is_empty());
    Some(paths.iter().map(|path| expand_tilde(path)).collect())
}

/// Returns the current context of Terraform's files, if it matches the selected one.
fn check(paths: &[PathBuf], selected: &Context, env: &Environment) -> Result<Context, Mismatch> {
    if let Some(name) = OVERRIDES.into_iter().find(|name| env.var(name).is_some()) {
        return Err(Mismatch::Overridden(name));
    }
    if env
        .var("KUBE_CTX")
        .is_some_and(|name| name != selected.name)
    {
        return Err(Mismatch::Overridden("KUBE_CTX"));
    }

    if paths.iter().any(|path| path.is_relative()) {
        return Err(Mismatch::RelativePath);
    }
    // Reading a pipe would leave nothing for Terraform.
    if paths.iter().any(|path| path.exists() && !path.is_file()) {
        return Err(Mismatch::NotRegular);
    }

    // Do not ask kubectl, which may be a wrapper with a kubeconfig of its own.
    let config = Config::read_files(paths.to_vec())?;
    let current = config.context(None)?;
    if current.name != selected.name {
        return Err(Mismatch::OtherContext(current.name.clone()));
    }
    if !same_url(current.cluster.server(), selected.cluster.server()) {
        return Err(Mismatch::OtherServer(current.cluster.server().into()));
    }
    Ok(current.clone())
}

/// Whether `current` keeps its server if the last file wins.
fn has_same_server_in_reverse(paths: &[PathBuf], current: &Context) -> bool {
    let Ok(config) = Config::read_files(paths.iter().rev().cloned().collect()) else {
        return false;
    };

    config
        .context(Some(current.name.as_str()))
        .is_ok_and(|context| same_url(context.cluster.server(), current.cluster.server()))
}

#[cfg(test)]
#[cfg(unix)]
mod tests;

//! Terraform's Kubernetes and Helm providers ignore `KUBECONFIG`, and have variables of their own.
//! Those get the scoped access only if that cannot move Terraform to another cluster. Under `lend`,
//! they never name the user's own files, whose other contexts may allow writes.
//!
//! A provider merges its own settings over the kubeconfig, and would send a static token from that
//! file to its own `host`. Terraform therefore gets a [`kubeconfig`] whose user runs this plugin,
//! and [`credential`] decides which requests get the scoped credential.
//!
//! These limits give nobody more access:
//!
//! - Under `sudo`, the file in `KUBE_CONFIG_PATH` lacks contexts that were added after `sudo`
//!   started. `KUBE_CONFIG_PATHS` has them.
//! - With that file, a library that takes a plugin's token without its certificate, such as
//!   Python's `kubernetes`, gets a 401. It has to read `KUBECONFIG`.
//! - A state backend's `exec` block gets no role. With providers 2.x, neither does a provider's
//!   `exec` block that has `env`.
//! - A `KUBE_CONFIG_PATHS` that is left over from `lend` or `sudo`, as in tmux, also stops a
//!   provider that has its own `config_path`, until the user sets the variable again.
//! - An upgrade that deletes the plugin's file breaks Terraform under a running `lend` or `sudo`.

mod credential;
mod kubeconfig;

use std::env::{join_paths, split_paths};
use std::ffi::OsString;
use std::io;
use std::iter::once;
use std::path::PathBuf;

pub use credential::scoped_credential;
use gatepass_client::config::settings::Environment;
use gatepass_client::text::document::expand_tilde;
use gatepass_client::text::escape::Escaped;
use gatepass_client::text::server::same_url;
use serde_json::Value;

use super::credential_dir::{AccessKind, CredentialDir, CredentialDirError, KubeconfigSpec};
use crate::kubernetes::kubeconfig::{Config, Context, KubeconfigError};

const PATH_VARIABLE: &str = "KUBE_CONFIG_PATH";
const LIST_VARIABLE: &str = "KUBE_CONFIG_PATHS";
const CONTEXT_VARIABLE: &str = "KUBE_CTX";
const CLUSTER_VARIABLE: &str = "KUBE_CTX_CLUSTER";
const USER_VARIABLE: &str = "KUBE_CTX_AUTH_INFO";
/// The variables that replace a part of the context.
const OVERRIDES: [&str; 3] = ["KUBE_HOST", CLUSTER_VARIABLE, USER_VARIABLE];

/// The kubeconfig for each variable. `get-credential` recognizes a redirect by these names.
const PATH_FILE: &str = "gatepass-scoped-config-path";
const LIST_FILE: &str = "gatepass-scoped-config-paths";

/// Is `true` under `lend`, also in a process that has detached from it. The name must not begin
/// with `GATEPASS_`, because the plugin refuses unknown variables with that prefix.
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

        for (name, file) in [(PATH_VARIABLE, PATH_FILE), (LIST_VARIABLE, LIST_FILE)] {
            let Some(paths) = paths_in(name, env) else {
                continue;
            };

            let value = match check(&paths, self.spec.source, env) {
                Ok(current) => {
                    let config = kubeconfig::build(self, &current)?;
                    let value = match name {
                        _ if is_delegated => self.write(file, &config)?.into(),
                        LIST_VARIABLE => self.extend_list(&config, &paths, &current, &say)?,
                        _ => self.extend_file(config, &paths)?,
                    };
                    say(&format!(
                        "{name} points to the new kubeconfig, so that Terraform uses this access"
                    ));
                    value
                }
                Err(mismatch) if is_delegated => {
                    say(&format!(
                        "WARNING: Terraform will not use this access, and gets none of your \
                         contexts. The kubeconfig in {name} is withheld: {mismatch}"
                    ));
                    let config = kubeconfig::without_access(env);
                    self.write(file, &config)?.into()
                }
                Err(mismatch) => {
                    say(&format!(
                        "WARNING: Terraform will not use this access. {name} is unchanged: \
                         {mismatch}"
                    ));
                    continue;
                }
            };
            variables.push((name, value));
        }
        Ok(variables)
    }

    /// Writes a kubeconfig for Terraform, and returns its path.
    fn write(&self, file: &str, config: &Value) -> Result<PathBuf, CredentialDirError> {
        credential::record_access(self)?;
        self.dir.write(file, &config.to_string())?;
        Ok(self.dir.path().join(file))
    }

    /// Returns the value of `KUBE_CONFIG_PATHS` under `sudo`, which keeps the user's files.
    fn extend_list(
        &self,
        config: &Value,
        paths: &[PathBuf],
        current: &Context,
        say: impl Fn(&str),
    ) -> Result<OsString, CredentialDirError> {
        let generated = self.write(LIST_FILE, config)?;

        // The first file of a list wins, except in providers 2.x, where the last one does.
        let mut list: Vec<_> = once(&generated).chain(paths).collect();
        if has_same_server_in_reverse(paths, current) {
            list.push(&generated);
        } else {
            say(&format!(
                "WARNING: providers 2.x will not use this access, because a later file in \
                 {LIST_VARIABLE} gives the context another server"
            ));
        }
        Ok(join_paths(list).map_err(io::Error::other)?)
    }

    /// Returns the value of `KUBE_CONFIG_PATH` under `sudo`, which keeps the user's other entries.
    fn extend_file(
        &self,
        mut config: Value,
        paths: &[PathBuf],
    ) -> Result<OsString, CredentialDirError> {
        for path in paths {
            kubeconfig::copy_other_entries(path, &mut config)?;
        }
        Ok(self.write(PATH_FILE, &config)?.into())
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
        .var(CONTEXT_VARIABLE)
        .is_some_and(|name| name != selected.name)
    {
        return Err(Mismatch::Overridden(CONTEXT_VARIABLE));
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

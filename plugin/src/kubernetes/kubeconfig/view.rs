//! Asks kubectl for its configuration. Only kubectl knows it, because `kubectl` may be a script
//! that names its own kubeconfig or context, and because YAML parsers differ.
//!
//! The files are the fallback, because a wrapper such as kuberlr contacts the cluster first.

use std::io;
use std::path::Path;
use std::time::Duration;

use gatepass_client::config::settings::Environment;

use super::{Config, Context, File, KubeconfigError};
use crate::cli::ConnectionArgs;
use crate::kubernetes::kubectl::{self, KubectlError};
use crate::kubernetes::locations::{is_special_file, kubeconfig_files};

const TIMEOUT: Duration = Duration::from_secs(10);

// The flags that are false override a kuberc.
const ALL_CONTEXTS: [&str; 2] = ["--minify=false", "--flatten=false"];
const ONE_CONTEXT: [&str; 2] = ["--minify", "--flatten"];

/// What to do if an installed kubectl does not say which context is current.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Unconfirmed {
    /// For commands that grant access, which must never be to another cluster than kubectl's.
    Refuse,
    UseFiles,
}

impl Config {
    /// All of kubectl's contexts. `named` is the value of `--context`.
    pub(crate) async fn load(
        named: Option<&str>,
        env: &Environment,
    ) -> Result<Self, KubeconfigError> {
        if named.is_some() && is_on_stdin(env) {
            return Self::read(None, env);
        }

        match view(None, ALL_CONTEXTS).await {
            Ok(config) => Ok(config.with_origins(env)),
            Err(_) if named.is_none() => Self::read_regular_files(env),
            Err(failure) => Self::read_after(&failure, env),
        }
    }

    fn read_after(failure: &KubectlError, env: &Environment) -> Result<Self, KubeconfigError> {
        let paths = kubeconfig_files(None, env);

        // kubectl may have emptied a pipe, or waited for it in vain.
        if !is_missing(failure)
            && let Some(pipe) = paths.iter().find(|path| is_special_file(path))
        {
            return Err(KubeconfigError::Unreadable(
                pipe.clone(),
                failure.to_string(),
            ));
        }
        Self::read_files(paths)
    }

    /// Looks up the file of each cluster whose CA has a relative path, because kubectl prints that
    /// as written. `--flatten` would fail if any file of any entry were missing.
    fn with_origins(mut self, env: &Environment) -> Self {
        if !self
            .contexts
            .iter()
            .any(|context| context.cluster.has_relative_ca())
        {
            return self;
        }

        let files = Self::read_regular_files(env).unwrap_or_default();
        for Context { name, cluster, .. } in &mut self.contexts {
            if let Ok(in_files) = files.context(Some(name))
                && in_files.cluster.server() == cluster.server()
            {
                cluster.origin.clone_from(&in_files.cluster.origin);
            }
        }
        self
    }
}

impl Context {
    /// The context with this name, or else the one that kubectl uses.
    pub(crate) async fn load(
        name: Option<&str>,
        unconfirmed: Unconfirmed,
        env: &Environment,
    ) -> Result<Self, KubeconfigError> {
        // To kubectl, an empty `--context` is the same as none.
        let name = name.filter(|name| !name.is_empty());
        if is_on_stdin(env) {
            return Config::read(None, env)?.context(name).cloned();
        }

        let failure = match view(name, ONE_CONTEXT).await {
            Ok(config) => return config.context(name).cloned(),
            Err(failure) => failure,
        };

        // kubectl also fails if it has no such context, and then the files must not supply one.
        let config = if matches!(failure, KubectlError::Failed(_))
            && let Ok(config) = view(None, ALL_CONTEXTS).await
        {
            config.with_origins(env)
        } else {
            Config::read_after(&failure, env)?
        };
        let context = config.context(name)?;

        let is_guess = name.is_none() && !is_missing(&failure);
        if is_guess && unconfirmed == Unconfirmed::Refuse {
            return Err(KubeconfigError::UnknownCurrentContext(failure.to_string()));
        }
        Ok(context.clone())
    }
}

async fn view(context: Option<&str>, scope: [&str; 2]) -> Result<Config, KubectlError> {
    let connection = ConnectionArgs {
        context: context.map(str::to_owned),
        ..ConnectionArgs::default()
    };
    let mut args = vec!["config", "view", "--raw", "--output=json"];
    args.extend(scope);

    // The log omits kubectl's message, which may quote secrets from the kubeconfig.
    let output = kubectl::query_with(&connection, &args, TIMEOUT).await;
    let output =
        output.inspect_err(|_| tracing::info!("kubectl did not print its configuration"))?;

    let document = serde_json::from_slice(&output)
        .map_err(|_| KubectlError::Failed("its output is not JSON".into()))?;
    let file = File::from_document(document).map_err(KubectlError::Failed)?;
    Ok(Config::merge(vec![file]))
}

/// kubectl would find such a kubeconfig empty, because it does not get this process's input.
fn is_on_stdin(env: &Environment) -> bool {
    let names = ["/dev/stdin", "/dev/fd/0"].map(Path::new);
    let paths = kubeconfig_files(None, env);
    paths.iter().any(|path| names.contains(&path.as_path()))
}

fn is_missing(failure: &KubectlError) -> bool {
    matches!(failure, KubectlError::Spawn(error) if error.kind() == io::ErrorKind::NotFound)
}

//! Asks kubectl for its configuration. Only kubectl knows it, because `kubectl` may be a script
//! that names its own kubeconfig or context, and because YAML parsers differ.
//!
//! The files are the fallback, because a wrapper may fail, or wait for the cluster.

use std::io;
use std::path::Path;
use std::process::Output;
use std::time::Duration;

use gatepass_client::config::settings::Environment;

use super::{Config, Context, File, KubeconfigError};
use crate::cli::ConnectionArgs;
use crate::kubernetes::kubectl::{self, KubectlError};
use crate::kubernetes::locations::{is_special_file, kubeconfig_files};
use crate::kubernetes::nesting;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The exit codes of a shell or a version manager's shim that has no program to run.
const NO_PROGRAM_CODES: [Option<i32>; 2] = [Some(126), Some(127)];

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

/// Why kubectl has not printed its configuration.
#[derive(Debug, thiserror::Error)]
enum NoView {
    /// kubectl is missing, or is a script that leaves the choice of a context to the plugin.
    #[error("kubectl has no configuration of its own")]
    OnlyFiles,
    #[error(transparent)]
    Kubectl(#[from] KubectlError),
}

impl Config {
    /// Whether the user has named a context or a file, which a command must then not do without.
    pub(crate) fn is_required(named: Option<&str>, env: &Environment) -> bool {
        named.is_some() || env.kubeconfig_flag.is_some()
    }

    /// All of kubectl's contexts. `named` is the value of `--context`.
    pub(crate) async fn load(
        named: Option<&str>,
        env: &Environment,
    ) -> Result<Self, KubeconfigError> {
        let is_required = Self::is_required(named, env);
        if is_required && is_on_stdin(env) {
            return Self::read(None, env);
        }

        match view(None, ALL_CONTEXTS, env).await {
            Ok(config) => Ok(config.with_origins(env)),
            Err(_) if !is_required => Self::read_regular_files(env),
            Err(failure) => Self::read_after(&failure, env),
        }
    }

    fn read_after(failure: &NoView, env: &Environment) -> Result<Self, KubeconfigError> {
        let paths = kubeconfig_files(None, env);

        // kubectl may have emptied a pipe, or waited for it in vain.
        if let NoView::Kubectl(failure) = failure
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

        let failure = match view(name, ONE_CONTEXT, env).await {
            // A script that appends its own `--context` overrides the named one.
            Ok(config) if name.is_some() && config.context(name).is_err() => {
                return Config::load(name, env).await?.context(name).cloned();
            }
            Ok(config) => return config.context(name).cloned(),
            Err(failure) => failure,
        };

        // kubectl also fails if it has no such context, and then the files must not supply one.
        let config = if matches!(failure, NoView::Kubectl(KubectlError::Failed(_)))
            && let Ok(config) = view(None, ALL_CONTEXTS, env).await
        {
            config.with_origins(env)
        } else {
            Config::read_after(&failure, env)?
        };
        let context = config.context(name)?;

        let is_guess = name.is_none() && matches!(failure, NoView::Kubectl(_));
        if is_guess && unconfirmed == Unconfirmed::Refuse {
            return Err(KubeconfigError::UnknownCurrentContext(failure.to_string()));
        }
        Ok(context.clone())
    }
}

async fn view(
    context: Option<&str>,
    scope: [&str; 2],
    env: &Environment,
) -> Result<Config, NoView> {
    if nesting::is_under_inspection(env) {
        return Err(NoView::OnlyFiles);
    }

    let connection = ConnectionArgs::new(context, env.kubeconfig_flag.as_deref());
    let mut command = kubectl::command(&connection, &["config", "view", "--raw", "--output=json"]);
    command.args(scope);

    let config = match kubectl::inspect(&mut command, TIMEOUT).await {
        Ok(output) => parse_view(&output, env),
        Err(error) if is_missing(&error) => Err(NoView::OnlyFiles),
        Err(error) => Err(error.into()),
    };
    // The log omits kubectl's message, which may quote secrets from the kubeconfig.
    config.inspect_err(|_| tracing::info!("kubectl did not print its configuration"))
}

fn parse_view(output: &Output, env: &Environment) -> Result<Config, NoView> {
    let Output {
        status,
        stdout,
        stderr,
    } = output;
    if status.success()
        && let Some(document) = kubectl::find_json(stdout, |json| json["kind"] == "Config")
    {
        let file = File::from_document(document).map_err(KubectlError::Failed)?;
        return Ok(Config::merge(vec![file]));
    }

    if NO_PROGRAM_CODES.contains(&status.code()) || nesting::script_follows_files(stdout, env) {
        return Err(NoView::OnlyFiles);
    }
    if status.success() {
        return Err(KubectlError::Failed("its output is not JSON".into()).into());
    }
    Err(KubectlError::from_stderr(stderr).into())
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

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::json;

    use super::*;

    fn with_relative_ca(server: &str) -> String {
        let cluster = json!({"server": server, "certificate-authority": "ca.crt"});
        let config = json!({
            "contexts": [{"name": "prod", "context": {"cluster": "prod"}}],
            "clusters": [{"name": "prod", "cluster": cluster}],
        });
        config.to_string()
    }

    #[test]
    fn finds_a_relative_ca_only_beside_a_file_with_the_same_server() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        fs::write(&path, with_relative_ca("https://a")).unwrap();
        fs::write(dir.path().join("ca.crt"), "PEM").unwrap();
        let env = Environment::new([("KUBECONFIG".into(), path.into())]);
        let read_ca = |server| {
            let printed = Config::parse(&with_relative_ca(server)).unwrap();
            let cluster = printed.with_origins(&env).contexts[0].exec_cluster();
            cluster.map(|cluster| cluster.certificate_authority_data)
        };

        assert_eq!(read_ca("https://a").unwrap().unwrap(), "UEVN");

        let error = read_ca("https://b").unwrap_err();
        assert!(error.to_string().contains("only kubectl knows"), "{error}");
    }

    #[cfg(unix)]
    #[test]
    fn does_not_read_a_special_file_after_kubectl_has_failed() {
        // Unlike a pipe, a socket cannot block this test.
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        let _socket = std::os::unix::net::UnixListener::bind(&path).unwrap();
        let env = Environment::new([("KUBECONFIG".into(), path.into())]);
        let failure = NoView::Kubectl(KubectlError::Failed("invalid YAML".into()));

        let error = Config::read_after(&failure, &env).err().unwrap();

        assert!(error.to_string().contains("invalid YAML"), "{error}");
    }
}

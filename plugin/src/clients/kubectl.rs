//! Runs kubectl with the user's connection flags, and without the kuberc defaults that would change
//! a result.

use std::io::{self, Write as _};
use std::process::Stdio;
use std::time::Duration;

use gatepass_client::os::runtime::block_on;
use gatepass_client::text::escape::Escaped;
use tokio::io::AsyncReadExt as _;
use tokio::process::{ChildStderr, Command};

use crate::cli::ConnectionArgs;

/// How kubectl reports a 401.
const UNAUTHORIZED: [&str; 3] = [
    "You must be logged in to the server",
    "the server has asked for the client to provide credentials",
    "(Unauthorized)",
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Show {
    /// The user sees kubectl's output and messages, and can log in.
    Everything,
    /// The same, but the output is returned instead.
    Messages,
    Nothing,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum KubectlError {
    #[error("cannot run kubectl: {0}")]
    Spawn(#[source] io::Error),
    #[error("kubectl timed out after {} s", .0.as_secs())]
    Timeout(Duration),
    /// kubectl exited with an error. Contains its unescaped stderr.
    #[error("kubectl failed: {}", Escaped(.0))]
    Failed(String),
}

/// Runs the kubectl in PATH. `args` start with its command.
pub(crate) fn run(
    connection: &ConnectionArgs,
    args: &[&str],
    show: Show,
) -> Result<Vec<u8>, KubectlError> {
    block_on(run_with_retry(connection, args, show))
        .map_err(|error| KubectlError::Spawn(io::Error::other(error)))?
}

/// Runs kubectl in a context, without the terminal, and returns its output.
pub(crate) async fn query(
    context: &str,
    args: &[&str],
    timeout: Duration,
) -> Result<Vec<u8>, KubectlError> {
    let connection = ConnectionArgs {
        context: Some(context.into()),
        ..ConnectionArgs::default()
    };
    tokio::time::timeout(timeout, run_with_retry(&connection, args, Show::Nothing))
        .await
        .map_err(|_| KubectlError::Timeout(timeout))?
}

pub(crate) fn is_unauthorized(stderr: &str) -> bool {
    UNAUTHORIZED.iter().any(|text| stderr.contains(text))
}

/// After a 401, kubectl lets the plugin renew the credential, but does not repeat the request.
async fn run_with_retry(
    connection: &ConnectionArgs,
    args: &[&str],
    show: Show,
) -> Result<Vec<u8>, KubectlError> {
    match run_once(connection, args, show).await {
        Err(KubectlError::Failed(stderr)) if is_unauthorized(&stderr) => {
            show.message(b"kubectl-gatepass: trying once more\n");
            run_once(connection, args, show).await
        }
        result => result,
    }
}

async fn run_once(
    connection: &ConnectionArgs,
    args: &[&str],
    show: Show,
) -> Result<Vec<u8>, KubectlError> {
    let (stdin, stdout) = match show {
        Show::Everything => (Stdio::inherit(), Stdio::inherit()),
        Show::Messages => (Stdio::inherit(), Stdio::piped()),
        Show::Nothing => (Stdio::null(), Stdio::piped()),
    };

    // Each flag is a single argument, so that kubectl cannot parse a value as another flag.
    let flags = connection
        .options()
        .map(|(name, value)| format!("--{name}={value}"));
    let (command, args) = args.split_first().expect("kubectl has a command");
    let mut child = Command::new("kubectl")
        .args(flags)
        .arg(command)
        .args(built_in_defaults(command))
        .args(args)
        .stdin(stdin)
        .stdout(stdout)
        .stderr(Stdio::piped())
        // Kills kubectl on timeout. Ctrl-C needs no handling, because kubectl is also in the
        // foreground process group.
        .kill_on_drop(true)
        .spawn()
        .map_err(KubectlError::Spawn)?;

    let stderr = child.stderr.take().expect("stderr is piped");
    let (output, messages) = tokio::join!(child.wait_with_output(), show.relay(stderr));
    let output = output.map_err(KubectlError::Spawn)?;
    if !output.status.success() {
        return Err(KubectlError::Failed(messages));
    }
    Ok(output.stdout)
}

/// An explicit flag overrides a kuberc, and a later flag overrides these. `KUBERC=off` would also
/// disable the user's allowlist of credential plugins. Each flag must exist in kubectl 1.30.
fn built_in_defaults(command: &str) -> &'static [&'static str] {
    match command {
        "create" => &["--dry-run=none", "--edit=false", "--output=", "--selector="],
        "delete" => &[
            "--cascade=background",
            "--dry-run=none",
            "--ignore-not-found=false",
            "--interactive=false",
            "--selector=",
        ],
        "get" => &[
            "--field-selector=",
            "--ignore-not-found=false",
            "--output=",
            "--output-watch-events=false",
            "--selector=",
            "--show-labels=false",
            "--sort-by=",
            "--watch=false",
            "--watch-only=false",
        ],
        _ => &[],
    }
}

impl Show {
    /// Shows kubectl's messages as they arrive, because they may prompt for a login, and returns
    /// them.
    async fn relay(self, mut stderr: ChildStderr) -> String {
        let mut messages = Vec::new();
        while let Ok(length @ 1..) = stderr.read_buf(&mut messages).await {
            self.message(&messages[messages.len() - length..]);
        }
        String::from_utf8_lossy(&messages).trim().to_owned()
    }

    fn message(self, text: &[u8]) {
        if self != Self::Nothing {
            let _ = io::stderr().write_all(text);
        }
    }
}

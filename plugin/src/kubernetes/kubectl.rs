//! Runs kubectl with the user's connection flags, and without the kuberc defaults that would change
//! a result.

mod failure;

use std::io::{self, IsTerminal as _, Write as _};
use std::pin::pin;
use std::process::{Output, Stdio};
use std::time::Duration;

pub(crate) use failure::Failure;
use futures_util::future::join;
use gatepass_client::config::settings::NO_LOGIN_VARIABLE;
use gatepass_client::os::runtime::block_on;
use gatepass_client::os::terminal::dialog::RELAY_VARIABLE;
use gatepass_client::text::escape::Escaped;
use gatepass_terminal::Screen;
use gatepass_terminal::wait::wait_for;
use serde_json::{Deserializer, Value};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader};
use tokio::process::{Child, ChildStderr, Command};

use super::nesting;
use crate::cli::ConnectionArgs;
use crate::screen::COLUMNS_VARIABLE;

/// How long to keep reading after kubectl has exited. A process that it leaves behind, such as a
/// credential plugin's browser or `ssh -f`, may hold its pipes open for hours.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// A read of this size empties a pipe, so it does not split a log line.
const PIPE_CAPACITY: usize = 64 * 1024;

/// Keeps kuberlr, the kubectl of Rancher Desktop, from asking the cluster for its version first.
/// gcloud's kubectl still asks, but the plugin then starts no login.
const KUBERLR_VARIABLE: &str = "KUBERLR_RESOLVING_VERSION";

/// `kubectl create` adds this even to a failed connection. No command of ours has that flag.
const VALIDATION_ADVICE: &[u8] =
    b"; if you choose to ignore these errors, turn validation off with --validate=false\n";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Show {
    /// The user sees kubectl's output and messages, and can log in.
    Everything,
    /// The same, but the output is returned instead.
    Messages,
    /// Like `Messages`, without the server's errors, which the caller expects.
    Login,
    /// The user would not see a login's prompt, so none starts.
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

impl KubectlError {
    pub(crate) fn from_stderr(stderr: &[u8]) -> Self {
        Self::Failed(String::from_utf8_lossy(stderr).trim().to_owned())
    }

    pub(crate) fn failure(&self) -> Failure {
        match self {
            Self::Spawn(_) => Failure::NotInstalled,
            Self::Timeout(_) => Failure::Timeout,
            Self::Failed(stderr) => Failure::classify(stderr),
        }
    }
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

/// Runs kubectl without the terminal, and returns its output.
pub(crate) async fn query(
    connection: &ConnectionArgs,
    args: &[&str],
    timeout: Duration,
) -> Result<Vec<u8>, KubectlError> {
    tokio::time::timeout(timeout, run_with_retry(connection, args, Show::Nothing))
        .await
        .map_err(|_| KubectlError::Timeout(timeout))?
}

/// Runs a [`command`] that asks kubectl about itself, and contacts no cluster.
pub(crate) async fn inspect(
    kubectl: &mut Command,
    timeout: Duration,
) -> Result<Output, KubectlError> {
    kubectl
        .env(nesting::INSPECTION_VARIABLE, "true")
        .env(KUBERLR_VARIABLE, "1");
    tokio::time::timeout(timeout, execute(kubectl, Show::Nothing))
        .await
        .map_err(|_| KubectlError::Timeout(timeout))?
}

/// Finds kubectl's JSON object among whatever else a script prints, such as a banner.
pub(crate) fn find_json(stdout: &[u8], is_expected: impl Fn(&Value) -> bool) -> Option<Value> {
    let parse = |text| Deserializer::from_slice(text).into_iter().next()?.ok();
    (0..stdout.len())
        .filter(|&start| stdout[start] == b'{')
        .filter_map(|start| parse(&stdout[start..]))
        .find(is_expected)
}

/// After a 401, kubectl lets the plugin renew the credential, but does not repeat the request.
pub(crate) async fn run_with_retry(
    connection: &ConnectionArgs,
    args: &[&str],
    show: Show,
) -> Result<Vec<u8>, KubectlError> {
    match run_once(connection, args, show).await {
        Err(error) if error.failure().is_unauthorized() => {
            show.message(b"kubectl-gatepass: trying once more\n");
            run_once(connection, args, show).await
        }
        result => result,
    }
}

/// A kubectl that refuses `--kuberc` reads no kuberc, so it runs again without that flag. Its
/// version would not tell, because a wrapper may choose a kubectl for each cluster.
async fn run_once(
    connection: &ConnectionArgs,
    args: &[&str],
    show: Show,
) -> Result<Vec<u8>, KubectlError> {
    match send_request(connection, args, show).await {
        Err(KubectlError::Failed(stderr)) if refuses_kuberc(&stderr) => {
            let connection = ConnectionArgs {
                kuberc: None,
                ..connection.clone()
            };
            send_request(&connection, args, show).await
        }
        result => result,
    }
}

fn refuses_kuberc(message: &str) -> bool {
    let refusals = [
        "unknown flag: --kuberc",
        "KUBERC=off and passing kuberc flag",
        // Without the flag, kubectl only warns about such a file, and ignores it.
        "no valid preferences found",
    ];
    refusals.iter().any(|refusal| message.contains(refusal))
}

async fn send_request(
    connection: &ConnectionArgs,
    args: &[&str],
    show: Show,
) -> Result<Vec<u8>, KubectlError> {
    let mut kubectl = command(connection, args);
    kubectl.env(nesting::request_variable(), "true");
    if show == Show::Nothing {
        kubectl.env(NO_LOGIN_VARIABLE, "true");
    }

    let output = execute(&mut kubectl, show).await?;
    if !output.status.success() {
        return Err(KubectlError::from_stderr(&output.stderr));
    }
    Ok(output.stdout)
}

pub(crate) fn command(connection: &ConnectionArgs, args: &[&str]) -> Command {
    // Each flag is a single argument, so that kubectl cannot parse a value as another flag.
    let flags = connection
        .options()
        .map(|(name, value)| format!("--{name}={value}"));
    // kubectl 1.34 ignores a path in the variable `KUBERC`.
    let kuberc = (connection.kuberc.iter()).map(|path| format!("--kuberc={}", path.display()));
    let (command, args) = args.split_first().expect("kubectl has a command");

    let mut kubectl = Command::new("kubectl");
    kubectl
        .args(flags)
        .args(kuberc)
        .arg(command)
        .args(built_in_defaults(command))
        .args(args);
    kubectl
}

async fn execute(kubectl: &mut Command, show: Show) -> Result<Output, KubectlError> {
    let (stdin, stdout) = match show {
        Show::Everything => (Stdio::inherit(), Stdio::inherit()),
        Show::Messages | Show::Login => (Stdio::inherit(), Stdio::piped()),
        Show::Nothing => (Stdio::null(), Stdio::piped()),
    };

    let screen = Screen::stderr().filter(|_| show != Show::Nothing);
    let columns = screen.map(|screen| screen.columns.to_string());

    let child = kubectl
        .env(COLUMNS_VARIABLE, columns.unwrap_or_default())
        .env(RELAY_VARIABLE, io::stderr().is_terminal().to_string())
        .stdin(stdin)
        .stdout(stdout)
        .stderr(Stdio::piped())
        // Kills kubectl on timeout. Ctrl-C needs no handling, because kubectl is also in the
        // foreground process group.
        .kill_on_drop(true)
        .spawn()
        .map_err(KubectlError::Spawn)?;

    wait_for_exit(child, show)
        .await
        .map_err(KubectlError::Spawn)
}

/// Collects kubectl's output. Shows its messages as they arrive, because they may prompt for a
/// login.
async fn wait_for_exit(mut child: Child, show: Show) -> io::Result<Output> {
    let mut stdout = Vec::new();
    let mut stderr = Vec::new();

    let status = {
        let mut reading = pin!(join(
            read_pipe(child.stdout.take(), &mut stdout, Show::Nothing),
            read_messages(child.stderr.take(), &mut stderr, show),
        ));
        tokio::select! {
            _ = &mut reading => child.wait().await?,
            status = child.wait() => {
                let _ = tokio::time::timeout(DRAIN_TIMEOUT, reading).await;
                status?
            }
        }
    };

    Ok(Output {
        status,
        stdout,
        stderr,
    })
}

/// Announces the wait until the user sees a message, after which kubectl may be waiting for them.
async fn read_messages(pipe: Option<ChildStderr>, content: &mut Vec<u8>, show: Show) {
    if show == Show::Nothing {
        return wait_for("kubectl", read_pipe(pipe, content, show)).await;
    }

    let mut pipe = pipe.map(|pipe| BufReader::with_capacity(PIPE_CAPACITY, pipe));
    if let Some(pipe) = &mut pipe {
        let _ = wait_for("kubectl", pipe.fill_buf()).await;
    }
    read_pipe(pipe, content, show).await;
}

async fn read_pipe(pipe: Option<impl AsyncRead + Unpin>, content: &mut Vec<u8>, show: Show) {
    let Some(mut pipe) = pipe else {
        return;
    };

    let mut buffer = vec![0; PIPE_CAPACITY];
    while let Ok(length @ 1..) = pipe.read(&mut buffer).await {
        content.extend(&buffer[..length]);
        show.message(&buffer[..length]);
    }
}

/// An explicit flag overrides a kuberc, and a later flag overrides these. `KUBERC=off` would also
/// disable the user's allowlist of credential plugins. Each flag must exist in kubectl 1.22.
fn built_in_defaults(command: &str) -> &'static [&'static str] {
    match command {
        "create" => &["--dry-run=none", "--edit=false", "--output=", "--selector="],
        "delete" => &[
            "--cascade=background",
            "--dry-run=none",
            "--ignore-not-found=false",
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
    fn message(self, text: &[u8]) {
        if self == Self::Nothing {
            return;
        }

        let lines = text.split_inclusive(|&byte| byte == b'\n');
        let is_hidden = |line: &[u8]| {
            is_watch_log(line)
                || is_about_kuberc_flag(line)
                || self == Self::Login && is_from_server(line)
        };
        for line in lines.filter(|line| !is_hidden(line)) {
            let _ = match line.strip_suffix(VALIDATION_ADVICE) {
                Some(error) => writeln!(io::stderr(), "{}", String::from_utf8_lossy(error)),
                None => io::stderr().write_all(line),
            };
        }
    }
}

/// After an unknown flag, kubectl also refers to its help, in a line of its own.
fn is_about_kuberc_flag(line: &[u8]) -> bool {
    refuses_kuberc(&String::from_utf8_lossy(line)) || line.ends_with(b" --help' for usage.\n")
}

fn is_from_server(line: &[u8]) -> bool {
    line.starts_with(b"Error from server") || line.starts_with(b"Warning: ")
}

/// When `kubectl wait` succeeds, it cancels its watch, and often logs that as an error. When it
/// fails, it prints an error of its own.
fn is_watch_log(line: &[u8]) -> bool {
    String::from_utf8_lossy(line).contains(r#"] "Failed to watch""#)
}

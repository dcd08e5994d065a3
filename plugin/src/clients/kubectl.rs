//! Runs kubectl with a timeout and returns its output.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use gatepass_client::text::escape::Escaped;
use tokio::process::Command;

const TIMEOUT: Duration = Duration::from_secs(10);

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

/// Runs the kubectl in PATH and returns its stdout.
pub(crate) async fn run(args: &[&str]) -> Result<Vec<u8>, KubectlError> {
    run_within(TIMEOUT, args).await
}

pub(crate) async fn run_within(timeout: Duration, args: &[&str]) -> Result<Vec<u8>, KubectlError> {
    let output = Command::new("kubectl")
        .args(args)
        .stdin(Stdio::null())
        // Kills kubectl on timeout. Ctrl-C needs no handling, because kubectl is also in the
        // foreground process group.
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(timeout, output)
        .await
        .map_err(|_| KubectlError::Timeout(timeout))?
        .map_err(KubectlError::Spawn)?;
    if output.status.success() {
        Ok(output.stdout)
    } else {
        Err(KubectlError::Failed(
            String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        ))
    }
}

//! `who`: lists the gateway's active users, and the users that it rejected.

use std::io::{self, Read, Write};
use std::process::Stdio;
use std::thread;

use gatepass_api::path;
use gatepass_api::people::Activity;
use gatepass_client::error::{CommandError, Error};
use gatepass_client::os::terminal::Ui;
use gatepass_client::text::escape::Escaped;

use crate::cli::WhoArgs;
use crate::commands::revocation::kubectl;
use crate::output::{print, table};

#[derive(Debug, thiserror::Error)]
enum WhoError {
    #[error("cannot run kubectl: {0}")]
    NoKubectl(#[from] io::Error),
    #[error("`who` needs the Gatepass gateway, but the API server itself responded")]
    NoGateway,
    #[error("`who` needs permission to list revocations")]
    Forbidden,
    #[error("cannot get the list of users; see kubectl's error above")]
    KubectlFailed,
    #[error("the server's response is not a list of users")]
    NoList,
}

impl CommandError for WhoError {
    fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::NoGateway => {
                "select a gateway's context with --context. In direct mode, the issuer's audit log \
                 shows who got a certificate"
            }
            Self::Forbidden => "ask your platform team for that permission",
            Self::NoList => "run: kubectl gatepass doctor",
            Self::NoKubectl(_) | Self::KubectlFailed => return None,
        };
        Some(hint.into())
    }
}

/// Queries the gateway through kubectl, which logs in if necessary and prints its own errors.
fn fetch(command: &WhoArgs) -> Result<Activity, WhoError> {
    let mut get = kubectl(&command.connection, &["get", "--raw", path::PEOPLE]);
    let mut child = get.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let stderr = child.stderr.take().expect("stderr is piped");
    let relay = thread::spawn(|| relay_to_stderr(stderr));
    let output = child.wait_with_output()?;
    let messages = relay.join().unwrap_or_default();

    if output.status.success() {
        return serde_json::from_slice(&output.stdout).map_err(|_| WhoError::NoList);
    }

    // An API server does not know the path, and its RBAC lets only administrators request it.
    if messages.contains("(NotFound)") || messages.contains("cannot get path") {
        return Err(WhoError::NoGateway);
    }
    if messages.contains(r#"cannot list resource "revocations""#) {
        return Err(WhoError::Forbidden);
    }
    Err(WhoError::KubectlFailed)
}

/// Shows kubectl's messages as they arrive, because they may prompt for a login, and returns them.
fn relay_to_stderr(mut source: impl Read) -> String {
    let mut messages = Vec::new();
    let mut buffer = [0; 4096];
    while let Ok(length @ 1..) = source.read(&mut buffer) {
        let _ = io::stderr().write_all(&buffer[..length]);
        messages.extend_from_slice(&buffer[..length]);
    }
    String::from_utf8_lossy(&messages).into_owned()
}

pub fn who(command: &WhoArgs, ui: &dyn Ui, out: &mut impl Write) -> Result<(), Error> {
    let users = fetch(command)?;
    for reason in &users.missing {
        ui.say(&format!(
            "kubectl-gatepass: a gateway replica did not respond, so its users are not listed: {}",
            Escaped(reason)
        ));
    }

    print(command.output, &users, out, |out| {
        let sessions = users.sessions.iter().cloned().map(|session| {
            let open_streams = session.open_in_words();
            [
                session.user,
                session.by,
                session.since,
                session.from.join(","),
                open_streams,
            ]
        });
        table(["USER", "BY", "SINCE", "FROM", "OPEN"], sessions, out)?;
        if users.refused.is_empty() {
            return Ok(());
        }

        writeln!(out)?;
        let refusals = users
            .refused
            .iter()
            .cloned()
            .map(|refusal| [refusal.user, refusal.time, refusal.from, refusal.why]);
        table(["REFUSED", "WHEN", "FROM", "WHY"], refusals, out)
    })
}

//! `who`: lists the gateway's active users, and the users that it rejected.

use std::{
    io::{self, Write},
    process::Stdio,
};

use gatepass_api::{path, people::Activity};

use crate::{
    cli::WhoArgs,
    commands::revocation::kubectl,
    error::{CommandError, Error},
    os::terminal::Ui,
    output::{print, table},
    text::escape::Escaped,
};

#[derive(Debug, thiserror::Error)]
enum WhoError {
    #[error("cannot run kubectl: {0}")]
    NoKubectl(#[from] io::Error),
    #[error("the gateway did not return a list of users")]
    NoList,
}

impl CommandError for WhoError {
    fn hint(&self) -> Option<String> {
        let hint = "if kubectl reported Forbidden, you need permission to list revocations; if it reported NotFound, this context does \
                    not use the gateway, or the issuer is too old";
        matches!(self, Self::NoList).then(|| hint.into())
    }
}

/// Queries the gateway through kubectl, which logs in if necessary and prints its own errors.
pub fn who(command: &WhoArgs, ui: &dyn Ui, out: &mut impl Write) -> Result<(), Error> {
    let mut get = kubectl(&command.connection, &["get", "--raw", path::PEOPLE]);
    let output = get
        .stdin(Stdio::inherit())
        .stderr(Stdio::inherit())
        .output()
        .map_err(WhoError::from)?;
    let users: Activity = serde_json::from_slice(&output.stdout).map_err(|_| WhoError::NoList)?;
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

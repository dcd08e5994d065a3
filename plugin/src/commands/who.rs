//! `who`: lists the gateway's active users, the users that it rejected, and the streams that it
//! closed.

pub mod fleet;

use std::io::{self, Write};

use gatepass_api::path;
use gatepass_api::people::{ActiveSession, Activity, Cut, Refused};
use gatepass_client::error::{CommandError, Error};
use gatepass_client::os::terminal::Ui;
use gatepass_client::text::escape::Escaped;

use crate::cli::{WhoArgs, WhoFormat};
use crate::kubernetes::kubectl::{self, Failure, KubectlError, Show};
use crate::output::{print, table};

const SESSION_HEADER: [&str; 5] = ["USER", "BY", "SINCE", "FROM", "OPEN"];
const WIDE_SESSION_HEADER: [&str; 7] = ["USER", "BY", "SINCE", "FROM", "OPEN", "GROUPS", "PLUGIN"];
const REFUSAL_HEADER: [&str; 4] = ["REFUSED", "WHEN", "FROM", "WHY"];
const CUT_HEADER: [&str; 4] = ["CUT", "WHEN", "STREAM", "WHY"];

const RESTART_NOTE: &str =
    "a replica's restart closes its streams, and empties its part of this list";

/// A user may be in a thousand groups, which would push the other rows off the screen.
const MAX_SHOWN_GROUPS: usize = 20;

#[derive(Debug, thiserror::Error)]
enum WhoError {
    #[error(transparent)]
    NoKubectl(KubectlError),
    #[error("`who` needs the Gatepass gateway, but the API server itself responded")]
    NoGateway,
    #[error("`who` needs permission to list revocations")]
    Forbidden,
    #[error("cannot get the list of users; see kubectl's error above")]
    KubectlFailed(Failure),
    #[error("the server's response is not a list of users")]
    NoList,
}

impl From<KubectlError> for WhoError {
    fn from(error: KubectlError) -> Self {
        match error.failure() {
            Failure::NotInstalled => Self::NoKubectl(error),
            // An API server does not know the path, and its RBAC lets only administrators request
            // it.
            Failure::NotFound | Failure::ForbiddenPath => Self::NoGateway,
            Failure::Forbidden => Self::Forbidden,
            failure => Self::KubectlFailed(failure),
        }
    }
}

impl CommandError for WhoError {
    fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::NoGateway => {
                "select a gateway's context with --context, and bind its user to the ClusterRole \
                 gatepass-revoker. In direct mode, the issuer's audit log shows who got a \
                 certificate"
            }
            Self::Forbidden => {
                "ask your platform team for the ClusterRole gatepass-revoker, which also lets you \
                 revoke access"
            }
            Self::NoList => "run: kubectl gatepass doctor",
            Self::NoKubectl(error) => error.failure().hint()?,
            Self::KubectlFailed(failure) => failure.hint()?,
        };
        Some(hint.into())
    }
}

/// Queries the gateway through kubectl, which logs in if necessary and prints its own errors.
fn fetch(command: &WhoArgs) -> Result<Activity, WhoError> {
    let get = ["get", "--raw", path::PEOPLE];
    let stdout = kubectl::run(&command.connection, &get, Show::Messages)?;
    serde_json::from_slice(&stdout).map_err(|_| WhoError::NoList)
}

pub fn who(command: &WhoArgs, ui: &dyn Ui, out: &mut impl Write) -> Result<(), Error> {
    let users = select(fetch(command)?, command);
    for reason in &users.missing {
        ui.say(&format!(
            "kubectl-gatepass: a gateway replica did not respond, so its users are not listed: {}",
            Escaped(reason)
        ));
    }

    if is_for_reading(command) && !users.started.is_empty() {
        ui.say(&format!(
            "kubectl-gatepass: {RESTART_NOTE}. The replicas started at {}",
            Escaped(users.started.join(", "))
        ));
    }

    let is_empty = users.sessions.is_empty() && users.refused.is_empty() && users.cuts.is_empty();
    if let Some(user) = &command.user
        && is_empty
    {
        ui.say(&format!(
            "kubectl-gatepass: the gateway has no recent activity of {}\n  next: check the name, \
             with its prefix, or leave it out. A refused login may be listed under the name in its \
             ID token",
            Escaped(user)
        ));
    }

    print(command.output.into(), &users, out, |out| {
        let sessions = users.sessions.iter();
        if shows_groups(command) {
            table(WIDE_SESSION_HEADER, sessions.map(wide_session_cells), out)?;
        } else {
            table(SESSION_HEADER, sessions.map(session_cells), out)?;
        }

        further_table(REFUSAL_HEADER, users.refused.iter().map(refusal_cells), out)?;
        further_table(CUT_HEADER, users.cuts.iter().map(cut_cells), out)
    })
}

/// Keeps only the entries of the user that the command names, if it names one.
fn select(mut users: Activity, command: &WhoArgs) -> Activity {
    if let Some(name) = &command.user {
        users.sessions.retain(|session| session.user == *name);
        users.refused.retain(|refusal| refusal.user == *name);
        users.cuts.retain(|cut| cut.user == *name);
    }
    users
}

fn is_for_reading(command: &WhoArgs) -> bool {
    matches!(command.output, WhoFormat::Text | WhoFormat::Wide)
}

fn shows_groups(command: &WhoArgs) -> bool {
    command.output == WhoFormat::Wide || command.user.is_some()
}

/// Prints a table below another one, unless it has no rows.
fn further_table<const N: usize>(
    header: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
    out: &mut impl Write,
) -> io::Result<()> {
    let mut rows = rows.peekable();
    if rows.peek().is_none() {
        return Ok(());
    }

    writeln!(out)?;
    table(header, rows, out)
}

fn session_cells(session: &ActiveSession) -> [String; 5] {
    [
        session.user.clone(),
        session.by.clone(),
        session.since.clone(),
        session.from.join(","),
        session.open_in_words(),
    ]
}

fn wide_session_cells(session: &ActiveSession) -> [String; 7] {
    let groups = match session.groups.as_deref() {
        None => "(unknown)".into(),
        Some(groups) if groups.len() <= MAX_SHOWN_GROUPS => groups.join(", "),
        Some(groups) => {
            let (shown, others) = groups.split_at(MAX_SHOWN_GROUPS);
            format!("{} ({} more in -o json)", shown.join(", "), others.len())
        }
    };

    let plugin = session.plugin_version.clone().unwrap_or_default();
    let [user, by, since, from, open] = session_cells(session);
    [user, by, since, from, open, groups, plugin]
}

fn refusal_cells(refusal: &Refused) -> [String; 4] {
    [&refusal.user, &refusal.time, &refusal.from, &refusal.why].map(String::clone)
}

fn cut_cells(cut: &Cut) -> [String; 4] {
    [&cut.user, &cut.time, &cut.stream_in_words(), &cut.why].map(String::clone)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{at_common_widths, format_table, prepend};

    const USERS: [&str; 2] = ["bob@example.com", "jonathan.baker@example.com"];
    const TIME: &str = "2027-01-01T09:15:00Z";

    /// The table for one cluster, and then the table for a fleet, which has `M` columns.
    fn tables<const N: usize, const M: usize>(header: [&str; N], rows: &[[String; N]]) -> String {
        let one_cluster =
            at_common_widths(|screen| format_table(header, rows.iter().cloned(), screen));
        let fleet = at_common_widths(|screen| {
            let rows = rows
                .iter()
                .map(|row| prepend("prod-eu-west-1".into(), row.clone()));
            format_table::<M>(prepend("CLUSTER", header), rows, screen)
        });
        format!("{one_cluster}\n{fleet}")
    }

    fn session(user: &str, group_count: usize) -> ActiveSession {
        ActiveSession {
            user: user.into(),
            groups: Some((0..group_count).map(|n| format!("team-{n}")).collect()),
            plugin_version: Some("0.11.0".into()),
            session: "s".into(),
            by: "kubectl".into(),
            since: TIME.into(),
            last_seen: TIME.into(),
            from: vec!["203.0.113.17".into()],
            open: vec!["/api/v1/namespaces/shop/pods/web/exec".into()],
        }
    }

    #[test]
    fn a_thousand_groups_leave_the_table_readable() {
        let rows = [0, 2, 1000].map(|count| wide_session_cells(&session(USERS[0], count)));

        insta::assert_snapshot!("groups", tables::<7, 8>(WIDE_SESSION_HEADER, &rows));
    }

    #[test]
    fn each_session_names_its_user() {
        let rows = USERS.map(|user| session_cells(&session(user, 1)));

        insta::assert_snapshot!("sessions", tables::<5, 6>(SESSION_HEADER, &rows));
    }

    #[test]
    fn each_refusal_names_its_user() {
        let rows = USERS.map(|user| {
            refusal_cells(&Refused {
                time: TIME.into(),
                user: user.into(),
                from: "203.0.113.17".into(),
                why: "access was revoked: left the company".into(),
            })
        });

        insta::assert_snapshot!("refusals", tables::<4, 5>(REFUSAL_HEADER, &rows));
    }
}

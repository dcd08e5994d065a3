//! Formats the details of recorded sessions for display. Every string from a recording is escaped.

use std::fmt::Write as _;

use gatepass_escape::{argument, sanitize};
use gatepass_terminal::Screen;
use jiff::SignedDuration;
use serde::Serialize;

use super::archive::out_of_order;
use super::playback::Details;
use super::terminal::escape;
use crate::cast::{Content, End, Entry, Header, Metadata};
use crate::storage::RecordingId;

/// The maximum length of a cell in the table, in bytes.
const MAX_CELL_LEN: usize = 80;

/// One session in the output of `list`.
#[derive(Serialize)]
pub(super) struct Summary {
    #[serde(skip)]
    pub(super) id: RecordingId,
    /// The time of the last readable entry.
    #[serde(skip)]
    time: f64,
    #[serde(skip)]
    has_gaps: bool,
    #[serde(flatten)]
    metadata: Metadata,
    started: String,
    seconds: u32,
    /// `None` if the session is still open, or its last segments were lost.
    end: Option<End>,
    /// The segments that are missing or damaged.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) problems: Vec<String>,
}

impl Summary {
    pub(super) fn new(id: RecordingId, header: Header) -> Self {
        Self {
            id,
            time: 0.0,
            has_gaps: false,
            metadata: header.metadata,
            started: header.timestamp.to_rfc3339(),
            seconds: 0,
            end: None,
            problems: Vec::new(),
        }
    }

    pub(super) fn add_segment(&mut self, number: u32, entries: Vec<Entry>) {
        self.problems.extend(out_of_order(
            number,
            &entries,
            self.time,
            self.end.is_some(),
        ));
        for entry in entries {
            self.has_gaps |= entry.gap_reason().is_some();
            self.time = entry.0;
            if let Content::End(end) = entry.1 {
                self.end = Some(end);
            }
        }
        self.seconds = self.time as u32;
    }

    fn row(&self) -> [String; 8] {
        let session = &self.metadata;
        let mut result = match &self.end {
            None => "no end".to_owned(),
            Some(End { error: Some(_), .. }) => "failed".to_owned(),
            Some(End {
                exit_code: Some(code),
                ..
            }) => format!("exit {code}"),
            Some(_) => "closed".to_owned(),
        };

        if self.has_gaps
            || self
                .end
                .as_ref()
                .is_some_and(|end| end.unrecorded_bytes > 0)
        {
            result.push_str(", gaps");
        }
        if !self.problems.is_empty() {
            result.push_str(", damaged");
        }

        let cells = [
            self.id.to_string(),
            format!("{:#}", SignedDuration::from_secs(self.seconds.into())).replace(' ', ""),
            user_label(session),
            format!("{}/{}", session.namespace, session.pod),
            result,
            role_label(session).unwrap_or("-").to_owned(),
            session
                .sudo
                .as_ref()
                .map_or("-", |sudo| &sudo.reason)
                .to_owned(),
            command_label(session),
        ];
        cells.map(|cell| sanitize(&cell, MAX_CELL_LEN).into_owned())
    }
}

pub(super) fn table(sessions: &[Summary], screen: Screen) -> String {
    let headings = [
        "ID", "DURATION", "USER", "POD", "RESULT", "ROLE", "REASON", "COMMAND",
    ];
    let rows = Vec::from_iter(sessions.iter().map(Summary::row));
    screen.table(&headings, &rows, 2)
}

/// Formats the session details that are printed before a replay or a text export.
pub(super) fn details(header: &Header<Details>) -> String {
    let session = match &header.metadata {
        Details::Known(session) => session,
        Details::Lost { id } => {
            let started = header.timestamp.to_rfc3339();
            return format!(
                "Recording: {id}\nStarted:   {started}\n\
                 The user, pod and command are lost. The audit log has them under this ID.\n"
            );
        }
    };

    let sudo = session.sudo.as_ref();
    let approvers = sudo.map(|sudo| sudo.approved_by.join(", "));

    let mut text = String::new();
    for (name, value) in [
        ("Recording:", Some(&*session.id)),
        ("Started:", Some(&*header.timestamp.to_rfc3339())),
        (
            "User:",
            Some(&*format!(
                "{}, from {}",
                user_label(session),
                session.remote
            )),
        ),
        ("Role:", role_label(session)),
        ("Reason:", sudo.map(|sudo| &*sudo.reason)),
        (
            "Approvers:",
            approvers.as_deref().filter(|names| !names.is_empty()),
        ),
        (
            "Pod:",
            Some(&*format!("{}/{}", session.namespace, session.pod)),
        ),
        ("Container:", session.container.as_deref()),
        ("Command:", Some(&*command_label(session))),
    ] {
        if let Some(value) = value {
            writeln!(text, "{name:11}{}", escape(value)).expect("writing to a String cannot fail");
        }
    }
    text
}

pub(super) fn end_label(end: &End) -> String {
    match end {
        End {
            error: Some(error), ..
        } => format!("end: {error}"),
        End {
            exit_code: Some(code),
            ..
        } => format!("end: exit code {code}"),
        _ => "end".to_owned(),
    }
}

fn user_label(session: &Metadata) -> String {
    match &session.acting_as {
        Some(impersonated_user) => format!("{} as {impersonated_user}", session.username),
        None => session.username.clone(),
    }
}

fn role_label(session: &Metadata) -> Option<&str> {
    let role = session.sudo.as_ref().map(|sudo| &*sudo.role);
    role.or(session.break_glass.then_some("(break-glass)"))
}

fn command_label(session: &Metadata) -> String {
    let Some(command) = &session.command else {
        return "(attach)".to_owned();
    };
    let quoted = command
        .iter()
        .map(|word| argument(word, &format!("{word:?}")));
    quoted.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(username: &str) -> Summary {
        Summary {
            id: "2026-03-17T091500Z-5f2c81d0a7b3".parse().unwrap(),
            time: 0.0,
            has_gaps: false,
            metadata: Metadata {
                username: username.into(),
                namespace: "shop".into(),
                pod: "payments-7d9f8-x".into(),
                command: Some(vec!["sh".into()]),
                ..Metadata::default()
            },
            started: String::new(),
            seconds: 252,
            end: None,
            problems: Vec::new(),
        }
    }

    #[test]
    fn each_row_names_its_user() {
        let sessions = ["bob@example.com", "jonathan.baker@example.com"].map(summary);

        let tables = [80, 120].map(|columns| table(&sessions, Screen::with_columns(columns)));

        insta::assert_snapshot!("list", tables.join("\n"));
    }
}

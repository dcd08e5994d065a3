//! The receipt of a command: its outcome in each cluster, and the command line that retries the
//! clusters that failed.

use std::collections::BTreeMap;
use std::io::{self, Write};

use clap::ValueEnum as _;
use gatepass_client::config::settings::IssuerUrl;
use gatepass_client::error::{CommandError, Error};
use gatepass_client::issuer::IssuerError;
use gatepass_client::os::terminal::Ui;
use gatepass_client::text::escape::Escaped;
use gatepass_terminal::{Screen, Tone};
use reqwest::StatusCode;
use serde::Serialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::cli::{ConnectionArgs, OutputFormat};
use crate::command_line::CommandLine;
use crate::kubernetes::api::ApiError;
use crate::output::{COLUMN_GAP, cell, print};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(into = "&str")]
pub enum Outcome {
    /// An issuer has confirmed that the revocation is in effect.
    Revoked,
    /// The API server would accept the revocation.
    Validated,
    Unrevoked,
    /// There was no revocation to delete.
    NotFound,
    Listed,
    /// The revocation exists, but no issuer has confirmed it.
    Unconfirmed,
    /// The revocation is in effect, but another spelling or a reported account still has access.
    ProbablyMissed,
    /// The revocation is in effect, but no selected cluster has seen its target, and the command
    /// does not allow that.
    NotSeen,
    /// The revocation could never have an effect, so it was not created.
    Refused,
    /// A gateway replica did not respond, so its users are missing from the list.
    Incomplete,
    NeedsSudo,
    Forbidden,
    LoginRequired,
    Unreachable,
    Failed,
}

impl Outcome {
    fn is_success(self) -> bool {
        matches!(
            self,
            Self::Revoked | Self::Validated | Self::Unrevoked | Self::NotFound | Self::Listed
        )
    }
}

impl From<Outcome> for &str {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Revoked => "revoked",
            Outcome::Validated => "validated",
            Outcome::Unrevoked => "unrevoked",
            Outcome::NotFound => "not-found",
            Outcome::Listed => "listed",
            Outcome::Unconfirmed => "unconfirmed",
            Outcome::ProbablyMissed => "probably-missed",
            Outcome::NotSeen => "not-seen",
            Outcome::Refused => "refused",
            Outcome::Incomplete => "incomplete",
            Outcome::NeedsSudo => "needs-sudo",
            Outcome::Forbidden => "forbidden",
            Outcome::LoginRequired => "login-required",
            Outcome::Unreachable => "unreachable",
            Outcome::Failed => "failed",
        }
    }
}

/// A command's result in one cluster. `T` holds the JSON members that are specific to the command.
#[derive(Serialize)]
pub struct Reply<T> {
    pub outcome: Outcome,
    /// The error or warning. It is not escaped for the terminal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    #[serde(flatten)]
    pub details: Option<T>,
    /// The roles to choose from if the outcome is [`Outcome::NeedsSudo`].
    #[serde(skip)]
    sudo_roles: Vec<String>,
}

impl<T> Reply<T> {
    pub fn new(outcome: Outcome, details: T) -> Self {
        Self {
            outcome,
            message: None,
            next: None,
            details: Some(details),
            sudo_roles: Vec::new(),
        }
    }

    pub fn failure(outcome: Outcome, message: String, next: Option<&str>) -> Self {
        Self {
            outcome,
            message: Some(message),
            next: next.map(str::to_owned),
            details: None,
            sudo_roles: Vec::new(),
        }
    }
}

impl<T> From<&Error> for Reply<T> {
    fn from(error: &Error) -> Self {
        let outcome = match error {
            Error::LoginRequired { .. } => Outcome::LoginRequired,
            Error::Issuer(IssuerError::Unreachable(..) | IssuerError::Outage(..)) => {
                Outcome::Unreachable
            }
            _ => Outcome::Failed,
        };

        // The error's own hint would suggest a separate login for each issuer, but one login covers
        // all clusters that share a session.
        let next = match error {
            Error::LoginRequired { bus_hint, .. } => {
                let login_hint = "run the command in a terminal to log in; if the clusters use \
                                  several identity providers, run it once for each";
                Some(match bus_hint {
                    Some(bus_hint) => format!("{login_hint}; {bus_hint}"),
                    None => login_hint.into(),
                })
            }
            _ => error.hint(),
        };
        Self::failure(outcome, error.to_string(), next.as_deref())
    }
}

impl<T> From<ApiError> for Reply<T> {
    fn from(error: ApiError) -> Self {
        let message = error.to_string();
        match error {
            ApiError::Status {
                code: StatusCode::FORBIDDEN,
                sudo_roles: Some(sudo_roles),
                ..
            } => Self {
                sudo_roles,
                ..Self::failure(Outcome::NeedsSudo, message, None)
            },
            ApiError::Status {
                code: StatusCode::FORBIDDEN,
                ..
            } => {
                let next = "ask your platform team for the ClusterRole whose name ends in -revoker";
                Self::failure(Outcome::Forbidden, message, Some(next))
            }
            ApiError::Status { code, .. } if matches!(code.as_u16(), 502..=504) => {
                Self::failure(Outcome::Unreachable, message, None)
            }
            ApiError::Unreachable(_) => Self::failure(Outcome::Unreachable, message, None),
            ApiError::Status { .. } | ApiError::Malformed(_) => {
                Self::failure(Outcome::Failed, message, None)
            }
        }
    }
}

#[derive(Serialize)]
pub struct Row<T> {
    /// The name of the context.
    pub cluster: String,
    pub issuer: Option<String>,
    /// The time at which the command finished in this cluster, by the local clock.
    time: String,
    /// Whether `cluster` is the server of a cluster that no context reaches.
    #[serde(skip)]
    pub is_hidden: bool,
    #[serde(flatten)]
    pub reply: Reply<T>,
}

impl<T> Row<T> {
    pub fn new(
        context: &str,
        issuer: Option<&IssuerUrl>,
        reply: Reply<T>,
        now: OffsetDateTime,
    ) -> Self {
        Self {
            cluster: context.into(),
            issuer: issuer.map(IssuerUrl::to_string),
            time: now
                .truncate_to_second()
                .format(&Rfc3339)
                .unwrap_or_default(),
            is_hidden: false,
            reply,
        }
    }
}

/// The result of a command in all selected contexts.
pub struct Results<T> {
    pub rows: Vec<Row<T>>,
    /// The contexts that use Gatepass but were not selected.
    pub skipped: Vec<String>,
}

/// Groups the names of the clusters by a text in their replies.
pub fn clusters_by<T>(
    rows: &[Row<T>],
    text_of: fn(&Reply<T>) -> Option<&str>,
) -> BTreeMap<&str, Vec<&str>> {
    let mut clusters = BTreeMap::<_, Vec<_>>::new();
    for Row { cluster, reply, .. } in rows {
        if let Some(text) = text_of(reply) {
            clusters.entry(text).or_default().push(cluster.as_str());
        }
    }
    clusters
}

/// Prints a table with a row for each cluster.
pub fn print_outcomes<'a, T: 'a>(
    rows: impl IntoIterator<Item = &'a Row<T>>,
    out: &mut impl Write,
) -> io::Result<()> {
    let screen = Screen::stdout().unwrap_or_default();
    write!(out, "{}", outcome_table(rows, screen))
}

fn outcome_table<'a, T: 'a>(rows: impl IntoIterator<Item = &'a Row<T>>, screen: Screen) -> String {
    let rows = Vec::from_iter(rows.into_iter().map(|row| outcome_cells(row, screen)));
    let header = ["CLUSTER", "OUTCOME", "TIME", "MESSAGE"];
    screen.table(&header, &rows, COLUMN_GAP)
}

fn outcome_cells<T>(row: &Row<T>, screen: Screen) -> [String; 4] {
    let outcome = row.reply.outcome;
    let tone = if outcome.is_success() {
        Tone::Success
    } else {
        Tone::Failure
    };

    [
        cell(&row.cluster),
        screen.paint(tone, outcome.into()),
        cell(&row.time),
        cell(row.reply.message.as_deref().unwrap_or_default()),
    ]
}

/// Prints a table of the clusters that failed, if any. It follows the output of a list command,
/// which is incomplete for those clusters.
pub fn print_failures<T>(rows: &[Row<T>], out: &mut impl Write) -> io::Result<()> {
    let mut failed = rows
        .iter()
        .filter(|row| !row.reply.outcome.is_success())
        .peekable();
    if failed.peek().is_none() {
        return Ok(());
    }

    writeln!(out)?;
    print_outcomes(failed, out)
}

#[derive(Debug, thiserror::Error)]
pub enum ReceiptError {
    #[error("with several contexts, --output must be json or yaml")]
    UnsupportedFormat,
    #[error("the command did not succeed in {failed} of {total} clusters")]
    Incomplete {
        failed: usize,
        total: usize,
        retry: Option<String>,
    },
}

impl CommandError for ReceiptError {
    fn hint(&self) -> Option<String> {
        match self {
            Self::UnsupportedFormat => None,
            Self::Incomplete { retry, .. } => {
                Some(format!("retry those clusters: {}", retry.as_ref()?))
            }
        }
    }

    fn is_usage_error(&self) -> bool {
        matches!(self, Self::UnsupportedFormat)
    }
}

/// Parses `--output` for several contexts. The flag is a free-form string, because it is passed to
/// kubectl if there is only one context.
pub fn output_format(flag: Option<&str>) -> Result<OutputFormat, ReceiptError> {
    match flag {
        None | Some("wide") => Ok(OutputFormat::Text),
        Some(name) => {
            OutputFormat::from_str(name, false).map_err(|_| ReceiptError::UnsupportedFormat)
        }
    }
}

#[derive(Serialize)]
pub struct Receipt<T> {
    pub command: String,
    /// Whether the command succeeded in every cluster.
    complete: bool,
    pub clusters: Vec<Row<T>>,
    /// The Gatepass contexts that were not selected. Without this list, a complete receipt could
    /// appear to cover the whole kubeconfig.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    skipped: Vec<String>,
    /// The command line that retries the clusters in which the command failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    retry: Option<String>,
    #[serde(skip)]
    output: OutputFormat,
}

impl<T: Serialize> Receipt<T> {
    pub fn new(
        command: CommandLine,
        connection: &ConnectionArgs,
        output: OutputFormat,
        results: Results<T>,
    ) -> Self {
        let Results {
            rows: mut clusters,
            skipped,
        } = results;
        for Row { cluster, reply, .. } in &mut clusters {
            if reply.outcome == Outcome::NeedsSudo {
                reply.next = Some(command.with_sudo(cluster, &reply.sudo_roles, connection));
            }
        }

        let complete = clusters.iter().all(|row| row.reply.outcome.is_success());
        let retryable: Vec<_> = clusters
            .iter()
            .filter(|row| !row.reply.outcome.is_success() && row.reply.outcome != Outcome::Refused)
            .filter(|row| !row.is_hidden)
            .map(|row| row.cluster.as_str())
            .collect();

        let mut retry = command.for_contexts(&retryable, connection);
        if output != OutputFormat::Text
            && let Some(format) = output.to_possible_value()
        {
            retry = retry.option("output", Some(format.get_name()));
        }

        Self {
            command: command.to_string(),
            complete,
            retry: (!retryable.is_empty()).then(|| retry.to_string()),
            clusters,
            skipped,
            output,
        }
    }

    /// Prints the receipt, using `print_text` for the text format. Fails unless the command
    /// succeeded in every cluster.
    pub fn print<W: Write>(
        &self,
        ui: &dyn Ui,
        out: &mut W,
        print_text: impl FnOnce(&[Row<T>], &mut W) -> io::Result<()>,
    ) -> Result<(), Error> {
        print(self.output, self, out, |out| {
            print_text(&self.clusters, out)
        })?;
        for (hint, clusters) in clusters_by(&self.clusters, |reply| reply.next.as_deref()) {
            ui.say(&format!(
                "next, for {}: {hint}",
                Escaped(clusters.join(", "))
            ));
        }

        if self.complete {
            return Ok(());
        }

        let failed = self
            .clusters
            .iter()
            .filter(|row| !row.reply.outcome.is_success());
        let error = ReceiptError::Incomplete {
            failed: failed.count(),
            total: self.clusters.len(),
            retry: self.retry.clone(),
        };
        Err(error.into())
    }
}

/// The items of all clusters, each with its cluster's name.
pub fn items_by_cluster<'a, T, I: 'a>(
    rows: &'a [Row<T>],
    list: fn(&T) -> &Vec<I>,
) -> impl Iterator<Item = (String, &'a I)> {
    rows.iter().flat_map(move |row| {
        let items = row.reply.details.iter().flat_map(list);
        items.map(|item| (row.cluster.clone(), item))
    })
}

#[cfg(test)]
mod tests {
    use gatepass_client::testing::fake_home::FakeUi;
    use serde_json::json;

    use super::*;
    use crate::output::at_common_widths;

    fn receipt(replies: Vec<(&str, Reply<()>)>) -> Receipt<()> {
        let command = CommandLine::new("revoke")
            .option("user", Some("-a b"))
            .flag("block", true);
        let row = |(name, reply)| Row::new(name, None, reply, OffsetDateTime::UNIX_EPOCH);
        let connection = ConnectionArgs {
            impersonate: Some("admin".into()),
            kubeconfig: Some("file".into()),
            ..ConnectionArgs::default()
        };
        Receipt::new(
            command,
            &connection,
            OutputFormat::Json,
            Results {
                rows: replies.into_iter().map(row).collect(),
                skipped: vec!["d".into()],
            },
        )
    }

    fn denied(sudo_roles: Option<Vec<String>>) -> Reply<()> {
        Reply::from(ApiError::Status {
            code: StatusCode::FORBIDDEN,
            message: "denied".into(),
            sudo_roles,
        })
    }

    #[test]
    fn includes_retry_and_sudo_commands() {
        let receipt = receipt(vec![
            ("a", Reply::new(Outcome::Revoked, ())),
            ("b", denied(Some(Vec::new()))),
            ("c", Reply::new(Outcome::Unconfirmed, ())),
        ]);
        let mut out = Vec::new();
        let printed = receipt.print(&FakeUi::default(), &mut out, |_, _| Ok(()));
        assert_eq!(printed.unwrap_err().exit_code(), 1);
        let (command, time) = (
            r#"kubectl gatepass revoke --user="-a b" --block"#,
            "1970-01-01T00:00:00Z",
        );
        let sudo = "kubectl gatepass sudo --context=b --kubeconfig=file --reason WHY";
        let retry_flags = r#"--kubeconfig=file --as=admin --contexts="b,c" --output=json"#;
        let expected = json!({
            "command": command,
            "complete": false,
            "clusters": [
                {"cluster": "a", "issuer": null, "outcome": "revoked", "time": time},
                {"cluster": "b", "issuer": null, "outcome": "needs-sudo", "time": time,
                 "message": "denied", "next": format!("{sudo} -- {command}")},
                {"cluster": "c", "issuer": null, "outcome": "unconfirmed", "time": time},
            ],
            "skipped": ["d"],
            "retry": format!("{command} {retry_flags}"),
        });
        assert_eq!(
            serde_json::from_slice::<serde_json::Value>(&out).unwrap(),
            expected
        );
    }

    #[test]
    fn message_cannot_imitate_a_row() {
        let failure = Reply::failure(Outcome::Failed, "denied\nus revoked".into(), None);
        let receipt = receipt(vec![
            ("eu", failure),
            ("us", Reply::new(Outcome::Revoked, ())),
        ]);
        let mut out = Vec::new();
        print_outcomes(&receipt.clusters, &mut out).unwrap();

        insta::assert_snapshot!(String::from_utf8(out).unwrap(), @r"
        CLUSTER   OUTCOME   TIME                   MESSAGE
        eu        failed    1970-01-01T00:00:00Z   denied\u{a}us revoked
        us        revoked   1970-01-01T00:00:00Z   -
        ");
    }

    #[cfg(unix)]
    #[test]
    fn retry_quotes_context_names() {
        let retry = receipt(vec![("a,b", denied(None)), ("$(c)", denied(None))])
            .retry
            .unwrap();
        assert!(
            retry.contains(r#" --contexts="a,b" --contexts='$(c)' "#),
            "{retry}"
        );
    }

    #[test]
    fn each_outcome_names_its_cluster() {
        let message = "erin.miller@example.com may not create revocations";
        let rows = [
            ("prod-eu-west-1", Reply::new(Outcome::Revoked, ())),
            (
                "staging",
                Reply::failure(Outcome::Forbidden, message.into(), None),
            ),
        ]
        .map(|(name, reply)| Row::new(name, None, reply, OffsetDateTime::UNIX_EPOCH));

        insta::assert_snapshot!(
            "outcomes",
            at_common_widths(|screen| outcome_table(&rows, screen))
        );
    }
}

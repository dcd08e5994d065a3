//! The command line of `recordings`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use gatepass_api::parse_namespace;
use gatepass_escape::check_typed_name;

use crate::storage::{Location, RecordingId};

#[derive(Debug, Subcommand)]
pub enum RecordingsCommand {
    /// List recorded sessions, oldest first.
    ///
    /// If a recording is damaged or cannot be read, the command lists what it can and then exits
    /// with status 1.
    List {
        #[command(flatten)]
        source: Source,
        #[command(flatten)]
        filter: Filter,
        /// Output format.
        #[arg(short, long, value_name = "FORMAT", default_value = "table")]
        output: ListFormat,
        /// List only this many of the newest matching sessions, or all with 0. Defaults to 200 for
        /// a table without `--since`, and otherwise to all.
        #[arg(long, value_name = "COUNT")]
        limit: Option<usize>,
        /// Read every segment of the listed recordings. By default, missing segments are detected
        /// anywhere, but damaged ones only among a recording's last eight.
        #[arg(long)]
        all_segments: bool,
    },
    /// Replay a session in the terminal.
    ///
    /// Only colors and cursor movements reach the terminal; all other escape sequences are removed.
    /// The session's details, its recorded input and any gaps in the recording are shown on
    /// standard error. If part of the recording is missing or damaged, the command plays the rest
    /// and then exits with status 1.
    Play {
        #[command(flatten)]
        session: OneSession,
        /// Playback speed, from 1 to 1000 times the original. Pauses are shortened to two seconds,
        /// and skipped if standard output is not a terminal.
        #[arg(long, value_name = "FACTOR", default_value = "1", value_parser = clap::value_parser!(u32).range(1..=1000))]
        speed: u32,
    },
    /// Write a session to standard output.
    ///
    /// If part of the recording is missing or damaged, the command writes the rest and then exits
    /// with status 1.
    Export {
        #[command(flatten)]
        session: OneSession,
        /// Output format.
        #[arg(short, long, value_name = "FORMAT", default_value = "text")]
        output: ExportFormat,
    },
}

/// The location of the recordings, and the keys that decrypt them.
#[derive(Debug, Args)]
pub struct Source {
    /// The directory or bucket, as in the issuer's `recording.storage`. Credentials for a bucket
    /// come from the cloud provider's standard environment variables.
    #[arg(long, value_name = "LOCATION")]
    pub(crate) storage: Location,
    /// File with an age or SSH private key whose public key is listed in the issuer's
    /// `recording.recipients`. Can be repeated.
    #[arg(short, long, value_name = "FILE", required = true)]
    pub(crate) identity: Vec<PathBuf>,
}

/// Filters for sessions. A session must match all of them.
#[derive(Debug, Default, Args)]
pub struct Filter {
    /// Select the sessions of this user, including those in which another user impersonated them
    /// with `kubectl --as`.
    #[arg(long, value_name = "NAME", value_parser = parse_user)]
    pub(crate) user: Option<String>,
    /// Select the sessions in this namespace.
    #[arg(short, long, value_name = "NAME", value_parser = parse_namespace)]
    pub(crate) namespace: Option<String>,
    /// Select the sessions in this pod, as NAME or NAMESPACE/NAME. A final `*` matches any suffix.
    #[arg(long, value_name = "NAME", value_parser = parse_pod)]
    pub(crate) pod: Option<String>,
    /// Select the sessions that were open at or after this time: a date in UTC, an RFC 3339 time,
    /// or a duration such as 12h or 7d, which counts back from now.
    #[arg(long, value_name = "TIME")]
    pub(crate) since: Option<String>,
    /// Select the sessions that began at or before this time. A date includes that whole day.
    #[arg(long, value_name = "TIME")]
    pub(crate) until: Option<String>,
}

fn parse_user(name: &str) -> Result<String, String> {
    check_typed_name(name)?;
    Ok(name.to_owned())
}

fn parse_pod(pattern: &str) -> Result<String, String> {
    let mut name = pattern.strip_suffix('*').unwrap_or(pattern);
    if let Some((namespace, rest)) = name.split_once('/') {
        parse_namespace(namespace)?;
        name = rest;
    }

    if !name
        .chars()
        .all(|c| matches!(c, 'a'..='z' | '0'..='9' | '-' | '.'))
    {
        return Err(format!(
            "{name:?} is not a pod name: use a-z 0-9 - . and an optional final *"
        ));
    }
    Ok(pattern.to_owned())
}

/// The session to play or export.
#[derive(Debug, Args)]
pub struct OneSession {
    /// The ID of the recording. Without it, the filters must select exactly one.
    #[arg(conflicts_with = "Filter")]
    pub(crate) id: Option<RecordingId>,
    #[command(flatten)]
    pub(crate) source: Source,
    #[command(flatten)]
    pub(crate) filter: Filter,
    /// File with the issuer's audit log. Each segment of the recording is verified against its hash
    /// in this log. Without this option, anyone with write access to the storage can forge a
    /// recording undetected.
    #[arg(long, value_name = "FILE")]
    pub(crate) audit_log: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ListFormat {
    /// One line per session.
    Table,
    /// An array with all details of each session.
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ExportFormat {
    /// The session's details, input and output, without escape sequences.
    Text,
    /// A file for the asciinema player. Escape sequences are not filtered.
    Asciicast,
    /// An object with the session's details and its events.
    Json,
    /// The exact bytes of the command's standard output, such as the tar archive that `kubectl cp`
    /// copied from a pod. Cannot be written to a terminal.
    RawOutput,
    /// The exact bytes of the recorded input. Cannot be written to a terminal.
    RawInput,
    /// The exact bytes of the command's standard error. Cannot be written to a terminal.
    RawStderr,
}

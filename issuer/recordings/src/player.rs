//! The `recordings` command. A recording is untrusted input: the recorded user chose its content,
//! and anyone who can write to the storage can forge a recording.
//!
//! | module | contents |
//! |---|---|
//! | `archive` | reads, verifies and decrypts segments |
//! | `search` | finds recordings, for `list` |
//! | `playback` | reads one recording, for `play` and `export` |
//! | `filter` | `--user`, `--pod` and the other conditions |
//! | `summary` | describes sessions, as text and as JSON |
//! | `export`, `text` | the output formats |
//! | `terminal` | removes dangerous escape sequences |

mod archive;
mod export;
mod filter;
mod playback;
mod search;
mod summary;
mod terminal;
mod text;

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use archive::Archive;
use export::{Exporter, raw_stream};
use filter::Conditions;
use gatepass_core::timestamp::Timestamp;
use gatepass_escape::sanitize;
use gatepass_terminal::Screen;
use gatepass_terminal::wait::pause_notices;
use playback::Playback;
use search::{CHECKED_SEGMENTS, Search};
use terminal::{RESET, Sanitizer};
use text::TextLines;

use crate::cast::{Content, Entry, StdStream};
use crate::cli::{ExportFormat, ListFormat, OneSession, RecordingsCommand};
use crate::storage::{RecordingId, StorageError};

/// The longest pause in a replay.
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// The number of sessions in a table without `--since` or `--limit`.
const DEFAULT_LIMIT: usize = 200;

#[derive(Debug, thiserror::Error)]
pub enum RecordingsError {
    #[error("cannot read {}: {}", .0.display(), .1)]
    File(PathBuf, io::Error),
    #[error("cannot read the recordings from --storage: {}", sanitize(&.0.to_string(), 2000))]
    Storage(#[from] StorageError),
    #[error(
        "{0} must be a date such as 2026-03-17, a time such as 2026-03-17T09:15:00Z, or a duration \
         such as 12h, but it is {1:?}"
    )]
    Time(&'static str, String),
    #[error("--since is later than --until; a duration counts back from now")]
    EmptyRange,
    #[error("there is no such recording; `recordings list` shows the available ones")]
    NotFound,
    #[error("{0} recordings match; choose an ID from `recordings list`")]
    Ambiguous(usize),
    #[error("cannot read the recording {0}: its first segment {1}")]
    Header(RecordingId, archive::Damage),
    #[error(
        "{0} of the recordings could not be read completely; `recordings export ID` writes what is \
         left of one"
    )]
    Unreadable(usize),
    #[error("the recording is incomplete, because parts of it are missing or damaged")]
    Damaged,
    #[error(
        "raw data cannot be written to a terminal, because it can contain harmful escape \
         sequences; redirect standard output to a file"
    )]
    RawToTerminal,
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
}

/// The program's output streams.
pub struct Console<'a> {
    pub out: &'a mut dyn Write,
    pub err: &'a mut dyn Write,
    pub is_terminal: bool,
}

pub async fn run(
    command: RecordingsCommand,
    console: &mut Console<'_>,
    now: Timestamp,
) -> Result<(), RecordingsError> {
    let result = match command {
        RecordingsCommand::List {
            source,
            filter,
            output,
            limit,
            all_segments,
        } => {
            let limit = match limit {
                None if output == ListFormat::Table && filter.since.is_none() => DEFAULT_LIMIT,
                None | Some(0) => usize::MAX,
                Some(limit) => limit,
            };
            let search = Search {
                archive: &Archive::open(&source)?,
                conditions: Conditions::new(filter, now)?,
                limit,
                checked_segments: if all_segments {
                    usize::MAX
                } else {
                    CHECKED_SEGMENTS
                },
            };
            list(&search, output, console).await
        }
        RecordingsCommand::Play { session, speed } => {
            let playback = open_playback(session, console, now).await?;
            let result = tokio::select! {
                result = play(playback, speed, console) => result,
                Ok(()) = tokio::signal::ctrl_c() => Ok(()),
            };
            if console.is_terminal {
                console.out.write_all(RESET.as_bytes())?;
            }
            result
        }
        RecordingsCommand::Export { session, output } => {
            if console.is_terminal && raw_stream(output).is_some() {
                return Err(RecordingsError::RawToTerminal);
            }
            export(open_playback(session, console, now).await?, output, console).await
        }
    };
    match console.out.flush().map_err(Into::into).and(result) {
        // A broken pipe is not an error: a pager or `head` has stopped reading.
        Err(RecordingsError::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

async fn list(
    search: &Search<'_>,
    format: ListFormat,
    console: &mut Console<'_>,
) -> Result<(), RecordingsError> {
    let found = search.run(console.err).await?;
    let sessions = &found.sessions;

    match format {
        ListFormat::Json => writeln!(console.out, "{}", terminal::json(sessions))?,
        ListFormat::Table if !sessions.is_empty() => {
            let screen = Screen::stdout().unwrap_or_default();
            write!(console.out, "{}", summary::table(sessions, screen))?
        }
        ListFormat::Table if found.unreadable == 0 => {
            writeln!(console.err, "No recordings found.")?
        }
        ListFormat::Table => {}
    }
    console.out.flush()?;

    let mut incomplete = found.unreadable;
    for session in sessions
        .iter()
        .filter(|session| !session.problems.is_empty())
    {
        writeln!(
            console.err,
            "warning: {}: {}",
            session.id,
            session.problems.join("; ")
        )?;
        incomplete += 1;
    }

    if found.has_more {
        let count = sessions.len();
        writeln!(
            console.err,
            "Only the newest {count} sessions are listed. Use --limit 0 to list all."
        )?;
    }

    match incomplete {
        0 => Ok(()),
        count => Err(RecordingsError::Unreadable(count)),
    }
}

async fn open_playback(
    session: OneSession,
    console: &mut Console<'_>,
    now: Timestamp,
) -> Result<Playback, RecordingsError> {
    let archive = Archive::open(&session.source)?;
    let id = match session.id {
        Some(id) => id,
        None => {
            let search = Search {
                archive: &archive,
                conditions: Conditions::new(session.filter, now)?,
                limit: usize::MAX,
                checked_segments: 0,
            };
            let found = search.run(console.err).await?;
            match &found.sessions[..] {
                [] if found.unreadable > 0 => {
                    return Err(RecordingsError::Unreadable(found.unreadable));
                }
                [] => return Err(RecordingsError::NotFound),
                [only] => only.id.clone(),
                several => return Err(RecordingsError::Ambiguous(several.len())),
            }
        }
    };
    Playback::open(archive, id, session.audit_log.as_deref()).await
}

async fn play(
    mut playback: Playback,
    speed: u32,
    console: &mut Console<'_>,
) -> Result<(), RecordingsError> {
    let details = summary::details(&playback.header);
    writeln!(console.err, "{details}")?;

    // A notice would appear to be part of the recording.
    let _pause = pause_notices();
    let mut sanitizer = Sanitizer::for_terminal();
    let mut last_pause_at = 0.0;
    let mut notes = TextLines::new();
    while let Some(Entry(time, content)) = playback.next().await {
        if console.is_terminal {
            let pause =
                Duration::try_from_secs_f64(time - last_pause_at).unwrap_or_default() / speed;
            // Sleeping takes at least a millisecond, so add up short pauses until they are long
            // enough to sleep for.
            if pause >= Duration::from_millis(5) {
                console.out.flush()?;
                tokio::time::sleep(pause.min(MAX_PAUSE)).await;
                last_pause_at = time;
            }
        }
        if let Content::Data(StdStream::Stdout | StdStream::Stderr, bytes) = &content {
            let output = sanitizer.filter(&String::from_utf8_lossy(bytes));
            console.out.write_all(output.as_bytes())?;
        } else {
            console.out.flush()?;
            console.err.write_all(notes.push(&content).as_bytes())?;
        }
    }

    console.out.flush()?;
    console.err.write_all(notes.flush().as_bytes())?;

    // Print the details again, because the replayed output may have overwritten them.
    if console.is_terminal {
        write!(console.err, "{RESET}\n{details}")?;
    }
    playback.finish(console.err)
}

async fn export(
    mut playback: Playback,
    format: ExportFormat,
    console: &mut Console<'_>,
) -> Result<(), RecordingsError> {
    playback.read_initial_size().await;
    if matches!(format, ExportFormat::RawOutput | ExportFormat::RawStderr) {
        playback.warn_if_stderr_is_mixed();
    }
    let mut exporter = Exporter::start(format, &playback.header, console.out)?;
    while let Some(entry) = playback.next().await {
        exporter.write(entry)?;
    }
    exporter.finish()?;
    playback.finish(console.err)
}

#[cfg(test)]
mod tests;

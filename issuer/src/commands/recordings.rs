//! The `recordings` command. A recording is untrusted input: the recorded user chose its content, and anyone who can write to the storage
//! can forge a recording.
//!
//! | module | contents |
//! |---|---|
//! | `archive` | finds, verifies and decrypts recordings |
//! | `filter` | `--user`, `--pod` and the other conditions |
//! | `summary` | describes sessions, as text and as JSON |
//! | `export` | the output formats |
//! | `terminal` | removes dangerous escape sequences |

mod archive;
mod export;
mod filter;
mod summary;
mod terminal;

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::Duration;

use gatepass_core::encoding::escape::sanitize;

use crate::cli::recordings::{ExportFormat, ListFormat, OneSession, RecordingsCommand};
use crate::recordings::cast::{Event, Kind};
use crate::recordings::storage::{RecordingId, StorageError};
use archive::{Archive, Playback};
use export::Exporter;
use filter::Conditions;
use terminal::{RESET, Sanitizer};

/// The longest pause in a replay.
const MAX_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub enum RecordingsError {
    #[error("cannot read {}: {}", .0.display(), .1)]
    File(PathBuf, io::Error),
    #[error("cannot read the recordings from --storage: {}", sanitize(&.0.to_string(), 2000))]
    Storage(#[from] StorageError),
    #[error(
        "{0} must be a date such as 2026-03-17, a time such as 2026-03-17T09:15:00Z, or a duration such as 12h"
    )]
    Time(&'static str),
    #[error("there is no such recording; `recordings list` shows the available ones")]
    NotFound,
    #[error("{0} recordings match; choose an ID from `recordings list`")]
    Ambiguous(usize),
    #[error("cannot read the recording {0}: its first segment {1}")]
    Header(RecordingId, archive::Damage),
    #[error("{0} of the recordings could not be read")]
    Unreadable(usize),
    #[error("the recording is incomplete, because segments are missing or damaged")]
    Damaged,
    #[error(
        "raw data cannot be written to a terminal, because it can contain harmful escape sequences; redirect standard output to a file"
    )]
    RawToTerminal,
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
}

/// The program's output streams.
pub(super) struct Console<'a> {
    pub(super) out: &'a mut dyn Write,
    pub(super) err: &'a mut dyn Write,
    /// Whether `out` is a terminal.
    pub(super) is_terminal: bool,
}

/// Runs a subcommand. `now` is in Unix seconds.
pub(super) async fn run(
    command: RecordingsCommand,
    console: &mut Console<'_>,
    now: i64,
) -> Result<(), RecordingsError> {
    let result = match command {
        RecordingsCommand::List {
            source,
            filter,
            output,
        } => {
            list(
                &Archive::open(&source)?,
                &Conditions::new(filter, now)?,
                output,
                console,
            )
            .await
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
            if console.is_terminal && matches!(output, ExportFormat::RawOutput | ExportFormat::RawInput) {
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
    archive: &Archive,
    conditions: &Conditions,
    format: ListFormat,
    console: &mut Console<'_>,
) -> Result<(), RecordingsError> {
    let (sessions, unreadable) = archive.search(conditions, console.err).await?;
    match format {
        ListFormat::Json => writeln!(console.out, "{}", terminal::json(&sessions))?,
        ListFormat::Table if sessions.is_empty() => writeln!(console.err, "No recordings found.")?,
        ListFormat::Table => write!(console.out, "{}", summary::table(&sessions))?,
    }
    match unreadable {
        0 => Ok(()),
        count => Err(RecordingsError::Unreadable(count)),
    }
}

async fn open_playback(
    session: OneSession,
    console: &mut Console<'_>,
    now: i64,
) -> Result<Playback, RecordingsError> {
    let archive = Archive::open(&session.source)?;
    let id = match session.id {
        Some(id) => id,
        None => match &archive
            .search(&Conditions::new(session.filter, now)?, console.err)
            .await?
            .0[..]
        {
            [] => return Err(RecordingsError::NotFound),
            [only] => only.id.clone(),
            several => return Err(RecordingsError::Ambiguous(several.len())),
        },
    };
    archive.into_playback(id, session.audit_log.as_deref()).await
}

async fn play(mut playback: Playback, speed: u32, console: &mut Console<'_>) -> Result<(), RecordingsError> {
    let details = summary::details(&playback.header);
    writeln!(console.err, "{details}")?;
    let (mut sanitizer, mut last_pause_at) = (Sanitizer::for_terminal(), 0.0);
    while let Some(Event(time, kind, data)) = playback.next().await {
        if console.is_terminal {
            let pause = Duration::try_from_secs_f64(time - last_pause_at).unwrap_or_default() / speed;
            // Sleeping takes at least a millisecond, so add up short pauses until they are long enough to sleep for.
            if pause >= Duration::from_millis(5) {
                console.out.flush()?;
                tokio::time::sleep(pause.min(MAX_PAUSE)).await;
                last_pause_at = time;
            }
        }
        if kind == Kind::Output {
            console.out.write_all(sanitizer.filter(&data).as_bytes())?;
        } else if let Some(note) = summary::note(kind, &data) {
            console.out.flush()?;
            console.err.write_all(note.as_bytes())?;
        }
    }
    console.out.flush()?;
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
    if let Some(size) = playback.initial_size().await {
        (playback.header.width, playback.header.height) = size;
    }
    let mut exporter = Exporter::start(format, &playback.header, console.out)?;
    while let Some(event) = playback.next().await {
        exporter.write(event)?;
    }
    exporter.finish()?;
    playback.finish(console.err)
}

#[cfg(test)]
mod tests;

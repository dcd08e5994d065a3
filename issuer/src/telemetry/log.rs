//! The log of `serve`: one JSON object per line, on standard error.
//!
//! A write to standard error blocks while the container runtime or journald does not read it. Only
//! one thread therefore writes to it, and all others add their lines to a queue.

mod queue;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use std::{io, panic, thread};

use queue::LineQueue;
use tracing_subscriber::Layer as _;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

/// How long the process waits for its last lines to be written before it exits.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a thread waits for the message of its panic to be written, in case the process ends.
const PANIC_TIMEOUT: Duration = Duration::from_millis(100);

static QUEUE: OnceLock<Arc<LineQueue>> = OnceLock::new();

/// Starts the log. The process must call [`finish`] before it exits.
pub(crate) fn start(level: tracing::Level) -> io::Result<()> {
    let queue = Arc::<LineQueue>::default();
    let writer = Arc::clone(&queue);
    thread::Builder::new().name("log".into()).spawn(move || {
        loop {
            writer.write_next(&mut io::stderr(), warn_of_dropped_lines);
        }
    })?;
    let queue = QUEUE.get_or_init(|| queue);

    let json_layer = tracing_subscriber::fmt::layer()
        .json()
        .flatten_event(true)
        .with_writer(Arc::clone(queue));
    tracing_subscriber::registry()
        .with(json_layer.with_filter(filter(level)))
        .init();

    // The default hook would write to standard error itself.
    panic::set_hook(Box::new(|panic| {
        queue.push(describe_panic(panic).as_bytes());
        queue.wait_until_written(Instant::now() + PANIC_TIMEOUT);
    }));
    Ok(())
}

/// Writes the rest of the log, if one was started, and then the error with which the process exits.
pub fn finish(error: Option<&str>) {
    let last_line = error.map(|error| format!("{error}\n")).unwrap_or_default();
    let Some(queue) = QUEUE.get() else {
        return eprint!("{last_line}");
    };

    let deadline = Instant::now() + EXIT_TIMEOUT;
    // Wait first, because a full queue would drop the last line.
    queue.wait_until_written(deadline);
    queue.push(last_line.as_bytes());
    queue.wait_until_written(deadline);
}

fn warn_of_dropped_lines(count: u64) {
    tracing::warn!(
        count,
        "dropped log lines, because standard error was not read in time; check the log collector"
    );
}

fn describe_panic(panic: &panic::PanicHookInfo<'_>) -> String {
    let thread = thread::current();
    let message = format!("thread '{}' {panic}\n", thread.name().unwrap_or("unnamed"));

    let backtrace = Backtrace::capture();
    match backtrace.status() {
        BacktraceStatus::Captured => format!("{message}{backtrace}\n"),
        _ => message,
    }
}

fn filter(level: tracing::Level) -> Targets {
    // `--log` applies only to Gatepass's crates, because others' trace output could contain tokens.
    Targets::new()
        .with_default(tracing::Level::WARN)
        .with_target("gatepass_enforcement", level)
        .with_target("gatepass_issuer", level)
        .with_target("gatepass_recordings", level)
        .with_target("gatepass_transport", level)
        // The issuer already logs the errors that kube_client returns, so they would otherwise
        // appear twice.
        .with_target("kube_client", LevelFilter::OFF)
        // h2 warns about stray frames, with which an anonymous client could flood the log.
        .with_target("h2", LevelFilter::OFF)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use tracing::Level;

    use super::*;

    #[test]
    fn omits_warnings_about_http2_frames() {
        let filter = filter(Level::INFO);

        assert!(!filter.would_enable("h2::proto::ping_pong", &Level::WARN));
        assert!(filter.would_enable("kube_runtime::watcher", &Level::WARN));
    }

    #[test]
    fn level_applies_to_each_crate_that_logs() {
        let filter = filter(Level::INFO);
        let issuer = Path::new(env!("CARGO_MANIFEST_DIR"));
        let nested = [issuer.to_owned(), issuer.join("shared")]
            .into_iter()
            .flat_map(|parent| fs::read_dir(parent).unwrap())
            .map(|entry| entry.unwrap().path());

        for directory in nested.chain([issuer.to_owned()]) {
            let manifest = fs::read_to_string(directory.join("Cargo.toml")).unwrap_or_default();
            if manifest.contains("\ntracing.workspace") {
                let name = manifest.split('"').nth(1).unwrap().replace('-', "_");
                assert!(filter.would_enable(&name, &Level::INFO), "{name}");
            }
        }
    }
}

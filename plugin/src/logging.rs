//! Sets up logging to stderr.

use std::io;

use gatepass_client::os::platform::is_in_raw_mode;
use tracing::Subscriber;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;

const OWN_CRATES: [&str; 2] = ["kubectl_gatepass", "gatepass_client"];

/// Starts logging, unless the output would corrupt the screen of a full-screen program such as k9s.
pub fn start(level: LevelFilter) {
    if level != LevelFilter::OFF && !is_in_raw_mode(io::stderr()) {
        // Fails only if logging has already started.
        let _ = tracing_subscriber::registry()
            .with(layer(level, io::stderr))
            .try_init();
    }
}

/// Logs only the plugin's own records, because at high verbosity the HTTP stack logs headers and
/// bodies, which contain tokens.
fn layer<S, W>(level: LevelFilter, writer: W) -> impl Layer<S>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    W: for<'w> MakeWriter<'w> + 'static,
{
    let filter = filter_fn(move |record| {
        let is_own = OWN_CRATES
            .iter()
            .any(|name| record.target().starts_with(name));
        is_own && *record.level() <= level
    });

    tracing_subscriber::fmt::layer()
        .with_writer(writer)
        .with_target(false)
        .with_filter(filter)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::{Arc, Mutex};

    use super::*;

    #[derive(Clone, Default)]
    struct CapturedLog(Arc<Mutex<Vec<u8>>>);

    impl Write for CapturedLog {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn hides_records_of_other_crates() {
        let log = CapturedLog::default();
        let writer = log.clone();
        let subscriber =
            tracing_subscriber::registry().with(layer(LevelFilter::TRACE, move || writer.clone()));
        tracing::subscriber::with_default(subscriber, || {
            tracing::trace!("from the plugin");
            tracing::trace!(target: "gatepass_client::auth", "from the client");
            tracing::error!(target: "hyper::proto::h1", "from hyper");
        });
        let log = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
        assert!(log.contains("from the client"), "{log}");
        assert!(
            log.contains("from the plugin") && !log.contains("from hyper"),
            "{log}"
        );
    }
}

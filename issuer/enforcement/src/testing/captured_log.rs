//! Captures what a test's thread logs.

use std::sync::Arc;

use tempfile::NamedTempFile;
use tracing::Dispatch;
use tracing::subscriber::{DefaultGuard, NoSubscriber, set_default};

pub struct CapturedLog {
    file: NamedTempFile,
    _guard: DefaultGuard,
    /// While only one subscriber exists, tracing disables a log statement for all threads if a
    /// thread without a subscriber reaches it first.
    _second_subscriber: Dispatch,
}

impl CapturedLog {
    pub fn start() -> Self {
        let file = NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().with_writer(Arc::new(file.reopen().unwrap()));

        Self {
            file,
            _second_subscriber: Dispatch::new(NoSubscriber::new()),
            _guard: set_default(subscriber.finish()),
        }
    }

    pub fn text(&self) -> String {
        std::fs::read_to_string(self.file.path()).unwrap()
    }
}

//! Collects a running program's output for sequential reading.

use std::io::Read;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

/// The output so far, and a read position.
#[derive(Debug)]
pub(crate) struct OutputBuffer {
    bytes: Arc<Mutex<Vec<u8>>>,
    read: usize,
    reader: JoinHandle<()>,
}

impl OutputBuffer {
    /// Reads `from` until EOF on a background thread.
    pub(crate) fn collect(mut from: impl Read + Send + 'static) -> Self {
        let bytes = Arc::new(Mutex::new(Vec::new()));
        let into = Arc::clone(&bytes);
        let reader = std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            // Reading a terminal returns an error once its other end is closed.
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                let mut bytes = into.lock().expect("the mutex is not poisoned");
                bytes.extend_from_slice(&buffer[..count]);
            }
        });
        Self {
            bytes,
            read: 0,
            reader,
        }
    }

    /// Returns whether the stream has ended.
    pub(crate) fn is_closed(&self) -> bool {
        self.reader.is_finished()
    }

    /// Returns all output, regardless of the read position.
    pub(crate) fn contents(&self) -> String {
        let bytes = self.bytes.lock().expect("the mutex is not poisoned");
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Returns the output after the read position.
    pub(crate) fn unread(&self) -> String {
        self.contents().get(self.read..).unwrap_or_default().to_owned()
    }

    /// Advances past the earliest occurrence of any of `patterns`. Returns that pattern's index and the output before it.
    pub(crate) fn read_to(&mut self, patterns: &[&str]) -> Option<(usize, String)> {
        let unread = self.unread();
        let found = patterns.iter().enumerate();
        let found = found.filter_map(|(number, text)| Some((unread.find(text)?, number)));
        let (at, number) = found.min()?;
        self.read += at + patterns[number].len();
        Some((number, unread[..at].to_owned()))
    }
}

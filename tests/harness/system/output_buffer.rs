//! Collects a running program's output for sequential reading.

use std::io::Read;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use crate::system::panics;

/// The output so far, and a read position.
#[derive(Debug)]
pub(crate) struct OutputBuffer {
    bytes: Arc<Mutex<Vec<u8>>>,
    position: usize,
    reader: JoinHandle<()>,
}

impl OutputBuffer {
    /// Reads `source` until EOF on a background thread.
    pub(crate) fn collect(mut source: impl Read + Send + 'static) -> Self {
        let bytes = Arc::new(Mutex::new(Vec::new()));
        let shared_bytes = Arc::clone(&bytes);
        let reader = std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            // Reading a terminal returns an error once its other end is closed.
            while let Ok(count @ 1..) = source.read(&mut buffer) {
                let mut bytes = shared_bytes.lock().expect("the mutex is not poisoned");
                bytes.extend_from_slice(&buffer[..count]);
            }
        });
        Self {
            bytes,
            position: 0,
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
        self.contents()
            .get(self.position..)
            .unwrap_or_default()
            .to_owned()
    }

    /// Advances past the earliest occurrence of any of `patterns`. Returns that pattern's index and
    /// the output before it. A space in a pattern also matches the break of a wrapped line.
    pub(crate) fn read_until_any(&mut self, patterns: &[&str]) -> Option<(usize, String)> {
        let unread = self.unread();
        let matches = patterns.iter().enumerate();
        let matches = matches.filter_map(|(index, pattern)| {
            let found = find_wrapped(&unread, pattern)?;
            Some((found.start, index, found.end))
        });
        let (start, index, end) = matches.min()?;
        self.position += end;
        Some((index, unread[..start].to_owned()))
    }
}

fn find_wrapped(text: &str, pattern: &str) -> Option<Range<usize>> {
    let mut words = pattern.split(' ');
    let first_word = words.next()?;
    text.match_indices(first_word).find_map(|(start, _)| {
        let mut rest = &text[start + first_word.len()..];
        for word in words.clone() {
            let next_line = || Some(rest.strip_prefix("\r\n")?.trim_start_matches(' '));
            let after_space = rest.strip_prefix(' ');
            rest = after_space.or_else(next_line)?.strip_prefix(word)?;
        }
        Some(start..text.len() - rest.len())
    })
}

impl Drop for OutputBuffer {
    fn drop(&mut self) {
        panics::assert_none("the program", &self.contents());
    }
}

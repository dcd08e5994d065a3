//! An audit log that tests can read.

use std::sync::{Arc, Mutex};

use serde_json::Value;

use crate::audit::Sink;

/// An in-memory audit sink. Writes fail if `broken` is set.
#[derive(Clone, Default)]
pub struct MemorySink {
    pub lines: Arc<Mutex<Vec<u8>>>,
    pub broken: bool,
}

impl Sink for MemorySink {
    fn write_lines(&mut self, lines: &[u8]) -> std::io::Result<()> {
        if self.broken {
            return Err(std::io::Error::other("disk full"));
        }
        self.lines.lock().unwrap().extend_from_slice(lines);
        Ok(())
    }
}

impl MemorySink {
    pub fn records(&self) -> Vec<Value> {
        let lines = self.lines.lock().unwrap();
        lines
            .split(|byte| *byte == b'\n')
            .filter(|line| !line.is_empty())
            .map(|line| serde_json::from_slice(line).unwrap())
            .collect()
    }
}

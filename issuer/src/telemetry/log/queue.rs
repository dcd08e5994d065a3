//! A bounded queue of log lines. Adding a line never waits for the output.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::mem;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Instant;

use gatepass_transport::sync::lock;

/// The maximum number of queued bytes.
const CAPACITY: usize = 1024 * 1024;

/// Once a line does not fit, all lines are dropped until the queue is empty. The log then has a
/// single gap, which the report of the dropped lines marks.
#[derive(Default)]
pub(super) struct LineQueue {
    state: Mutex<State>,
    has_work: Condvar,
    is_idle: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    len: usize,
    /// The number of dropped lines that have not been reported.
    dropped: u64,
    is_writing: bool,
}

impl State {
    fn has_work(&self) -> bool {
        !self.lines.is_empty() || self.dropped > 0
    }
}

impl LineQueue {
    pub(super) fn push(&self, line: &[u8]) {
        let mut state = lock(&self.state);
        if state.dropped > 0 || state.len + line.len() > CAPACITY {
            state.dropped += 1;
        } else {
            state.len += line.len();
            state.lines.push_back(line.to_vec());
        }
        self.has_work.notify_one();
    }

    /// Waits for a line and writes it. After the last line before a gap, calls `report_dropped`
    /// instead, which may add a line.
    pub(super) fn write_next(&self, output: &mut impl Write, report_dropped: impl FnOnce(u64)) {
        let waited = (self.has_work).wait_while(lock(&self.state), |state| !state.has_work());
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        state.is_writing = true;

        if let Some(line) = state.lines.pop_front() {
            state.len -= line.len();
            drop(state);
            // Write each line separately, so that it stays whole on a pipe that the audit log
            // shares. A failure cannot be reported anywhere.
            let _result = output.write_all(&line);
        } else {
            let dropped = mem::take(&mut state.dropped);
            drop(state);
            report_dropped(dropped);
        }

        lock(&self.state).is_writing = false;
        self.is_idle.notify_all();
    }

    /// Returns at the deadline if the output is blocked.
    pub(super) fn wait_until_written(&self, deadline: Instant) {
        let timeout = deadline.saturating_duration_since(Instant::now());
        let is_busy = |state: &mut State| state.is_writing || state.has_work();
        drop((self.is_idle).wait_timeout_while(lock(&self.state), timeout, is_busy));
    }
}

/// tracing passes each line in one call.
impl Write for &LineQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::thread;
    use std::time::Duration;

    use super::*;

    /// Writes everything that is queued, and returns the lines.
    fn drain(queue: &LineQueue) -> Vec<String> {
        let mut output = Vec::new();
        while lock(&queue.state).has_work() {
            queue.write_next(&mut output, |count| {
                queue.push(format!("dropped {count}\n").as_bytes());
            });
        }

        let text = String::from_utf8(output).unwrap();
        text.lines().map(str::to_owned).collect()
    }

    #[test]
    fn drops_whole_lines_and_reports_each_gap_once() {
        let queue = LineQueue::default();
        let line = "x".repeat(CAPACITY / 3);

        for _ in 0..2 {
            for _ in 0..5 {
                queue.push(format!("{line}\n").as_bytes());
            }
            queue.push(b"fits, but follows the gap\n");

            assert!(drain(&queue) == [&line, &line, "dropped 4"]);
        }
    }

    #[test]
    fn reports_a_line_that_is_longer_than_the_queue() {
        let queue = LineQueue::default();

        queue.push(&vec![b'x'; CAPACITY + 1]);

        assert_eq!(drain(&queue), ["dropped 1"]);
    }

    #[test]
    fn blocked_output_blocks_neither_logging_nor_exit() {
        let queue = LineQueue::default();
        let (mut reader, mut writer) = io::pipe().unwrap();
        queue.push(&vec![b'x'; CAPACITY]);

        thread::scope(|scope| {
            scope.spawn(|| queue.write_next(&mut writer, |_| {}));
            reader.read_exact(&mut [0]).unwrap();

            queue.push(b"later\n");
            queue.wait_until_written(Instant::now() + Duration::from_millis(1));
            drop(reader);
        });

        assert_eq!(drain(&queue), ["later"]);
    }

    #[test]
    fn exit_waits_for_the_last_line() {
        let queue = LineQueue::default();
        let file = tempfile::tempfile().unwrap();
        queue.push(b"last\n");

        thread::scope(|scope| {
            scope.spawn(|| queue.write_next(&mut &file, |_| {}));
            queue.wait_until_written(Instant::now() + Duration::from_secs(180));

            assert_eq!(file.metadata().unwrap().len(), 5);
        });
    }
}

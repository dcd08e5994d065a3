//! Simulates participants who communicate by chat: each is a separate process, and only armored
//! messages pass between them.

use std::io::Write as _;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::time::Instant;

use crate::client::machine::CommandOutput;
use crate::system::output_buffer::OutputBuffer;
use crate::system::process::{HANG_TIMEOUT, poll_delay, until};

const BEGIN: &str = "-----BEGIN GATEPASS ";
const END: &str = "-----END GATEPASS ";

/// A process that reads lines and messages from stdin, prompts on stderr, and prints armored
/// messages on stdout.
#[derive(Debug)]
pub struct PipedProcess {
    /// The participant's name.
    pub name: String,
    child: Child,
    stdin: Option<ChildStdin>,
    stdout: OutputBuffer,
    stderr: OutputBuffer,
    /// Bytes of stdout already returned as messages.
    consumed: usize,
}

impl PipedProcess {
    pub fn start(name: &str, mut command: Command) -> Self {
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|error| panic!("{command:?} failed to start: {error}"));
        Self {
            name: name.to_owned(),
            stdin: child.stdin.take(),
            stdout: OutputBuffer::collect(child.stdout.take().expect("the stream is piped")),
            stderr: OutputBuffer::collect(child.stderr.take().expect("the stream is piped")),
            child,
            consumed: 0,
        }
    }

    /// Writes one or more lines to stdin. Does nothing if the process has exited or stdin is
    /// closed.
    pub fn send(&mut self, text: &str) {
        let Some(stdin) = &mut self.stdin else { return };
        let _ = stdin.write_all(text.as_bytes());
        if !text.ends_with('\n') {
            let _ = stdin.write_all(b"\n");
        }
        let _ = stdin.flush();
    }

    pub fn close_stdin(&mut self) {
        drop(self.stdin.take());
    }

    /// Returns the stderr output so far.
    pub fn stderr(&self) -> String {
        self.stderr.contents()
    }

    /// Waits for `text` on stderr after the previous match, and returns the output in between.
    #[track_caller]
    pub fn wait_for(&mut self, text: &str) -> String {
        let start = Instant::now();
        loop {
            let is_closed = self.stderr.is_closed();
            if let Some((_, skipped_output)) = self.stderr.read_until_any(&[text]) {
                return skipped_output;
            }
            assert!(
                !is_closed && start.elapsed() < HANG_TIMEOUT,
                "{} did not print {text:?}:\n{}",
                self.name,
                self.stderr()
            );
            poll_delay();
        }
    }

    /// Waits for the next armored message on stdout.
    pub fn next_message(&mut self) -> String {
        let start = Instant::now();
        loop {
            let is_closed = self.stdout.is_closed();
            if let Some(message) = self.try_next_message() {
                return message;
            }
            assert!(
                !is_closed && start.elapsed() < HANG_TIMEOUT,
                "{} did not print an armored message:\n{}{}",
                self.name,
                self.stdout.contents(),
                self.stderr()
            );
            poll_delay();
        }
    }

    /// Returns the next message if it is complete. Any other output on stdout fails the test,
    /// because a user who pipes stdout to another participant would send that output too.
    fn try_next_message(&mut self) -> Option<String> {
        let stdout = self.stdout.contents();
        let unread = &stdout[self.consumed..];
        let end = unread.find(END)?;
        let end = end + unread[end..].find('\n')? + 1;
        let message = unread[..end].trim_start().to_owned();
        let (first_line, rest) = message
            .split_once('\n')
            .expect("a message has at least two lines");
        let body = rest.split(END).next().expect("text before END");
        let is_base64 = |c: char| c.is_ascii_alphanumeric() || "+/=\n".contains(c);
        assert!(
            first_line.starts_with(BEGIN) && body.chars().all(is_base64),
            "{} printed something other than an armored message:\n{message}",
            self.name
        );
        self.consumed += end;
        Some(message)
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the exit status if the process has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child
            .try_wait()
            .expect("the child's exit status is available")
    }

    /// Waits for the process to exit.
    pub fn finish(mut self) -> CommandOutput {
        let start = Instant::now();
        let status = loop {
            if let Some(status) = self.exit_status() {
                break status;
            }
            assert!(
                start.elapsed() < HANG_TIMEOUT,
                "the process of {} did not exit:\n{}",
                self.name,
                self.stderr()
            );
            poll_delay();
        };
        until("all of the program's output has been read", || {
            self.stdout.is_closed() && self.stderr.is_closed()
        });
        CommandOutput {
            ok: status.success(),
            stdout: self.stdout.contents(),
            stderr: self.stderr.contents(),
        }
    }
}

impl Drop for PipedProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

//! Drives a program through a pseudo-terminal: reads its output, waits for prompts and types
//! responses.
//!
//! The pseudo-terminal is the program's controlling terminal, so the program can disable echo, read
//! a passphrase from `/dev/tty` and be interrupted by Ctrl-C.

use std::fs::File;
use std::io::Write as _;
use std::num::NonZero;
use std::os::fd::AsFd;
use std::process::{Child, Command, ExitStatus};
use std::time::Instant;

use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};

use crate::system::output_buffer::OutputBuffer;
use crate::system::paths::utilities_path;
use crate::system::process::{HANG_TIMEOUT, poll_delay, until};
use crate::system::pty;

const ROWS: NonZero<u16> = NonZero::new(50).expect("a constant");
const COLUMNS: NonZero<u16> = NonZero::new(100).expect("a constant");

/// A program running in a terminal. It is killed when this value is dropped, and receives SIGHUP
/// when the test process exits.
#[derive(Debug)]
pub struct Terminal {
    child: Child,
    keyboard: File,
    buffer: OutputBuffer,
}

/// A response to a prompt.
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// A line that may be echoed.
    Line(&'a str),
    /// A secret that must not be echoed.
    Secret(&'a str),
}

/// The result of a program that ran in a terminal.
#[derive(Clone, Debug)]
pub struct TerminalOutput {
    pub status: ExitStatus,
    /// Everything the terminal displayed, including echoed input.
    pub output: String,
}

impl Terminal {
    /// Starts `program` with all standard streams on the terminal. It does not inherit the test's
    /// environment. Colors are off, because they would split the phrases that tests look for.
    pub fn start(program: &Command) -> Self {
        let path = utilities_path();
        let defaults = [
            ("PATH", path.as_str()),
            ("TERM", "xterm-256color"),
            ("CLICOLOR", "0"),
        ];
        let (keyboard, mut command) = pty::attach(program, &defaults);
        set_size(&keyboard, COLUMNS.get(), ROWS.get());
        let child = command.spawn().expect("Python starts");

        let reader = keyboard
            .try_clone()
            .expect("a file handle can be duplicated");
        Self {
            buffer: OutputBuffer::collect(reader),
            child,
            keyboard,
        }
    }

    /// Resizes the terminal, as a user resizes its window.
    pub fn resize(&self, columns: u16, rows: u16) {
        set_size(&self.keyboard, columns, rows);
    }

    /// Returns the output so far.
    pub fn output(&self) -> String {
        self.buffer.contents().replace("\r\n", "\n")
    }

    /// Renders the current screen of a full-screen program, at the terminal's initial size.
    pub fn screen(&self) -> String {
        let mut parser = vt100::Parser::new(ROWS, COLUMNS, 0);
        parser.process(self.buffer.contents().as_bytes());
        parser.screen().contents()
    }

    /// Waits for `text` after the previous match, and returns the output in between.
    #[track_caller]
    pub fn wait_for(&mut self, text: &str) -> String {
        let found = self.wait_for_any(&[text]);
        let (_, preceding_output) = found.unwrap_or_else(|| {
            panic!(
                "the program exited without printing {text:?}:\n{}",
                self.output()
            )
        });
        preceding_output
    }

    /// Waits for the first of `patterns` to appear. Returns its index and the output before it, or
    /// `None` if the program has exited.
    #[track_caller]
    pub fn wait_for_any(&mut self, patterns: &[&str]) -> Option<(usize, String)> {
        let start = Instant::now();
        loop {
            // Check for EOF before reading, so that the program's final output is not missed.
            let is_closed = self.buffer.is_closed();
            if let Some((index, preceding_output)) = self.buffer.read_until_any(patterns) {
                return Some((index, preceding_output.replace("\r\n", "\n")));
            }
            if is_closed {
                return None;
            }
            assert!(
                start.elapsed() < HANG_TIMEOUT,
                "timed out waiting for one of {patterns:?}:\n{}",
                self.output()
            );
            poll_delay();
        }
    }

    /// Types a line without waiting for echo to be disabled.
    pub fn type_line(&mut self, line: &str) {
        self.press(&format!("{line}\n"));
    }

    /// Waits until echo is disabled, then types a secret.
    pub fn type_secret(&mut self, secret: &str) {
        let keyboard = &self.keyboard;
        until("terminal echo is off", || {
            let modes = tcgetattr(keyboard)
                .expect("the descriptor is a terminal")
                .local_modes;
            !modes.contains(LocalModes::ECHO)
        });
        self.press(&format!("{secret}\n"));
    }

    /// Sends keystrokes. `\x03` is Ctrl-C, and `\x04` at the start of a line is EOF.
    pub fn press(&mut self, keys: &str) {
        self.keyboard
            .write_all(keys.as_bytes())
            .expect("the terminal accepts input");
    }

    /// Responds to prompts, in any order and as often as they appear, until the program exits. Each
    /// rule pairs a substring of a prompt with its response.
    pub fn answer_prompts(mut self, rules: &[(&str, Input<'_>)]) -> TerminalOutput {
        let prompts: Vec<_> = rules.iter().map(|(prompt, _)| *prompt).collect();
        while let Some((index, _)) = self.wait_for_any(&prompts) {
            match rules[index].1 {
                Input::Line(line) => self.type_line(line),
                Input::Secret(secret) => self.type_secret(secret),
            }
        }
        let result = self.finish();
        for (_, input) in rules {
            if let Input::Secret(secret) = input {
                let output = &result.output;
                assert!(
                    !output.contains(secret),
                    "the terminal displayed a secret:\n{output}"
                );
            }
        }
        result
    }

    /// Returns the exit status if the program has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child
            .try_wait()
            .expect("the child's exit status is available")
    }

    /// Waits for the program to exit.
    pub fn finish(mut self) -> TerminalOutput {
        let start = Instant::now();
        let status = loop {
            if let Some(status) = self.exit_status() {
                break status;
            }
            assert!(
                start.elapsed() < HANG_TIMEOUT,
                "the program did not exit:\n{}",
                self.output()
            );
            poll_delay();
        };
        until("all of the program's output has been read", || {
            self.buffer.is_closed()
        });
        TerminalOutput {
            status,
            output: self.output(),
        }
    }
}

fn set_size(terminal: impl AsFd, columns: u16, rows: u16) {
    let size = Winsize {
        ws_row: rows,
        ws_col: columns,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    tcsetwinsize(terminal, size).expect("a terminal has a size");
}

impl TerminalOutput {
    /// Asserts that the program succeeded, and shows its output otherwise.
    pub fn expect_ok(self) -> Self {
        assert!(self.status.success(), "{}:\n{}", self.status, self.output);
        self
    }

    /// Asserts that the program failed, and displayed `reason`.
    #[track_caller]
    pub fn expect_refused(self, reason: &str) -> Self {
        let Self { status, output } = &self;
        assert!(!status.success(), "the program succeeded:\n{output}");
        let unwrapped = Vec::from_iter(output.split_whitespace()).join(" ");
        let has_reason = output.contains(reason) || unwrapped.contains(reason);
        assert!(has_reason, "expected {reason:?} in:\n{output}");
        self
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // Kill the program, because it could wait at a prompt forever.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

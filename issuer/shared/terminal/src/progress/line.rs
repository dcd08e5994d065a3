//! Draws and erases the status line. It uses no escape sequences, so it leaves no terminal setting
//! to restore.

use std::io::{self, Write as _};

use terminal_size::terminal_size_of;
use unicode_width::UnicodeWidthStr as _;

use crate::wrap::shorten;

/// For a terminal that reports no size.
const DEFAULT_COLUMNS: usize = 80;
/// The terminal echoes Ctrl-C as `^C` after the text.
const ECHO_WIDTH: usize = 2;

/// Text that is on the screen until this value is dropped.
pub(super) struct StatusLine {
    width: usize,
}

impl StatusLine {
    pub(super) fn draw(text: &str) -> Option<Self> {
        if !is_terminal_free() {
            return None;
        }

        // A line that wraps could not be erased.
        let size = terminal_size_of(io::stderr());
        let columns = size.map_or(DEFAULT_COLUMNS, |(width, _)| width.0.into());
        let text = shorten(text, columns.saturating_sub(ECHO_WIDTH + 1));

        set_signals_blocked(true);
        let _ = io::stderr().write_all(format!("\r{text}").as_bytes());
        Some(Self {
            width: text.width() + ECHO_WIDTH,
        })
    }
}

impl Drop for StatusLine {
    fn drop(&mut self) {
        if is_terminal_free() {
            let spaces = " ".repeat(self.width);
            let _ = io::stderr().write_all(format!("\r{spaces}\r").as_bytes());
        }
        set_signals_blocked(false);
    }
}

/// False in a background job, and while a pager or a password prompt has changed the terminal's
/// modes.
#[cfg(unix)]
fn is_terminal_free() -> bool {
    use rustix::process::getpgrp;
    use rustix::termios::{LocalModes, tcgetattr, tcgetpgrp};

    let usual_modes = LocalModes::ICANON | LocalModes::ECHO;
    let is_in_background = tcgetpgrp(io::stderr()).is_ok_and(|group| group != getpgrp());
    !is_in_background
        && tcgetattr(io::stderr()).is_ok_and(|termios| termios.local_modes.contains(usual_modes))
}

#[cfg(not(unix))]
fn is_terminal_free() -> bool {
    true
}

/// Blocks or unblocks Ctrl-C in this thread. A blocked signal takes effect once it is unblocked.
#[cfg(unix)]
pub(super) fn set_signals_blocked(is_blocked: bool) {
    use nix::sys::signal::{SigSet, Signal};

    let signals = SigSet::from(Signal::SIGINT);
    // These calls fail only for invalid arguments.
    let _ = if is_blocked {
        signals.thread_block()
    } else {
        signals.thread_unblock()
    };
}

/// Windows has no signal masks, so Ctrl-C leaves the line above the shell's next prompt.
#[cfg(not(unix))]
pub(super) fn set_signals_blocked(_is_blocked: bool) {}

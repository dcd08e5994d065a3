//! Reads lines of any length. The terminal's own line editing holds 4,096 bytes on Linux. On macOS
//! it holds 1,024, which is less than a redirect URL from Entra ID, and then ignores even Enter.

use std::io::{BufRead as _, IsTerminal as _, stdin};
use std::thread;
use std::time::Duration;

use rustix::io::{ioctl_fionread, read};
use rustix::process::{Signal, kill_process_group};
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, SpecialCodes, tcgetattr, tcgetpgrp, tcsetattr,
};

use super::can_read_stdin;

/// Stands in for the terminal's line editing until [`Self::stop`]. It handles Ctrl-C too, so that
/// the terminal is restored first.
#[derive(Clone, Default)]
pub struct LineEditor {
    /// The terminal's control keys. `None` if the input was left as it is: a pipe, another job's
    /// terminal, or an editor's, without echo.
    keys: Option<SpecialCodes>,
}

impl LineEditor {
    pub fn start() -> Self {
        let modes = tcgetattr(stdin()).ok();
        let modes =
            modes.filter(|modes| modes.local_modes.contains(LocalModes::ECHO) && can_read_stdin());
        let editor = Self {
            keys: modes.map(|modes| modes.special_codes),
        };
        editor.set_terminal_editing(false, OptionalActions::Now);
        editor
    }

    /// Restores the terminal and discards unread input.
    pub(crate) fn stop(&self) {
        self.set_terminal_editing(true, OptionalActions::Flush);
    }

    fn set_terminal_editing(&self, is_on: bool, when: OptionalActions) {
        if self.keys.is_some()
            && let Ok(mut modes) = tcgetattr(stdin())
        {
            modes
                .local_modes
                .set(LocalModes::ICANON | LocalModes::ISIG, is_on);
            // This fails only if the terminal is gone.
            let _ = tcsetattr(stdin(), when, &modes);
        }
    }

    /// Returns the next line, or `None` at the end of input or once `is_cancelled`.
    pub fn read_line(&self, is_cancelled: impl Fn() -> bool) -> Option<Vec<u8>> {
        let mut line = Vec::new();
        while !is_cancelled() {
            // A read cannot be cancelled and would steal input from the terminal's next reader, so
            // start one only if there is input.
            if stdin().is_terminal() && ioctl_fionread(stdin()) == Ok(0) {
                #[expect(clippy::disallowed_methods, reason = "macOS cannot poll a terminal")]
                thread::sleep(Duration::from_millis(20));
                continue;
            }
            let Some(keys) = &self.keys else {
                return stdin().lock().split(b'\n').next()?.ok();
            };
            let mut byte = [0];
            read(stdin(), &mut byte).ok().filter(|count| *count == 1)?;
            match byte[0] {
                b'\n' => return Some(line),
                // Zero is also the code of a key that is turned off.
                0 => {}
                key if key == keys[SpecialCodeIndex::VINTR] => self.raise(Signal::INT),
                key if key == keys[SpecialCodeIndex::VQUIT] => self.raise(Signal::QUIT),
                key if key == keys[SpecialCodeIndex::VSUSP] => self.raise(Signal::TSTP),
                key if key == keys[SpecialCodeIndex::VERASE] => drop(line.pop()),
                key if key == keys[SpecialCodeIndex::VKILL] => line.clear(),
                key if key == keys[SpecialCodeIndex::VEOF] && line.is_empty() => {
                    self.stop();
                    break;
                }
                key => line.push(key),
            }
        }
        None
    }

    /// Signals the whole job, including kubectl, as the terminal would have.
    fn raise(&self, signal: Signal) {
        self.stop();
        let _ = tcgetpgrp(stdin()).and_then(|job| kill_process_group(job, signal));
    }
}

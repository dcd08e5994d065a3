//! Terminal interaction. All messages for the user go to stderr, because kubectl reads stdout.

pub mod dialog;

use std::io::{self, BufRead as _, Write as _};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use gatepass_terminal::{Screen, Tone};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::os::platform::{
    LineEditor, can_read_stdin, drain_input, is_in_raw_mode, process_ancestry, stdin_lines,
};
use crate::text::escape;

/// Tells our messages from those of kubectl.
pub const MESSAGE_PREFIX: &str = "kubectl-gatepass: ";

/// Shows messages and prompts to the user.
pub trait Ui: Sync {
    fn say(&self, text: &str);
    /// Says what the user must do for the command to continue. They see it even if stderr is
    /// captured.
    fn prompt(&self, text: &str) {
        self.say(text);
    }
    /// Shows the user the messages that only a captured stderr has received.
    fn reveal(&self) {}
    /// Whether the user can respond to prompts.
    fn interactive(&self) -> bool;
    /// Whether the user can log in, through a browser that opens or a URL printed here.
    fn can_log_in(&self) -> bool {
        self.interactive()
    }
    /// Asks a yes/no question. Returns `false` if the user cannot or does not respond.
    fn confirm(&self, question: &str) -> bool;
    /// Receives the lines that the user enters until the returned value is dropped. The default
    /// implementation yields none.
    fn lines(&self) -> LineReceiver {
        LineReceiver(mpsc::channel(1).1, LineEditor::default())
    }
}

/// Lines that the user types or pastes.
pub struct LineReceiver(mpsc::Receiver<String>, LineEditor);

impl LineReceiver {
    /// Returns the next group of lines that arrive together, as from a paste, or `None` at the end
    /// of input.
    pub async fn next(&mut self) -> Option<String> {
        /// The idle time that marks the end of a paste.
        const PASTE_IDLE_TIMEOUT: Duration = Duration::from_millis(250);
        const MAX_PASTE_SIZE: usize = 64 * 1024;
        let mut text = self.0.recv().await?;
        while text.len() < MAX_PASTE_SIZE
            && let Ok(Some(line)) = timeout(PASTE_IDLE_TIMEOUT, self.0.recv()).await
        {
            text.push('\n');
            text.push_str(&line);
        }
        Some(text)
    }
}

impl Drop for LineReceiver {
    fn drop(&mut self) {
        self.0.close();
        drain_input(&mut *stdin_lines());
        self.1.stop();
    }
}

/// A user interface on stderr and stdin.
pub struct Terminal {
    /// Whether the user can respond to prompts.
    pub interactive: bool,
    /// Whether a browser may open even if the terminal is not interactive.
    pub opens_browser: bool,
    /// Whether stderr reaches the terminal through a pipe. See [`dialog::RELAY_VARIABLE`].
    pub is_relayed: bool,
}

impl Terminal {
    /// For a command that the user runs directly.
    pub const INTERACTIVE: Self = Self {
        interactive: true,
        opens_browser: true,
        is_relayed: false,
    };

    /// For shell completion, where the shell hides all messages and blocks until the command exits.
    pub const NON_INTERACTIVE: Self = Self {
        interactive: false,
        opens_browser: false,
        is_relayed: false,
    };

    /// For `get-credential`. `stdin_is_terminal` is the ExecCredential's `spec.interactive`. A
    /// terminal alone is not enough to prompt: under k9s a prompt would freeze the screen, and a
    /// background command (`kubectl … &`) would be suspended.
    pub fn for_kubectl(stdin_is_terminal: bool, opens_browser: bool) -> Self {
        Self {
            interactive: stdin_is_terminal && !is_in_raw_mode(io::stdin()) && can_read_stdin(),
            opens_browser,
            is_relayed: false,
        }
    }
}

impl Ui for Terminal {
    fn say(&self, text: &str) {
        // Only errors justify writing over a full-screen program such as k9s.
        if !is_in_raw_mode(io::stderr()) {
            dialog::say(text);
        }
    }

    fn prompt(&self, text: &str) {
        dialog::restart();
        self.say(text);
        self.reveal();
    }

    fn reveal(&self) {
        if self.interactive && !self.is_relayed {
            dialog::reveal();
        }
    }

    fn interactive(&self) -> bool {
        self.interactive
    }

    fn can_log_in(&self) -> bool {
        self.interactive || self.opens_browser
    }

    fn confirm(&self, question: &str) -> bool {
        if !self.interactive {
            return false;
        }

        dialog::write(&format!("{question} [yes/no] "));
        self.reveal();

        let mut answer = String::new();
        io::stdin().lock().read_line(&mut answer).is_ok() && is_yes(&answer)
    }

    fn lines(&self) -> LineReceiver {
        let (sender, lines) = mpsc::channel(1);
        let editor = LineEditor::start();
        let receiver = LineReceiver(lines, editor.clone());
        // Terminal reads block, so they need a thread.
        thread::spawn(move || {
            while let Some(line) = editor.read_line(|| sender.is_closed())
                && sender
                    .blocking_send(String::from_utf8_lossy(&line).into_owned())
                    .is_ok()
            {}
        });
        receiver
    }
}

/// Like [`Ui::confirm`], for a command that has intercepted Ctrl-C and must still react to it.
pub async fn confirm_without_blocking(ui: &dyn Ui, question: &str) -> bool {
    if !ui.interactive() {
        return false;
    }

    let mut lines = ui.lines();
    dialog::write(&format!("{question} [yes/no] "));
    ui.reveal();
    lines.next().await.is_some_and(|answer| is_yes(&answer))
}

fn is_yes(answer: &str) -> bool {
    matches!(answer.trim(), "yes" | "y" | "Yes" | "Y")
}

/// Buffers messages instead of printing them, for clients that may parse stderr together with
/// stdout. This UI never prompts, because a buffered prompt would not be visible.
pub struct DeferredUi {
    messages: Mutex<Vec<String>>,
    opens_browser: bool,
}

impl DeferredUi {
    pub fn new(opens_browser: bool) -> Self {
        Self {
            messages: Mutex::default(),
            opens_browser,
        }
    }

    /// Shows the buffered messages, which may explain a failure.
    pub fn flush(self, ui: &dyn Ui) {
        for text in self
            .messages
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner)
        {
            ui.say(&text);
        }
    }
}

impl Ui for DeferredUi {
    fn say(&self, text: &str) {
        let mut messages = self.messages.lock().unwrap_or_else(PoisonError::into_inner);
        messages.push(text.to_owned());
    }

    fn interactive(&self) -> bool {
        false
    }

    fn can_log_in(&self) -> bool {
        self.opens_browser
    }

    fn confirm(&self, _question: &str) -> bool {
        false
    }
}

/// Whether the plugin was started for shell completion. The shell then runs kubectl, Helm or
/// another program built with Cobra with the argument `__complete` or `__completeNoDesc`.
pub fn is_completing() -> bool {
    let mut args = process_ancestry()
        .into_iter()
        .flat_map(|(_, command_line)| command_line);
    args.any(|arg| arg == "__complete" || arg == "__completeNoDesc")
}

/// The width of the terminal on stderr, or 0 if there is none.
pub(crate) fn columns() -> usize {
    terminal_size::terminal_size_of(io::stderr()).map_or(0, |(width, _)| width.0.into())
}

/// Shows why the command failed.
pub fn show_error(text: &str) {
    let text = escape::message(text);
    let text = if is_in_raw_mode(io::stderr()) {
        // k9s shows only a plugin's exit code, so draw the error directly on its screen. Write near
        // the bottom, where its tables are usually empty and are not redrawn, then restore the
        // cursor.
        let wrapped = Screen::with_columns(75).wrap(&format!("{MESSAGE_PREFIX}{text}"), 0);
        let lines: String = wrapped
            .lines()
            .map(|line| format!("\x1b[3G{} \x1b[B", line.trim()))
            .collect();
        format!("\x1b7\x1b[m\x1b[999H\x1b[9A{lines}\x1b8")
    } else {
        let screen = Screen::stderr().unwrap_or_default();
        let wrapped = screen.wrap_message(&format!("{MESSAGE_PREFIX}{text}\n"));
        wrapped.replacen(
            MESSAGE_PREFIX,
            &screen.paint(Tone::Failure, MESSAGE_PREFIX),
            1,
        )
    };
    let _ = io::stderr().write_all(text.as_bytes());
}

//! Keeps prompts visible while stderr is captured. Terraform, kubie and `$(kubectl … 2>&1)` leave
//! the terminal on stdin, so the plugin would otherwise wait at a blank screen.

use std::io::{self, IsTerminal as _, Write as _};
use std::mem;
use std::sync::{Mutex, MutexGuard, PoisonError};

use gatepass_terminal::{Screen, Tone};

use super::{MESSAGE_PREFIX, is_completing};
use crate::os::platform::{can_read_stdin, is_in_raw_mode, write_to_terminal};
use crate::text::escape;

/// Tells the plugin that a command of ours relays kubectl's stderr to the terminal. The name cannot
/// begin with `GATEPASS_`, because `get-credential` refuses unknown variables with that prefix.
pub const RELAY_VARIABLE: &str = "KUBECTL_GATEPASS_RELAYS_STDERR";

/// What a captured stderr has received since the last prompt. A question must not appear without
/// it, because it describes what the user agrees to, such as a changed CA.
static UNSEEN: Mutex<String> = Mutex::new(String::new());

/// Escapes a message, wraps it at a terminal, and writes it to stderr with a final line break.
pub fn say(text: &str) {
    let screen = Screen::stderr().unwrap_or_default();
    write_escaped(&(screen.wrap_message(&escape::message(text)) + "\n"));
}

/// Escapes `text` and writes it to stderr without wrapping it: for text that has its own layout,
/// and for a question, whose words a script may wait for.
pub fn write(text: &str) {
    write_escaped(&escape::message(text));
}

fn write_escaped(text: &str) {
    let text = paint_warnings(text);
    // A closed stderr must not abort a login or a ceremony.
    let _ = io::stderr().write_all(text.as_bytes());

    if io::stdin().is_terminal() && !io::stderr().is_terminal() {
        unseen().push_str(&text);
    }
}

/// Shows on the terminal what the user has not seen. Call this before waiting for their response.
pub fn reveal() {
    let text = mem::take(&mut *unseen());
    if text.is_empty() || is_in_raw_mode(io::stdin()) || !can_read_stdin() || is_completing() {
        return;
    }

    if let Err(error) = write_to_terminal(&text) {
        tracing::debug!(%error, "cannot show a prompt on the terminal");
    }
}

/// Leaves the messages so far out of the next prompt.
pub(super) fn restart() {
    unseen().clear();
}

/// Colors the label that starts a warning. Its author cannot, because colors would be escaped.
fn paint_warnings(text: &str) -> String {
    const LABEL: &str = "WARNING";

    let screen = Screen::stderr().unwrap_or_default();
    let label = screen.paint(Tone::Warning, LABEL);
    let paint = |line: &str| match line.split_once(LABEL) {
        Some((prefix @ ("" | MESSAGE_PREFIX), rest)) => format!("{prefix}{label}{rest}"),
        _ => line.to_owned(),
    };
    text.split_inclusive('\n').map(paint).collect()
}

fn unseen() -> MutexGuard<'static, String> {
    UNSEEN.lock().unwrap_or_else(PoisonError::into_inner)
}

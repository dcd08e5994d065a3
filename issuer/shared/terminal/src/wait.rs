//! Says on stderr what a command is waiting for. A notice is a plain line that is never erased, so
//! messages, prompts and signals need no coordination with it.

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use gatepass_escape::Escaped;
use tokio::time::timeout;

const NOTICE_DELAY: Duration = Duration::from_secs(2);
/// Without a network, every cluster of a fleet would get a line.
const MAX_NOTICES: usize = 3;

static IS_ENABLED: AtomicBool = AtomicBool::new(false);
static ANNOUNCED: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Allows notices, if stderr is a terminal that is not dumb.
pub fn enable_notices() {
    let has_user = io::stderr().is_terminal() && anstyle_query::term_supports_color();
    IS_ENABLED.store(has_user, Ordering::Relaxed);
}

/// Suppresses notices until the result is dropped.
pub fn pause_notices() -> Pause {
    let was_enabled = IS_ENABLED.swap(false, Ordering::Relaxed);
    Pause { was_enabled }
}

#[must_use]
pub struct Pause {
    was_enabled: bool,
}

impl Drop for Pause {
    fn drop(&mut self) {
        IS_ENABLED.fetch_or(self.was_enabled, Ordering::Relaxed);
    }
}

/// Names `subject`, usually a server's URL, if `work` takes long. `work` must not include a prompt
/// or a login, or the server would be blamed for a slow user.
pub fn wait_for<F: Future>(subject: &str, work: F) -> impl Future<Output = F::Output> + use<F> {
    let subject = subject.to_owned();
    // The futures of requests are large, and each enclosing future would double their size.
    let mut work = Box::pin(work);

    async move {
        if IS_ENABLED.load(Ordering::Relaxed) {
            match timeout(NOTICE_DELAY, &mut work).await {
                Ok(output) => return output,
                Err(_) => announce(subject),
            }
        }
        work.await
    }
}

fn announce(subject: String) {
    let mut announced = ANNOUNCED.lock().unwrap_or_else(PoisonError::into_inner);
    if is_terminal_free()
        && let Some(notice) = next_notice(&mut announced, subject)
    {
        let _ = io::stderr().write_all(notice.as_bytes());
    }
}

fn next_notice(announced: &mut Vec<String>, subject: String) -> Option<String> {
    if announced.len() == MAX_NOTICES || announced.contains(&subject) {
        return None;
    }

    let notice = format!("Waiting for {}\n", Escaped(&subject));
    announced.push(subject);
    Some(notice)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_each_subject_once_and_three_at_most() {
        let mut announced = Vec::new();
        let is_named = ["a", "a", "b", "c", "d"]
            .map(|subject| next_notice(&mut announced, subject.into()).is_some());
        assert_eq!(is_named, [true, false, true, true, false]);
    }

    #[test]
    fn escapes_the_subject() {
        let notice = next_notice(&mut Vec::new(), "\x1b[2J\n".into());
        assert_eq!(notice.unwrap(), "Waiting for \\u{1b}[2J\\u{a}\n");
    }
}

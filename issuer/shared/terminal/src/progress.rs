//! A status line on stderr that says what a command is waiting for.
//!
//! The line is on the screen only while the future in [`show`] is idle. It is erased before each
//! poll, so messages, prompts and log records need no coordination with it. Ctrl-C is held back
//! until then too. A progress library draws from its own thread, and would need a signal handler to
//! clean up, which would also end a command whose caller has chosen to ignore the signal.

mod line;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::{self, IsTerminal as _};
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use gatepass_escape::Escaped;
use line::StatusLine;
use tokio::time::{Instant, sleep};

use crate::Screen;

/// A shorter wait is not mentioned.
const NOTICE_DELAY: Duration = Duration::from_secs(1);
/// Also the longest time for which Ctrl-C is held back.
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

static IS_ENABLED: AtomicBool = AtomicBool::new(false);

thread_local! {
    /// Oldest first.
    static ACTIVITIES: RefCell<Vec<Weak<Kind>>> = const { RefCell::new(Vec::new()) };
}

/// Affects the status line until it is dropped.
#[must_use]
pub struct Activity(Rc<Kind>);

enum Kind {
    Wait { subject: String, since: Instant },
    Clusters { done: Cell<usize>, total: usize },
    Pause,
}

impl Activity {
    fn start(kind: Kind) -> Self {
        let kind = Rc::new(kind);
        ACTIVITIES.with_borrow_mut(|activities| {
            activities.retain(|activity| activity.strong_count() > 0);
            activities.push(Rc::downgrade(&kind));
        });
        Self(kind)
    }

    /// Updates the count that [`count_clusters`] started.
    pub fn set_done(&self, count: usize) {
        if let Kind::Clusters { done, .. } = &*self.0 {
            done.set(count);
        }
    }
}

/// Allows a status line, if stderr is a terminal that is not dumb.
pub fn enable() {
    let is_capable = io::stderr().is_terminal() && anstyle_query::term_supports_color();
    IS_ENABLED.store(is_capable, Ordering::Relaxed);
}

/// Names `subject`, usually a server's URL, while `work` takes long. Of several slow waits, the one
/// that began last is named, because it is the most specific.
pub fn wait_for<F: Future>(subject: &str, work: F) -> impl Future<Output = F::Output> + use<F> {
    let subject = subject.to_owned();
    // The futures of requests are large, and each enclosing future would double their size.
    let work = Box::pin(work);

    async move {
        let since = Instant::now();
        let _wait = Screen::stderr().map(|_| Activity::start(Kind::Wait { subject, since }));
        work.await
    }
}

pub fn count_clusters(total: usize) -> Activity {
    let done = Cell::new(0);
    Activity::start(Kind::Clusters { done, total })
}

/// Hides the line, while another process may use the terminal.
pub fn pause() -> Activity {
    Activity::start(Kind::Pause)
}

/// Runs `work`, and shows its activities. The runtime's other threads must call [`hold_signals`].
pub fn show<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let mut work = Box::pin(work);

    async move {
        if !IS_ENABLED.load(Ordering::Relaxed) {
            return work.await;
        }

        let mut redraw = Box::pin(sleep(REDRAW_INTERVAL));
        let mut line = None;
        poll_fn(|context| {
            drop(line.take());
            let poll = work.as_mut().poll(context);
            if poll.is_ready() {
                return poll;
            }

            line = status(Instant::now()).and_then(|text| StatusLine::draw(&text));
            redraw.as_mut().reset(Instant::now() + REDRAW_INTERVAL);
            if redraw.as_mut().poll(context).is_ready() {
                context.waker().wake_by_ref();
            }
            poll
        })
        .await
    }
}

/// Keeps Ctrl-C from this thread, so that it goes to the thread that can erase the line.
pub fn hold_signals() {
    if IS_ENABLED.load(Ordering::Relaxed) {
        line::set_signals_blocked(true);
    }
}

/// Undoes [`hold_signals`]. Call it before the thread starts a program, which inherits the setting.
pub fn release_signals() {
    if IS_ENABLED.load(Ordering::Relaxed) {
        line::set_signals_blocked(false);
    }
}

fn status(now: Instant) -> Option<String> {
    let activities: Vec<_> =
        ACTIVITIES.with_borrow(|activities| activities.iter().filter_map(Weak::upgrade).collect());

    let mut count = None;
    let mut wait = None;
    for activity in &activities {
        match &**activity {
            Kind::Pause => return None,
            Kind::Clusters { done, total } if *total > 1 => {
                count = Some(format!("Contacting clusters: {} of {total}", done.get()));
            }
            Kind::Wait { subject, since } if now - *since >= NOTICE_DELAY => {
                let seconds = (now - *since).as_secs();
                wait = Some(format!("{} ({seconds} s)", Escaped(subject)));
            }
            Kind::Clusters { .. } | Kind::Wait { .. } => {}
        }
    }

    match (count, wait) {
        (Some(count), Some(wait)) => Some(format!("{count}, waiting for {wait}")),
        (None, Some(wait)) => Some(format!("Waiting for {wait}")),
        (count, None) => count,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait(subject: &str, since: Instant) -> Activity {
        let subject = subject.into();
        Activity::start(Kind::Wait { subject, since })
    }

    #[test]
    fn names_the_latest_wait_after_a_second() {
        let start = Instant::now();
        let _outer = wait("a", start);
        let inner = wait("b", start);
        assert_eq!(status(start + NOTICE_DELAY / 2), None);
        assert_eq!(status(start + NOTICE_DELAY).unwrap(), "Waiting for b (1 s)");

        drop(inner);
        assert_eq!(status(start + NOTICE_DELAY).unwrap(), "Waiting for a (1 s)");
    }

    #[test]
    fn escapes_the_subject() {
        let start = Instant::now();
        let _wait = wait("\x1b[2J\n", start);

        let text = status(start + NOTICE_DELAY).unwrap();
        assert_eq!(text, r"Waiting for \u{1b}[2J\u{a} (1 s)");
    }

    #[test]
    fn counts_clusters_except_during_a_pause() {
        let now = Instant::now();
        let count = count_clusters(3);
        count.set_done(2);

        let paused = pause();
        assert_eq!(status(now), None);

        drop(paused);
        assert_eq!(status(now).unwrap(), "Contacting clusters: 2 of 3");
    }
}

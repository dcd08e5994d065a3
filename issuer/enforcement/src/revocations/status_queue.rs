//! Hands revocations from the view to the tasks that write their status. The view never waits for
//! those tasks.
//!
//! A revocation is *urgent* if an operator may be waiting for its status. All others form the
//! *backlog*, which has thousands after a restore.

use std::collections::VecDeque;
use std::sync::Mutex;

use gatepass_transport::sync::lock;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::revocation_object::RevocationObject;

/// The maximum number of urgent revocations, and of those in the backlog. If more lack a status,
/// another list finds them.
pub const STATUS_QUEUE_SIZE: usize = 1024;

/// A revocation, with the time at which it was read.
type Entry = (Instant, RevocationObject);
type Predicate = Box<dyn Fn(&RevocationObject) -> bool + Send + Sync>;

/// The revocations whose status may need an update.
pub struct StatusQueue {
    wants: Predicate,
    is_urgent: Predicate,
    state: Mutex<State>,
    has_urgent: Notify,
    has_backlog: Notify,
    needs_list: Notify,
}

#[derive(Default)]
struct State {
    urgent: VecDeque<Entry>,
    backlog: Vec<Entry>,
    has_overflowed: bool,
}

impl StatusQueue {
    /// `wants` selects among the revocations of a list, which can have more than the queue holds.
    pub fn new(
        wants: impl Fn(&RevocationObject) -> bool + Send + Sync + 'static,
        is_urgent: impl Fn(&RevocationObject) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self {
            wants: Box::new(wants),
            is_urgent: Box::new(is_urgent),
            state: Mutex::default(),
            has_urgent: Notify::new(),
            has_backlog: Notify::new(),
            needs_list: Notify::new(),
        }
    }

    pub fn push(&self, revocation: RevocationObject) {
        let is_urgent = self.is_urgent(&revocation);
        let entry = (Instant::now(), revocation);
        let mut state = lock(&self.state);

        let for_backlog = if is_urgent {
            state.urgent.push_back(entry);
            self.has_urgent.notify_one();
            let is_full = state.urgent.len() > STATUS_QUEUE_SIZE;
            state.urgent.pop_front_if(|_| is_full)
        } else {
            Some(entry)
        };
        let Some(entry) = for_backlog else {
            return;
        };

        if state.backlog.len() < STATUS_QUEUE_SIZE {
            state.backlog.push(entry);
        } else {
            state.has_overflowed = true;
        }
        self.has_backlog.notify_one();
    }

    /// Waits for an urgent revocation. The newest comes first, because a sync from Git can have
    /// created thousands just before it.
    pub async fn next_urgent(&self) -> Entry {
        loop {
            let newest = lock(&self.state).urgent.pop_back();
            match newest {
                Some(entry) => return entry,
                None => self.has_urgent.notified().await,
            }
        }
    }

    /// Waits for a backlog, and takes all of it. Call this again only when those are done.
    pub async fn take_backlog(&self) -> Vec<Entry> {
        loop {
            {
                let mut state = lock(&self.state);
                if !state.backlog.is_empty() {
                    return std::mem::take(&mut state.backlog);
                }
                if std::mem::take(&mut state.has_overflowed) {
                    self.needs_list.notify_one();
                }
            }
            self.has_backlog.notified().await;
        }
    }

    pub(super) fn wants(&self, revocation: &RevocationObject) -> bool {
        (self.wants)(revocation)
    }

    pub(super) fn is_urgent(&self, revocation: &RevocationObject) -> bool {
        (self.is_urgent)(revocation)
    }

    /// Records that a list has left out revocations that lack a status.
    pub(super) fn mark_overflowed(&self) {
        lock(&self.state).has_overflowed = true;
        self.has_backlog.notify_one();
    }

    /// Returns once there is room again for the revocations that were left out.
    pub(super) async fn wait_until_list_is_needed(&self) {
        self.needs_list.notified().await;
    }
}

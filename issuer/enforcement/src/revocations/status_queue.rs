//! Hands revocations from the view to the task that writes their status. The view never waits for
//! that task.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::time::Instant;

use super::revocation_object::RevocationObject;

/// The maximum number of queued status updates. If an update is dropped, it is queued again when
/// its object is next read.
pub const STATUS_QUEUE_SIZE: usize = 1024;

/// The revocations whose status may need an update, each with the time at which it was read.
#[derive(Clone)]
pub struct StatusQueue {
    sender: mpsc::Sender<(Instant, RevocationObject)>,
    wants: Arc<dyn Fn(&RevocationObject) -> bool + Send + Sync>,
}

impl StatusQueue {
    /// `wants` selects among the revocations of a list, which can have more than the queue holds.
    pub fn new(
        wants: impl Fn(&RevocationObject) -> bool + Send + Sync + 'static,
    ) -> (Self, mpsc::Receiver<(Instant, RevocationObject)>) {
        let (sender, receiver) = mpsc::channel(STATUS_QUEUE_SIZE);
        let wants = Arc::new(wants);
        (Self { sender, wants }, receiver)
    }

    pub(super) fn wants(&self, revocation: &RevocationObject) -> bool {
        (self.wants)(revocation)
    }

    pub(super) fn push(&self, revocation: RevocationObject) {
        let _full = self.sender.try_send((Instant::now(), revocation));
    }
}

//! Runs the view and the writer of revocations, together with the upkeep on which enforcement does
//! not depend: [`report`] writes the status of revocations, and [`sweep`] deletes expired objects.

mod lookalikes;
mod report;
mod seen;
mod spelling;
mod status;
mod superseded;
mod sweep;

use std::sync::Arc;

use gatepass_core::policy::revocation::{CacheWriter, RevocationCache};
use gatepass_enforcement::clock::Clock;
use gatepass_enforcement::kubernetes::clients::Clients;
use gatepass_enforcement::revocations::{StatusQueue, View, Writer};
use report::StatusReporter;
pub(crate) use seen::Sighting;
use tokio::task::JoinSet;

/// The parts of a replica that read and write `Revocation` objects.
pub struct Store {
    pub(crate) view: Arc<View>,
    pub(crate) writer: Writer,
    pub(crate) statuses: Arc<StatusReporter>,
    clients: Clients,
    revocations: Arc<RevocationCache>,
    clock: Clock,
}

impl Store {
    /// Creates the store without connecting. [`Store::watch_forever`] makes the first connection
    /// and keeps `cache` up to date.
    pub(crate) fn new(clients: &Clients, cache: Arc<CacheWriter>, clock: Clock) -> Self {
        let revocations = cache.as_reader();
        let view = View::new(clients, cache, Arc::clone(&clock));
        let statuses = StatusReporter::new(clients, Arc::clone(&revocations), Arc::clone(&clock));
        let view = Arc::new(view);

        Self {
            writer: Writer::new(Arc::clone(&view)),
            view,
            statuses: Arc::new(statuses),
            clients: clients.clone(),
            revocations,
            clock,
        }
    }

    /// Keeps the revocation cache up to date, writes statuses and deletes expired revocations.
    /// Returns only if one of its tasks panics.
    pub async fn watch_forever(self: Arc<Self>) {
        let statuses = Arc::clone(&self.statuses);
        let (status_queue, status_receiver) =
            StatusQueue::new(move |revocation| statuses.may_need_status(revocation));

        // Lists and statuses can compute for a long time, which must not delay the watch.
        let mut tasks = JoinSet::new();
        let (view, queue) = (Arc::clone(&self.view), status_queue.clone());
        tasks.spawn(async move { view.run_slow_checks(&queue).await });
        let statuses = Arc::clone(&self.statuses);
        tasks.spawn(async move { statuses.write_statuses(status_receiver).await });

        tokio::select! {
            biased;
            () = self.view.follow_forever(&status_queue) => {}
            () = self.sweep_forever() => {}
            _ = tasks.join_next() => {}
        }
    }
}

#[cfg(test)]
mod tests;

//! A replica's view of all revocations.

mod slow_checks;
mod sweep;
mod watch;

use std::sync::Arc;

use gatepass_core::policy::revocation::{CacheWriter, RevocationCache};
use kube::api::ListParams;
use slow_checks::SlowChecks;
use tokio::sync::Notify;
use tokio::task::JoinSet;
#[cfg(test)]
pub(super) use watch::LARGE_LIST;

use super::blocks::Block;
use super::change_log::RevocationRecorder;
use super::failure::remedy;
use super::mirror::Mirror;
use super::status_queue::StatusQueue;
use crate::audit::AuditLog;
use crate::clock::Clock;
use crate::kubernetes::clients::Clients;
use crate::kubernetes::failure::error_message;

/// Keeps the revocation cache up to date while [`View::run`] runs.
pub struct View {
    pub(super) clients: Clients,
    pub(super) revocations: Arc<RevocationCache>,
    pub(super) mirror: Mirror,
    /// Ends the pause after a failure to store the replacements of blocks.
    pub(super) retry_replacements: Notify,
    slow_checks: SlowChecks,
    pub(super) clock: Clock,
}

impl View {
    pub fn new(clients: &Clients, cache: Arc<CacheWriter>, clock: Clock) -> Self {
        Self {
            clients: clients.clone(),
            revocations: cache.as_reader(),
            mirror: Mirror::new(cache, Arc::clone(&clock)),
            retry_replacements: Notify::new(),
            slow_checks: SlowChecks::default(),
            clock,
        }
    }

    /// Follows the revocations, and deletes expired ones. Returns only if one of its tasks panics.
    pub async fn run(self: Arc<Self>, status_queue: Arc<StatusQueue>) {
        // A list can compute for a long time, which must not delay the watch.
        let mut tasks = JoinSet::new();
        let (view, queue) = (Arc::clone(&self), Arc::clone(&status_queue));
        tasks.spawn(async move { view.run_slow_checks(&queue).await });

        tokio::select! {
            biased;
            () = self.follow_forever(&status_queue) => {}
            () = self.sweep_forever() => {}
            _ = tasks.join_next() => {}
        }
    }

    /// Records each change of the revocations in the audit log, for as long as the result exists.
    pub fn record_changes(&self, audit: AuditLog, cluster_id: String) -> Arc<RevocationRecorder> {
        self.mirror.change_log.start(audit, cluster_id)
    }

    /// The blocks that refuse logins now.
    pub fn blocks(&self) -> Vec<Block> {
        self.mirror.blocks()
    }

    /// Checks that the issuer can list revocations. The error includes a remedy.
    pub async fn check(&self) -> Result<(), String> {
        let parameters = ListParams::default().limit(1);
        let result = self.clients.slow.api.list(&parameters).await;
        result
            .map(drop)
            .map_err(|error| format!("{}; {}", error_message(&error), remedy(&error)))
    }
}

//! A replica's view of all revocations.

mod slow_checks;
mod watch;

use std::sync::Arc;

use gatepass_core::policy::revocation::{CacheWriter, RevocationCache};
use kube::api::ListParams;
use slow_checks::SlowChecks;
#[cfg(test)]
pub(super) use watch::LARGE_LIST;

use super::change_log::RevocationRecorder;
use super::failure::remedy;
use super::mirror::Mirror;
use crate::audit::AuditLog;
use crate::clock::Clock;
use crate::kubernetes::clients::Clients;
use crate::kubernetes::failure::error_message;

/// Keeps the revocation cache up to date while [`View::follow_forever`] and
/// [`View::run_slow_checks`] run.
pub struct View {
    pub(super) clients: Clients,
    pub(super) revocations: Arc<RevocationCache>,
    pub(super) mirror: Mirror,
    slow_checks: SlowChecks,
}

impl View {
    pub fn new(clients: &Clients, cache: Arc<CacheWriter>, clock: Clock) -> Self {
        Self {
            clients: clients.clone(),
            revocations: cache.as_reader(),
            mirror: Mirror::new(cache, clock),
            slow_checks: SlowChecks::default(),
        }
    }

    /// Records each change of the revocations in the audit log, for as long as the result exists.
    pub fn record_changes(&self, audit: AuditLog, cluster_id: String) -> Arc<RevocationRecorder> {
        self.mirror.change_log.start(audit, cluster_id)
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

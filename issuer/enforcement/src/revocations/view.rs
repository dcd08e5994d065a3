//! A replica's view of all revocations.

mod slow_checks;
mod watch;

use std::sync::Arc;

use gatepass_api::revocation::KIND;
use gatepass_core::policy::revocation::RevocationCache;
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
use crate::kubernetes::resource::ResourceClient;

/// Keeps the revocation cache up to date while [`View::follow_forever`] and
/// [`View::run_slow_checks`] run.
pub struct View {
    pub(super) clients: Clients,
    /// The client for `Revocation` objects that waits for a slow etcd.
    pub(super) resource: ResourceClient,
    /// The same with a short timeout, on the watch's connections.
    pub(super) quick: ResourceClient,
    pub(super) revocations: Arc<RevocationCache>,
    pub(super) mirror: Arc<Mirror>,
    slow_checks: SlowChecks,
}

impl View {
    pub fn new(clients: &Clients, revocations: Arc<RevocationCache>, clock: Clock) -> Self {
        Self {
            clients: clients.clone(),
            resource: ResourceClient::gatepass(clients.slow.clone(), KIND),
            quick: ResourceClient::gatepass(clients.quick.clone(), KIND),
            mirror: Arc::new(Mirror::new(Arc::clone(&revocations), clock)),
            revocations,
            slow_checks: SlowChecks::default(),
        }
    }

    /// Records each change of the revocations in the audit log, for as long as the result exists.
    pub fn record_changes(&self, audit: AuditLog, cluster_id: String) -> Arc<RevocationRecorder> {
        self.mirror.change_log.start(audit, cluster_id)
    }

    /// Checks that the issuer can list revocations. The error includes a remedy.
    pub async fn check(&self) -> Result<(), String> {
        let result = self
            .resource
            .api
            .list(&ListParams::default().limit(1))
            .await;
        result
            .map(drop)
            .map_err(|error| format!("{}; {}", error_message(&error), remedy(&error)))
    }
}

//! Deletes expired revocations, by the API server's clock.

use std::time::Duration;

use kube::api::DeleteParams;
use kube::core::response::reason::{CONFLICT, NOT_FOUND};

use super::View;
use crate::kubernetes::lookup::get_if_exists;
use crate::kubernetes::server_time::{SweepError, verified_server_time};
use crate::revocations::revocation_object::RevocationObject;

/// The interval between sweeps. It can be long, because it deletes only what has no effect.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);

impl View {
    pub(super) async fn sweep_forever(&self) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            if let Err(error) = self.sweep().await {
                tracing::warn!(%error, "failed to delete expired revocations");
            }
        }
    }

    pub(in crate::revocations) async fn sweep(&self) -> Result<(), SweepError> {
        let now = verified_server_time(&self.clients.slow.client, &self.clock).await?;
        for name in self.revocations.obsolete_names(now) {
            let Some(object) = get_if_exists(&self.clients.slow.api, &name).await? else {
                continue;
            };
            let revocation = RevocationObject::new(object);
            // The revocation may have been extended.
            if !revocation
                .validate()
                .is_ok_and(|validated| validated.is_obsolete(now))
            {
                continue;
            }
            let parameters = DeleteParams::default().preconditions(revocation.preconditions());
            match self.clients.slow.delete(&name, &parameters).await {
                Ok(()) => tracing::info!(name, "deleted an expired revocation"),
                Err(kube::Error::Api(status))
                    if matches!(&*status.reason, CONFLICT | NOT_FOUND) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

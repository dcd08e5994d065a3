//! Keeps shells and watches open while their users cannot renew, because the identity provider is
//! down or this replica cannot issue certificates.
//!
//! Only the replica's own observations count. A client could report an outage to keep the shell of
//! a disabled account.
//!
//! Once a stream's certificate has expired without a renewal, the replica probes the provider's
//! token endpoint. An outage restarts the stream's grace period.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use gatepass_enforcement::gateway::Gateway;
use tokio::time::{MissedTickBehavior, interval};

use super::App;

/// With the timeout of a probe, this must be shorter than the shortest grace period.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

impl App {
    /// Records that the signer or the audit log has failed an otherwise valid request.
    pub(crate) fn record_failed_issuance(&self) {
        self.has_issuance_failed.store(true, Ordering::Relaxed);
    }

    pub(crate) async fn bridge_outages_forever(self: Arc<Self>, gateway: Arc<Gateway>) {
        let mut timer = interval(CHECK_INTERVAL);
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            timer.tick().await;
            self.bridge_outages(&gateway).await;
        }
    }

    /// Restarts the grace period of each late request whose session cannot be renewed now.
    pub(crate) async fn bridge_outages(&self, gateway: &Gateway) {
        let has_issuance_failed = self.has_issuance_failed.swap(false, Ordering::Relaxed);
        let config = self.config.load_full();
        if !config.cluster.requires_renewal {
            return;
        }

        let bridge = async |provider: String| {
            let cause = if has_issuance_failed {
                "this replica cannot issue certificates"
            } else if config.jwks.is_provider_down(&provider).await {
                "the identity provider is down"
            } else {
                return;
            };

            gateway.restart_grace_period(&provider);
            if self.may_log("renewal outage") {
                tracing::warn!(
                    provider,
                    next = "to close a user's shells now, run `kubectl gatepass revoke`",
                    "{cause}, so shells and watches stay open without a renewal"
                );
            }
        };
        join_all(gateway.awaited_providers().into_iter().map(bridge)).await;
    }
}

//! Deletes expired revocations and old sudo requests, using the API server's clock.

use std::time::Duration;

use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::kubernetes::failure::error_message;
use gatepass_enforcement::kubernetes::lookup::get_if_exists;
use gatepass_enforcement::revocations::RevocationObject;
use hyper::{Request, header};
use kube::api::DeleteParams;
use kube::client::Body;
use kube::core::response::reason::{CONFLICT, NOT_FOUND};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

use super::Store;
use crate::kubernetes::sudo_requests::SudoRequests;

/// The interval between sweeps. It can be long, because an expired revocation has no effect.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
const SWEEPS_PER_HOUR: u64 = 3600 / SWEEP_INTERVAL.as_secs();
/// The maximum skew between the local clock and the API server's. With a larger skew, nothing is
/// deleted.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub(crate) enum SweepError {
    #[error("{}", error_message(.0))]
    Api(#[from] kube::Error),
    #[error("the API server's response has no valid `Date` header")]
    MissingDate,
    /// The local time minus the API server's time, in seconds.
    #[error(
        "this machine's clock is {} s {} the API server's clock; check time synchronization on \
         both machines",
        .0.abs(),
        if .0.is_positive() { "ahead of" } else { "behind" }
    )]
    ClockSkew(i64),
}

impl Store {
    pub(super) async fn sweep_forever(&self) {
        for round in 0_u64.. {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            if let Err(error) = self.sweep().await {
                tracing::warn!(%error, "failed to delete expired revocations");
            }
            if round % SWEEPS_PER_HOUR == 0
                && let Err(error) = self.sweep_requests().await
            {
                tracing::warn!(%error, "failed to delete old sudo requests");
            }
        }
    }

    pub(crate) async fn sweep_requests(&self) -> Result<(), SweepError> {
        let now = self.verified_server_time().await?;
        Ok(SudoRequests::new(&self.clients).sweep(now).await?)
    }

    /// Deletes expired revocations, and forgets users who were not seen for a week.
    pub(super) async fn sweep(&self) -> Result<(), SweepError> {
        self.statuses.seen().forget_old((self.clock)());

        let now = self.verified_server_time().await?;
        for name in self.revocations.expired_names(now) {
            let Some(object) = get_if_exists(&self.clients.slow.api, &name).await? else {
                continue;
            };
            let revocation = RevocationObject::new(object);
            // The revocation may have been extended.
            if !revocation
                .validate()
                .is_ok_and(|validated| validated.is_expired(now))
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

    /// Returns the API server's time, or an error if the local clock differs too much. If the sweep
    /// relied on one clock and that clock ran ahead, it would delete revocations for all replicas
    /// before they expire.
    async fn verified_server_time(&self) -> Result<Timestamp, SweepError> {
        let request = Request::get("/version").body(Body::empty());
        let response = self
            .clients
            .slow
            .client
            .send(request.expect("the request is valid"))
            .await?;
        let date = response.headers().get(header::DATE);
        let date = date.and_then(|date| OffsetDateTime::parse(date.to_str().ok()?, &Rfc2822).ok());
        let time = Timestamp::from_unix(date.ok_or(SweepError::MissingDate)?.unix_timestamp());
        let now = (self.clock)();
        if now.abs_diff(time) > MAX_CLOCK_SKEW {
            return Err(SweepError::ClockSkew(now.to_unix() - time.to_unix()));
        }
        Ok(time)
    }
}

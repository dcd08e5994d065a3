//! Stores the replacements of the [blocks that have ended](crate::revocations::blocks), so that
//! they survive a restart.

use std::time::Duration;

use gatepass_api::revocation::Target;
use serde_json::json;
use tokio::time::{Instant, sleep_until, timeout};
use tower::BoxError;

use super::Writer;
use crate::kubernetes::server_time::server_time;

const MIN_RETRY_INTERVAL: Duration = Duration::from_secs(5);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(30);
const SHUTDOWN_RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Log collectors split or drop long lines.
const TARGETS_PER_LOG_LINE: usize = 100;
/// So many failures in a row end a round, because the API server probably refuses every write.
const MAX_FAILURES_IN_A_ROW: usize = 3;

/// One attempt to store the replacements.
#[derive(Default)]
struct Round {
    /// The next round starts after this name, so that objects that cannot be written never hold up
    /// the others.
    last_name: String,
    has_stored_any: bool,
    has_ended_early: bool,
}

impl Writer {
    pub async fn store_replacements_forever(&self) {
        let mut is_failing = false;
        let mut retry_interval = MIN_RETRY_INTERVAL;
        let mut last_name = String::new();
        loop {
            let mut names = self.view.mirror.unstored_replacements().await;
            let tried = names.partition_point(|name| *name <= last_name);
            names.rotate_left(tried);

            let mut round = Round::default();
            let result = self.store_replacements(&names, &mut round).await;
            last_name = round.last_name;
            if round.has_stored_any || !round.has_ended_early {
                retry_interval = MIN_RETRY_INTERVAL;
            }
            let Err(error) = result else {
                is_failing = false;
                continue;
            };

            if !is_failing {
                tracing::warn!(
                    %error,
                    next = "fix this before the issuer restarts, or revoke the block's target again",
                    "failed to store the revocation that replaces a deleted block; this replica \
                     keeps the earlier logins out, and tries again"
                );
            }
            is_failing = true;
            let pause = self.view.clients.with_jitter(retry_interval);
            let _timed_out = timeout(pause, self.view.retry_replacements.notified()).await;
            retry_interval = MAX_RETRY_INTERVAL.min(retry_interval * 2);
        }
    }

    /// Lets [`Self::store_replacements_forever`] finish its work before the replica stops. Returns
    /// the targets whose replacements are still not stored at `deadline`, and logs them.
    pub async fn finish_replacements(&self, deadline: Instant) -> Vec<Target> {
        let mut remaining = self.view.mirror.unstored_targets();
        while !remaining.is_empty() && Instant::now() < deadline {
            self.view.retry_replacements.notify_waiters();
            sleep_until(deadline.min(Instant::now() + SHUTDOWN_RETRY_INTERVAL)).await;
            remaining = self.view.mirror.unstored_targets();
        }

        for targets in remaining.chunks(TARGETS_PER_LOG_LINE) {
            let targets = json!(targets);
            tracing::error!(
                %targets,
                next = "revoke these targets again",
                "stopping before the revocations that replace deleted blocks are stored; unless \
                 another replica stores them, the earlier logins of these targets work again"
            );
        }
        remaining
    }

    async fn store_replacements(
        &self,
        names: &[String],
        round: &mut Round,
    ) -> Result<(), BoxError> {
        let view = &self.view;
        let read_at = Instant::now();
        let now = server_time(&view.clients.slow.client).await?;

        let mut result = Ok(());
        let mut failures_in_a_row = 0;
        for name in names {
            // A view that is out of date may lack a replacement that another replica has stored.
            view.revocations.check_recent((view.clock)())?;

            // A block that has ended meanwhile needs a later time.
            let replacement = view.mirror.unstored_replacement(name);
            let Some(replacement) = replacement.filter(|it| it.was_noticed_before(read_at)) else {
                continue;
            };

            round.last_name.clone_from(name);
            match self.put(name, &replacement.to_spec(now, read_at)).await {
                Ok(()) => {
                    view.mirror.mark_stored(name, &replacement);
                    round.has_stored_any = true;
                    failures_in_a_row = 0;
                }
                Err(error) => {
                    result = Err(error.into());
                    failures_in_a_row += 1;
                }
            }

            if failures_in_a_row == MAX_FAILURES_IN_A_ROW {
                round.has_ended_early = true;
                break;
            }
        }
        result
    }
}

//! Stores the replacements of the [blocks that have ended](crate::revocations::blocks), so that
//! they survive a restart.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tower::BoxError;

use super::Writer;
use crate::kubernetes::server_time::server_time;

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

impl Writer {
    pub async fn store_replacements_forever(&self) {
        let mut is_failing = false;
        loop {
            let names = self.view.mirror.unstored_replacements().await;
            let Err(error) = self.store_replacements(&names).await else {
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
            sleep(self.view.clients.with_jitter(RETRY_INTERVAL)).await;
        }
    }

    async fn store_replacements(&self, names: &[String]) -> Result<(), BoxError> {
        let view = &self.view;
        let read_at = Instant::now();
        let now = server_time(&view.clients.slow.client).await?;

        let mut result = Ok(());
        for name in names {
            // A view that is out of date may lack a replacement that another replica has stored.
            view.revocations.check_recent((view.clock)())?;

            // A block that has ended meanwhile needs a later time.
            let replacement = view.mirror.unstored_replacement(name);
            let Some(replacement) = replacement.filter(|it| it.was_noticed_before(read_at)) else {
                continue;
            };

            // One object that cannot be written must not hold up the others.
            match self.put(name, &replacement.to_spec(now, read_at)).await {
                Ok(()) => view.mirror.mark_stored(name, &replacement),
                Err(error) => result = Err(error.into()),
            }
        }
        result
    }
}

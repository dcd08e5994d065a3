//! Decides which process renews next, if a renewal is already in progress.
//!
//! A process with an outdated environment can hold the credential's lock for a whole timeout. So
//! renewal processes never queue for that lock, where they could get ahead of a command, or of the
//! only process that works.

use std::time::Duration;

use tokio::time::sleep;

use crate::auth::context::AuthContext;
use crate::os::files::LockGuard;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A minute, which is enough for two other processes to time out.
const MAX_POLLS: usize = 120;

/// Takes the credential's lock. If it was busy, it must first stay free for one interval, which is
/// left to commands, and one more for each of the `rank` processes that try before this one.
/// Returns `None` if it stays busy.
pub async fn wait(ctx: &AuthContext<'_>, rank: impl Fn() -> usize) -> Option<LockGuard> {
    if let Some(lock) = ctx.try_lock_credential() {
        return Some(lock);
    }

    let mut free_intervals = 0;
    for _ in 0..MAX_POLLS {
        sleep(POLL_INTERVAL).await;
        match ctx.try_lock_credential() {
            Some(lock) if free_intervals > rank() => return Some(lock),
            Some(_) => free_intervals += 1,
            None => free_intervals = 0,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;
    use crate::auth::renewal_process::roster::Roster;
    use crate::testing::fake_home::{FakeHome, UNREACHABLE_URL};

    #[tokio::test(start_paused = true)]
    async fn leaves_released_lock_to_command() {
        let home = FakeHome::new(UNREACHABLE_URL, false);
        let ctx = home.context();
        let stale_renewal = ctx.try_lock_credential();
        let slow_command = async {
            sleep(POLL_INTERVAL * 3 / 4).await;
            drop(stale_renewal);
            sleep(POLL_INTERVAL).await;
            ctx.try_lock_credential()
        };

        let (background, command) = tokio::join!(wait(&ctx, || 0), slow_command);

        assert!(command.is_some());
        assert!(background.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn healthy_process_renews_before_stale_ones_try_again() {
        let home = FakeHome::new(UNREACHABLE_URL, false);
        let ctx = home.context();
        let roster = Roster::new(ctx.store, ctx.credential_entry());
        let healthy = roster.join(Some("oldest")).unwrap();
        let turns = RefCell::new(Vec::new());
        let stale = async |name| {
            let mut member = roster.join(Some(name)).unwrap();
            while let Some(lock) = wait(&ctx, || member.rank()).await {
                turns.borrow_mut().push(name);
                sleep(Duration::from_millis(20_100)).await;
                drop(lock);
                member.report_renewal(false);
                // With these times, this process is the first to see the lock free again.
                sleep(Duration::from_millis(5_250)).await;
            }
        };

        let _held = tokio::join!(biased; stale("a"), stale("b"), async {
            wait(&ctx, || healthy.rank()).await.expect("it gets a turn")
        });

        assert_eq!(turns.take(), ["a", "b"]);
    }
}

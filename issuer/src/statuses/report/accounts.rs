//! Shares what this replica has seen of accounts with the other replicas, and with its successors.
//! Nothing waits for this: a replica that lacks an account reports its name as unknown.

use std::sync::Arc;
use std::time::Duration;

use gatepass_api::revocation::Target;
use gatepass_core::policy::revocation::accounts::{KnownAccounts, NamedAccount};
use gatepass_enforcement::revocations::RevocationObject;
use tokio::time::{sleep, timeout};

use super::StatusReporter;
use crate::statuses::account_record::AccountRecord;

const SYNC_INTERVAL: Duration = Duration::from_mins(1);
/// Combines the writes for users who log in at the same time. It is shorter than the time for which
/// a replica that does not know a revocation's target holds back the status.
const MIN_SYNC_INTERVAL: Duration = Duration::from_millis(500);

impl StatusReporter {
    /// Syncs the record at startup, regularly, and when an account or a revocation is new.
    pub(crate) async fn sync_accounts_forever(self: Arc<Self>, record: AccountRecord) {
        let mut is_failing = false;
        loop {
            let now = (self.clock)();
            self.seen().forget_old(now);

            let result = record.sync(now, |stored| self.merge(stored)).await;
            if let Err(error) = &result
                && !is_failing
            {
                tracing::warn!(
                    %error,
                    next = "if the issuer runs outside the cluster and lacks permission, repeat \
                            `gatepass-issuer init`",
                    "failed to store which account has which name; after a restart, `revoke` fails \
                     for users who have been idle since"
                );
            }
            is_failing = result.is_err();

            sleep(MIN_SYNC_INTERVAL).await;
            let _is_due = timeout(SYNC_INTERVAL, self.sync_accounts.notified()).await;
        }
    }

    /// A replica that no longer runs may have seen the target of a new revocation.
    pub(super) fn sync_accounts_for(&self, object: &RevocationObject) {
        let names_account = matches!(
            object.target(),
            Some(Target::User(_) | Target::Uid(_) | Target::Subject(_))
        );
        if names_account && object.status.conditions.is_empty() {
            self.sync_accounts.notify_one();
        }
    }

    /// Adds the stored accounts to what this replica has seen, and returns what it knew before.
    fn merge(&self, stored: &KnownAccounts) -> KnownAccounts {
        // Compare a copy, because logins need the lock.
        let known = self.seen().accounts.clone();

        for account in stored.iter().filter(|stored| known.is_older_than(stored)) {
            self.seen().restore(account.clone());
            self.mark_outdated(self.blocks_without(account));
        }
        known
    }

    /// The blocks on the account's username that do not extend to it yet.
    fn blocks_without(&self, known: &NamedAccount) -> Vec<String> {
        let mut blocks = self.blocks_of(&known.username);
        self.revocations.inspect(|view| {
            blocks.retain(|name| !view.extends_to(name, &known.account.subject_id));
        });
        blocks
    }
}

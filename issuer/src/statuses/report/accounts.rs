//! Updates statuses with the accounts that other replicas have seen.

use std::sync::Arc;

use gatepass_api::revocation::Target;
use gatepass_core::policy::revocation::accounts::{KnownAccounts, NamedAccount};
use gatepass_enforcement::revocations::RevocationObject;

use super::StatusReporter;
use crate::accounts::AccountRecord;

impl StatusReporter {
    pub(crate) async fn sync_accounts_forever(self: Arc<Self>, record: AccountRecord) {
        let on_restored = |account: &NamedAccount, name_before: Option<&str>| {
            self.mark_outdated(self.blocks_without(account));
            if let Some(former_name) = name_before.filter(|name| *name != account.username) {
                self.mark_outdated(self.revocations_of(former_name));
            }
        };
        self.accounts.sync_forever(record, on_restored).await;
    }

    pub(crate) fn known_accounts(&self) -> KnownAccounts {
        self.accounts.seen().accounts.clone()
    }

    /// A replica that no longer runs may have seen the target of a new revocation.
    pub(super) fn sync_accounts_for(&self, object: &RevocationObject) {
        let names_account = object.target().is_some_and(Target::is_of_account);
        if names_account && object.status.conditions.is_empty() {
            self.accounts.request_sync();
        }
    }

    /// The blocks on the account's username that do not extend to it yet.
    fn blocks_without(&self, known: &NamedAccount) -> Vec<String> {
        let mut blocks = self.blocks_of(&known.username);
        self.revocations.inspect(|view| {
            blocks.retain(|name| !view.extends_to(name, &known.account.subject_id));
        });
        blocks
    }

    fn revocations_of(&self, username: &str) -> Vec<String> {
        let now = (self.clock)();
        self.revocations
            .inspect(|view| view.revocations_of(username, now).map(Into::into).collect())
    }
}

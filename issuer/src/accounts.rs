//! The users and accounts that the replicas have seen. A block extends to the accounts that have its
//! username, so this is an input to access decisions.
//!
//! Each replica shares its accounts with the others, and with its successors, through the `record`.
//! Nothing waits for that: a replica that lacks an account reports its name as unknown.

pub(crate) mod lookalikes;
mod record;
mod seen;
mod spelling;

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use gatepass_core::cluster::PolicyDigest;
use gatepass_core::policy::revocation::accounts::{KnownAccounts, NamedAccount};
use gatepass_enforcement::clock::Clock;
use gatepass_transport::sync::lock;
pub(crate) use record::AccountRecord;
pub(crate) use seen::{Seen, Sighting};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

const SYNC_INTERVAL: Duration = Duration::from_mins(1);
/// Combines the writes for users who log in at the same time. It is shorter than the time for which
/// a replica that does not know a revocation's target holds back the status.
const MIN_SYNC_INTERVAL: Duration = Duration::from_millis(500);
/// The bytes a second that new accounts may add to etcd, which keeps a copy of the whole record for
/// each write. A full record is then written every minute and a half.
const MAX_WRITE_RATE: u32 = 10_000;

pub(crate) struct Accounts {
    seen: Mutex<Seen>,
    /// Returns the trusted identity providers and their claim mappings, which a reload can change.
    providers: Box<dyn Fn() -> Vec<(String, PolicyDigest)> + Send + Sync>,
    clock: Clock,
    has_new_account: Notify,
    is_sync_urgent: Notify,
}

impl Accounts {
    pub(crate) fn new(
        providers: impl Fn() -> Vec<(String, PolicyDigest)> + Send + Sync + 'static,
        clock: Clock,
    ) -> Self {
        Self {
            seen: Mutex::new(Seen::new(clock())),
            providers: Box::new(providers),
            clock,
            has_new_account: Notify::new(),
            is_sync_urgent: Notify::new(),
        }
    }

    /// What this replica has seen at the providers that are trusted now, with their current
    /// mappings.
    pub(crate) fn seen(&self) -> MutexGuard<'_, Seen> {
        let (providers, policies): (_, Vec<_>) = (self.providers)().into_iter().unzip();

        let mut seen = lock(&self.seen);
        seen.providers = providers;
        seen.mappings = policies.iter().flat_map(PolicyDigest::mappings).collect();
        seen
    }

    /// Remembers a user, and the configured `prefixes` of names. Returns whether this adds to what
    /// is known about their account.
    pub(crate) fn add<'a>(
        &self,
        sighting: &Sighting<'_>,
        prefixes: impl Iterator<Item = &'a str>,
    ) -> bool {
        let mut seen = lock(&self.seen);
        let is_new = seen.add(sighting, prefixes);

        if std::mem::take(&mut seen.has_unsaved_account) {
            self.has_new_account.notify_one();
        }
        if std::mem::take(&mut seen.has_unsaved_rename) {
            self.request_sync();
        }
        is_new
    }

    /// Remembers a session ID or a credential ID. Returns whether it is new.
    pub(crate) fn add_id(&self, id: &str) -> bool {
        lock(&self.seen).add_id(id)
    }

    /// Has the record synced at once, however large it is.
    pub(crate) fn request_sync(&self) {
        self.is_sync_urgent.notify_one();
    }

    /// Syncs the record at startup, regularly, and when an account is new. `on_restored` gets each
    /// account that this replica learns from the record, and the name by which it knew that before.
    pub(crate) async fn sync_forever(
        &self,
        record: AccountRecord,
        on_restored: impl Fn(&NamedAccount, Option<&str>),
    ) {
        let mut is_failing = false;
        loop {
            let now = (self.clock)();
            lock(&self.seen).forget_old(now);

            let result = record.sync(now, |it| self.merge(it, &on_restored)).await;
            match &result {
                Ok(synced) => self.set_full(synced.is_full),
                Err(_) if is_failing => {}
                Err(error) => tracing::warn!(
                    %error,
                    next = "if the issuer runs outside the cluster and lacks permission, repeat \
                            `gatepass-issuer init`",
                    "failed to store which account has which name; after a restart, `revoke` fails \
                     for users who have been idle since"
                ),
            }
            is_failing = result.is_err();

            self.wait_until_due(result.map_or(0, |synced| synced.written_bytes))
                .await;
        }
    }

    async fn wait_until_due(&self, written_bytes: usize) {
        let pause = Duration::from_secs(written_bytes as u64) / MAX_WRITE_RATE;
        let regular_sync = async {
            sleep(pause).await;
            let rest = SYNC_INTERVAL.saturating_sub(pause);
            let _is_due = timeout(rest, self.has_new_account.notified()).await;
        };

        sleep(MIN_SYNC_INTERVAL).await;
        tokio::select! {
            biased;
            () = self.is_sync_urgent.notified() => {}
            () = regular_sync => {}
        }
    }

    fn set_full(&self, is_full: bool) {
        let was_full = std::mem::replace(&mut lock(&self.seen).is_record_full, is_full);
        if is_full && !was_full {
            tracing::warn!(
                next = "block a user who has been idle for long with --uid or --subject",
                "the record of accounts is full, so the longest idle accounts are dropped; after a \
                 restart, `revoke` does not know their names"
            );
        }
    }

    /// Adds the stored accounts to what this replica has seen, and returns what it knew before.
    fn merge(
        &self,
        stored: &KnownAccounts,
        on_restored: impl Fn(&NamedAccount, Option<&str>),
    ) -> KnownAccounts {
        // Compare a copy, because logins need the lock.
        let known = lock(&self.seen).accounts.clone();

        for account in stored.iter().filter(|stored| known.is_older_than(stored)) {
            lock(&self.seen).restore(account.clone());
            let before = known.get(&account.account.subject_id);
            on_restored(account, before.map(|it| it.username.as_str()));
        }
        known
    }
}

#[cfg(test)]
mod tests;

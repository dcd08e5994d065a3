//! Decides which accounts a revocation extends to.
//!
//! A user may be able to change their username, so a block on a username also denies the accounts
//! that have it. An account that gave up the name before the block is a *bystander*, and keeps its
//! access. Each replica applies the [`AccountRule`] to what it knows, and the revocation's status
//! collects the results.

use std::collections::HashMap;

use gatepass_api::revocation::Target;
use gatepass_api::revocation::spread::ReportedAccount;
use gatepass_api::revocation::status::{Account, MAX_ACCOUNTS, Status};

use super::{RevocationView, ValidRevocation};
use crate::timestamp::Timestamp;

/// The latest sighting of each user's account, by subject ID.
#[derive(Clone, Debug, Default)]
pub struct KnownAccounts(HashMap<String, NamedAccount>);

/// A sighting of an account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedAccount {
    pub username: String,
    /// When the account's claims were mapped to this username.
    pub issued_at: Timestamp,
    pub account: Account,
    /// Whether this replica has only read of the sighting, in the record that all replicas share.
    pub is_restored: bool,
}

impl KnownAccounts {
    /// Records a sighting, unless the account has been seen with newer claims. Returns whether this
    /// adds to what is known.
    pub fn add(&mut self, new: NamedAccount) -> bool {
        let old = self.0.get(&new.account.subject_id);
        if old.is_some_and(|old| old.account.seen > new.account.seen) {
            return false;
        }

        // Newer claims matter even with the same name, because another replica may have seen the
        // account with another name in between.
        let is_new =
            old.is_none_or(|old| old.username != new.username || old.account != new.account);
        self.0.insert(new.account.subject_id.clone(), new);
        is_new
    }

    /// Whether the account is unknown, or known only with older claims than in this sighting.
    pub fn is_older_than(&self, sighting: &NamedAccount) -> bool {
        let known = self.get(&sighting.account.subject_id);
        known.is_none_or(|known| known.account.seen < sighting.account.seen)
    }

    /// Whether the account is known with the username and UID of this sighting.
    pub fn has_names_of(&self, sighting: &NamedAccount) -> bool {
        self.get(&sighting.account.subject_id).is_some_and(|known| {
            known.username == sighting.username && known.account.uid == sighting.account.uid
        })
    }

    pub fn get(&self, subject_id: &str) -> Option<&NamedAccount> {
        self.0.get(subject_id)
    }

    pub fn forget_idle_since(&mut self, time: Timestamp) {
        self.0.retain(|_, known| known.issued_at > time);
    }

    pub fn iter(&self) -> impl Iterator<Item = &NamedAccount> {
        self.0.values()
    }
}

/// One revocation, and what one replica knows about accounts.
pub struct AccountRule<'a> {
    /// The name of the revocation.
    pub name: &'a str,
    pub revocation: &'a ValidRevocation<'a>,
    /// By the API server's clock.
    pub created_at: Option<Timestamp>,
    /// The status as it is stored.
    pub status: &'a Status,
    /// The accounts that other clusters have seen with the blocked username.
    pub reported: &'a [ReportedAccount],
    pub known: &'a KnownAccounts,
    /// The identity providers that are trusted now. An account at any other cannot log in, so it
    /// is not added. It stays in a status, because the configuration may be rolled back.
    pub providers: &'a [String],
    /// Whether a webhook enforces revocations, which cannot tell the providers apart.
    pub is_direct: bool,
}

/// The result of an [`AccountRule`].
pub struct Coverage {
    /// The accounts to deny.
    pub accounts: Vec<Account>,
    /// The bystanders.
    pub renamed: Vec<Account>,
}

impl AccountRule<'_> {
    /// Combines the accounts in the status with those of this replica, of earlier revocations and
    /// of other clusters.
    pub fn decide(&self, view: &RevocationView, now: Timestamp) -> Coverage {
        let own = self.known.iter().filter(|known| self.has_target(known));
        let own = own.map(|known| &known.account);
        let own = own.filter(|account| self.is_trusted(account));
        let reported = self.reported.iter().map(ReportedAccount::account);

        // These accounts were revoked when this revocation was created, so no rename until then
        // makes them bystanders.
        let mut earlier = view.earlier_accounts(self.name, self.revocation, now);
        for account in &mut earlier {
            account.seen = self.created_at.unwrap_or(now).to_rfc3339();
        }

        let stored = &self.status.accounts;
        let candidates = latest(own.chain(stored).chain(&earlier).chain(reported));

        let mut renamed = self.status.renamed_accounts.clone();
        for account in &candidates {
            // The shared record can arrive after `revoke` has reported the account as blocked, so
            // it must not unblock one.
            let is_blocked = stored.iter().any(|other| other.is_same_user(account));
            let other_names = self.other_names(account);
            let other_names = other_names.filter(|known| !(known.is_restored && is_blocked));

            renamed.extend(other_names.map(|known| Account {
                seen: known.account.seen.clone(),
                ..account.clone()
            }));
        }
        let mut renamed = latest(renamed.iter());

        let mut accounts = candidates.clone();
        accounts.retain(|account| last_seen(&candidates, account) >= last_seen(&renamed, account));
        renamed.truncate(MAX_ACCOUNTS);
        Coverage { accounts, renamed }
    }

    pub fn is_trusted(&self, account: &Account) -> bool {
        self.providers.contains(&account.provider)
    }

    fn has_target(&self, known: &NamedAccount) -> bool {
        match &self.revocation.spec().target {
            Target::User(username) => known.username == *username,
            target => {
                known.account.uid == target.value() && known.account.subject_id != target.value()
            }
        }
    }

    /// The sightings of `account` with another name than the blocked one. Only a rename before the
    /// revocation makes the account a bystander. A later one is what the block must follow.
    pub fn other_names(&self, account: &Account) -> impl Iterator<Item = &NamedAccount> {
        let mut reported = self.reported.iter();
        let is_reported = reported.any(|reported| reported.account() == account);

        // Another cluster can report any mixture of IDs.
        let ignores_provider = self.is_direct && self.is_trusted(account);
        let would_be_denied = move |other: &Account| {
            (other.has_id(&account.uid) || other.has_id(&account.subject_id))
                && (ignores_provider || other.provider == account.provider)
        };

        let target = &self.revocation.spec().target;
        self.known.iter().filter(move |known| {
            matches!(target, Target::User(name) if *name != known.username)
                && Some(known.issued_at) <= self.created_at
                && (known.account.is_same_user(account)
                    || is_reported && would_be_denied(&known.account))
        })
    }

    /// Whether one of `accounts` can log in to this cluster, and was not only reported by another.
    pub fn has_own(&self, accounts: &[Account]) -> bool {
        let is_reported = |account| self.reported.iter().any(|it| it.account() == account);
        accounts
            .iter()
            .any(|account| self.is_trusted(account) && !is_reported(account))
    }

    /// Whether the status already denies exactly these accounts.
    pub fn is_stored(&self, accounts: &[Account]) -> bool {
        let stored = self.status.accounts.iter();
        accounts.iter().map(ids).eq(stored.map(ids))
    }

    /// Whether this replica should let the others write the first status. One of them may know a
    /// reported account by another name, and its user would otherwise be locked out for a moment.
    pub fn should_wait_for_others(&self, renamed: &[Account]) -> bool {
        !self.reported.is_empty() && renamed.is_empty()
    }
}

fn ids(account: &Account) -> (&str, &str) {
    (&account.uid, &account.subject_id)
}

/// The latest sighting of each account, sorted by [`ids`].
fn latest<'a>(accounts: impl Iterator<Item = &'a Account>) -> Vec<Account> {
    let mut accounts: Vec<_> = accounts.cloned().collect();
    accounts.sort_by(|a, b| ids(a).cmp(&ids(b)).then(b.seen.cmp(&a.seen)));
    accounts.dedup_by(|a, b| ids(a) == ids(b));
    accounts
}

fn last_seen<'a>(sightings: &'a [Account], user: &Account) -> Option<&'a String> {
    let sightings = sightings
        .iter()
        .filter(|account| account.is_same_user(user));
    sightings.map(|account| &account.seen).max()
}

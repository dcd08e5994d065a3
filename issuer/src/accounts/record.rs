//! Stores which account has which name in the Secret `gatepass-accounts`, so that a block still
//! finds a user's account after a restart.
//!
//! The issuer creates the Secret itself, so that no sync, prune or rollback touches it. Each cluster
//! ID has its own key and field manager. The value is JSON: by provider and subject ID, an [`Entry`].

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use gatepass_api::revocation::status::Account;
use gatepass_core::policy::revocation::accounts::{KnownAccounts, NamedAccount};
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::kubernetes::clients::MAX_WRITE_ATTEMPTS;
use gatepass_enforcement::kubernetes::failure::error_message;
use gatepass_enforcement::kubernetes::lookup::get_if_exists;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{ObjectMeta, Patch, PatchParams};
use kube::core::response::reason::CONFLICT;
use kube::{Api, Client};
use serde::{Deserialize, Serialize};
use serde_json::json;

const SECRET_NAME: &str = "gatepass-accounts";
/// How long an idle account is remembered.
pub(super) const MAX_IDLE_TIME: Duration = Duration::from_hours(400 * 24);
/// The API server limits a Secret to 1 MiB.
const MAX_SIZE: usize = 900 * 1024;
/// A record with less room than this is full, because the next account may have long names.
const MIN_ROOM: usize = 4 * 1024;
/// An entry whose names are unchanged causes a write only if its time is this much out of date.
const TIME_RESOLUTION: Duration = Duration::from_hours(24);

#[derive(Debug, thiserror::Error)]
pub(super) enum RecordError {
    #[error("{}", error_message(.0))]
    Api(#[from] kube::Error),
    /// The parser's error is left out, because it may quote a username.
    #[error("the Secret {SECRET_NAME} is damaged: delete it")]
    Damaged,
}

type Entries = BTreeMap<String, BTreeMap<String, Entry>>;

/// The latest sighting of an account.
#[derive(Deserialize, Serialize)]
struct Entry {
    name: String,
    /// Absent if it is the subject ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    uid: Option<String>,
    /// When the provider issued the ID token.
    claims: Timestamp,
    /// When the issuer mapped those claims to the name.
    issued: Timestamp,
}

/// The result of a sync.
pub(super) struct Synced {
    /// The size of the Secret's data if it was written, and otherwise 0.
    pub(super) written_bytes: usize,
    pub(super) is_full: bool,
}

pub(crate) struct AccountRecord {
    secrets: Api<Secret>,
    cluster_id: String,
}

impl AccountRecord {
    pub(crate) fn new(client: Client, namespace: &str, cluster_id: String) -> Self {
        Self {
            secrets: Api::namespaced(client, namespace),
            cluster_id,
        }
    }

    /// Reads the Secret, and writes it in a dry run.
    pub(crate) async fn check_access(&self) -> kube::Result<()> {
        get_if_exists(&self.secrets, SECRET_NAME).await?;

        let mut secret = Secret::default();
        secret.metadata.name = Some(SECRET_NAME.into());
        let parameters = PatchParams::apply("gatepass-check").dry_run();
        let patch = Patch::Apply(secret);
        self.secrets.patch(SECRET_NAME, &parameters, &patch).await?;
        Ok(())
    }

    /// Passes the stored accounts to `merge`, and stores what its result adds to them.
    pub(super) async fn sync(
        &self,
        now: Timestamp,
        merge: impl Fn(&KnownAccounts) -> KnownAccounts,
    ) -> Result<Synced, RecordError> {
        for _ in 1..MAX_WRITE_ATTEMPTS {
            match self.try_sync(now, &merge).await {
                Err(RecordError::Api(kube::Error::Api(status))) if status.reason == CONFLICT => {}
                result => return result,
            }
        }
        self.try_sync(now, &merge).await
    }

    async fn try_sync(
        &self,
        now: Timestamp,
        merge: impl Fn(&KnownAccounts) -> KnownAccounts,
    ) -> Result<Synced, RecordError> {
        let secret = get_if_exists(&self.secrets, SECRET_NAME).await?;
        let Secret { metadata, data, .. } = secret.unwrap_or_default();
        let mut data = data.unwrap_or_default();
        let stored = match data.remove(&self.cluster_id) {
            Some(value) => decode(&value.0).ok_or(RecordError::Damaged)?,
            None => KnownAccounts::default(),
        };

        let mut updated = stored.clone();
        for account in merge(&stored).iter() {
            if stored.is_older_than(account) {
                updated.add(account.clone());
            }
        }
        updated.forget_idle_since(now - MAX_IDLE_TIME);

        let used_by_others: usize = data.values().map(|value| value.0.len()).sum();
        let max_size = MAX_SIZE.saturating_sub(used_by_others);
        let (kept, needed_size) = most_recent(&updated, max_size);
        let is_full = needed_size + MIN_ROOM > max_size;
        if !needs_write(&stored, &kept) {
            return Ok(Synced {
                written_bytes: 0,
                is_full,
            });
        }

        let value = encode(&kept);
        let written_bytes = used_by_others + value.len();
        let secret = Secret {
            metadata: ObjectMeta {
                name: Some(SECRET_NAME.into()),
                resource_version: metadata.resource_version,
                ..ObjectMeta::default()
            },
            data: Some([(self.cluster_id.clone(), ByteString(value))].into()),
            ..Secret::default()
        };
        let parameters = PatchParams::apply(&self.cluster_id).force();
        let patch = Patch::Apply(secret);
        self.secrets.patch(SECRET_NAME, &parameters, &patch).await?;
        Ok(Synced {
            written_bytes,
            is_full,
        })
    }
}

/// The most recently active accounts that fit into `max_size` bytes, and the size of all accounts.
fn most_recent(accounts: &KnownAccounts, max_size: usize) -> (Vec<&NamedAccount>, usize) {
    let mut accounts: Vec<_> = accounts.iter().collect();
    accounts.sort_by_key(|known| (Reverse(known.issued_at), &known.account.subject_id));

    let mut size = 0;
    accounts.retain(|known| {
        size += json!({&known.account.subject_id: Entry::new(known)})
            .to_string()
            .len();
        size <= max_size
    });
    (accounts, size)
}

fn needs_write(stored: &KnownAccounts, kept: &[&NamedAccount]) -> bool {
    let is_stored = |new: &&NamedAccount| {
        let is_recent = |old: &NamedAccount| new.issued_at.since(old.issued_at) < TIME_RESOLUTION;
        stored.has_names_of(new) && stored.get(&new.account.subject_id).is_some_and(is_recent)
    };
    kept.len() != stored.iter().count() || !kept.iter().all(is_stored)
}

impl Entry {
    fn new(known: &NamedAccount) -> Self {
        let account = &known.account;
        Self {
            name: known.username.clone(),
            uid: (account.uid != account.subject_id).then(|| account.uid.clone()),
            claims: Timestamp::parse_rfc3339(&account.seen).unwrap_or_default(),
            issued: known.issued_at,
        }
    }
}

fn encode(accounts: &[&NamedAccount]) -> Vec<u8> {
    let mut entries = Entries::new();
    for known in accounts {
        let of_provider = entries.entry(known.account.provider.clone()).or_default();
        of_provider.insert(known.account.subject_id.clone(), Entry::new(known));
    }
    serde_json::to_vec(&entries).expect("the entries are plain JSON")
}

fn decode(value: &[u8]) -> Option<KnownAccounts> {
    let mut accounts = KnownAccounts::default();
    for (provider, entries) in serde_json::from_slice::<Entries>(value).ok()? {
        for (subject_id, entry) in entries {
            accounts.add(NamedAccount {
                username: entry.name,
                issued_at: entry.issued,
                account: Account {
                    provider: provider.clone(),
                    uid: entry.uid.unwrap_or_else(|| subject_id.clone()),
                    subject_id,
                    seen: entry.claims.to_rfc3339(),
                },
                is_restored: true,
            });
        }
    }
    Some(accounts)
}

#[cfg(test)]
mod tests;

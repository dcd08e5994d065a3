//! Remembers the users and credentials that this replica has seen, so that it can tell whether a
//! revocation hit its target. This is in memory only.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use gatepass_api::revocation::status::Account;
use gatepass_api::revocation::{Subject, Target};
use gatepass_core::policy::revocation::accounts::{KnownAccounts, NamedAccount};
use gatepass_core::timestamp::Timestamp;
use gatepass_core::token::ids;

use super::lookalikes::Candidates;

/// How long a name or an account is remembered. It must be longer than a weekend, during which most
/// users get no certificates.
const MAX_AGE: Duration = Duration::from_hours(7 * 24);
/// At least this many of the latest session IDs and credential IDs are remembered, and at most
/// twice as many.
const MIN_IDS: usize = 50_000;

/// A user or workload that was authenticated by an ID token or a Gatepass credential.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sighting<'a> {
    /// The identity provider's OIDC issuer URL.
    pub(crate) provider: &'a str,
    pub(crate) username: &'a str,
    pub(crate) uid: &'a str,
    pub(crate) groups: &'a [String],
    pub(crate) is_workload: bool,
    pub(crate) session: &'a str,
    pub(crate) login_time: Timestamp,
    /// When the claims were mapped to this username. A credential keeps its username after the
    /// account is renamed.
    pub(crate) issued_at: Timestamp,
    /// When the provider issued the ID token. This orders an account's names, because a client may
    /// reuse a token from before a rename.
    pub(crate) claims_time: Timestamp,
}

/// What this replica has seen.
#[derive(Debug, Default)]
pub(super) struct Seen {
    started_at: Timestamp,
    /// Usernames, groups and UIDs. A subject ID is stored as the UID that it is by default.
    names: HashMap<Target, Name>,
    /// Workloads are left out, because several can share a subject.
    pub(super) accounts: KnownAccounts,
    /// The configured username and group prefixes, in lower case.
    prefixes: BTreeSet<String>,
    /// The identity providers that were trusted at the latest sighting.
    pub(super) providers: Vec<String>,
    /// Hashes of the latest session IDs and credential IDs. When `ids` is full, it replaces
    /// `older_ids`.
    ids: HashSet<u64>,
    older_ids: HashSet<u64>,
    hasher: RandomState,
}

#[derive(Debug, Default)]
struct Name {
    last_issued: Timestamp,
    last_login: Timestamp,
}

impl Seen {
    pub(super) fn new(started_at: Timestamp) -> Self {
        Self {
            started_at,
            ..Self::default()
        }
    }

    /// Remembers a user, and the configured `prefixes` of names. Returns whether this adds to what
    /// is known about their account.
    pub(super) fn add<'a>(
        &mut self,
        sighting: &Sighting<'_>,
        prefixes: impl Iterator<Item = &'a str>,
    ) -> bool {
        let subject_id = sighting.session.split('-').next().unwrap_or_default();
        let names = [
            Target::User(sighting.username.into()),
            Target::Uid(sighting.uid.into()),
            Target::Uid(subject_id.into()),
        ];

        let count_before = self.names.len();
        for name in sighting
            .groups
            .iter()
            .cloned()
            .map(Target::Group)
            .chain(names)
        {
            let name = self.names.entry(name).or_default();
            name.last_issued = name.last_issued.max(sighting.issued_at);
            name.last_login = name.last_login.max(sighting.login_time);
        }
        if self.names.len() > count_before {
            self.prefixes.extend(prefixes.map(str::to_lowercase));
        }

        self.add_id(sighting.session);
        !sighting.is_workload && self.add_account(subject_id, sighting)
    }

    fn add_account(&mut self, subject_id: &str, sighting: &Sighting<'_>) -> bool {
        self.accounts.add(NamedAccount {
            username: sighting.username.into(),
            issued_at: sighting.issued_at,
            account: Account {
                provider: sighting.provider.into(),
                subject_id: subject_id.into(),
                uid: sighting.uid.into(),
                seen: sighting.claims_time.to_rfc3339(),
            },
        })
    }

    /// Remembers a session ID or a credential ID. Returns whether it is new.
    pub(super) fn add_id(&mut self, id: &str) -> bool {
        if self.ids.len() >= MIN_IDS {
            self.older_ids = std::mem::take(&mut self.ids);
        }
        self.ids.insert(self.hasher.hash_one(id))
    }

    pub(super) fn forget_old(&mut self, now: Timestamp) {
        self.names
            .retain(|_, name| now.since(name.last_issued) < MAX_AGE);
        self.accounts.forget_idle_since(now - MAX_AGE);
    }

    pub(super) fn contains(&self, target: &Target) -> bool {
        match target {
            Target::Session(id) | Target::CredentialId(id) => {
                let hash = self.hasher.hash_one(id.as_str());
                self.ids.contains(&hash) || self.older_ids.contains(&hash)
            }
            _ => self.name(target).is_some(),
        }
    }

    fn name(&self, target: &Target) -> Option<&Name> {
        match target {
            Target::Subject(Subject { issuer, subject }) => self
                .names
                .get(&Target::Uid(ids::subject_id(issuer, subject))),
            _ => self.names.get(target),
        }
    }

    /// The known names that may be other spellings of `target`, or similar to it.
    pub(super) fn candidates(&self, target: &Target) -> Candidates {
        let others = match target {
            Target::Session(_) | Target::CredentialId(_) => Vec::new(),
            // Some providers' URLs end with a slash, which is easily added or left out.
            Target::Subject(Subject { issuer, subject }) => {
                let other = Target::Subject(Subject {
                    issuer: issuer
                        .strip_suffix('/')
                        .map_or(format!("{issuer}/"), str::to_owned),
                    subject: subject.clone(),
                });
                Vec::from_iter(self.name(&other).map(|name| (other, name.last_login)))
            }
            Target::User(_) | Target::Group(_) | Target::Uid(_) => self
                .names
                .iter()
                .filter(|(other, _)| other.kind() == target.kind() && *other != target)
                .map(|(other, name)| (other.clone(), name.last_login))
                .collect(),
        };

        Candidates {
            target: target.clone(),
            is_target_known: self.contains(target),
            others,
            prefixes: self.prefixes.clone(),
        }
    }

    /// The start of the period that this replica remembers.
    pub(super) fn since(&self, now: Timestamp) -> Timestamp {
        self.started_at.max(now - MAX_AGE)
    }

    pub(super) fn started_at(&self) -> Timestamp {
        self.started_at
    }
}

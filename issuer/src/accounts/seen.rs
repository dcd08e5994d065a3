//! Remembers the users and credentials that this replica has seen, so that it can tell whether a
//! revocation hit its target. Only the accounts survive a restart, in the [`record`].

use std::borrow::Borrow as _;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use gatepass_api::revocation::status::Account;
use gatepass_api::revocation::{Subject, Target, subject_id_of};
use gatepass_core::cluster::{Digest, PolicyDigest};
use gatepass_core::policy::revocation::accounts::{KnownAccounts, NamedAccount};
use gatepass_core::timestamp::Timestamp;
use gatepass_core::token::ids;

use super::lookalikes::Candidates;
use super::record;

/// How long a name is remembered unless an account still has it. It must be longer than a weekend,
/// during which most users get no certificates.
const MAX_AGE: Duration = Duration::from_hours(7 * 24);
/// At least this many of the latest session IDs and credential IDs are remembered, and at most
/// twice as many.
const MIN_IDS: usize = 50_000;

/// A user or workload that was authenticated by an ID token or a Gatepass credential.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sighting<'a> {
    /// The identity provider's OIDC issuer URL.
    pub(crate) provider: &'a str,
    /// Identifies the claim mappings that produced these names.
    pub(crate) policy: PolicyDigest,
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
pub(crate) struct Seen {
    started_at: Timestamp,
    /// Usernames, groups and UIDs. A subject ID is stored as the UID that it is by default.
    names: HashMap<Target, Name>,
    /// Workloads are left out, because several can share a subject.
    pub(crate) accounts: KnownAccounts,
    /// Whether an account is new since this was last reset.
    pub(super) has_unsaved_account: bool,
    /// Whether an account has another name or UID since this was last reset.
    pub(super) has_unsaved_rename: bool,
    /// Whether the record has no room for all accounts.
    pub(crate) is_record_full: bool,
    /// The configured username and group prefixes, in lower case.
    prefixes: BTreeSet<String>,
    /// The identity providers that are trusted now.
    pub(crate) providers: Vec<String>,
    /// The current claim mappings of those providers.
    pub(crate) mappings: Vec<Digest>,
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
    /// The subject ID of the latest account with this name.
    holder: Option<String>,
    /// The identity providers at which an account or a subject had the name.
    providers: Vec<String>,
    /// The claim mappings that gave the name to a group or a workload. Unlike an account, these
    /// cannot be followed to a new name, so the name counts only while its mapping is in use.
    mappings: Vec<Digest>,
}

impl Seen {
    pub(crate) fn new(started_at: Timestamp) -> Self {
        Self {
            started_at,
            ..Self::default()
        }
    }

    /// Remembers a user, and the configured `prefixes` of names. Returns whether this adds to what
    /// is known about their account.
    pub(crate) fn add<'a>(
        &mut self,
        sighting: &Sighting<'_>,
        prefixes: impl Iterator<Item = &'a str>,
    ) -> bool {
        let subject_id = subject_id_of(sighting.session);
        let [username, uid, subject] = names_of(sighting.username, sighting.uid, subject_id);
        let policy = sighting.policy;
        let groups = sighting.groups.iter().cloned().map(Target::Group);
        let mut of_mapping = Vec::from_iter(groups.map(|group| (group, policy.groups)));
        let mut of_provider = vec![subject];
        if sighting.is_workload {
            of_mapping.extend([(username, policy.username), (uid, policy.uid)]);
        } else {
            of_provider.extend([username, uid]);
        }

        let count_before = self.names.len();
        for (name, mapping) in of_mapping {
            let name = self.see(name, sighting.issued_at, sighting.login_time);
            insert_once(&mut name.mappings, &mapping);
        }
        for name in of_provider {
            let name = self.see(name, sighting.issued_at, sighting.login_time);
            insert_once(&mut name.providers, sighting.provider);
        }
        if self.names.len() > count_before || self.prefixes.is_empty() {
            self.prefixes.extend(prefixes.map(str::to_lowercase));
        }

        self.add_id(sighting.session);
        if sighting.is_workload {
            return false;
        }

        let account = NamedAccount {
            username: sighting.username.into(),
            issued_at: sighting.issued_at,
            account: Account {
                provider: sighting.provider.into(),
                subject_id: subject_id.into(),
                uid: sighting.uid.into(),
                seen: sighting.claims_time.to_rfc3339(),
            },
            is_restored: false,
        };
        if self.accounts.is_older_than(&account) && !self.accounts.has_names_of(&account) {
            let is_known = self.accounts.get(subject_id).is_some();
            self.has_unsaved_rename |= is_known;
            self.has_unsaved_account |= !is_known;
        }
        self.add_account(account)
    }

    /// Remembers an account from the shared record.
    pub(crate) fn restore(&mut self, mut stored: NamedAccount) {
        let Account {
            provider,
            subject_id,
            uid,
            ..
        } = &stored.account;
        for name in names_of(&stored.username, uid, subject_id) {
            let name = self.see(name, stored.issued_at, stored.issued_at);
            insert_once(&mut name.providers, provider);
        }

        // A later sighting at another replica does not take back that this one has seen the name.
        if self.accounts.has_names_of(&stored) {
            stored.is_restored = (self.accounts.get(subject_id)).is_some_and(|it| it.is_restored);
        }
        self.add_account(stored);
    }

    fn see(&mut self, name: Target, issued_at: Timestamp, login_time: Timestamp) -> &mut Name {
        let name = self.names.entry(name).or_default();
        name.last_issued = name.last_issued.max(issued_at);
        name.last_login = name.last_login.max(login_time);
        name
    }

    fn add_account(&mut self, known: NamedAccount) -> bool {
        if let Some(name) = self.names.get_mut(&Target::User(known.username.clone())) {
            name.holder = Some(known.account.subject_id.clone());
        }
        self.accounts.add(known)
    }

    /// Remembers a session ID or a credential ID. Returns whether it is new.
    pub(crate) fn add_id(&mut self, id: &str) -> bool {
        if self.ids.len() >= MIN_IDS {
            self.older_ids = std::mem::take(&mut self.ids);
        }
        self.ids.insert(self.hasher.hash_one(id))
    }

    pub(crate) fn forget_old(&mut self, now: Timestamp) {
        self.accounts.forget_idle_since(now - record::MAX_IDLE_TIME);

        let accounts = self.accounts.iter();
        let in_use: HashSet<&str> = accounts
            .flat_map(|it| [&*it.username, &it.account.uid, &it.account.subject_id])
            .collect();
        self.names.retain(|target, name| {
            let is_in_use = !matches!(target, Target::Group(_)) && in_use.contains(target.value());
            is_in_use || name.is_recent(now)
        });
    }

    /// Like [`Self::contains`], without the accounts that have been idle for over [`MAX_AGE`].
    pub(crate) fn contains_recent(&self, target: &Target, now: Timestamp) -> bool {
        self.contains(target) && self.name(target).is_none_or(|name| name.is_recent(now))
    }

    pub(crate) fn is_name_of_workload(&self, target: &Target) -> bool {
        let is_mapped = |name| self.has_current_mapping(name);
        !matches!(target, Target::Group(_)) && self.name(target).is_some_and(is_mapped)
    }

    /// The latest account that was seen with this username, which may have been renamed since.
    pub(crate) fn last_holder(&self, target: &Target) -> Option<&NamedAccount> {
        self.accounts.get(self.name(target)?.holder.as_ref()?)
    }

    /// Whether an account that can log in has this username now.
    pub(crate) fn has_account_named(&self, username: &str) -> bool {
        let mut accounts = self.accounts.iter();
        accounts.any(|it| it.username == username && self.providers.contains(&it.account.provider))
    }

    pub(crate) fn contains(&self, target: &Target) -> bool {
        match target {
            Target::Session(id) | Target::CredentialId(id) => {
                let hash = self.hasher.hash_one(id.as_str());
                self.ids.contains(&hash) || self.older_ids.contains(&hash)
            }
            _ => self.name(target).is_some(),
        }
    }

    fn name(&self, target: &Target) -> Option<&Name> {
        let name = match target {
            Target::Subject(Subject { issuer, subject }) => self
                .names
                .get(&Target::Uid(ids::subject_id(issuer, subject))),
            _ => self.names.get(target),
        };
        name.filter(|name| self.is_current(name))
    }

    /// Whether a login can still have the name, as far as the configuration shows.
    fn is_current(&self, name: &Name) -> bool {
        let has_trusted_provider = self.providers.iter().any(|it| name.providers.contains(it));
        has_trusted_provider || self.has_current_mapping(name)
    }

    fn has_current_mapping(&self, name: &Name) -> bool {
        self.mappings.iter().any(|it| name.mappings.contains(it))
    }

    /// The known names that may be other spellings of `target`, or similar to it.
    pub(crate) fn candidates(&self, target: &Target) -> Candidates {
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
                .filter(|(_, name)| self.is_current(name))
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

    /// The start of the period from which this replica remembers every name.
    pub(crate) fn since(&self, now: Timestamp) -> Timestamp {
        self.started_at.max(now - MAX_AGE)
    }

    pub(crate) fn started_at(&self) -> Timestamp {
        self.started_at
    }
}

impl Name {
    fn is_recent(&self, now: Timestamp) -> bool {
        now.since(self.last_issued) < MAX_AGE
    }
}

fn insert_once<T>(list: &mut Vec<T::Owned>, item: &T)
where
    T: ToOwned + PartialEq + ?Sized,
{
    if !list.iter().any(|other| other.borrow() == item) {
        // Saves memory: nearly every list has one item.
        list.reserve_exact(1);
        list.push(item.to_owned());
    }
}

fn names_of(username: &str, uid: &str, subject_id: &str) -> [Target; 3] {
    [
        Target::User(username.into()),
        Target::Uid(uid.into()),
        Target::Uid(subject_id.into()),
    ]
}

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound::{Included, Unbounded};
use std::time::Duration;

use gatepass_api::revocation::status::Account;
use gatepass_api::revocation::{Target, stored};

use super::ValidRevocation;
use crate::timestamp::Timestamp;
use crate::token::ids;

/// A revocation is as strict as another if it expires up to this much earlier, or up to a tenth of
/// the other's remaining time if that is more. Without this tolerance, an earlier revocation with
/// the same duration would never be strict enough.
const MIN_EXPIRY_TOLERANCE: Duration = Duration::from_mins(10);

/// All revocations, indexed by their target.
#[derive(Debug, Default)]
pub struct RevocationView {
    /// Indexed by the target's kind, then by its value. Several revocations may have the same
    /// target.
    rules: BTreeMap<Kind, BTreeMap<Box<str>, Vec<DenyRule>>>,
    /// By a revocation's name, its `loggedInBefore` and the accounts that it extends to. Each has
    /// rules of the kinds [`Kind::Subject`] and [`Kind::Uid`].
    accounts: HashMap<Box<str>, (Timestamp, Vec<Account>)>,
    count: usize,
}

/// The kinds of [`Target`], in the order in which they are checked. A new kind compiles only once
/// [`Principal::keys`] enforces it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    User,
    Uid,
    Session,
    Subject,
    Group,
    CredentialId,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Uid => "uid",
            Self::Session => "session",
            Self::Subject => "subject",
            Self::Group => "group",
            Self::CredentialId => "credentialId",
        }
    }
}

#[derive(Debug)]
struct DenyRule {
    name: Box<str>,
    /// `false` for a replacement that only this replica has. An earlier one may be stored under the
    /// same name.
    is_stored: bool,
    is_replacement: bool,
    denied_logins: Logins,
    expires_at: Timestamp,
    /// Later than `expires_at` only for a block, which until then denies the logins from before its
    /// end.
    obsolete_at: Timestamp,
    reason: Option<Box<str>>,
    /// The identity provider, if this is the rule for an account. Two providers may give their
    /// users the same UID.
    provider: Option<Box<str>>,
}

#[derive(Clone, Copy, Debug)]
enum Logins {
    /// Logins up to this time, and credentials without a known login time.
    UpTo(Timestamp),
    OfSession,
    All,
    /// Logins up to the end of a block. In direct mode, a credential without a known login time is
    /// not denied, because its user could not log in again.
    UpToEndOfBlock(Timestamp),
}

impl DenyRule {
    fn new(name: &str, revocation: &ValidRevocation<'_>) -> Self {
        let spec = revocation.spec;
        let cutoff = revocation.login_cutoff();
        let kind = stored::Kind::new(name, spec.block_issuance);
        Self {
            name: name.into(),
            is_stored: true,
            is_replacement: kind.is_replacement(),
            denied_logins: match (kind, &spec.target) {
                (stored::Kind::Block, _) => Logins::All,
                (_, Target::Session(_)) => Logins::OfSession,
                (stored::Kind::IssuerReplacement, _) => Logins::UpToEndOfBlock(cutoff),
                _ => Logins::UpTo(cutoff),
            },
            expires_at: revocation.expires_at().unwrap_or(Timestamp::MAX),
            obsolete_at: revocation.obsolete_at(),
            // Treat an empty reason as absent, so that the denial message does not end with a
            // colon.
            reason: spec
                .reason
                .as_deref()
                .filter(|reason| !reason.is_empty())
                .map(Into::into),
            provider: None,
        }
    }

    fn is_from_object(&self, name: &str) -> bool {
        self.is_stored && *self.name == *name
    }

    /// If the principal's provider is not known, it may be the rule's.
    fn applies_at(&self, provider: Option<&str>) -> bool {
        match (self.provider.as_deref(), provider) {
            (Some(own), Some(other)) => own == other,
            (None, _) | (_, None) => true,
        }
    }

    /// The logins that the rule denies at `now`, if any.
    fn logins_at(&self, now: Timestamp) -> Option<Logins> {
        if now < self.expires_at {
            return Some(self.denied_logins);
        }
        (now < self.obsolete_at).then_some(Logins::UpToEndOfBlock(self.expires_at))
    }
}

impl Logins {
    /// `login_time` is `None` if the credential's login time is not known.
    fn contains(self, login_time: Option<Timestamp>) -> bool {
        match self {
            Self::UpTo(cutoff) => login_time.is_none_or(|time| time <= cutoff),
            Self::UpToEndOfBlock(end) => login_time.is_some_and(|time| time <= end),
            Self::OfSession | Self::All => true,
        }
    }
}

/// The user who presents or requests a credential.
#[derive(Clone, Copy, Debug)]
pub struct Principal<'a> {
    pub user: &'a str,
    /// The UID; empty if there is none.
    pub uid: &'a str,
    pub groups: &'a [&'a str],
    /// The login that the credential comes from; `None` if Gatepass did not issue it.
    pub login: Option<LoginSession<'a>>,
}

impl<'a> Principal<'a> {
    /// The keys under which a revocation of this kind applies to the principal.
    fn keys(self, kind: Kind) -> impl Iterator<Item = &'a str> {
        let subject_id = self.login.map(|login| login.subject_id);
        let (ids, groups): ([Option<&str>; 2], &[&str]) = match kind {
            Kind::User => ([Some(self.user), None], &[]),
            // The subject ID is also the default UID, whose revocation must still apply after a
            // claim is mapped to the UID.
            Kind::Uid => ([Some(self.uid), subject_id], &[]),
            Kind::Session => ([self.login.map(|login| login.session), None], &[]),
            Kind::Subject => ([subject_id, None], &[]),
            Kind::Group => ([None, None], self.groups),
            // A principal can have many credentials: see `RevocationView::denies_credential`.
            Kind::CredentialId => ([None, None], &[]),
        };

        ids.into_iter().flatten().chain(groups.iter().copied())
    }
}

#[derive(Clone, Copy, Debug)]
pub struct LoginSession<'a> {
    /// The OIDC issuer URL, if known. An API server does not pass it to the authorization webhook.
    pub provider: Option<&'a str>,
    pub session: &'a str,
    pub subject_id: &'a str,
    pub time: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Denial {
    /// The kind of the revocation's target, for logs.
    pub kind: &'static str,
    pub reason: Option<String>,
}

/// The reason for refusing to issue a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuanceDenial {
    /// The reason of the strictest revocation.
    pub reason: Option<String>,
    /// The time after which a new login is accepted; `None` if new logins are also refused.
    pub login_after: Option<Timestamp>,
}

impl RevocationView {
    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Adds a revocation, or replaces the one with this name and target.
    pub fn insert(&mut self, name: &str, revocation: &ValidRevocation<'_>) {
        let target = &revocation.spec.target;
        self.remove(name, target);

        let (kind, key) = index_key(target);
        self.add_rule(kind, key, DenyRule::new(name, revocation));
        self.count += 1;

        for account in revocation.accounts {
            // A subject ID includes its provider, so it applies even if another cluster has
            // reported a wrong provider with it.
            self.add_rule(
                Kind::Subject,
                account.subject_id.as_str().into(),
                DenyRule::new(name, revocation),
            );

            // An empty UID would match every user who has none.
            for id in ids_of(account).filter(|id| Target::Uid((*id).into()).check().is_ok()) {
                let rule = DenyRule {
                    provider: Some(account.provider.as_str().into()),
                    ..DenyRule::new(name, revocation)
                };
                self.add_rule(Kind::Uid, id.into(), rule);
            }
        }

        if !revocation.accounts.is_empty() {
            self.accounts.insert(
                name.into(),
                (revocation.logged_in_before(), revocation.accounts.into()),
            );
        }
    }

    pub fn remove(&mut self, name: &str, target: &Target) {
        let (kind, key) = index_key(target);
        let is_own = |rule: &DenyRule| rule.is_from_object(name);
        if self.remove_rules(kind, &key, is_own) {
            self.count -= 1;
        }

        let (_, accounts) = self.accounts.remove(name).unwrap_or_default();
        for id in accounts.iter().flat_map(ids_of) {
            self.remove_rules(Kind::Uid, id, is_own);
            self.remove_rules(Kind::Subject, id, is_own);
        }
    }

    /// Enforces the replacement of a block until it is stored under `name`. A target has at most
    /// one such replacement.
    pub fn insert_unstored(&mut self, name: &str, replacement: &ValidRevocation<'_>) {
        let target = &replacement.spec.target;
        self.remove_unstored(target);

        let rule = DenyRule {
            is_stored: false,
            ..DenyRule::new(name, replacement)
        };
        let (kind, key) = index_key(target);
        self.add_rule(kind, key, rule);
        self.count += 1;
    }

    pub fn remove_unstored(&mut self, target: &Target) {
        let (kind, key) = index_key(target);
        if self.remove_rules(kind, &key, |rule| !rule.is_stored) {
            self.count -= 1;
        }
    }

    fn add_rule(&mut self, kind: Kind, key: Box<str>, rule: DenyRule) {
        let rules = self.rules.entry(kind).or_default().entry(key).or_default();
        // Saves memory: nearly every target has one revocation.
        rules.reserve_exact(1);
        rules.push(rule);
    }

    /// Removes the selected rules for one key. Returns whether there were any.
    fn remove_rules(
        &mut self,
        kind: Kind,
        key: &str,
        is_selected: impl Fn(&DenyRule) -> bool,
    ) -> bool {
        let Some(by_key) = self.rules.get_mut(&kind) else {
            return false;
        };
        let Some(rules) = by_key.get_mut(key) else {
            return false;
        };

        let count_before = rules.len();
        rules.retain(|rule| !is_selected(rule));
        let was_removed = rules.len() < count_before;

        if rules.is_empty() {
            by_key.remove(key);
        }
        was_removed
    }

    pub fn obsolete_names(&self, now: Timestamp) -> impl Iterator<Item = &str> {
        let rules = self.rules.values().flat_map(BTreeMap::values).flatten();
        let obsolete = rules.filter(|rule| rule.is_stored && rule.obsolete_at <= now);
        obsolete
            .map(|rule| &*rule.name)
            .collect::<BTreeSet<_>>()
            .into_iter()
    }

    pub fn blocks_of(&self, user: &str, now: Timestamp) -> impl Iterator<Item = &str> {
        self.unexpired_rules(Kind::User, user, now)
            .filter(|rule| matches!(rule.denied_logins, Logins::All))
            .map(|rule| &*rule.name)
    }

    /// The names of the unexpired revocations of a username, including its blocks.
    pub fn revocations_of(&self, user: &str, now: Timestamp) -> impl Iterator<Item = &str> {
        self.unexpired_rules(Kind::User, user, now)
            .filter(|rule| rule.is_stored)
            .map(|rule| &*rule.name)
    }

    /// Whether a stored replacement of a block of `target` denies a login at `login_time`.
    pub fn has_stored_replacement(
        &self,
        target: &Target,
        login_time: Timestamp,
        now: Timestamp,
    ) -> bool {
        let (kind, key) = index_key(target);
        self.unexpired_rules(kind, &key, now)
            .filter(|rule| rule.is_stored && rule.is_replacement && rule.provider.is_none())
            .any(|rule| rule.denied_logins.contains(Some(login_time)))
    }

    /// Whether the named revocation extends to the account with this subject ID.
    pub fn extends_to(&self, name: &str, subject_id: &str) -> bool {
        let mut rules = self.rules_for(Kind::Subject, subject_id);
        rules.any(|rule| rule.is_from_object(name))
    }

    /// The accounts of the unexpired revocations that the named one repeats: those that have its
    /// target and are not newer.
    pub fn earlier_accounts(
        &self,
        name: &str,
        revocation: &ValidRevocation<'_>,
        now: Timestamp,
    ) -> Vec<Account> {
        let (kind, key) = index_key(&revocation.spec.target);
        self.unexpired_rules(kind, &key, now)
            .filter(|rule| *rule.name != *name && rule.provider.is_none() && kind != Kind::Subject)
            .filter(|rule| rule.is_stored)
            .filter_map(|rule| self.accounts.get(&rule.name))
            .filter(|(time, _)| *time <= revocation.logged_in_before())
            .flat_map(|(_, accounts)| accounts.clone())
            .collect()
    }

    /// Whether `target`, whose latest login was at `login_time`, is revoked as strictly as `other`
    /// revokes its own target: for about as long, and with a block if `other` has one.
    pub fn is_revoked_like(
        &self,
        target: &Target,
        login_time: Timestamp,
        other: &ValidRevocation<'_>,
        now: Timestamp,
    ) -> bool {
        let min_expiry = other.expires_at().map_or(Timestamp::MAX, |expiry| {
            expiry - MIN_EXPIRY_TOLERANCE.max(expiry.since(now) / 10)
        });

        let (kind, key) = index_key(target);
        self.unexpired_rules(kind, &key, now)
            .filter(|rule| matches!(rule.denied_logins, Logins::All) || !other.spec.block_issuance)
            .any(|rule| {
                rule.denied_logins.contains(Some(login_time)) && rule.expires_at >= min_expiry
            })
    }

    /// The number of revoked session IDs that start with `prefix`. An expired revocation is counted
    /// until it is deleted.
    pub(super) fn count_sessions(&self, prefix: &str) -> usize {
        self.rules.get(&Kind::Session).map_or(0, |sessions| {
            let from_prefix = sessions.range::<str, _>((Included(prefix), Unbounded));
            from_prefix
                .take_while(|(id, _)| id.starts_with(prefix))
                .count()
        })
    }

    pub fn denies_credential(&self, credential_id: &str, now: Timestamp) -> Option<Denial> {
        self.unexpired_rules(Kind::CredentialId, credential_id, now)
            .next()
            .map(|rule| denial(Kind::CredentialId, rule))
    }

    /// Whether a revocation names this session itself.
    pub fn denies_session(&self, session: &str, now: Timestamp) -> bool {
        let mut rules = self.rules_for(Kind::Session, session);
        rules.any(|rule| rule.logins_at(now).is_some())
    }

    /// The denial for this principal's credential, if any. This does not check the credential ID,
    /// so also call [`RevocationView::denies_credential`].
    pub fn denies(&self, principal: &Principal<'_>, now: Timestamp) -> Option<Denial> {
        self.denies_at_providers(principal, |_| true, now)
    }

    /// Like [`Self::denies`], for a principal that may be from any provider that `is_trusted`. The
    /// UID of an account at another provider says nothing about this cluster's users.
    ///
    /// The API server does not report a user's provider. In direct mode, a block of an account at a
    /// trusted provider therefore also denies another provider's user with the same UID.
    pub fn denies_at_providers(
        &self,
        principal: &Principal<'_>,
        is_trusted: impl Fn(&str) -> bool,
        now: Timestamp,
    ) -> Option<Denial> {
        self.rules_denying(principal, now)
            .find(|(_, rule, _)| rule.provider.as_deref().is_none_or(&is_trusted))
            .map(|(kind, rule, _)| denial(kind, rule))
    }

    /// Why this principal is refused a new certificate; `None` if no revocation applies.
    pub fn denies_issuance(
        &self,
        principal: &Principal<'_>,
        now: Timestamp,
    ) -> Option<IssuanceDenial> {
        let login_time = principal.login.map(|login| login.time);
        self.rules_denying(principal, now)
            .map(|(_, rule, logins)| IssuanceDenial {
                reason: rule.reason.as_deref().map(str::to_owned),
                login_after: match logins {
                    Logins::UpTo(cutoff) | Logins::UpToEndOfBlock(cutoff) => Some(cutoff),
                    // A new login starts a different session, which is not revoked.
                    Logins::OfSession => login_time,
                    Logins::All => None,
                },
            })
            // Report the latest `login_after`, because a new login must satisfy every revocation.
            .max_by_key(|denial| denial.login_after.unwrap_or(Timestamp::MAX))
    }

    /// All rules that deny this principal, each with the kind of its target and the logins that it
    /// denies now.
    fn rules_denying<'a>(
        &'a self,
        principal: &Principal<'a>,
        now: Timestamp,
    ) -> impl Iterator<Item = (Kind, &'a DenyRule, Logins)> {
        let principal = *principal;
        let provider = principal.login.and_then(|login| login.provider);
        let login_time = principal.login.map(|login| login.time);

        self.rules.keys().flat_map(move |&kind| {
            let keys = principal.keys(kind);
            let rules = keys.flat_map(move |key| self.rules_for(kind, key));
            rules
                .filter(move |rule| rule.applies_at(provider))
                .filter_map(move |rule| Some((kind, rule, rule.logins_at(now)?)))
                .filter(move |(_, _, logins)| logins.contains(login_time))
        })
    }

    fn unexpired_rules<'a>(
        &'a self,
        kind: Kind,
        key: &str,
        now: Timestamp,
    ) -> impl Iterator<Item = &'a DenyRule> + use<'a> {
        self.rules_for(kind, key)
            .filter(move |rule| now < rule.expires_at)
    }

    fn rules_for<'a>(
        &'a self,
        kind: Kind,
        key: &str,
    ) -> impl Iterator<Item = &'a DenyRule> + use<'a> {
        let rules = self.rules.get(&kind).and_then(|rules| rules.get(key));
        rules.into_iter().flatten()
    }
}

fn ids_of(account: &Account) -> impl Iterator<Item = &str> {
    [account.subject_id.as_str(), account.uid.as_str()].into_iter()
}

fn denial(kind: Kind, rule: &DenyRule) -> Denial {
    Denial {
        kind: kind.name(),
        reason: rule.reason.as_deref().map(str::to_owned),
    }
}

/// The kind and key under which a target is indexed.
fn index_key(target: &Target) -> (Kind, Box<str>) {
    let (kind, key) = match target {
        Target::User(name) => (Kind::User, name),
        Target::Uid(uid) => (Kind::Uid, uid),
        Target::Session(id) => (Kind::Session, id),
        // A session marker contains the subject ID, not the provider and subject themselves.
        Target::Subject(subject) => (
            Kind::Subject,
            &ids::subject_id(&subject.issuer, &subject.subject),
        ),
        Target::Group(name) => (Kind::Group, name),
        Target::CredentialId(id) => (Kind::CredentialId, id),
    };
    (kind, key.as_str().into())
}

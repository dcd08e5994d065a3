//! Who must be refused and who must keep working, according to the manual. It uses no product code.
//! Each rule names its section in `docs/revocation.md`, `docs/reference/revocations.md` or
//! `docs/reference/limits.md`. Times are Unix seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{BitAnd, BitOr, Not};

use super::event::{ClusterName, Machine, Policy, Replica, User};

const CERTIFICATE_TTL: i64 = 600;
const MAX_TOKEN_AGE: i64 = 600;
const MAX_SESSION_AGE: i64 = 12 * 3600;
const RENEWAL_GRACE: i64 = 30;
/// The grace period in the cluster that does not require renewals.
const DEFAULT_GRACE: i64 = 120;
const CLOCK_LEEWAY: i64 = 30;
/// How long a replica may miss a change of the revocations during an incident.
const MAX_DELAY: i64 = 30;
/// How long after an incident its slow calls may still be open.
const RECOVERY_TIME: i64 = 15;
/// How long a replica may need during an incident to read the revocations from the start.
const SLOW_START_TIME: i64 = 40;
/// How old a replacement may be that counts for a deleted block, including the age of the view.
const MAX_LIFT_TIME: i64 = 70;

/// Three-valued logic. `Maybe` means that the manual allows both outcomes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Truth {
    #[default]
    No,
    Maybe,
    Yes,
}

use Truth::{Maybe, No, Yes};

/// The claims of an ID token.
#[derive(Clone, Debug)]
pub(super) struct Claims {
    pub(super) user: User,
    pub(super) name: &'static str,
    pub(super) groups: BTreeSet<&'static str>,
    pub(super) issued_at: i64,
}

/// A login, with its latest ID token.
#[derive(Clone, Debug)]
pub(super) struct Session {
    pub(super) machine: Machine,
    /// Also identifies the session, because at most one event happens in a second.
    pub(super) login_time: i64,
    pub(super) claims: Claims,
}

#[derive(Clone, Debug)]
pub(super) struct Credential {
    pub(super) id: usize,
    pub(super) cluster: ClusterName,
    /// The session as it was at issuance, with the mapped groups.
    pub(super) session: Session,
    pub(super) policy: Policy,
    pub(super) issued_at: i64,
}

#[derive(Debug)]
pub(super) struct Stream {
    pub(super) credential: Credential,
    pub(super) replica: Replica,
    renewed_until: i64,
    /// The renewal that has set `renewed_until`.
    sustained_by: Option<Credential>,
    /// That of the credential that expires at `renewed_until`.
    policy: Policy,
    has_lost_permissions: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Revoked {
    Name(&'static str),
    Subject(User),
    Uid(&'static str),
    Group(&'static str),
    Session(ClusterName, i64),
    Credential(usize),
}

/// For each user, whether a block extends to their account.
pub(super) type Accounts = [Truth; User::ALL.len()];

#[derive(Clone, Debug)]
pub(super) struct Command {
    pub(super) target: Revoked,
    pub(super) is_block: bool,
    /// Changes no verdict, because no two names here are spellings of each other.
    pub(super) is_exact: bool,
    pub(super) seconds: i64,
    pub(super) clusters: Vec<ClusterName>,
    /// The accounts that a retry carries.
    pub(super) accounts: Accounts,
}

#[derive(Clone, Debug)]
struct Revocation {
    cluster: ClusterName,
    target: Revoked,
    is_block: bool,
    created_at: i64,
    expires_at: i64,
    accounts: Accounts,
    /// Whether this stands for the revocations that replace a lifted block, which ended at
    /// `expires_at`.
    is_lifted: bool,
    /// The logins after this time may work, because another replacement was taken for this one.
    uncertain_after: Option<i64>,
}

/// A replica has received these claims, in an ID token or a credential.
#[derive(Debug)]
struct Sighting {
    replica: Replica,
    claims: Claims,
    /// `false` if the replica need not have recorded it, or has restarted since.
    is_remembered: bool,
    /// Whether the account was new or renamed at a healthy replica, which stores it before the next
    /// event.
    is_stored: bool,
}

#[derive(Clone, Copy, Debug)]
enum Outage {
    Since(i64),
    EndedAt(i64),
}

#[derive(Debug, Default)]
pub(super) struct Model {
    pub(super) now: i64,
    revocations: Vec<Revocation>,
    sightings: Vec<Sighting>,
    outages: BTreeMap<Replica, Outage>,
    /// Slow calls to etcd, or a stuck watch cache.
    incidents: BTreeMap<Replica, Outage>,
    restarted_at: BTreeMap<Replica, i64>,
    policies: BTreeMap<Replica, Policy>,
    /// Deleted revocations, each with the time of its deletion.
    deleted: Vec<(i64, Revocation)>,
    /// The revocations that each replica had when it was last cut off, and that still exist.
    cached: BTreeMap<Replica, Vec<Revocation>>,
}

/// Verdicts.
impl Model {
    /// Whether a replica refuses to issue a certificate. *How long access lasts.*
    pub(super) fn refuses_issuance(&self, session: &Session, replica: Replica) -> Truth {
        self.enforces(session, replica, None)
            | self.is_too_old(session)
            | self.breaks_rule(session, replica).into()
    }

    fn breaks_rule(&self, session: &Session, replica: Replica) -> bool {
        let user = session.claims.user;
        user == User::Ann && self.policy(user, replica) == Policy::RefusesAnn
    }

    /// The policy that a replica has for this user. That of the second provider never changes.
    pub(super) fn policy(&self, user: User, replica: Replica) -> Policy {
        let loaded = self.policies.get(&replica).filter(|_| user != User::Kim);
        loaded.copied().unwrap_or_default()
    }

    /// The session with the groups that a replica maps its claims to.
    pub(super) fn mapped(&self, session: &Session, replica: Replica) -> Session {
        let mut mapped = session.clone();
        if self.policy(session.claims.user, replica) == Policy::PrefixesGroups {
            let with_prefix = |group: &&str| match *group {
                "dev" => "new:dev",
                _ => "new:oncall",
            };
            mapped.claims.groups = session.claims.groups.iter().map(with_prefix).collect();
        }
        mapped
    }

    /// Whether a replica refuses a new request. *Enforcement.*
    pub(super) fn refuses_request(&self, credential: &Credential, replica: Replica) -> Truth {
        let is_stale = match self.outages.get(&replica) {
            Some(Outage::Since(start)) => self.is_past(start + 10),
            _ => No,
        };
        let is_revoked = self.enforces(&credential.session, replica, Some(credential.id));
        is_revoked | is_stale | (self.now >= credential.expires_at()).into()
    }

    /// *The failure policy*: a replica that is cut off enforces the revocations that it knows.
    fn enforces(&self, session: &Session, replica: Replica, credential: Option<usize>) -> Truth {
        if self.is_connected(replica) {
            return self.is_revoked(session, replica.0, credential);
        }
        if self.is_only_delayed(replica) {
            return self.enforces_with_delay(session, replica.0, credential);
        }

        let cached = self.cached.get(&replica).into_iter().flatten();
        let in_effect = cached.filter(|revocation| revocation.has_effect(self.now));
        self.is_revoked_by(in_effect, session, credential) | Maybe
    }

    /// *A slow or stale API server*: a revocation applies within the bound, and nobody else is
    /// refused. Its accounts and its deletion can be late too.
    fn enforces_with_delay(
        &self,
        session: &Session,
        cluster: ClusterName,
        credential: Option<usize>,
    ) -> Truth {
        let overdue: Vec<_> = self
            .revocations_in(cluster)
            .filter(|revocation| self.is_past(revocation.created_at + MAX_DELAY) == Yes)
            .map(|revocation| Revocation {
                accounts: Accounts::default(),
                ..revocation.clone()
            })
            .collect();
        let just_deleted = self
            .deleted
            .iter()
            .filter(|(time, _)| self.is_past(time + MAX_DELAY) != Yes)
            .map(|(_, revocation)| revocation)
            .filter(|revocation| revocation.cluster == cluster);
        let possible = self.revocations_in(cluster).chain(just_deleted);

        self.is_revoked_by(overdue.iter(), session, credential)
            | self.is_revoked_by(possible, session, credential) & Maybe
    }

    /// Whether the gateway has closed a stream. *How long access lasts*, and *Enforcement*.
    pub(super) fn closes(&self, stream: &Stream) -> Truth {
        let Stream {
            credential,
            replica,
            ..
        } = stream;
        let credentials = || [credential].into_iter().chain(&stream.sustained_by);
        let is_revoked =
            any(credentials().map(|it| self.is_revoked(&it.session, replica.0, Some(it.id))));
        let is_denied = match self.outages.get(replica) {
            Some(Outage::Since(start)) if self.had_incident(*replica, start - RECOVERY_TIME) => {
                Maybe | self.is_past(start + 31)
            }
            // The replica last read the revocations a few seconds before the outage.
            Some(Outage::Since(start)) => {
                is_revoked & Maybe | self.is_past_some_time(start + 20, start + 31)
            }
            _ if self.is_connected(*replica) => is_revoked,
            _ if self.is_only_delayed(*replica) => any(credentials()
                .map(|it| self.enforces_with_delay(&it.session, replica.0, Some(it.id)))),
            _ => Maybe,
        };
        let is_unrenewed = Truth::from(replica.0 == ClusterName::North)
            & self.is_past(stream.renewed_until + RENEWAL_GRACE);
        let has_expired = self.is_past(credential.session.login_time + MAX_SESSION_AGE);
        is_denied
            | is_unrenewed
            | has_expired
            | stream.has_lost_permissions.into()
            | self.has_outlasted_its_policy(stream)
    }

    /// *Closing requests*, in `docs/reference/gateway.md`.
    fn has_outlasted_its_policy(&self, stream: &Stream) -> Truth {
        let current = self.policy(stream.credential.session.claims.user, stream.replica);
        let grace = match stream.replica.0 {
            ClusterName::North => RENEWAL_GRACE,
            ClusterName::South => DEFAULT_GRACE,
        };

        Truth::from(stream.policy != current) & self.is_past(stream.renewed_until + grace)
    }

    /// Whether `revoke` must fail because the cluster gives no user a group without the prefix.
    fn misses_prefix(&self, cluster: ClusterName) -> Truth {
        let has_prefix = |replica| self.policies.get(&replica) == Some(&Policy::PrefixesGroups);
        match cluster.replicas().map(has_prefix) {
            [true, true] => Yes,
            [false, false] => No,
            _ => Maybe,
        }
    }

    /// Whether a handover through this session sustains nothing. *Renewal of open streams.*
    pub(super) fn stops_handover(&self, session: &Session, replica: Replica) -> Truth {
        if !self.is_connected(replica) {
            return Maybe;
        }

        let target = Revoked::Session(replica.0, session.login_time);
        let revocations = self
            .revocations_in(replica.0)
            .filter(|it| it.target == target);
        any(revocations.map(|it| self.is_past(it.created_at)))
    }

    /// Whether a logout fails, because the replica cannot store it.
    pub(super) fn refuses_logout(&self, replica: Replica) -> Truth {
        self.is_cut_off(replica).into()
    }

    fn is_revoked(
        &self,
        session: &Session,
        cluster: ClusterName,
        credential: Option<usize>,
    ) -> Truth {
        self.is_revoked_by(self.revocations_in(cluster), session, credential)
    }

    /// *Choose what to revoke.*
    fn is_revoked_by<'a>(
        &self,
        revocations: impl Iterator<Item = &'a Revocation>,
        session: &Session,
        credential: Option<usize>,
    ) -> Truth {
        let claims = &session.claims;
        any(revocations.map(|revocation| {
            let is_target = match revocation.target {
                Revoked::Name(name) => claims.name == name,
                Revoked::Subject(user) => claims.user == user,
                Revoked::Uid(uid) => claims.user.uid() == uid,
                Revoked::Group(group) => claims.groups.contains(group),
                Revoked::Session(home, id) => {
                    (revocation.cluster, session.login_time) == (home, id)
                }
                Revoked::Credential(id) => credential == Some(id),
            };
            // *Lift a block*: the logins from before its end stay out.
            let is_certain = revocation
                .uncertain_after
                .is_none_or(|time| session.login_time <= time);
            let covers_login = Truth::from(session.login_time <= revocation.last_login())
                & (Maybe | is_certain.into());
            // A replacement names a UID without its provider.
            let shares_uid = User::ALL
                .into_iter()
                .filter(|user| revocation.is_lifted && user.uid() == claims.user.uid());
            let shares_uid = any(shares_uid.map(|user| revocation.accounts[user as usize]));

            (revocation.accounts[claims.user as usize] | is_target.into() | shares_uid & Maybe)
                & covers_login
                & self.is_past(revocation.created_at)
        }))
    }

    /// Whether the ID token or the session is too old for a certificate, which lasts at least a
    /// minute. *Narrow cases.*
    fn is_too_old(&self, session: &Session) -> Truth {
        let token_end = session.claims.issued_at + MAX_TOKEN_AGE;
        let session_end = session.login_time + MAX_SESSION_AGE;
        self.is_past_some_time(token_end, token_end + CLOCK_LEEWAY)
            | self.is_past_some_time(session_end - 60, session_end)
    }

    /// Whether something that is due at `time` has taken effect, which it does within two seconds.
    fn is_past(&self, time: i64) -> Truth {
        self.is_past_some_time(time, time)
    }

    fn is_past_some_time(&self, earliest: i64, latest: i64) -> Truth {
        Truth::from(self.now >= earliest) & Maybe | (self.now >= latest + 2).into()
    }

    fn revocations_in(&self, cluster: ClusterName) -> impl Iterator<Item = &Revocation> {
        let revocations = self.revocations.iter();
        revocations.filter(move |revocation| {
            revocation.cluster == cluster && revocation.has_effect(self.now)
        })
    }

    fn is_cut_off(&self, replica: Replica) -> bool {
        matches!(self.outages.get(&replica), Some(Outage::Since(_)))
    }

    /// Whether the replica receives every change at once.
    pub(super) fn is_connected(&self, replica: Replica) -> bool {
        let is_recovering = self.had_incident(replica, self.now - RECOVERY_TIME);
        !is_recovering && !lasted_beyond(self.outages.get(&replica), self.now - 2)
    }

    /// Whether an incident is the replica's only problem, so that it must keep serving.
    fn is_only_delayed(&self, replica: Replica) -> bool {
        let since = self.now - SLOW_START_TIME;
        let is_starting = self.restarted_at.get(&replica) > Some(&since);
        !is_starting && !lasted_beyond(self.outages.get(&replica), since)
    }

    pub(super) fn has_incident(&self, replica: Replica) -> bool {
        self.had_incident(replica, self.now)
    }

    fn had_incident(&self, replica: Replica, since: i64) -> bool {
        lasted_beyond(self.incidents.get(&replica), since)
    }

    /// Whether statuses are written in time for `revoke`, if they are written at all.
    fn is_prompt(&self, cluster: ClusterName) -> bool {
        let is_late = |replica| self.had_incident(replica, self.now - RECOVERY_TIME);
        !cluster.replicas().into_iter().any(is_late)
    }

    /// Whether the operator's requests get through a cluster's gateway.
    pub(super) fn is_reachable(&self, cluster: ClusterName) -> bool {
        !cluster
            .replicas()
            .into_iter()
            .all(|replica| self.is_cut_off(replica))
    }

    pub(super) fn is_healthy(&self, cluster: ClusterName) -> bool {
        cluster
            .replicas()
            .into_iter()
            .all(|replica| self.is_connected(replica))
    }
}

/// *Blocked accounts.*
impl Model {
    /// Whether the latest claims that a cluster knows for the account satisfy `has_name`.
    fn knows(&self, cluster: ClusterName, user: User, has_name: impl Fn(&str) -> bool) -> Truth {
        let latest = |is_match: bool, is_certain: bool| {
            let sightings = self.sightings.iter().filter(|sighting| {
                (sighting.replica.0, sighting.claims.user) == (cluster, user)
                    && has_name(sighting.claims.name) == is_match
                    && (!is_certain
                        || sighting.is_remembered && self.is_connected(sighting.replica))
            });
            sightings.map(|sighting| sighting.claims.issued_at).max()
        };
        if latest(true, true) > latest(false, false) {
            Yes
        } else if latest(true, false).is_none()
            || latest(false, true) > latest(true, false) && self.is_healthy(cluster)
        {
            No
        } else {
            Maybe
        }
    }

    fn blocks_of(
        &self,
        cluster: ClusterName,
        name: &'static str,
    ) -> impl Iterator<Item = &Revocation> {
        let revocations = self.revocations_in(cluster);
        revocations.filter(move |revocation| {
            revocation.is_block
                && revocation.target == Revoked::Name(name)
                && self.now < revocation.expires_at
        })
    }

    /// The accounts that a new block finds in one cluster: those that have the name, and those of
    /// earlier blocks on it.
    fn find_accounts(&self, cluster: ClusterName, name: &'static str) -> Accounts {
        User::ALL.map(|user| {
            let earlier = self.blocks_of(cluster, name);
            let earlier = earlier.map(|block| {
                block.accounts[user as usize]
                    & !self.is_past_some_time(block.expires_at - 5, block.expires_at)
            });
            self.knows(cluster, user, |other| other == name)
                | self.has_stored(cluster, user, name).into()
                | any(earlier)
        })
    }

    /// Whether a cluster has stored that the account has this name, and never saw a later one.
    fn has_stored(&self, cluster: ClusterName, user: User, name: &str) -> bool {
        let is_latest_name = |stored: &Sighting| {
            self.sightings_of(cluster, user)
                .all(|it| it.claims.name == name || it.claims.issued_at < stored.claims.issued_at)
        };

        let sightings = self.sightings_of(cluster, user);
        let mut stored = sightings.filter(|it| it.claims.name == name && it.is_stored);
        self.is_healthy(cluster) && stored.any(is_latest_name)
    }

    fn sightings_of(&self, cluster: ClusterName, user: User) -> impl Iterator<Item = &Sighting> {
        let sightings = self.sightings.iter();
        sightings.filter(move |it| (it.replica.0, it.claims.user) == (cluster, user))
    }

    /// Whether a revocation of `name` may fail because an account has given that name up.
    fn was_given_up(&self, cluster: ClusterName, name: &str) -> bool {
        User::ALL.into_iter().any(|user| {
            let has_had = |is_name| {
                self.sightings_of(cluster, user)
                    .any(|sighting| (sighting.claims.name == name) == is_name)
            };
            has_had(true) && has_had(false)
        })
    }

    /// A replica has received claims. An account that shows a blocked name is blocked too.
    fn see(&mut self, replica: Replica, claims: &Claims, is_remembered: bool) {
        let is_new_name = self
            .sightings_of(replica.0, claims.user)
            .all(|sighting| sighting.claims.name != claims.name);
        let is_stored = is_new_name && is_remembered && self.is_connected(replica);
        self.sightings.push(Sighting {
            is_stored,
            replica,
            claims: claims.clone(),
            is_remembered,
        });
        let has_name = self.knows(replica.0, claims.user, |name| name == claims.name);
        // A replica that has restarted may see outdated claims first.
        let is_blocked = has_name | Maybe;
        for block in &mut self.revocations {
            if block.is_block
                && !block.is_lifted
                && self.now < block.expires_at
                && (block.cluster, block.target) == (replica.0, Revoked::Name(claims.name))
            {
                let account = &mut block.accounts[claims.user as usize];
                *account = *account | is_blocked;
            }
        }
    }
}

/// Events. Where the manual allows both outcomes, the model is told the real one.
impl Model {
    pub(super) fn request_certificate(
        &mut self,
        session: &Session,
        replica: Replica,
        is_issued: bool,
    ) {
        let is_name_blocked = self
            .blocks_of(replica.0, session.claims.name)
            .next()
            .is_some();
        let is_admitted = self.is_too_old(session) == No && !self.breaks_rule(session, replica);
        let is_noted = is_name_blocked && self.is_connected(replica) && is_admitted;
        self.see(replica, &session.claims, is_issued || is_noted);
    }

    pub(super) fn present(&mut self, credential: &Credential, replica: Replica) {
        if self.now < credential.expires_at() {
            self.see(replica, &credential.session.claims, true);
        }
    }

    pub(super) fn log_out(&mut self, session: &Session, cluster: ClusterName) {
        self.revocations.push(Revocation {
            cluster,
            target: Revoked::Session(cluster, session.login_time),
            is_block: false,
            created_at: self.now,
            expires_at: i64::MAX,
            accounts: Accounts::default(),
            is_lifted: false,
            uncertain_after: None,
        });
    }

    /// Applies a command that has exited with 0 if `has_succeeded`. Returns whether it had to fail,
    /// and the accounts for its retry. *What the exit code means*, and the rules in
    /// `issuer/api/src/revocation/spread.rs`.
    pub(super) fn revoke(&mut self, command: &Command, has_succeeded: bool) -> (Truth, Accounts) {
        let mut clusters = command.clusters.clone();
        clusters.retain(|cluster| self.is_reachable(*cluster));
        let mut fails = Truth::from(clusters != command.clusters);
        if !clusters.iter().all(|cluster| self.is_prompt(*cluster)) {
            fails = fails | Maybe;
        }
        if let Revoked::Group(_) = command.target {
            fails = fails | any(clusters.iter().map(|it| self.misses_prefix(*it)));
        }
        let mut accounts = vec![Accounts::default(); clusters.len()];
        let mut reported = command.accounts;
        if let Revoked::Name(name) = command.target
            && clusters.iter().any(|it| self.was_given_up(*it, name))
        {
            fails = fails | Maybe;
        }
        if let (Revoked::Name(name), true) = (command.target, command.is_block) {
            accounts = clusters
                .iter()
                .map(|cluster| self.find_accounts(*cluster, name))
                .collect();
            for user in User::ALL {
                let index = user as usize;
                reported[index] = reported[index] | any(accounts.iter().map(|found| found[index]));
                for (&cluster, found) in clusters.iter().zip(&mut accounts) {
                    let is_skipped = self.knows(cluster, user, |other| other != name);
                    // Skipping an account fails the command, unless its other name is blocked as
                    // strictly.
                    let mut other_names = user.names().iter().filter(|other| **other != name);
                    let may_be_covered =
                        other_names.any(|other| self.blocks_of(cluster, other).next().is_some());
                    fails = fails
                        | reported[index]
                            & is_skipped
                            & !found[index]
                            & if may_be_covered { Maybe } else { Yes };
                    let is_confirmed = has_succeeded && !may_be_covered && self.is_healthy(cluster);
                    let is_spread = Truth::from(self.is_prompt(cluster)) | Maybe;
                    found[index] = found[index]
                        | reported[index] & (!is_skipped | is_confirmed.into()) & is_spread;
                }
            }
        }
        for (cluster, accounts) in clusters.into_iter().zip(accounts) {
            self.revocations.push(Revocation {
                cluster,
                target: command.target,
                is_block: command.is_block,
                created_at: self.now,
                expires_at: self.now + command.seconds,
                accounts,
                is_lifted: false,
                uncertain_after: None,
            });
        }
        (fails, reported)
    }

    pub(super) fn unrevoke(&mut self, target: Revoked, cluster: ClusterName) {
        let is_match =
            |it: &Revocation| (it.cluster, it.target) == (cluster, target) && !it.is_lifted;
        for revocations in self.cached.values_mut() {
            revocations.retain(|revocation| !is_match(revocation));
        }

        let deleted: Vec<_> = self.revocations.extract_if(.., |it| is_match(it)).collect();
        let has_block = deleted.iter().any(|revocation| revocation.is_block);
        for revocation in deleted {
            // The replacement of a block also covers what is deleted with it.
            if has_block && revocation.has_effect(self.now) {
                self.revocations.push(revocation.replacement(self.now));
            }
            self.deleted.push((self.now, revocation));
        }
    }

    /// *Lifted blocks*: the end of a block is missed unless a replica can store its replacements.
    pub(super) fn would_notice_an_end(&self, cluster: ClusterName) -> bool {
        let mut replicas = cluster.replicas().into_iter();
        replicas.any(|replica| self.is_connected(replica))
    }

    /// The blocks of a target are deleted, or edited into plain revocations. *Lifted blocks.*
    pub(super) fn end_blocks(&mut self, target: Revoked, cluster: ClusterName, is_edit: bool) {
        let is_match = |it: &Revocation| {
            (it.cluster, it.target) == (cluster, target) && it.is_block && !it.is_lifted
        };
        for revocations in self.cached.values_mut() {
            revocations.retain(|revocation| !is_match(revocation));
        }

        let lifted = self.revocations_in(cluster).filter(|it| it.is_lifted);
        let ends = lifted.map(|it| it.expires_at);
        let first_recent_end = ends.filter(|end| *end >= self.now - MAX_LIFT_TIME).min();

        let ended: Vec<_> = self.revocations.extract_if(.., |it| is_match(it)).collect();
        for block in ended {
            self.revocations.push(Revocation {
                uncertain_after: first_recent_end.map(|end| end.max(block.created_at)),
                ..block.replacement(self.now)
            });
            if is_edit {
                self.revocations.push(Revocation {
                    is_block: false,
                    accounts: Accounts::default(),
                    ..block.clone()
                });
            }
            self.deleted.push((self.now, block));
        }
    }

    /// A replica that restarts forgets everything except the stored accounts. *Verdicts.*
    pub(super) fn restart(&mut self, replica: Replica) {
        self.cached.remove(&replica);
        self.restarted_at.insert(replica, self.now);
        for sighting in &mut self.sightings {
            sighting.is_remembered &= sighting.replica != replica;
        }
    }

    pub(super) fn reload(&mut self, replica: Replica, policy: Policy) {
        self.policies.insert(replica, policy);
    }

    pub(super) fn start_incident(&mut self, replica: Replica) {
        self.incidents.insert(replica, Outage::Since(self.now));
    }

    pub(super) fn end_incident(&mut self, replica: Replica) {
        self.incidents.insert(replica, Outage::EndedAt(self.now));
    }

    pub(super) fn set_cut_off(&mut self, replica: Replica, is_cut_off: bool) {
        if is_cut_off && self.is_connected(replica) {
            let has_arrived = |revocation: &&Revocation| self.is_past(revocation.created_at) == Yes;
            let known = self
                .revocations_in(replica.0)
                .filter(has_arrived)
                .cloned()
                .collect();
            self.cached.insert(replica, known);
        }

        if is_cut_off != self.is_cut_off(replica) {
            let outage = if is_cut_off {
                Outage::Since
            } else {
                Outage::EndedAt
            };
            self.outages.insert(replica, outage(self.now));
        }
    }
}

impl Revocation {
    /// An expired block still denies the earlier logins.
    fn has_effect(&self, now: i64) -> bool {
        self.is_block || now < self.expires_at
    }

    fn last_login(&self) -> i64 {
        match self.is_block {
            true => self.expires_at,
            false => self.created_at + 60,
        }
    }

    /// What denies the same logins until `now`, and no later ones.
    fn replacement(&self, now: i64) -> Self {
        Self {
            is_block: true,
            is_lifted: true,
            expires_at: self.last_login().min(now),
            ..self.clone()
        }
    }
}

impl Credential {
    pub(super) fn expires_at(&self) -> i64 {
        (self.issued_at + CERTIFICATE_TTL).min(self.session.login_time + MAX_SESSION_AGE)
    }
}

impl Stream {
    pub(super) fn new(credential: Credential, replica: Replica) -> Self {
        Self {
            renewed_until: credential.expires_at(),
            policy: credential.policy,
            sustained_by: None,
            has_lost_permissions: false,
            credential,
            replica,
        }
    }

    /// The stream's replica has accepted a credential, in a request or as a renewal. *Credential
    /// lifetime.*
    pub(super) fn compare_with(&mut self, other: &Credential) {
        let old = &self.credential.session.claims;
        let new = &other.session.claims;
        let is_same_session = self.credential.session.login_time == other.session.login_time;
        if !new.grants_all_of(old) && old.user == new.user && old.issued_at < new.issued_at {
            self.has_lost_permissions |= is_same_session || old.name == new.name;
        }
    }

    /// The stream's replica has accepted a renewal for `session`. Returns whether it applies to the
    /// stream. It never applies to a stream of another account or of a lost group, and
    /// [`Model::closes`] ignores it for a revoked session. *Close shells when an account is
    /// disabled.*
    pub(super) fn renew(&mut self, renewal: &Credential, session: &Session) -> bool {
        let own = &self.credential.session;
        let applies = own.login_time == session.login_time
            && renewal.session.claims.grants_all_of(&own.claims);
        if applies && renewal.expires_at() >= self.renewed_until {
            (self.renewed_until, self.policy) = (renewal.expires_at(), renewal.policy);
            self.sustained_by = Some(renewal.clone());
        }
        applies
    }
}

impl Claims {
    fn grants_all_of(&self, other: &Self) -> bool {
        (self.user, self.name) == (other.user, other.name) && self.groups.is_superset(&other.groups)
    }
}

fn lasted_beyond(outage: Option<&Outage>, time: i64) -> bool {
    match outage {
        Some(Outage::Since(_)) => true,
        Some(Outage::EndedAt(end)) => *end > time,
        None => false,
    }
}

fn any(truths: impl Iterator<Item = Truth>) -> Truth {
    truths.max().unwrap_or(No)
}

impl From<bool> for Truth {
    fn from(is_true: bool) -> Self {
        if is_true { Yes } else { No }
    }
}

impl BitAnd for Truth {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        self.min(other)
    }
}

impl BitOr for Truth {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        self.max(other)
    }
}

impl Not for Truth {
    type Output = Self;

    fn not(self) -> Self {
        match self {
            No => Yes,
            Maybe => Maybe,
            Yes => No,
        }
    }
}

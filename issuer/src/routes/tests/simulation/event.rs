//! The events of a history. `Debug` prints an event as Rust, and `Display` in words.

use std::fmt;

pub(super) use gatepass_enforcement::kubernetes::fake::Incident;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum User {
    Ann,
    Bob,
    /// Her account is at the second provider, and has the same UID as Ann's.
    Kim,
}

impl User {
    pub(super) const ALL: [Self; 3] = [Self::Ann, Self::Bob, Self::Kim];

    /// The `sub` claim. Ann's is Bob's UID and his is hers, so confusing the two hits the wrong
    /// user.
    pub(super) fn subject(self) -> &'static str {
        if self == Self::Ann { "2" } else { "1" }
    }

    pub(super) fn uid(self) -> &'static str {
        if self == Self::Bob { "2" } else { "1" }
    }

    /// The usernames that the account can have. It starts with the first.
    pub(super) fn names(self) -> &'static [&'static str] {
        match self {
            Self::Ann => &["idp:ann", "idp:zoe", "idp:max", "idp:bob"],
            Self::Bob => &["idp:bob", "idp:max", "idp:ann"],
            Self::Kim => &["other:kim", "other:kai"],
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Device {
    Laptop,
    Desktop,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ClusterName {
    /// Has `gateway.streams.requireRenewal`.
    North,
    South,
}

impl ClusterName {
    pub(super) const ALL: [Self; 2] = [Self::North, Self::South];

    pub(super) fn replicas(self) -> [Replica; 2] {
        [Replica(self, 0), Replica(self, 1)]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Machine(pub(super) User, pub(super) Device);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Replica(pub(super) ClusterName, pub(super) usize);

/// The rules and mappings of the first provider.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Policy {
    #[default]
    Original,
    RefusesAnn,
    PrefixesGroups,
}

impl Policy {
    pub(super) const ALL: [Self; 3] = [Self::Original, Self::RefusesAnn, Self::PrefixesGroups];
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Selection {
    Only(ClusterName),
    Everywhere,
}

impl Selection {
    pub(super) fn clusters(self) -> Vec<ClusterName> {
        match self {
            Self::Only(cluster) => vec![cluster],
            Self::Everywhere => ClusterName::ALL.into(),
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    Name(&'static str),
    Subject(User),
    Uid(User),
    Group(&'static str),
    /// The session of the machine's latest certificate.
    Session(Machine),
    /// The machine's latest certificate.
    Certificate(Machine),
}

/// The duration of a revocation without an expiry.
pub(super) const ENDLESS: i64 = i32::MAX as i64;

/// Something that happens. It has no effect if it is impossible, as a renewal is without a session.
/// Durations are in seconds.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    LogIn(Machine, Replica),
    /// A login after which the machine also renews the streams of its earlier sessions.
    HandOver(Machine, Replica),
    /// The first machine presents its latest token for the latest session of the second, which may
    /// be another user's.
    RenewFor(Machine, Machine),
    Renew(Machine, Replica),
    RenewWithOldToken(Machine, Replica),
    /// Follows a log.
    OpenStream(Machine, Replica),
    OpenWatch(Machine, Replica),
    /// The machine keeps its session and credentials, as an attacker with a copy would.
    LogOut(Machine, Replica),
    Rename(User, &'static str),
    Join(User, &'static str),
    Leave(User, &'static str),
    Disable(User),
    Revoke(Target, Selection, i64),
    Block(Target, Selection, i64),
    BlockExact(Target, Selection, i64),
    Retry,
    Unrevoke(Target, Selection),
    /// Deletes the target's blocks, as `kubectl delete` or a prune does.
    DeleteBlocks(Target, Selection),
    /// The same while the API server briefly refuses writes, after which all replicas are replaced.
    DeleteBlocksInRollout(Target, Selection),
    /// Sets `blockIssuance` to false in the target's blocks.
    EditBlocks(Target, Selection),
    Reload(Replica, Policy),
    /// The replica keeps the configuration that it has loaded last.
    Restart(Replica),
    CutOff(Replica),
    Reconnect(Replica),
    /// Concerns the API server that the replica uses.
    StartIncident(Replica, Incident),
    EndIncident(Replica),
    Wait(i64),
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LogIn(machine, replica) => write!(f, "{machine} logs in at {replica}"),
            Self::HandOver(machine, replica) => {
                write!(f, "{machine} logs in at {replica}, and keeps its streams")
            }
            Self::RenewFor(machine, other) => {
                write!(f, "{machine} presents its token for the session of {other}")
            }
            Self::Renew(machine, replica) => {
                write!(
                    f,
                    "{machine} refreshes its ID token, and renews at {replica}"
                )
            }
            Self::RenewWithOldToken(machine, replica) => {
                write!(
                    f,
                    "{machine} renews at {replica} with the ID token that it has"
                )
            }
            Self::OpenStream(machine, replica) => {
                write!(f, "{machine} opens a stream at {replica}")
            }
            Self::OpenWatch(machine, replica) => write!(f, "{machine} opens a watch at {replica}"),
            Self::LogOut(machine, replica) => write!(f, "{machine} logs out at {replica}"),
            Self::Rename(user, name) => write!(f, "{user:?}'s account is renamed to {name}"),
            Self::Join(user, group) => write!(f, "{user:?} joins the group {group}"),
            Self::Leave(user, group) => write!(f, "{user:?} leaves the group {group}"),
            Self::Disable(user) => write!(f, "{user:?}'s account is disabled"),
            Self::Revoke(target, selection, seconds) => {
                write!(
                    f,
                    "the operator revokes {target} {selection} for {seconds} s"
                )
            }
            Self::Block(target, selection, seconds) => {
                write!(
                    f,
                    "the operator blocks {target} {selection} for {seconds} s"
                )
            }
            Self::BlockExact(target, selection, seconds) => {
                write!(
                    f,
                    "{}, with --exact",
                    Self::Block(*target, *selection, *seconds)
                )
            }
            Self::Retry => write!(
                f,
                "the operator runs the retry command that `revoke` last printed"
            ),
            Self::Unrevoke(target, selection) => {
                write!(f, "the operator unrevokes {target} {selection}")
            }
            Self::DeleteBlocks(target, selection) => {
                write!(f, "the blocks of {target} are deleted {selection}")
            }
            Self::DeleteBlocksInRollout(target, selection) => {
                write!(f, "a rollout deletes the blocks of {target} {selection}")
            }
            Self::EditBlocks(target, selection) => {
                write!(f, "the blocks of {target} become revocations {selection}")
            }
            Self::Reload(replica, policy) => write!(f, "{replica} loads the policy {policy:?}"),
            Self::Restart(replica) => write!(f, "{replica} restarts"),
            Self::CutOff(replica) => write!(f, "{replica} can no longer read revocations"),
            Self::Reconnect(replica) => write!(f, "{replica} can read revocations again"),
            Self::StartIncident(replica, incident) => {
                write!(f, "the API server of {replica} has an {incident:?}")
            }
            Self::EndIncident(replica) => write!(f, "the API server of {replica} recovers"),
            Self::Wait(seconds) => write!(f, "{seconds} s pass"),
        }
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:?}'s {}",
            self.0,
            format!("{:?}", self.1).to_lowercase()
        )
    }
}

impl fmt::Display for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}'s replica {}", self.0, self.1)
    }
}

impl fmt::Display for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Only(cluster) => write!(f, "in {cluster:?}"),
            Self::Everywhere => write!(f, "in all clusters"),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => write!(f, "the username {name}"),
            Self::Subject(user) => write!(f, "{user:?}'s subject"),
            Self::Uid(user) => write!(f, "the UID {}", user.uid()),
            Self::Group(group) => write!(f, "the group {group}"),
            Self::Session(machine) => write!(f, "the session of {machine}"),
            Self::Certificate(machine) => write!(f, "the certificate of {machine}"),
        }
    }
}

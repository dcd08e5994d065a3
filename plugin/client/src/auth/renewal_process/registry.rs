//! The renewal processes of one credential, and their reports.
//!
//! A process runs for as long as it holds the lock of its key. Its PID proves nothing, because it
//! may be from another container. It writes nothing when it exits, because its home directory may
//! be gone by then. The next process to start removes what it has left.
//!
//! Containers that share the user ID, the path of the home directory and `/dev/shm`, and that
//! cannot use the kernel keyring, also share these locks. One container's process can then keep
//! another's from renewing an open shell.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use crate::auth::streams::{RenewalStatus, Role};
use crate::os::clock::seconds;
use crate::os::files::LockGuard;
use crate::os::process::Process;
use crate::os::state_file::StateFile;
use crate::store::lock::{LockKind, Locks};
use crate::store::{Entry, Store};

pub(crate) const FILE_NAME: &str = "renewals.json";

/// How many processes without a caller stay for one session. One would do, but its terminal, tunnel
/// or SSH agent may go away.
const MAX_SHARED_PROCESSES: usize = 4;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Report {
    pub(super) pid: u32,
    /// The credential that the process had when it reported.
    pub(super) credential_id: String,
    pub(super) progress: RenewalStatus,
    /// Only a process without a caller has this, once it has tried to reach the gateway.
    #[serde(skip_serializing_if = "Option::is_none")]
    standing: Option<Standing>,
    /// The IDs of the programs that found the process running. Their plugins write this member.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    sharers: BTreeSet<u32>,
}

/// What ranks a process without a caller, beside its progress.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Standing {
    pub session: String,
    /// The expiry of the credential for which the process was started.
    #[serde(with = "seconds")]
    pub first_expiry: OffsetDateTime,
    /// Whether the program that asked for that credential, or one that shares the process, still
    /// runs.
    pub is_parent_running: bool,
}

impl Standing {
    /// The processes with the greatest ranks stay.
    fn rank(&self, progress: &RenewalStatus, key: u64) -> (bool, bool, OffsetDateTime, u64) {
        let is_working = progress.open_requests.is_some() && progress.failure.is_none();
        (is_working, self.is_parent_running, self.first_expiry, key)
    }

    /// A process may reach the gateway and yet be unable to renew, because its SSH agent has gone
    /// with its script. So the process of a running program never gives way to those of finished
    /// ones.
    fn may_rely_on(&self, other: &Self) -> bool {
        self.session == other.session && (other.is_parent_running || !self.is_parent_running)
    }
}

/// The reports of one credential's processes, by key.
type Reports = BTreeMap<u64, Report>;

#[derive(Clone, Copy)]
pub struct Registry<'a> {
    store: &'a Store,
    entry: Entry<'a>,
}

impl<'a> Registry<'a> {
    pub fn new(store: &'a Store, entry: Entry<'a>) -> Self {
        Self { store, entry }
    }

    pub(super) fn is_running(&self, key: u64) -> bool {
        let reports = self.read();
        reports
            .get(&key)
            .is_some_and(|report| self.is_alive(key, report))
    }

    /// Records that a program depends on the process of this key, which another has started.
    pub fn add_sharer(&self, key: u64, pid: u32) {
        if self.sharers(key).contains(&pid) {
            return;
        }

        self.update(|reports| {
            if let Some(report) = reports.get_mut(&key) {
                report.sharers.retain(|other| may_be_running(*other));
                report.sharers.insert(pid);
            }
        });
    }

    fn sharers(&self, key: u64) -> BTreeSet<u32> {
        self.read().remove(&key).unwrap_or_default().sharers
    }

    /// The reports of the processes that are running, and of those that have exited.
    pub(super) fn reports(&self) -> (Vec<Report>, Vec<Report>) {
        let (mut running, mut exited) = (Vec::new(), Vec::new());
        for (key, report) in self.read() {
            if self.is_alive(key, &report) {
                running.push(report);
            } else {
                exited.push(report);
            }
        }
        (running, exited)
    }

    /// Registers the current process. Returns `None` if another one runs for this key.
    pub fn claim(self, key: u64) -> Option<Claim<'a>> {
        let claim = |reports: &mut Reports| {
            if reports.contains_key(&key) {
                return None;
            }

            let locks = self.locks();
            let lock = locks.acquire_unless_held(&self.entry, LockKind::Renewal(key))?;
            let report = Report {
                pid: std::process::id(),
                ..Report::default()
            };
            reports.insert(key, report.clone());

            Some(Claim {
                registry: self,
                key,
                report,
                _lock: lock,
            })
        };

        let mut outcome = None;
        self.update(|reports| {
            reports.retain(|other, report| self.is_alive(*other, report));
            // Lock files can be deleted here, because claims hold the state file's lock. Some have
            // no report, because the disk was full.
            self.locks().remove_free_renewal_locks();
            outcome = Some(claim(reports));
        });

        // A state file that cannot be read or written must not prevent renewals.
        outcome.unwrap_or_else(|| claim(&mut Reports::new()))
    }

    /// Where locks do not work, the PID has to do, or every request would start a process.
    fn is_alive(&self, key: u64, report: &Report) -> bool {
        let is_held = self.locks().is_held(&self.entry, LockKind::Renewal(key));
        is_held.unwrap_or_else(|| matches!(Process::find(report.pid), Ok(Some(_))))
    }

    fn locks(&self) -> Locks {
        Locks::new(self.store.metadata_dir().join("locks"))
    }

    fn file(&self) -> (StateFile<BTreeMap<String, Reports>>, String) {
        let dir = self.store.metadata_dir();
        (StateFile::new(dir.join(FILE_NAME)), self.entry.key(&dir))
    }

    fn read(&self) -> Reports {
        let (file, name) = self.file();
        let mut all = file.read().unwrap_or_default();
        all.remove(&name).unwrap_or_default()
    }

    fn update<T>(&self, change: impl FnOnce(&mut Reports) -> T) -> Option<T> {
        let (file, name) = self.file();
        let log = |error| tracing::info!(%error, "cannot record the state of the renewal process");
        let updated = file.update(|all| change(all.entry(name).or_default()));
        updated.map_err(log).ok()
    }
}

fn may_be_running(pid: u32) -> bool {
    !matches!(Process::find(pid), Ok(None))
}

/// The current process's entry in the [`Registry`]. Dropping it frees the key.
pub struct Claim<'a> {
    registry: Registry<'a>,
    key: u64,
    report: Report,
    _lock: LockGuard,
}

impl Claim<'_> {
    /// Records the process's progress, for `status` and `doctor`.
    pub fn report(&mut self, credential_id: &str, progress: &RenewalStatus) {
        // The credential matters only for a failure, so a healthy process rarely writes.
        let is_same_credential =
            progress.failure.is_none() || self.report.credential_id == credential_id;
        if self.report.progress == *progress && is_same_credential {
            return;
        }

        credential_id.clone_into(&mut self.report.credential_id);
        self.report.progress.clone_from(progress);
        self.save();
    }

    /// Records the standing of a process without a caller. That process is redundant if its first
    /// credential has expired, and enough running processes of its session outrank it.
    pub fn role(&mut self, standing: &Standing, now: OffsetDateTime) -> Role {
        // No other process may rely on this one before it has tried to reach the gateway.
        if self.report.progress == RenewalStatus::default() {
            return Role::Needed;
        }

        let is_shared = || {
            self.registry
                .sharers(self.key)
                .into_iter()
                .any(may_be_running)
        };
        let standing = &Standing {
            is_parent_running: standing.is_parent_running || is_shared(),
            ..standing.clone()
        };
        if self.report.standing.as_ref() != Some(standing) {
            self.report.standing = Some(standing.clone());
            self.save();
        }

        if now > standing.first_expiry && self.count_outranking(standing) >= MAX_SHARED_PROCESSES {
            return Role::Redundant;
        }
        Role::Needed
    }

    fn count_outranking(&self, own: &Standing) -> usize {
        let own_rank = own.rank(&self.report.progress, self.key);
        let outranks = |(key, report): &(u64, Report)| {
            let is_higher = report.standing.as_ref().is_some_and(|other| {
                own.may_rely_on(other) && other.rank(&report.progress, *key) > own_rank
            });
            *key != self.key && is_higher && self.registry.is_alive(*key, report)
        };

        self.registry.read().into_iter().filter(outranks).count()
    }

    fn save(&self) {
        self.registry.update(|reports| {
            let sharers = reports.remove(&self.key).unwrap_or_default().sharers;
            let report = Report {
                sharers,
                ..self.report.clone()
            };
            reports.insert(self.key, report)
        });
    }
}

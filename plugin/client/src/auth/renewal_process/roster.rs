//! The renewal processes of one credential, and their order.
//!
//! A process runs for as long as it holds the lock of a slot. Its PID proves nothing, because it
//! may be from another container. A state file has each slot's latest report.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Record;
use crate::auth::streams::Progress;
use crate::os::files::LockGuard;
use crate::os::state_file::StateFile;
use crate::store::lock::{LockKind, Locks};
use crate::store::{Entry, Store};

pub(crate) const FILE_NAME: &str = "renewal-processes.json";

const MAX_PROCESSES: usize = 3;
/// The spare slots let new processes start before the surplus ones have exited.
const SLOTS: u8 = 5;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Process {
    /// Higher for a newer process.
    sequence: u64,
    /// The ID of the credential that was cached when the process started.
    started_for: Option<String>,
    /// Outlasts the failure in `record`, which ends as soon as another process has renewed.
    has_failed_to_renew: bool,
    record: Record,
}

impl Process {
    fn works(&self) -> bool {
        !self.has_failed_to_renew && !self.record.progress.has_own_failure()
    }

    /// The highest priority tries first.
    fn priority(&self) -> (bool, u64) {
        (self.works(), self.sequence)
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Reports {
    slots: BTreeMap<u8, Process>,
    last_sequence: u64,
    /// The sequence number of the process that renewed last.
    last_renewer: Option<u64>,
}

#[derive(Clone, Copy)]
pub struct Roster<'a> {
    store: &'a Store,
    entry: Entry<'a>,
}

impl<'a> Roster<'a> {
    pub fn new(store: &'a Store, entry: Entry<'a>) -> Self {
        Self { store, entry }
    }

    pub(super) fn any_works(&self) -> bool {
        self.running(&self.read()).any(|process| process.works())
    }

    /// The report of the running process that tries first.
    pub(super) fn first(&self) -> Option<Record> {
        let slots = self.read().slots.into_iter();
        let running = slots
            .filter(|(slot, _)| self.is_taken(*slot))
            .map(|(_, process)| process);
        Some(running.max_by_key(Process::priority)?.record)
    }

    /// The report of the newest process, which may have exited.
    pub(super) fn newest(&self) -> Option<Record> {
        let processes = self.read().slots.into_values();
        Some(processes.max_by_key(|process| process.sequence)?.record)
    }

    /// Adds the current process. Returns `None` if no slot is free, or if a concurrent command has
    /// already started a working process for this credential.
    pub fn join(self, credential_id: Option<&str>) -> Option<Member<'a>> {
        let take_slot = |reports: &mut Reports| {
            let is_duplicate =
                |other: Process| other.works() && other.started_for.as_deref() == credential_id;
            if self.running(reports).any(is_duplicate) {
                return None;
            }

            let locks = self.locks();
            let try_slot =
                |slot| Some((slot, locks.try_acquire(&self.entry, LockKind::Slot(slot))?));
            let (slot, lock) = (0..SLOTS).find_map(try_slot)?;

            reports.last_sequence = reports.last_sequence.saturating_add(1);
            let process = Process {
                sequence: reports.last_sequence,
                started_for: credential_id.map(str::to_owned),
                has_failed_to_renew: false,
                record: Record {
                    pid: Some(std::process::id()),
                    progress: Progress::default(),
                },
            };
            reports.slots.insert(slot, process.clone());
            Some(Member {
                roster: self,
                slot,
                lock,
                process,
            })
        };

        // A full disk must not prevent renewals.
        self.update(take_slot)
            .unwrap_or_else(|| take_slot(&mut self.read()))
    }

    /// A process that could not write its report counts as working.
    fn running(&self, reports: &Reports) -> impl Iterator<Item = Process> {
        let taken = (0..SLOTS).filter(|slot| self.is_taken(*slot));
        taken.map(|slot| reports.slots.get(&slot).cloned().unwrap_or_default())
    }

    /// Where locks do not work, all slots count as taken, or every command would start a process.
    fn is_taken(&self, slot: u8) -> bool {
        self.locks()
            .is_held(&self.entry, LockKind::Slot(slot))
            .unwrap_or(true)
    }

    fn locks(&self) -> Locks {
        Locks::new(self.store.metadata_dir().join("locks"))
    }

    fn file(&self) -> (StateFile<BTreeMap<String, Reports>>, String) {
        let dir = self.store.metadata_dir();
        (StateFile::new(dir.join(FILE_NAME)), self.entry.key(&dir))
    }

    fn read(&self) -> Reports {
        let (file, key) = self.file();
        file.read()
            .unwrap_or_default()
            .remove(&key)
            .unwrap_or_default()
    }

    fn update<T>(&self, change: impl FnOnce(&mut Reports) -> T) -> Option<T> {
        let (file, key) = self.file();
        file.update(|all| change(all.entry(key).or_default()))
            .inspect_err(
                |error| tracing::info!(%error, "cannot record the state of the renewal process"),
            )
            .ok()
    }
}

/// The current process's place in the [`Roster`].
pub struct Member<'a> {
    roster: Roster<'a>,
    slot: u8,
    lock: LockGuard,
    process: Process,
}

impl Member<'_> {
    /// The number of working processes that try to renew before this one.
    pub fn rank(&self) -> usize {
        let is_ahead =
            |other: &Process| other.works() && other.priority() > self.process.priority();
        self.roster
            .running(&self.roster.read())
            .filter(is_ahead)
            .count()
    }

    /// Whether this process should exit, because enough more useful ones run.
    pub fn is_surplus(&self) -> bool {
        let reports = self.roster.read();
        let own = &self.process;
        if self.lock.0.is_none() {
            // Without locks, nothing shows which processes run, so only the newest stays.
            return reports.last_sequence > own.sequence;
        }

        let running: Vec<_> = self.roster.running(&reports).collect();
        let sequences = running.iter().map(|process| process.sequence);
        let oldest = sequences.clone().min();
        let newest = sequences.max();
        let usefulness = |process: &Process| {
            let sequence = Some(process.sequence);
            // The oldest has shown that it lasts, unlike one in a short-lived container.
            (
                sequence == newest,
                sequence == reports.last_renewer,
                process.works(),
                sequence == oldest,
                sequence,
            )
        };

        let more_useful = running
            .iter()
            .filter(|other| usefulness(other) > usefulness(own));
        more_useful.count() >= MAX_PROCESSES
    }

    /// Records the result of a round.
    pub fn report(&mut self, progress: &Progress) {
        self.process.record.progress = progress.clone();
        if self.roster.read().slots.get(&self.slot) != Some(&self.process) {
            self.roster.update(|reports| self.write_to(reports));
        }
    }

    /// Records the result of this process's own attempt to renew.
    pub fn report_renewal(&mut self, has_succeeded: bool) {
        self.process.has_failed_to_renew = !has_succeeded;
        self.roster.update(|reports| {
            self.write_to(reports);
            if has_succeeded {
                reports.last_renewer = Some(self.process.sequence);
            }
        });
    }

    fn write_to(&self, reports: &mut Reports) {
        reports.slots.retain(|slot, _| self.roster.is_taken(*slot));
        reports.slots.insert(self.slot, self.process.clone());
        // The file may have been deleted since this process started.
        reports.last_sequence = reports.last_sequence.max(self.process.sequence);
    }
}

#[cfg(test)]
mod tests;

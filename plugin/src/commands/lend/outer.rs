//! Keeps a `lend` within the limits of the `lend` that it runs under.
//!
//! The program between them may scrub the environment, so the outer one records its limits in a
//! file that is named after its process. Like [`ancestor`], this only guards against mistakes.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::time::Duration;

use gatepass_client::config::settings::Environment;
use gatepass_client::error::CommandError;
use gatepass_client::os::files::open_regular;
use gatepass_client::os::memory_dir;
use gatepass_client::os::paths::Paths;
use gatepass_client::os::platform::process_ancestry;
use gatepass_client::text::escape::{Escaped, argument};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use crate::scoped::ancestor;

/// How often to check whether the outer delegation has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What a delegation covers. After an upgrade, a later version of the plugin reads this.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct Limits {
    /// The name of the kubeconfig context, for messages.
    pub(super) context: String,
    pub(super) issuer: String,
    pub(super) profile: String,
    /// Empty for all namespaces.
    pub(super) namespaces: Vec<String>,
    /// By the local clock.
    #[serde(with = "time::serde::timestamp")]
    pub(super) until: OffsetDateTime,
}

#[derive(Debug, thiserror::Error)]
#[error("this command runs under another `kubectl gatepass lend` (process {pid}), {conflict}")]
pub(super) struct OuterLendError {
    pid: u32,
    conflict: Conflict,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Conflict {
    #[error("which is limited to the cluster and profile of the context {}", Escaped(.0))]
    Context(String),
    #[error("which is limited to --namespace {}", Escaped(.0.join(",")))]
    Namespaces(Vec<String>),
    #[error("whose access has expired")]
    Expired,
    #[error("whose access has ended, or whose limits cannot be read")]
    Unknown,
}

impl CommandError for OuterLendError {
    fn hint(&self) -> Option<String> {
        Some(match &self.conflict {
            Conflict::Context(name) => format!("use --context {}", argument(name, "CONTEXT")),
            Conflict::Namespaces(_) => "omit --namespace, or name only those namespaces".into(),
            Conflict::Expired => "restart the outer command".into(),
            Conflict::Unknown => {
                "restart the outer command; both need the same HOME and XDG_STATE_HOME".into()
            }
        })
    }
}

/// Shows this process's limits to its descendants, until it is dropped.
pub(super) struct LimitsFile {
    path: PathBuf,
    file: File,
}

impl LimitsFile {
    /// Skips a location that cannot be written, because only an inner `lend` needs the record.
    pub(super) fn write_all(limits: &Limits, paths: &Paths) -> Vec<Self> {
        let mut records = Vec::new();
        for path in record_paths(std::process::id(), paths) {
            match Self::write(limits, path) {
                Ok(record) => records.push(record),
                Err(error) => tracing::info!(%error, "cannot record the delegation's limits"),
            }
        }
        records
    }

    fn write(limits: &Limits, path: PathBuf) -> io::Result<Self> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(true);
        let file = open_regular(&path, &mut options)?;
        let record = Self { path, file };

        // Write first: on Windows, even the holder of a shared lock cannot write.
        serde_json::to_writer(&record.file, limits)?;

        // The lock tells this record from one that a killed process has left. Without locks, every
        // record is valid until its delegation expires.
        let _ = record.file.lock_shared();
        Ok(record)
    }

    /// Withdraws the limits. The empty file still tells this process from a wrapper.
    pub(super) fn end(&self) {
        let _ = self.file.unlock();
        let _ = self.file.set_len(0);
    }
}

impl Drop for LimitsFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// The nearest `lend` among this process's ancestors, or the one that it has detached from. That is
/// within the limits of any further ones.
pub(super) struct OuterLend {
    pid: u32,
    path: PathBuf,
    limits: Limits,
}

impl OuterLend {
    pub(super) fn find(paths: &Paths, env: &Environment) -> Result<Option<Self>, OuterLendError> {
        let mut ancestry = process_ancestry().into_iter();
        let (_, own_command) = ancestry.next().unwrap_or_default();

        for (pid, command) in ancestry.filter(|(_, command)| ancestor::is_lend(command)) {
            let record = record_paths(pid, paths).find(|path| path.exists());
            let has_record = record.is_some();
            if let Some(path) = record
                && let Some(limits) = read_active(&path)
            {
                return Ok(Some(Self { pid, path, limits }));
            }

            // A package manager's shim, such as Scoop's, waits for the plugin that it has started.
            let is_shim = command.get(1..) == own_command.get(1..);
            // So does a task runner, as in `just lend --read`, which may add arguments.
            let is_other_program = program_name(&command) != program_name(&own_command);
            let is_wrapper = (is_shim || is_other_program) && !has_record;
            if !is_wrapper {
                let conflict = Conflict::Unknown;
                return Err(OuterLendError { pid, conflict });
            }
        }
        Ok(Self::find_detached(paths, env))
    }

    fn find_detached(paths: &Paths, env: &Environment) -> Option<Self> {
        let pid = ancestor::marked_lend(env)?;
        let path = record_paths(pid, paths).find(|path| path.exists())?;
        let limits = read_active(&path)?;
        Some(Self { pid, path, limits })
    }

    /// Fits `inner` into this delegation, or fails if it explicitly requests other access.
    pub(super) fn narrow(
        &self,
        mut inner: Limits,
        now: OffsetDateTime,
    ) -> Result<Limits, OuterLendError> {
        let outer = &self.limits;
        let error = |conflict| OuterLendError {
            pid: self.pid,
            conflict,
        };

        if outer.until <= now {
            return Err(error(Conflict::Expired));
        }
        if inner.issuer != outer.issuer || inner.profile != outer.profile {
            return Err(error(Conflict::Context(outer.context.clone())));
        }
        let is_allowed = |name| outer.namespaces.is_empty() || outer.namespaces.contains(name);
        if !inner.namespaces.iter().all(is_allowed) {
            return Err(error(Conflict::Namespaces(outer.namespaces.clone())));
        }

        if inner.namespaces.is_empty() {
            inner.namespaces.clone_from(&outer.namespaces);
        }
        inner.until = inner.until.min(outer.until);
        Ok(inner)
    }

    /// Completes when the delegation has ended, for example because its program has exited.
    pub(super) async fn ended(&self) {
        while read_active(&self.path).is_some() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn program_name(command: &[OsString]) -> Option<&OsStr> {
    Path::new(command.first()?).file_stem()
}

/// Prefers the tmpfs, which depends on no variable and needs no writable home directory. The state
/// directory serves a sandbox that has its own `/dev/shm`.
fn record_paths(pid: u32, paths: &Paths) -> impl Iterator<Item = PathBuf> {
    let dirs = [memory_dir::dir(true), Some(paths.state_dir().into())];
    dirs.into_iter()
        .flatten()
        .map(move |dir| dir.join(format!("lend-{pid}.json")))
}

fn read_active(path: &Path) -> Option<Limits> {
    let file = open_regular(path, File::options().read(true)).ok()?;
    let is_abandoned = file.try_lock().is_ok();
    if is_abandoned {
        return None;
    }
    serde_json::from_reader(BufReader::new(file)).ok()
}

#[cfg(test)]
mod tests {
    use gatepass_client::os::files::LockGuard;
    use time::macros::datetime;

    use super::*;

    const NOW: OffsetDateTime = datetime!(2026-11-22 12:00 UTC);

    fn limits(namespaces: &[&str], minutes: i64) -> Limits {
        Limits {
            context: "prod".into(),
            issuer: "https://prod.example.com".into(),
            profile: "default".into(),
            namespaces: namespaces.iter().map(|&name| name.into()).collect(),
            until: NOW + time::Duration::minutes(minutes),
        }
    }

    fn narrow(outer: Limits, inner: Limits) -> Result<Limits, Conflict> {
        let outer = OuterLend {
            pid: 1,
            path: PathBuf::new(),
            limits: outer,
        };
        outer.narrow(inner, NOW).map_err(|error| error.conflict)
    }

    #[test]
    fn inherits_namespaces_and_expiry() {
        let outer = limits(&["shop", "blog"], 5);
        assert_eq!(narrow(outer.clone(), limits(&[], 60)), Ok(outer));
    }

    #[test]
    fn keeps_narrower_limits() {
        for outer in [limits(&[], 60), limits(&["shop", "blog"], 60)] {
            let inner = limits(&["blog"], 5);
            assert_eq!(narrow(outer, inner.clone()), Ok(inner));
        }
    }

    #[test]
    fn refuses_another_namespace() {
        assert_eq!(
            narrow(limits(&["shop"], 5), limits(&["shop", "payroll"], 5)),
            Err(Conflict::Namespaces(vec!["shop".into()]))
        );
    }

    #[test]
    fn refuses_another_cluster() {
        let mut inner = limits(&[], 5);
        inner.issuer = "https://staging.example.com".into();
        let conflict = Conflict::Context("prod".into());
        assert_eq!(narrow(limits(&[], 5), inner), Err(conflict));
    }

    #[test]
    fn refuses_another_profile() {
        let mut inner = limits(&[], 5);
        inner.profile = "admin".into();
        let conflict = Conflict::Context("prod".into());
        assert_eq!(narrow(limits(&[], 5), inner), Err(conflict));
    }

    #[test]
    fn refuses_after_expiry() {
        assert_eq!(
            narrow(limits(&[], 0), limits(&[], 5)),
            Err(Conflict::Expired)
        );
    }

    #[test]
    fn record_is_readable_until_it_is_dropped() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("record");

        let record = LimitsFile::write(&limits(&[], 5), path.clone()).unwrap();
        assert_eq!(read_active(&path), Some(limits(&[], 5)));

        drop(record);
        assert_eq!(read_active(&path), None);
    }

    #[test]
    fn record_is_valid_only_while_it_is_locked() {
        let file = tempfile::NamedTempFile::new().unwrap();
        serde_json::to_writer(&file, &limits(&[], 5)).unwrap();

        let holder = File::open(file.path()).unwrap();
        holder.lock_shared().unwrap();
        assert_eq!(read_active(file.path()), Some(limits(&[], 5)));
        drop(LockGuard(Some(holder)));
        assert_eq!(read_active(file.path()), None);
    }
}

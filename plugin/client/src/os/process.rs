//! Other processes on this machine: the one that has run the plugin, and whether it still runs.

use std::ffi::OsString;
use std::fs;
use std::path::Path;

use sysinfo::{Pid, ProcessRefreshKind, ProcessStatus, ProcessesToUpdate, System, UpdateKind};

use super::platform::parent_pid;

/// A process that was running when it was found.
pub struct Process {
    pub pid: u32,
    /// In Unix seconds. It tells the process from a later one with the same PID.
    pub start_time: u64,
    /// Kept, because on Linux a new one would compute other start times after a step of the clock.
    system: System,
}

impl Process {
    pub fn find(pid: u32) -> Option<Self> {
        let mut system = System::new().ok()?;
        let start_time = refresh(&mut system, pid, nothing())?.start_time();
        Some(Self {
            pid,
            start_time,
            system,
        })
    }

    /// The process that has started this one, and its command line.
    pub fn parent() -> Option<(Self, Vec<OsString>)> {
        if cfg!(target_os = "linux") && !is_own_proc_filesystem() {
            return None;
        }

        let (pid, mut system) = (parent_pid(), System::new().ok()?);
        let found = refresh(&mut system, pid, nothing().with_cmd(UpdateKind::Always))?;
        let (start_time, command_line) = (found.start_time(), found.cmd().to_vec());
        let parent = Self {
            pid,
            start_time,
            system,
        };
        Some((parent, command_line))
    }

    /// The variables with which the process was started, as `NAME=value`. Empty if they cannot be
    /// read.
    pub fn environment(&mut self) -> Vec<OsString> {
        let details = nothing().with_environ(UpdateKind::Always);
        let found = refresh(&mut self.system, self.pid, details);
        found.map_or_else(Vec::new, |found| found.environ().to_vec())
    }

    pub fn is_running(&mut self) -> bool {
        refresh(&mut self.system, self.pid, nothing())
            .is_some_and(|found| found.start_time() == self.start_time)
    }
}

/// Whether this is a container whose first process, such as `sleep infinity`, has left an orphan
/// unreaped. Every further orphan would then stay a zombie too.
pub fn leaves_zombies() -> bool {
    /// Linux gives the machine's own PID namespace this fixed name.
    const HOST_NAMESPACE: &str = "pid:[4026531836]";

    let namespace = fs::read_link("/proc/self/ns/pid");
    let is_container = namespace.is_ok_and(|name| name != Path::new(HOST_NAMESPACE));
    let Some(mut system) = is_container.then(System::new).and_then(Result::ok) else {
        return false;
    };

    system.refresh_processes_specifics(ProcessesToUpdate::All, false, nothing());
    system.processes().values().any(|process| {
        process.status() == ProcessStatus::Zombie && process.parent() == Some(Pid::from_u32(1))
    })
}

/// False in a sandbox that has PIDs of its own but the host's `/proc`, in which those PIDs name
/// other processes.
fn is_own_proc_filesystem() -> bool {
    let own_pid = std::process::id().to_string();
    fs::read_link("/proc/self").is_ok_and(|name| name == Path::new(&own_pid))
}

/// Returns `None` if the process has exited, even if its parent has not yet waited for it.
fn refresh(
    system: &mut System,
    pid: u32,
    details: ProcessRefreshKind,
) -> Option<&sysinfo::Process> {
    let pid = Pid::from_u32(pid);
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), true, details);
    system
        .process(pid)
        .filter(|process| process.status() != ProcessStatus::Zombie)
}

fn nothing() -> ProcessRefreshKind {
    ProcessRefreshKind::nothing().without_tasks()
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use rustix::process::{WaitId, WaitIdOptions, waitid};

    use super::*;

    #[test]
    fn process_has_ended_before_its_parent_waits_for_it() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let mut process = Process::find(child.id()).unwrap();
        assert!(process.is_running());

        drop(child.stdin.take());
        let pid = rustix::process::Pid::from_child(&child);
        waitid(
            WaitId::Pid(pid),
            WaitIdOptions::EXITED | WaitIdOptions::NOWAIT,
        )
        .unwrap();
        assert!(!process.is_running());

        child.wait().unwrap();
        assert!(!process.is_running());
        assert!(Process::find(child.id()).is_none());
    }
}

//! Platform-specific code for Linux, macOS and Windows, except for keyrings ([`crate::store`]).

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, IsTerminal as _, Read};
use std::path::Path;
use std::time::Duration;

use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System, UpdateKind, get_current_pid};
#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::*;

/// Line-based input from a terminal or a pipe.
pub trait LineInput: Send {
    fn input(&mut self) -> &mut dyn BufRead;
    /// Whether typed or pasted input is unread or still arriving. Always false for a pipe, because
    /// a program may write its response before the prompt appears.
    fn has_pending_input(&mut self) -> bool;
    /// Discards unread typed or pasted input.
    fn discard_pending(&mut self);
}

/// The PID and command line of this process and each of its ancestors.
pub fn process_ancestry() -> Vec<(u32, Vec<OsString>)> {
    /// Windows reuses the PIDs of exited processes, so the chain of parents may contain a cycle.
    const MAX_DEPTH: usize = 64;
    let (Ok(mut system), mut next_pid) = (System::new(), get_current_pid().ok()) else {
        return Vec::new();
    };
    let mut ancestry = Vec::new();
    while let Some(pid) = next_pid
        && ancestry.len() < MAX_DEPTH
    {
        let command_line = ProcessRefreshKind::nothing().with_cmd(UpdateKind::Always);
        system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, command_line);
        let process = system.process(pid);
        ancestry.extend(process.map(|process| (process.pid().as_u32(), process.cmd().to_vec())));
        next_pid = process.and_then(|process| process.parent());
    }
    ancestry
}

/// How long the parent process has been running, if it is kubectl.
pub(crate) fn kubectl_run_time() -> Option<Duration> {
    let mut system = System::new().ok()?;
    let pid = Pid::from_u32(parent_pid());
    system.refresh_processes_specifics(
        ProcessesToUpdate::Some(&[pid]),
        false,
        ProcessRefreshKind::nothing(),
    );
    let process = system.process(pid)?;
    let is_kubectl = Path::new(process.name()).file_stem()? == "kubectl";
    is_kubectl.then(|| Duration::from_secs(process.run_time()))
}

pub fn stdin_lines() -> Box<dyn LineInput> {
    if io::stdin().is_terminal() {
        Box::new(TerminalInput::new(io::stdin()))
    } else {
        piped_input(io::stdin())
    }
}

/// Discards unread input until no more arrives. An attacker may have added lines to pasted text,
/// which the shell would otherwise run as commands.
pub fn drain_input(lines: &mut dyn LineInput) {
    loop {
        lines.discard_pending();
        if !lines.has_pending_input() {
            return;
        }
    }
}

/// Wraps input that comes from a program rather than a terminal.
pub fn piped_input(lines: impl Read + Send + 'static) -> Box<dyn LineInput> {
    struct Piped<R>(BufReader<R>);

    impl<R: Read + Send> LineInput for Piped<R> {
        fn input(&mut self) -> &mut dyn BufRead {
            &mut self.0
        }

        fn has_pending_input(&mut self) -> bool {
            false
        }

        fn discard_pending(&mut self) {}
    }

    Box::new(Piped(BufReader::new(lines)))
}

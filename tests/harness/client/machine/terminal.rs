//! Runs a machine's programs in a terminal.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus};
use std::sync::atomic::Ordering;

use super::{CommandOutput, Machine};
use crate::system::process::open_for_append;
use crate::system::{panics, pty};

impl Machine {
    /// Starts kubectl in its own terminal, because kubectl runs a credential plugin interactively
    /// only if stdin is a terminal. Stdout and stderr go to separate files, so that they are not
    /// interleaved.
    pub fn start_kubectl(&self, args: &[&str]) -> RunningCommand {
        self.start("kubectl", args)
    }

    /// Like `start_kubectl`, for any program.
    pub fn start(&self, program: &str, args: &[&str]) -> RunningCommand {
        let number = self.run_count.fetch_add(1, Ordering::SeqCst);
        let file = |kind: &str| self.dir.join("runs").join(format!("{number}.{kind}"));
        let (stdout_file, stderr_file) = (file("out"), file("err"));

        let (keyboard, mut command) = pty::attach(self.command(program).args(args), &[]);
        let child = command
            .stdout(open_for_append(&stdout_file))
            .stderr(open_for_append(&stderr_file))
            .spawn()
            .expect("Python starts");

        // Discard the echo, or the program could block on it.
        let mut screen = keyboard
            .try_clone()
            .expect("a file handle can be duplicated");
        std::thread::spawn(move || io::copy(&mut screen, &mut io::sink()));

        RunningCommand {
            line: format!("{program} {}", args.join(" ")),
            child,
            keyboard,
            stdout_file,
            stderr_file,
        }
    }
}

/// A program that is running at a terminal.
pub struct RunningCommand {
    line: String,
    child: Child,
    keyboard: File,
    stdout_file: PathBuf,
    stderr_file: PathBuf,
}

impl RunningCommand {
    /// Sends keystrokes to the terminal; `\x03` is Ctrl-C.
    pub fn press(&mut self, keys: &str) {
        let result = self.keyboard.write_all(keys.as_bytes());
        result.expect("the terminal stays open while the program runs");
    }

    /// Returns the stderr output so far.
    pub fn stderr(&self) -> String {
        read(&self.stderr_file)
    }

    /// Returns the exit status if the program has exited. The status follows the shell's
    /// convention, so it is 130 after Ctrl-C.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        let status = self
            .child
            .try_wait()
            .expect("the child's exit status is available")?;
        match status.signal() {
            Some(signal) => Some(ExitStatus::from_raw((128 + signal) << 8)),
            None => Some(status),
        }
    }

    /// Closes the input and waits for the program to exit.
    pub fn finish(mut self, machine: &Machine) -> CommandOutput {
        let _may_have_exited = self.keyboard.write_all(b"\x04");
        let ok = self
            .child
            .wait()
            .expect("the child's exit status is available")
            .success();
        machine.record(
            &self.line,
            CommandOutput {
                ok,
                stdout: read(&self.stdout_file),
                stderr: read(&self.stderr_file),
            },
        )
    }
}

impl Drop for RunningCommand {
    fn drop(&mut self) {
        // The program leads the session, so the kernel then sends SIGHUP to its children.
        let _ = self.child.kill();
        let _ = self.child.wait();

        panics::assert_none_in_file(&self.line, &self.stdout_file);
        panics::assert_none_in_file(&self.line, &self.stderr_file);
    }
}

fn read(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

//! Runs a machine's programs in a terminal.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};
use std::sync::atomic::Ordering;

use super::desktop::{quote, quote_path};
use super::{CommandOutput, Machine};

impl Machine {
    /// Starts kubectl in its own terminal, because kubectl runs a credential plugin interactively only if stdin is a terminal. Stdout
    /// and stderr go to separate files, so that they are not interleaved.
    pub fn start_kubectl(&self, args: &[&str]) -> RunningCommand {
        self.start("kubectl", args)
    }

    /// Like `start_kubectl`, for any program.
    pub fn start(&self, program: &str, args: &[&str]) -> RunningCommand {
        let number = self.run_count.fetch_add(1, Ordering::SeqCst);
        let file = |kind: &str| self.dir.join("runs").join(format!("{number}.{kind}"));
        let (stdout_file, stderr_file) = (file("out"), file("err"));
        let argv: Vec<_> = [program].iter().chain(args).map(|word| quote(word)).collect();
        // Make Ctrl-C work: a test process that a shell starts in the background ignores SIGINT and SIGQUIT, and children inherit that.
        let line = format!(
            "exec env --default-signal=INT,QUIT {} >{} 2>{}",
            argv.join(" "),
            quote_path(&stdout_file),
            quote_path(&stderr_file)
        );
        let mut command = self.command("script");
        command.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
        let child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("script starts");
        RunningCommand {
            line,
            child,
            stdout_file,
            stderr_file,
        }
    }
}

/// A program that is running at a terminal.
pub struct RunningCommand {
    line: String,
    child: Child,
    stdout_file: PathBuf,
    stderr_file: PathBuf,
}

impl RunningCommand {
    /// Sends keystrokes to the terminal; `\x03` is Ctrl-C.
    pub fn press(&mut self, keys: &str) {
        let stdin = self.child.stdin.as_mut().expect("stdin is still open");
        let result = stdin.write_all(keys.as_bytes()).and_then(|()| stdin.flush());
        result.expect("the terminal stays open while the program runs");
    }

    /// Returns the stderr output so far.
    pub fn stderr(&self) -> String {
        read(&self.stderr_file)
    }

    /// Returns the exit status if the program has exited. The status follows the shell's convention, so it is 130 after Ctrl-C.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child
            .try_wait()
            .expect("the child's exit status is available")
    }

    /// Closes the input and waits for the program to exit.
    pub fn finish(mut self, machine: &Machine) -> CommandOutput {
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
        // Killing `script` closes the terminal, which sends SIGHUP to the program.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn read(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

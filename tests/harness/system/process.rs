//! Child processes that never outlive the test, and waiting for a condition with a deadline.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use crate::system::panics;
use crate::system::paths::program;

/// Runs `"$@"` until it exits or stdin closes. The test holds the other end of stdin, which the
/// kernel closes whenever the test exits. `Drop` is not enough, because statics are never dropped
/// and a killed test drops nothing.
///
/// `$0` is the stop signal. SIGCONT follows it, because a suspended program handles signals only
/// once it resumes. The subshell that watches stdin ignores signals that tools such as `timeout`
/// send to the whole process group. If those signals killed the subshell, a program that is slow to
/// exit would be left running.
const SUPERVISOR_SCRIPT: &str = r#"
exec 3<&0
"$@" </dev/null 3<&- & child=$!
( trap '' HUP INT TERM; cat <&3 >/dev/null; kill -s "$0" "$child"; kill -s CONT "$child" ) 2>/dev/null >/dev/null &
wait "$child"
"#;

/// How long the harness waits before it assumes a hang. It is long enough that a slow test on a
/// busy machine does not time out.
pub const HANG_TIMEOUT: Duration = Duration::from_secs(180);

/// The signal that stops a program.
#[derive(Clone, Copy, Debug)]
pub enum StopSignal {
    /// SIGTERM, which lets the program clean up.
    Term,
    /// SIGKILL, for programs that need no graceful shutdown.
    Kill,
}

/// A child process that is stopped when this value is dropped or the test process exits.
#[derive(Debug)]
pub struct ManagedProcess {
    name: String,
    child: Child,
    log: PathBuf,
}

impl ManagedProcess {
    /// Starts `program` and appends its output to `log`. If `stdout` is given, standard output goes
    /// there instead.
    pub fn spawn(
        name: &str,
        program: &Command,
        log: &Path,
        stdout: Option<Stdio>,
        stop_signal: StopSignal,
    ) -> Self {
        let signal = match stop_signal {
            StopSignal::Term => "TERM",
            StopSignal::Kill => "KILL",
        };
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", SUPERVISOR_SCRIPT, signal])
            .arg(program.get_program())
            .args(program.get_args());

        // `Command` does not reveal a call to `env_clear`, so the program inherits our environment.
        // The plugin rejects unknown variables with its prefix, such as the tests' own settings.
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"GATEPASS_") {
                command.env_remove(name);
            }
        }
        for (key, value) in program.get_envs() {
            match value {
                Some(value) => command.env(key, value),
                None => command.env_remove(key),
            };
        }
        if let Some(dir) = program.get_current_dir() {
            command.current_dir(dir);
        }
        let log_file = open_for_append(log);
        let stdout = stdout.unwrap_or_else(|| {
            log_file
                .try_clone()
                .expect("a file handle can be duplicated")
                .into()
        });
        let child = command
            .stdin(Stdio::piped())
            .stdout(stdout)
            .stderr(log_file)
            // Use a separate process group, so that Ctrl-C reaches only the parent, which stops its
            // children in order.
            .process_group(0)
            .spawn()
            .unwrap_or_else(|error| panic!("{name} failed to start: {error}"));
        Self {
            name: name.to_owned(),
            child,
            log: log.to_owned(),
        }
    }

    /// Takes the stdout pipe, if the process was started with one.
    pub fn take_stdout(&mut self) -> Option<std::process::ChildStdout> {
        self.child.stdout.take()
    }

    /// Returns the exit status if the process has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child
            .try_wait()
            .expect("the child's exit status is available")
    }

    /// Sends a signal to the program. `STOP` makes it unresponsive but leaves its connections open.
    pub fn signal(&self, signal: &str) {
        assert!(
            send_signal(signal, &self.program_pid()),
            "cannot signal {}: it has exited",
            self.name
        );
    }

    /// See [`anonymous_memory`].
    pub fn memory(&self) -> u32 {
        anonymous_memory(&self.program_pid()).expect("the program runs")
    }

    /// Returns the CPU time that the program's running threads have used, in user and kernel mode.
    pub fn cpu_time(&self) -> Duration {
        // Sum each thread's `schedstat`, which counts nanoseconds. The process total in `stat` has
        // a resolution of only 10 ms.
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.program_pid()))
            .expect("the program runs");
        let times = threads.flatten().filter_map(|thread| {
            let statistics = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
            statistics
                .split(' ')
                .next()?
                .parse()
                .ok()
                .map(Duration::from_nanos)
        });
        times.sum()
    }

    /// Returns the PID of the program itself, rather than its supervisor.
    fn program_pid(&self) -> String {
        let supervisor_pid = self.child.id().to_string();
        let children = std::fs::read(format!(
            "/proc/{supervisor_pid}/task/{supervisor_pid}/children"
        ));
        let children = children.unwrap_or_else(|_no_such_file_on_macos| {
            let pgrep = Command::new(program("pgrep"))
                .args(["-P", &supervisor_pid])
                .output();
            pgrep.expect("pgrep runs").stdout
        });

        let children = String::from_utf8_lossy(&children);
        let pid = children.split_ascii_whitespace().next();
        pid.expect("the program runs").to_owned()
    }

    /// Describes where each thread is blocked in the kernel, to diagnose a program that never
    /// becomes ready.
    pub fn wait_channels(&self) -> String {
        let read = |path: String| std::fs::read_to_string(path).unwrap_or_default();
        let supervisor_pid = self.child.id();
        let mut text = String::new();
        for pid in read(format!(
            "/proc/{supervisor_pid}/task/{supervisor_pid}/children"
        ))
        .split_ascii_whitespace()
        {
            let threads = std::fs::read_dir(format!("/proc/{pid}/task"))
                .into_iter()
                .flatten()
                .flatten();
            for thread in threads {
                let read_thread_file =
                    |name: &str| read(thread.path().join(name).display().to_string());
                text.push_str(&format!(
                    "{} {} {}\n",
                    read_thread_file("comm").trim(),
                    read_thread_file("wchan"),
                    read_thread_file("syscall").trim()
                ));
            }
        }
        text
    }

    /// Sends the stop signal and waits for the program to exit.
    pub fn stop(&mut self) -> ExitStatus {
        drop(self.child.stdin.take());
        let name = self.name.clone();
        until(&format!("{name} exits"), || self.exit_status())
    }
}

impl Drop for ManagedProcess {
    fn drop(&mut self) {
        drop(self.child.stdin.take());
        let deadline = Instant::now() + Duration::from_secs(5);
        while matches!(self.child.try_wait(), Ok(None)) && Instant::now() < deadline {
            poll_delay();
        }

        panics::assert_none_in_file(&self.name, &self.log);
    }
}

/// Returns a process's anonymous resident memory in KB, or `None` if it has exited. Code is
/// excluded, because the kernel pages it in and out at will.
pub fn anonymous_memory(pid: &str) -> Option<u32> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let value = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"))?;
    value.trim().strip_suffix(" kB")?.parse().ok()
}

/// Returns whether the process exists. Uses the shell's `kill`, because minimal systems have no
/// other.
pub fn send_signal(signal: &str, pid: &str) -> bool {
    let mut kill = Command::new("sh");
    kill.args(["-c", r#"kill -s "$0" "$1""#, signal, pid]);
    kill.status().expect("sh runs").success()
}

/// Returns stdout followed by stderr.
pub fn combined_output(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// Opens `path` for appending, creating it if necessary.
pub fn open_for_append(path: &Path) -> File {
    File::options()
        .create(true)
        .append(true)
        .open(path)
        .unwrap_or_else(|error| panic!("cannot write {}: {error}", path.display()))
}

/// What a probe of [`until`] or [`within`] returns: a `bool`, or an `Option` if the test needs the
/// value that it waited for.
pub trait ProbeResult {
    type Value;

    fn into_value(self) -> Option<Self::Value>;
}

impl ProbeResult for bool {
    type Value = ();

    fn into_value(self) -> Option<()> {
        self.then_some(())
    }
}

impl<T> ProbeResult for Option<T> {
    type Value = T;

    fn into_value(self) -> Self {
        self
    }
}

/// Polls `probe` until it returns `true` or a value. After [`HANG_TIMEOUT`], the test fails with a
/// message that names `condition`.
#[track_caller]
pub fn until<R: ProbeResult>(condition: &str, probe: impl FnMut() -> R) -> R::Value {
    within(HANG_TIMEOUT, condition, probe)
}

/// Polls `probe` until it returns `true` or a value. After `limit`, the test fails with a message
/// that names `condition`.
///
/// Prefer [`until`]. Use this function only for a wait longer than [`HANG_TIMEOUT`], or when the
/// test depends on the limit because a timer or an expiry would eventually satisfy the condition
/// even if the product were broken. In that case, name the timer in a comment.
#[track_caller]
pub fn within<R: ProbeResult>(
    limit: Duration,
    condition: &str,
    mut probe: impl FnMut() -> R,
) -> R::Value {
    let start = Instant::now();
    loop {
        if let Some(value) = probe().into_value() {
            return value;
        }
        assert!(
            start.elapsed() < limit,
            "timed out after {limit:?} waiting until {condition}"
        );
        // Back off, because many probes start a process. The pause is an eighth of the elapsed
        // time, so it adds little to a measured wait.
        pause((start.elapsed() / 8).clamp(POLL_INTERVAL, MAX_POLL_INTERVAL));
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(15);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) fn poll_delay() {
    pause(POLL_INTERVAL);
}

#[expect(
    clippy::disallowed_methods,
    reason = "this is the interval between polls of a condition that has a deadline"
)]
fn pause(duration: Duration) {
    std::thread::sleep(duration);
}

/// Writes a file that only its owner may read.
pub fn write_secret(path: &Path, text: &str) {
    write_atomically(path, text);
    std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o600))
        .expect("the test owns the file");
}

/// Writes an executable script that can be run immediately.
pub fn install_script(path: &Path, text: &str) {
    // Write from a separate process. Otherwise another test's child could inherit the open file,
    // and executing the script would fail with "Text file busy".
    let mut install = Command::new("sh");
    install.args([
        "-c",
        r#"rm -f "$1" && printf %s "$0" >"$1" && chmod 755 "$1""#,
        text,
    ]);
    assert!(install.arg(path).status().expect("sh runs").success());
}

/// Writes `text` to `path`, so that a reader never sees a partial file.
pub fn write_atomically(path: &Path, text: &str) {
    let temp_path = path.with_extension("new");
    let mut file = File::create(&temp_path).expect("the test directory is writable");
    file.write_all(text.as_bytes())
        .expect("the disk has free space");
    drop(file);
    std::fs::rename(&temp_path, path).expect("a file can be renamed within its directory");
}

//! `make playground`, with the binaries of this build: the commands that it prints work, and Ctrl-C
//! stops all its processes.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use harness::client::machine::Machine;
use harness::system::paths::{asset, binary, env_var, root};
use harness::system::process::{install_script, until};
use harness::system::terminal::{Input, Terminal};
use harness::system::test_dirs::TestDirs;

// The playground itself uses the directory name `playground`.
static DIRS: TestDirs = TestDirs::new("playground_test");

/// The process names of the playground's servers. `node` is Node.js, which runs the identity
/// provider.
const SERVERS: [&str; 4] = ["etcd", "kube-apiserver", "node", "gatepass-issuer"];

/// A playground running in its own terminal.
struct Playground {
    /// The script(1) process that provides the terminal.
    script: Child,
    lines: Receiver<String>,
    transcript: Vec<String>,
}

impl Playground {
    fn start(machine: &Machine) -> Self {
        let mut command = machine.command("script");
        let line = format!("exec {}", env!("CARGO_BIN_EXE_playground"));
        command
            .args(["--quiet", "--return", "--command", &line, "/dev/null"])
            .env("PATH", env_var("PATH").expect("a PATH"))
            // Cargo cannot build the programs from this machine's home directory.
            .env(
                "GATEPASS_BIN",
                binary("kubectl-gatepass").with_file_name(""),
            );
        if let Some(assets) = env_var("KUBEBUILDER_ASSETS") {
            command.env("KUBEBUILDER_ASSETS", assets);
        }
        let mut script = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("script runs");
        let stdout = BufReader::new(script.stdout.take().expect("a pipe"));
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                if sender.send(line.trim_end().to_owned()).is_err() {
                    break;
                }
            }
        });
        Self {
            script,
            lines,
            transcript: Vec::new(),
        }
    }

    /// Reads output until a line starts with `prefix`.
    fn read_until(&mut self, prefix: &str) {
        loop {
            let line = self.lines.recv_timeout(Duration::from_secs(120));
            let line = line.unwrap_or_else(|_| panic!("no `{prefix}` in {:#?}", self.transcript));
            let found = line.starts_with(prefix);
            self.transcript.push(line);
            if found {
                return;
            }
        }
    }

    /// The commands that the playground tells the user to run.
    fn commands(&self) -> Vec<String> {
        let ready = self
            .transcript
            .iter()
            .position(|line| line.starts_with("Ready."));
        let later_lines = &self.transcript[ready.expect("the playground is ready")..];
        later_lines
            .iter()
            .filter_map(|line| line.strip_prefix("   $ "))
            .map(str::to_owned)
            .collect()
    }

    /// The names of all descendant processes, by PID and start time.
    fn descendants(&self) -> BTreeMap<(u32, String), String> {
        let mut descendants = BTreeMap::new();
        let mut parents = vec![self.script.id()];
        let all_processes = processes();
        while let Some(parent) = parents.pop() {
            for process in all_processes
                .iter()
                .filter(|process| process.parent_pid == parent)
            {
                parents.push(process.pid);
                descendants.insert(
                    (process.pid, process.start_time.clone()),
                    process.name.clone(),
                );
            }
        }
        descendants
    }
}

impl Drop for Playground {
    fn drop(&mut self) {
        // Closing the terminal stops the playground, even if the test fails before Ctrl-C.
        let _ = self.script.kill();
        let _ = self.script.wait();
    }
}

struct Process {
    pid: u32,
    parent_pid: u32,
    start_time: String,
    name: String,
}

fn processes() -> Vec<Process> {
    let entries = fs::read_dir("/proc").expect("Linux has /proc").flatten();
    entries
        .filter_map(|entry| {
            let pid = entry.file_name().to_str()?.parse().ok()?;
            let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
            // The name is in parentheses and may contain spaces.
            let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
            let fields: Vec<_> = fields.split_ascii_whitespace().collect();
            Some(Process {
                pid,
                parent_pid: fields.get(1)?.parse().ok()?,
                start_time: (*fields.get(19)?).to_owned(),
                name: name.to_owned(),
            })
        })
        .collect()
}

/// Runs `lines` in another terminal and returns the output.
fn run_in_terminal(machine: &Machine, lines: &[String], display: Option<&str>) -> String {
    let mut command = machine.command("sh");
    command.args(["-exc", &lines.join("\n")]);
    if let Some(display) = display {
        command.env("DISPLAY", display);
    }
    let responses = [("Trust this issuer", Input::Line("yes"))];
    Terminal::start(&command)
        .answer_prompts(&responses)
        .expect_ok()
        .output
}

/// Installs a fake Chromium that logs its arguments and submits the login form with these
/// credentials. Returns the log's path.
fn install_fake_chromium(machine: &Machine, user: &str, password: &str, ca: &Path) -> PathBuf {
    let (path, log) = (
        machine.dir.join("bin/chromium"),
        machine.dir.join("chromium.log"),
    );
    let script = format!(
        "#!/bin/sh\nprintf '%s\\n' \"$@\" >'{}'\n\
         for url; do :; done\nexec python3 '{}' --user {user} --password {password} --ca '{}' \
         \"$url\"\n",
        log.display(),
        asset("idp/browser-http.py").display(),
        ca.display(),
    );
    install_script(&path, &script);
    log
}

#[test]
#[ignore = "tools: needs Chromium"]
fn printed_commands_work_until_ctrl_c() {
    // The `Machine` only provides the user's environment. The playground starts its own identity
    // provider.
    let machine = Machine::without_idp(&DIRS.dir("user"), None, None);
    let mut playground = Playground::start(&machine);
    playground.read_until("Ctrl-C here");
    let transcript = playground.transcript.join("\n");
    let account_text = transcript.split("knows user ").nth(1).expect("an account");
    let words: Vec<_> = account_text.split([' ', ',', '.']).collect();
    let (user, password) = (words[0], words[3]);

    let commands = playground.commands();
    let ca = root().join("target/e2e/playground/world/idp/ca.crt");
    let log = install_fake_chromium(&machine, user, password, &ca);
    let output = run_in_terminal(&machine, &commands, Some(":7"));
    let username = output
        .lines()
        .find_map(|line| line.strip_prefix("Username "));
    assert_eq!(username.map(str::trim), Some(user), "{output}");
    assert!(
        output.contains("No resources found in default namespace."),
        "{output}"
    );
    let arguments = fs::read_to_string(log).expect("Chromium was started");
    assert!(
        arguments.contains("--ignore-certificate-errors-spki-list="),
        "{arguments}"
    );

    // Repeat without a display, and replace the final logout with the administrator's revoke
    // command.
    let revoke_command = playground.transcript.iter().map(|line| line.trim());
    let revoke_command = revoke_command
        .filter(|line| line.starts_with("KUBECONFIG="))
        .map(str::to_owned);
    let commands: Vec<_> = commands[..commands.len() - 1]
        .iter()
        .cloned()
        .chain(revoke_command)
        .collect();
    let output = run_in_terminal(&machine, &commands, None);
    assert!(output.contains("The revocation is in effect."), "{output}");

    let descendants = playground.descendants();
    for name in SERVERS {
        assert!(
            descendants
                .values()
                .any(|program| program.starts_with(name)),
            "{name} is not running: {descendants:?}"
        );
    }
    let terminal = playground.script.stdin.as_mut().expect("a pipe");
    terminal
        .write_all(b"\x03")
        .expect("the terminal accepts input");
    let status = until("the playground exits", || {
        playground
            .script
            .try_wait()
            .expect("a child can be waited for")
    });
    playground.read_until("Nothing is left running.");
    assert!(status.success(), "{status}: {:#?}", playground.transcript);
    let survivors = || -> Vec<_> {
        processes()
            .into_iter()
            .filter_map(|process| descendants.get(&(process.pid, process.start_time)))
            .collect()
    };
    let running_servers: Vec<_> = survivors()
        .into_iter()
        .filter(|name| SERVERS.iter().any(|server| name.starts_with(server)))
        .collect();
    assert!(
        running_servers.is_empty(),
        "still running: {running_servers:?}"
    );
    // The shells that supervise the processes may take a moment longer to exit.
    until("all processes have exited", || survivors().is_empty());
}

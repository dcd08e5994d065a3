//! A break-glass participant, with a machine and a key that decrypts the participant's share of the
//! CA key.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use age::secrecy::ExposeSecret as _;
use serde_json::Value;

use crate::break_glass::age_plugin::{self, generate_native_key, write_plugin_identity};
use crate::break_glass::piped_process::PipedProcess;
use crate::client::machine::{CommandOutput, Machine, kubeconfig};
use crate::kubernetes::cluster::Cluster;
use crate::system::netns::unshare;
use crate::system::paths::program;
use crate::system::process::write_atomically;
use crate::system::terminal::Terminal;

/// The kind of key that decrypts a share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    /// A native age key.
    X25519,
    /// An Ed25519 SSH key in a file.
    SshEd25519,
    /// A passphrase-protected SSH key in a file.
    SshEd25519Locked(&'static str),
    /// An RSA SSH key in a file.
    SshRsa,
    /// A post-quantum key for age-plugin-pq.
    PostQuantum,
    /// A key for the fake plugin in [`crate::break_glass::age_plugin`].
    FakePlugin,
    /// No key, only a passphrase that the holder types.
    Passphrase,
}

/// A user with their own machine.
pub struct Participant {
    /// The holder name in the kit.
    pub name: String,
    pub machine: Machine,
    /// The age recipient that the share is encrypted to, or the word `passphrase`.
    pub recipient: String,
    /// Whether commands run without any network, including loopback.
    pub offline: bool,
}

impl Participant {
    /// Creates a participant in a subdirectory of `dir`. The machine has no keyring, so
    /// kubectl-gatepass stores secrets in files.
    pub fn new(dir: &Path, name: &str, key_kind: KeyKind) -> Self {
        Self::on_machine(
            Machine::without_idp(&dir.join(name), None, None),
            name,
            key_kind,
        )
    }

    /// Creates a participant on an existing machine, such as one with an identity provider or a
    /// fake clock.
    pub fn on_machine(machine: Machine, name: &str, key_kind: KeyKind) -> Self {
        let key_file = machine.dir.join("home").join(IDENTITY_FILE);
        let recipient = match key_kind {
            KeyKind::X25519 => {
                #[expect(deprecated, reason = "X25519 keys remain supported")]
                let identity = age::x25519::Identity::generate();
                write_atomically(
                    &key_file,
                    &format!("{}\n", identity.to_string().expose_secret()),
                );
                identity.to_public().to_string()
            }
            KeyKind::PostQuantum => generate_post_quantum_key(&key_file),
            KeyKind::FakePlugin => {
                write_atomically(&key_file, &format!("{}\n", age_plugin::IDENTITY));
                age_plugin::RECIPIENT.to_owned()
            }
            KeyKind::SshEd25519 => generate_ssh_key(&key_file, name, "ed25519", ""),
            KeyKind::SshEd25519Locked(passphrase) => {
                generate_ssh_key(&key_file, name, "ed25519", passphrase)
            }
            KeyKind::SshRsa => generate_ssh_key(&key_file, name, "rsa", ""),
            KeyKind::Passphrase => "passphrase".to_owned(),
        };
        Self {
            name: name.to_owned(),
            machine,
            recipient,
            offline: false,
        }
    }

    /// Runs all later commands without any network, including loopback.
    pub fn offline(mut self) -> Self {
        self.offline = true;
        self
    }

    /// Returns the value for `--holder`.
    pub fn holder_arg(&self) -> String {
        format!("{}={}", self.name, self.recipient)
    }

    /// Returns the home directory, which is also the working directory of commands.
    pub fn home(&self) -> PathBuf {
        self.machine.dir.join("home")
    }

    /// Returns the path of a file in the home directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.home().join(name)
    }

    /// Returns the path of the key that decrypts the share.
    pub fn identity_file(&self) -> PathBuf {
        self.file(IDENTITY_FILE)
    }

    /// Returns the private key that decrypts the share.
    pub fn key_file_contents(&self) -> String {
        fs::read_to_string(self.identity_file()).expect("the participant has a key file")
    }

    /// Copies a file into the home directory, as if received by USB drive or email.
    pub fn receive(&self, file: &Path) -> PathBuf {
        let name = file
            .file_name()
            .expect("a file")
            .to_str()
            .expect("a UTF-8 file name");
        let copy = self.file(name);
        fs::copy(file, &copy).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        copy
    }

    /// Writes a kubeconfig for a cluster with this issuer URL. The issuer need not be running.
    pub fn configure_cluster(&self, cluster: &Cluster, issuer_url: &str) {
        let entry = cluster.entry("here", issuer_url, &cluster.ca);
        self.machine.write_kubeconfig(&kubeconfig(vec![entry]));
    }

    /// Builds a `kubectl-gatepass break-glass …` command with this participant's environment.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = self.machine.command("kubectl-gatepass");
        command
            .env("USER", &self.name)
            .arg("break-glass")
            .args(args);
        if !self.offline {
            return command;
        }
        let mut isolated_command = unshare();
        isolated_command
            .arg(command.get_program())
            .args(command.get_args())
            .env_clear()
            .envs(
                command
                    .get_envs()
                    .filter_map(|(name, value)| Some((name, value?))),
            )
            .current_dir(
                command
                    .get_current_dir()
                    .expect("the command has a working directory"),
            );
        isolated_command
    }

    /// Runs a break-glass command with empty stdin.
    pub fn run(&self, args: &[&str]) -> CommandOutput {
        self.machine.run(&mut self.command(args))
    }

    /// Runs a break-glass command and parses its output as JSON.
    pub fn json(&self, args: &[&str]) -> Value {
        self.run(args).expect_ok().json()
    }

    pub fn start_in_terminal(&self, args: &[&str]) -> Terminal {
        Terminal::start(&self.command(args))
    }

    /// Starts a break-glass command that exchanges its messages over pipes.
    pub fn start_piped(&self, args: &[&str]) -> PipedProcess {
        PipedProcess::start(&self.name, self.command(args))
    }

    /// Runs kubectl and asserts that it announces the emergency session exactly once.
    pub fn kubectl_in_emergency_session(&self, args: &[&str]) -> CommandOutput {
        let run = self.machine.kubectl(args).expect_ok();
        let notice = format!("as break-glass:{} until ", self.name);
        assert_eq!(
            run.stderr.matches("BREAK-GLASS: ").count(),
            1,
            "{}",
            run.stderr
        );
        assert!(run.stderr.contains(&notice), "{}", run.stderr);
        run
    }

    /// Runs the last line of the output of `open`, which must use the emergency session.
    pub fn run_suggested_command(&self, output: &str) {
        let command = output.trim().lines().last().expect("a line");
        let run = self
            .machine
            .run(self.machine.command("sh").args(["-c", command]));
        let user = format!("break-glass:{}", self.name);
        assert!(run.expect_ok().stdout.contains(&user), "{output}");
    }

    /// Starts an interactive shell, for typing the commands of a runbook.
    pub fn shell(&self) -> Terminal {
        let mut command = self.machine.command("sh");
        command
            .env("PS1", PROMPT)
            .env("ENV", "")
            .env("USER", &self.name);
        let mut shell = Terminal::start(&command);
        shell.wait_for(PROMPT);
        shell
    }
}

pub const PROMPT: &str = "user@home$ ";

const IDENTITY_FILE: &str = "key.txt";

fn generate_post_quantum_key(file: &Path) -> String {
    let native_key_file = file.with_extension("native");
    let recipient = generate_native_key(&native_key_file);
    write_plugin_identity(&native_key_file, file);
    recipient
}

fn generate_ssh_key(file: &Path, name: &str, kind: &str, passphrase: &str) -> String {
    let mut command = Command::new(program("ssh-keygen"));
    command.args(["-q", "-t", kind, "-C", name, "-N", passphrase]);
    if kind == "rsa" {
        // 2048 bits is the smallest size that all tools accept, and so the fastest to generate.
        command.args(["-b", "2048"]);
    }
    let out = command
        .arg("-f")
        .arg(file)
        .output()
        .expect("ssh-keygen runs");
    assert!(
        out.status.success(),
        "{}",
        String::from_utf8_lossy(&out.stderr)
    );
    let public_key_file = file.with_extension("txt.pub");
    let public_key = fs::read_to_string(public_key_file).expect("ssh-keygen wrote the public key");
    // Drop the key's comment.
    let fields: Vec<_> = public_key.split_ascii_whitespace().take(2).collect();
    fields.join(" ")
}

/// Extracts the commands from a printed runbook: lines that start with `$ `, continued by a
/// trailing `\`.
pub fn runbook_commands(runbook: &str) -> Vec<String> {
    let mut commands = Vec::new();
    let mut lines = runbook.lines().map(str::trim);
    while let Some(line) = lines.next() {
        let Some(first_line) = line.strip_prefix("$ ") else {
            continue;
        };
        let mut command = first_line.to_owned();
        while let Some(head) = command.strip_suffix('\\') {
            command = format!("{head}{}", lines.next().unwrap_or_default());
        }
        commands.push(command);
    }
    commands
}

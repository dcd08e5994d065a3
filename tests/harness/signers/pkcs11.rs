//! A non-exportable key in SoftHSM or a TPM (swtpm), accessed through OpenSSH's agent.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::json;
use tempfile::TempDir;

use crate::client::machine::Machine;
use crate::system::paths::library;
use crate::system::process::{ManagedProcess, StopSignal, until, write_atomically};

/// The PIN of every token.
pub const PIN: &str = "246810";
/// SoftHSM's module.
pub const SOFTHSM: &str = "/usr/lib/softhsm/libsofthsm2.so";

/// A token with one ECDSA key, and the agent that has loaded it.
pub struct Pkcs11Token {
    /// The directory that contains the token's files.
    pub dir: PathBuf,
    module: PathBuf,
    /// The directory for Unix sockets. It is outside `dir`, because socket paths must be short.
    socket_dir: TempDir,
    /// The SSH agent is the last process in this list.
    processes: Vec<ManagedProcess>,
}

impl Pkcs11Token {
    /// Creates a SoftHSM token with a P-256 key, which stands in for a smart card or an HSM.
    pub fn softhsm(dir: &Path) -> Self {
        Self::empty(dir, SOFTHSM.into()).with_key("prime256v1")
    }

    /// Like `softhsm`, with a P-384 key.
    pub fn softhsm_p384(dir: &Path) -> Self {
        Self::empty(dir, SOFTHSM.into()).with_key("secp384r1")
    }

    /// Creates a token in a software TPM.
    pub fn tpm(dir: &Path) -> Self {
        let mut token = Self::empty(dir, library("libtpm2_pkcs11.so.1"));
        let listeners =
            "--server type=unixio,path=$SOCKETS/tpm --ctrl type=unixio,path=$SOCKETS/tpm.ctrl";
        token.start_daemon(
            "tpm",
            &format!(
                "swtpm socket --tpm2 --tpmstate dir=tokens --flags not-need-init,startup-clear \
                 {listeners}"
            ),
        );
        token.with_key("prime256v1")
    }

    fn empty(dir: &Path, module: PathBuf) -> Self {
        fs::create_dir_all(dir.join("tokens")).expect("the test directory is writable");
        write_atomically(
            &dir.join("softhsm.conf"),
            &format!("directories.tokendir = {}/tokens\n", dir.display()),
        );
        // The askpass script enters the PIN and denies every confirmation prompt.
        write_atomically(
            &dir.join("askpass"),
            "#!/bin/sh\n[ \"$SSH_ASKPASS_PROMPT\" != confirm ] && echo $PIN\n",
        );
        Self {
            dir: dir.to_owned(),
            module,
            socket_dir: TempDir::new().expect("a temporary directory"),
            processes: Vec::new(),
        }
    }

    fn with_key(mut self, curve: &str) -> Self {
        self.shell(&format!(
            "chmod +x askpass
             pkcs11-tool --module $MODULE --slot-index 0 --init-token --label card --so-pin 135790
             pkcs11-tool --module $MODULE --token-label card --login --login-type so \
               --so-pin 135790 --init-pin --new-pin $PIN
             pkcs11-tool --module $MODULE --token-label card --login --pin $PIN \
               --keypairgen --key-type EC:{curve} --label work --id 01"
        ));
        self.start_daemon("agent", "ssh-agent -d -a $SSH_AUTH_SOCK");
        self.shell("ssh-add -s $MODULE");
        self
    }

    /// Starts a daemon, and waits until it has created the socket `$SOCKETS/<name>`.
    fn start_daemon(&mut self, name: &'static str, command_line: &str) {
        let log = self.dir.join(name).with_extension("log");
        self.processes.push(ManagedProcess::spawn(
            name,
            &self.command(&format!("exec {command_line}")),
            &log,
            None,
            StopSignal::Kill,
        ));
        until(&format!("the {name} socket exists"), || {
            self.socket_dir.path().join(name).exists()
        });
    }

    fn command(&self, script: &str) -> Command {
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &format!("cd \"$0\"; {script}")])
            .arg(&self.dir);
        shell.envs([
            ("MODULE", self.module.clone()),
            ("PIN", PIN.into()),
            ("SOCKETS", self.socket_dir.path().into()),
            ("SSH_AUTH_SOCK", self.socket()),
            ("SSH_ASKPASS", self.dir.join("askpass")),
            ("SSH_ASKPASS_REQUIRE", "force".into()),
            ("SOFTHSM2_CONF", self.dir.join("softhsm.conf")),
            ("TPM2_PKCS11_STORE", self.dir.clone()),
            (
                "TPM2_PKCS11_TCTI",
                format!("swtpm:path={}/tpm", self.socket_dir.path().display()).into(),
            ),
        ]);
        shell
    }

    /// Runs shell commands in the token's directory, with `$SSH_AUTH_SOCK`, `$MODULE` and `$PIN`
    /// set.
    #[track_caller]
    pub fn shell(&self, script: &str) -> String {
        let Output {
            status,
            stdout,
            stderr,
        } = self.command(script).output().expect("sh runs");
        assert!(
            status.success(),
            "{script}: {}",
            String::from_utf8_lossy(&stderr)
        );
        String::from_utf8(stdout).expect("UTF-8 text")
    }

    /// The agent's socket.
    pub fn socket(&self) -> PathBuf {
        self.socket_dir.path().join("agent")
    }

    /// The agent's process.
    pub fn agent(&self) -> &ManagedProcess {
        self.processes.last().expect("the agent was started")
    }

    /// The key's fingerprint.
    pub fn fingerprint(&self) -> String {
        self.shell("ssh-add -l")
            .split(' ')
            .nth(1)
            .expect("a key")
            .to_owned()
    }

    /// Configures the machine to use this key as its session key.
    pub fn use_as_session_key(&self, machine: &Machine) {
        machine.configure(|config| {
            config["sessionKey"] = self.fingerprint().into();
            config["sshAgent"] = json!(self.socket());
        });
    }

    /// Counts the signature requests (message type 13) in the agent's debug log.
    pub fn sign_request_count(&self) -> usize {
        fs::read_to_string(self.dir.join("agent.log"))
            .expect("the log file exists")
            .matches(" type 13")
            .count()
    }
}

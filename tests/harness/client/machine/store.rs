//! Chooses where a machine's plugin stores secrets, and inspects and removes them.

use std::fs;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::Machine;
use super::desktop::{has_secret_service, require_secret_service};
use crate::system::kernel_keyring::{self, KernelKey};
use crate::system::panics::CheckedOutput as _;
use crate::system::process::send_signal;

/// A place for sessions that leaves the entries of the user who runs the tests alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    /// A private gnome-keyring.
    SecretService,
    KernelKeyring,
    Memory,
    /// For macOS, where the plugin's keychain entry would be the one of the user's real sessions.
    File,
}

impl Store {
    /// The best store that this host has.
    pub fn best() -> Self {
        if !cfg!(target_os = "linux") {
            Self::File
        } else if has_secret_service() {
            Self::SecretService
        } else if kernel_keyring::is_usable() {
            Self::KernelKeyring
        } else {
            Self::Memory
        }
    }
}

impl Machine {
    /// Returns the plugin's secrets in the desktop keyring, which any program of the same user can
    /// read.
    pub fn keyring_secrets(&self) -> Vec<String> {
        require_secret_service();

        let output = self
            .command("secret-tool")
            .args(["search", "--all", "--unlock", "service", SERVICE])
            .checked_output();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        text.lines()
            .filter_map(|line| line.strip_prefix("secret = "))
            .map(|secret| match secret.strip_prefix("base64:") {
                Some(encoded) => {
                    let decoded = BASE64.decode(encoded.as_bytes()).expect("valid Base64");
                    String::from_utf8_lossy(&decoded).into_owned()
                }
                None => secret.to_owned(),
            })
            .collect()
    }

    /// Returns the sessions that the plugin stored in the desktop keyring.
    pub fn stored_sessions(&self) -> Vec<Value> {
        let secrets = self.keyring_secrets().into_iter();
        secrets
            .filter_map(|secret| serde_json::from_str::<Value>(&secret).ok())
            .filter(|entry| entry.get("loginToken").is_some())
            .collect()
    }

    /// Locks the desktop's keyring, as a screen saver may.
    pub fn lock_keyring(&self) {
        require_secret_service();

        let lock_args = "--session --print-reply --dest=org.freedesktop.secrets \
            /org/freedesktop/secrets org.freedesktop.Secret.Service.Lock \
            array:objpath:/org/freedesktop/secrets/collection/login";
        let output = self
            .command("dbus-send")
            .args(lock_args.split_ascii_whitespace())
            .checked_output();
        assert!(output.status.success(), "{output:?}");
    }

    /// Sends a signal to the keyring daemon. If the daemon exits, it is restarted unlocked.
    pub fn signal_keyring(&self, signal: &str) {
        require_secret_service();

        let desktop = self.desktop.as_ref().expect("this machine has a desktop");
        desktop.signal(signal);
    }

    /// Returns the directories in which the keyring daemon keeps its files.
    pub fn keyring_dirs(&self) -> Vec<PathBuf> {
        require_secret_service();

        ["XDG_DATA_HOME", "XDG_RUNTIME_DIR"]
            .iter()
            .map(|name| PathBuf::from(&self.environment[*name]))
            .collect()
    }

    /// Counts this machine's entries of any kind in the kernel's user keyring.
    pub fn kernel_credential_count(&self) -> usize {
        self.kernel_keys("")
            .iter()
            .filter(|key| key.is_linked())
            .count()
    }

    /// Returns this machine's keys in the kernel keyring whose entry name starts with `kind`.
    pub fn kernel_keys(&self, kind: &str) -> Vec<KernelKey> {
        let mut keys = kernel_keyring::keys();
        keys.retain(|key| self.owns_entry(&key.description, kind));
        keys
    }

    /// Like `kernel_keys`, for the tmpfs files to which the plugin falls back.
    pub fn tmpfs_files(&self, kind: &str) -> Vec<PathBuf> {
        self.entry_files(&tmpfs_dir(), kind)
    }

    /// Returns the only secret of `store: file` whose entry name starts with `kind`.
    pub fn stored_file(&self, kind: &str) -> Value {
        let (_, _, secret) = self.read_stored_file(kind);
        secret
    }

    /// Changes the secret that [`Self::stored_file`] returns.
    pub fn edit_stored_file(&self, kind: &str, change: impl FnOnce(&mut Value)) {
        let (path, header, mut secret) = self.read_stored_file(kind);
        change(&mut secret);

        let secret = secret.to_string();
        let content = format!("{header}\n{}\n{secret}", secret.len());
        fs::write(path, content).expect("the file is writable");
    }

    /// A file has a header of two lines, the secret's length and the secret.
    fn read_stored_file(&self, kind: &str) -> (PathBuf, String, Value) {
        let files = self.entry_files(&self.state_dir().join("secrets"), kind);
        let [path] = <[_; 1]>::try_from(files).expect("exactly one such secret is stored");

        let content = fs::read_to_string(&path).expect("the file is readable");
        let lines: Vec<_> = content.splitn(4, '\n').collect();
        let secret = serde_json::from_str(lines[3]).expect("the secret is JSON");
        (path, lines[..2].join("\n"), secret)
    }

    /// Deletes the cached credential but keeps the session.
    pub fn forget_credential(&self) {
        self.remove_entries("credential:");
    }

    /// Removes what would otherwise outlive the test.
    pub(super) fn remove_secrets(&self) {
        self.remove_entries("");

        let state_hash = digest(&SHA256, self.state_dir().as_os_str().as_encoded_bytes());
        let _may_be_missing =
            fs::remove_dir_all(tmpfs_dir().join(BASE64URL_NOPAD.encode(state_hash.as_ref())));
    }

    /// The PIDs of this user's background processes, which work in the state directory. The list is
    /// empty where there is no `/proc`.
    pub fn renewal_pids(&self) -> Vec<String> {
        let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
        processes
            .filter(|process| {
                let directory = fs::read_link(process.path().join("cwd"));
                directory.is_ok_and(|directory| directory == self.state_dir())
            })
            .map(|process| process.file_name().to_string_lossy().into_owned())
            .collect()
    }

    /// Processes that this misses exit within a minute, because their credential is gone.
    pub(super) fn stop_renewal_processes(&self) {
        for pid in self.renewal_pids() {
            let _may_have_exited = send_signal("TERM", &pid);
        }
    }

    fn remove_entries(&self, kind: &str) {
        for dir in [tmpfs_dir(), self.state_dir().join("secrets")] {
            for file in self.entry_files(&dir, kind) {
                let _may_be_missing = fs::remove_file(file);
            }
        }

        for key in self.kernel_keys(kind) {
            key.unlink();
        }
    }

    fn entry_files(&self, dir: &Path, kind: &str) -> Vec<PathBuf> {
        let is_match = |path: &PathBuf| {
            let content = fs::read(path).unwrap_or_default();
            let content = String::from_utf8_lossy(&content);
            content
                .lines()
                .nth(1)
                .is_some_and(|name| self.owns_entry(name, kind))
        };

        let files = fs::read_dir(dir).into_iter().flatten().flatten();
        files
            .map(|file| file.path())
            .filter(|path| path.is_file())
            .filter(is_match)
            .collect()
    }

    /// An entry's name ends with its percent-encoded state directory.
    fn owns_entry(&self, name: &str, kind: &str) -> bool {
        let name = percent_decode_str(name).decode_utf8_lossy();
        let state_dir = format!(":{}", self.dir.join("state").display());
        name.starts_with(&format!("{SERVICE}:{kind}")) && name.contains(&state_dir)
    }

    fn state_dir(&self) -> PathBuf {
        self.dir.join("state/gatepass")
    }
}

/// Returns the tmpfs directory that the plugin uses when it cannot write to the home directory or
/// the kernel keyring.
fn tmpfs_dir() -> PathBuf {
    let login_uid = fs::read_to_string("/proc/self/loginuid").unwrap_or_default();
    format!(
        "/dev/shm/gatepass-{}-{login_uid}",
        rustix::process::getuid().as_raw()
    )
    .into()
}

/// The service name under which the plugin stores its entries in every keyring.
const SERVICE: &str = "gatepass";

//! Store errors, each with a hint for the next step.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use crate::os::paths;

/// Store errors. A missing entry is not an error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    #[error("the keyring is locked")]
    Locked,
    /// macOS could not show its dialog, as over SSH and in the background process, or the user
    /// dismissed it.
    #[error("the macOS keychain is locked, or does not allow this version of the plugin to use it")]
    KeychainLocked,
    #[error("no keyring is available (there is no D-Bus session bus)")]
    NoBus,
    /// The session bus has no Secret Service.
    #[error("no keyring (Secret Service) is running on this D-Bus session bus")]
    NoService,
    /// The session bus is still waiting for the Secret Service that it launched. Under VNC, that
    /// service often connects to another bus.
    #[error("the keyring (Secret Service) did not start in time")]
    NotStarted,
    /// The keyring has never been set up, or it is locked and does not hold the entry. Both are
    /// usual over SSH and in WSL.
    #[error("the keyring has no unlocked default collection")]
    NoCollection,
    /// The keyring prompts the user before it stores or deletes anything, as KeePassXC does.
    #[error("the desktop keyring requires confirmation for every change, as KeePassXC does")]
    NeedsPrompt,
    #[error("the keyring did not respond within {} s", .after.as_secs_f32())]
    Timeout { after: Duration },
    /// The keyring exited during the call.
    #[error("the keyring exited before it responded")]
    Disconnected,
    /// The operating system or the session bus refused access.
    #[error("{store} denied access")]
    Denied { store: &'static str },
    #[error("{store} is full: this user's quota is exhausted")]
    Full { store: &'static str },
    #[error("a secret of {bytes} bytes is too large for {store}")]
    TooLong { store: &'static str, bytes: usize },
    #[error("this machine has no {store}")]
    Unsupported { store: &'static str },
    /// Other users could read or write a file or directory.
    #[error("{path} is not safe for storing secrets: {fault}", path = path.display())]
    Untrusted { path: PathBuf, fault: &'static str },
    #[error("cannot use {path}: {kind}", path = path.display())]
    Io { path: PathBuf, kind: io::ErrorKind },
    #[error("{store} failed: {reason}")]
    Failed {
        store: &'static str,
        /// The backend's error message. It never contains a secret.
        reason: String,
    },
}

impl StoreError {
    pub fn hint(&self) -> String {
        const USE_ANOTHER_STORE: &str = "set `store: file` (unencrypted, readable only by you) or, \
            on Linux, `store: kernel` (cleared on reboot) in ~/.config/gatepass/config.yaml";
        let first_step = match self {
            Self::Locked => {
                "unlock it: log in to the desktop, or open a program that asks for the keyring's \
                 password"
            }
            Self::KeychainLocked => {
                return "over SSH, run `security unlock-keychain`; after an upgrade, run `kubectl \
                        gatepass doctor` on the Mac's desktop and choose Always Allow"
                    .into();
            }
            Self::NoBus | Self::NeedsPrompt => return USE_ANOTHER_STORE.into(),
            Self::NoService => "start a keyring such as gnome-keyring or KWallet",
            Self::NotStarted => "start gnome-keyring or KWallet on this D-Bus session bus",
            Self::NoCollection => {
                "create or unlock the default keyring, for example with Passwords and Keys \
                 (seahorse)"
            }
            Self::Timeout { .. } => {
                "check for an open keyring dialog and respond to it; if there is none, restart the \
                 keyring (on Linux, gnome-keyring-daemon or KWallet)"
            }
            Self::Denied { .. } | Self::Unsupported { .. } => {
                return "set `store: file` (unencrypted, readable only by you) in \
                        ~/.config/gatepass/config.yaml; containers often block access to keyrings"
                    .into();
            }
            Self::Full { .. } => {
                return "log out of sessions that you do not need (kubectl gatepass logout), or use \
                        another `store:` in ~/.config/gatepass/config.yaml"
                    .into();
            }
            Self::Untrusted { path, .. } => {
                return format!(
                    "find out who created {}, then delete it and try again; or {}",
                    path.display(),
                    paths::permission_hint(path)
                );
            }
            Self::Io { path, kind } if *kind == io::ErrorKind::PermissionDenied => {
                return paths::permission_hint(path);
            }
            Self::Io { .. } => {
                return "make sure that the file system of this path is mounted, has free space and \
                        is writable".into();
            }
            Self::Disconnected | Self::TooLong { .. } | Self::Failed { .. } => {
                return format!("try again, or {USE_ANOTHER_STORE}");
            }
        };
        format!("{first_step}, or {USE_ANOTHER_STORE}")
    }

    /// Whether there is no keyring that works without user interaction, as is usual in containers
    /// and on servers.
    pub fn is_unavailable(&self) -> bool {
        matches!(
            self,
            Self::NoBus
                | Self::NoService
                | Self::NotStarted
                | Self::NoCollection
                | Self::NeedsPrompt
        )
    }

    /// Whether to try the next backend after this error from a volatile backend.
    pub(super) fn allows_fallback(&self) -> bool {
        matches!(
            self,
            Self::Denied { .. }
                | Self::Full { .. }
                | Self::Unsupported { .. }
                | Self::TooLong { .. }
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keyring_errors_suggest_alternative_store() {
        assert_eq!(
            StoreError::Timeout {
                after: Duration::from_millis(1500)
            }
            .to_string(),
            "the keyring did not respond within 1.5 s"
        );
        for error in [
            StoreError::Locked,
            StoreError::NoBus,
            StoreError::NoService,
            StoreError::NotStarted,
            StoreError::NoCollection,
        ] {
            assert!(error.hint().contains("store: kernel"), "{}", error.hint());
        }
    }
}

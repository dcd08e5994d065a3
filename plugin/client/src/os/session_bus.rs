//! Explains how a program that has found no D-Bus session bus can reach the desktop's keyring. Cron
//! and MCP clients start programs without the variables that lead to it.
//!
//! The plugin never connects to a bus that its environment does not name. Administrators who share
//! an account would otherwise use each other's sessions.

use std::path::{Path, PathBuf};

/// The environment variables by which libdbus finds the bus.
#[derive(Debug, Default)]
pub struct BusVariables {
    /// Whether `DBUS_SESSION_BUS_ADDRESS` is set. It takes precedence over the directory.
    pub(crate) has_address: bool,
    /// The value of `XDG_RUNTIME_DIR`.
    pub(crate) runtime_dir: Option<PathBuf>,
}

impl BusVariables {
    /// Returns `None` if the user has no bus in the usual place, or the variables already lead
    /// there.
    pub(crate) fn hint(&self) -> Option<String> {
        self.hint_for(&dir_of_own_bus(Path::new("/run/user"))?)
    }

    fn hint_for(&self, bus_dir: &Path) -> Option<String> {
        if !self.has_address && self.runtime_dir.as_deref() == Some(bus_dir) {
            return None;
        }

        let mut hint = format!(
            "if you are already logged in, this program cannot reach your keyring: start it with \
             XDG_RUNTIME_DIR={}",
            bus_dir.display()
        );
        if self.has_address {
            hint += " and without DBUS_SESSION_BUS_ADDRESS";
        }
        Some(hint)
    }
}

/// Returns this user's directory in `parent`, if its `bus` is a socket of this user.
#[cfg(target_os = "linux")]
fn dir_of_own_bus(parent: &Path) -> Option<PathBuf> {
    use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};

    let uid = rustix::process::getuid().as_raw();
    let dir = parent.join(uid.to_string());
    // libdbus does not follow a link either.
    let bus = dir.join("bus").symlink_metadata().ok()?;
    (bus.file_type().is_socket() && bus.uid() == uid).then_some(dir)
}

/// Always `None`, because only the keyrings of Linux need a bus.
#[cfg(not(target_os = "linux"))]
fn dir_of_own_bus(_: &Path) -> Option<PathBuf> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hint(has_address: bool, runtime_dir: Option<&str>) -> Option<String> {
        let variables = BusVariables {
            has_address,
            runtime_dir: runtime_dir.map(PathBuf::from),
        };
        variables.hint_for(Path::new("/run/user/1000"))
    }

    #[test]
    fn names_the_directory_if_the_variable_is_missing_or_wrong() {
        for runtime_dir in [None, Some("/run/user/0")] {
            let hint = hint(false, runtime_dir).unwrap();
            assert!(hint.ends_with("XDG_RUNTIME_DIR=/run/user/1000"), "{hint}");
        }
    }

    #[test]
    fn names_a_stale_address_that_overrides_the_directory() {
        let hint = hint(true, Some("/run/user/1000")).unwrap();
        assert!(hint.ends_with("without DBUS_SESSION_BUS_ADDRESS"), "{hint}");
    }

    #[test]
    fn does_not_advise_what_is_already_set() {
        assert_eq!(hint(false, Some("/run/user/1000/")), None);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn only_a_socket_is_a_bus() {
        let parent = tempfile::tempdir().unwrap();
        let uid = rustix::process::getuid().as_raw();
        let dir = parent.path().join(uid.to_string());
        std::fs::create_dir(&dir).unwrap();
        assert_eq!(dir_of_own_bus(parent.path()), None);

        std::fs::write(dir.join("bus"), "").unwrap();
        assert_eq!(dir_of_own_bus(parent.path()), None);

        std::fs::remove_file(dir.join("bus")).unwrap();
        let _socket = std::os::unix::net::UnixListener::bind(dir.join("bus")).unwrap();
        assert_eq!(dir_of_own_bus(parent.path()), Some(dir));
    }
}

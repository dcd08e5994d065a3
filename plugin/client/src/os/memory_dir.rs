//! A private tmpfs directory, used as a fallback when the home directory is read-only or the kernel
//! keyring is unavailable.
//!
//! Administrators who become root on the same machine get separate directories, based on the
//! kernel's login UID.

use std::path::{Path, PathBuf};

use crate::keys::sha256_base64url;

/// Finds the directory, creating it if `create` is set. Returns `None` if no tmpfs is available.
///
/// Any user can create a directory with any name in `/dev/shm`, so a directory is used only if the
/// current user owns it.
#[cfg(target_os = "linux")]
pub fn dir(create: bool) -> Option<PathBuf> {
    use std::fs::{Permissions, read_dir, read_to_string};
    use std::os::unix::fs::PermissionsExt as _;

    use crate::os::paths::{check_private_dir, create_private_dir};

    const SHM_DIR: &str = "/dev/shm";
    const TMPFS: rustix::fs::FsWord = 0x0102_1994;
    // Require a tmpfs: otherwise the key that encrypts the secrets on disk would itself be written
    // to disk.
    rustix::fs::statfs(SHM_DIR)
        .ok()
        .filter(|stats| stats.f_type == TMPFS)?;
    let login_uid = read_to_string("/proc/self/loginuid").unwrap_or_default();
    let name = format!(
        "gatepass-{}-{login_uid}",
        rustix::process::getuid().as_raw()
    );
    let prefix = format!("{name}.");
    let candidates = read_dir(SHM_DIR).ok()?.flatten().filter(|entry| {
        let file_name = entry.file_name();
        file_name == *name || file_name.to_string_lossy().starts_with(&prefix)
    });
    let owned_dir = candidates
        .map(|entry| entry.path())
        .filter(|path| check_private_dir(path).is_ok())
        .min();
    if owned_dir.is_some() || !create {
        return owned_dir;
    }
    // Use a fixed name, so that processes that start together agree on the directory.
    let preferred = Path::new(SHM_DIR).join(name);
    if create_private_dir(&preferred).is_ok() {
        return Some(preferred);
    }
    // Another user has taken that name, so use one that cannot be guessed.
    let mut dir = tempfile::Builder::new();
    dir.prefix(&prefix)
        .permissions(Permissions::from_mode(0o700));
    dir.tempdir_in(SHM_DIR).ok().map(tempfile::TempDir::keep)
}

/// Always `None`, because the tmpfs fallback exists only on Linux.
#[cfg(not(target_os = "linux"))]
pub fn dir(_: bool) -> Option<PathBuf> {
    None
}

/// The tmpfs directory to use in place of `original` if that is not writable. `create` is passed to
/// [`dir`].
pub fn fallback_for(original: &Path, create: bool) -> Option<PathBuf> {
    Some(dir(create)?.join(sha256_base64url(original.as_os_str().as_encoded_bytes())))
}

/// Whether the current user cannot write to a directory, or cannot create it if it is missing.
#[cfg(target_os = "linux")]
pub fn is_read_only(dir: &Path) -> bool {
    let ancestor = dir.ancestors().find(|dir| dir.exists());
    ancestor
        .is_some_and(|ancestor| rustix::fs::access(ancestor, rustix::fs::Access::WRITE_OK).is_err())
}

/// Always false, because only Linux has a tmpfs fallback for a read-only directory.
#[cfg(not(target_os = "linux"))]
pub fn is_read_only(_: &Path) -> bool {
    false
}

//! The sockets that `kubectl gatepass ssh` creates on a remote host. Each leads back to the plugin
//! on an SSH client's machine.

use std::fs::{self, Metadata};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustix::process::geteuid;

use crate::auth::credential::{Credential, Origin};

/// The directory in which ssh creates the sockets.
pub const SOCKET_DIR: &str = "/tmp";

/// Lists the forwarded sockets owned by the current user.
pub fn sockets(dir: &Path) -> impl Iterator<Item = (PathBuf, Metadata)> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| {
        let name = entry.file_name();
        let path = entry.path();
        let name = name.to_string_lossy();
        let has_gatepass_name = name.starts_with("gatepass-") && name.ends_with(".sock");
        let metadata = has_gatepass_name
            .then(|| fs::symlink_metadata(&path).ok())
            .flatten()?;
        // Ignore other users' sockets, which could return credentials for the wrong account.
        let is_own_socket =
            metadata.uid() == geteuid().as_raw() && metadata.file_type().is_socket();
        is_own_socket.then_some((path, metadata))
    })
}

/// Extracts the client ID from a socket name of the form `gatepass-CLIENT-CONNECTION.sock`.
pub fn client_id(socket: &Path) -> String {
    let name = socket.file_name().unwrap_or_default().to_string_lossy();
    let name = name.trim_start_matches("gatepass-");
    // A name in another form must still count as another client.
    name.split_once('-')
        .map_or(name, |(client, _)| client)
        .to_owned()
}

/// Whether a cached credential may be used for this command. A forwarded credential is not used
/// while another SSH client is connected, because the command may come from that client's user, who
/// shares this Unix account.
pub fn may_use_cached(dir: &Path, stored: &Credential) -> bool {
    !stored.is_forwarded()
        || sockets(dir).all(|(path, _)| stored.origin() == Origin::SshClient(&client_id(&path)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;
    use crate::testing::fake_home::fresh_credential;

    #[test]
    fn forwarded_credential_is_unused_while_another_client_is_connected() {
        let dir = tempfile::tempdir().unwrap();
        let listen = |name| UnixListener::bind(dir.path().join(name)).unwrap();
        let may_use = |origin| {
            let mut credential = fresh_credential("alice");
            credential.session = "session".into();
            may_use_cached(dir.path(), &credential.with_origin(origin, None))
        };

        let _sockets = ["gatepass-a-1.sock", "other.sock", "gatepass-other"].map(listen);
        fs::write(dir.path().join("gatepass-file.sock"), "").unwrap();
        assert!(may_use(Origin::SshClient("a")));

        let _second_client = listen("gatepass-b-1.sock");
        assert!(!may_use(Origin::SshClient("a")));
        assert!(may_use(Origin::Login("own")));
    }
}

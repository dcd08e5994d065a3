//! Finds sessions that remain in unencrypted files after the user has left `store: file`. No
//! command opens them any more, but a copy of them still renews.

use gatepass_client::config::settings::Settings;
use gatepass_client::os::paths::Paths;
use gatepass_client::store::{Store, StoreKind};
use gatepass_client::text::escape;

pub const HINT: &str = "to end them, set `store: file` in ~/.config/gatepass/config.yaml, run \
    `kubectl gatepass logout --all`, and then undo that setting. Do not delete the directory, \
    because it may also hold the key that encrypts your other sessions";

pub fn warning(settings: &Settings, paths: &Paths) -> Option<String> {
    if settings.file.store == StoreKind::File {
        return None;
    }

    let sessions = Store::files(paths.state_dir()).sessions().ok()?;
    let dir = escape::path(&Store::files_dir(paths.state_dir()));
    (!sessions.is_empty()).then(|| {
        format!(
            "{dir} has unencrypted sessions from an earlier `store: file`, which may still be valid"
        )
    })
}

#[cfg(test)]
mod tests {
    use gatepass_client::store::Entry;
    use gatepass_client::testing::fake_home::{FakeHome, UNREACHABLE_URL};

    use super::*;

    fn warns(entry: &Entry<'_>, store: StoreKind) -> bool {
        let mut home = FakeHome::new(UNREACHABLE_URL, false);
        home.store.save(entry, b"secret", None).unwrap();
        home.settings.file.store = store;
        warning(&home.settings, &home.paths).is_some()
    }

    #[test]
    fn warns_of_a_session_with_every_other_store() {
        let session = Entry::Session {
            idp: "https://idp",
            client_id: "gatepass",
            profile: "work",
        };

        assert!(warns(&session, StoreKind::Keyring));
        assert!(warns(&session, StoreKind::Kernel));
        assert!(!warns(&session, StoreKind::File));
    }

    #[test]
    fn ignores_an_emergency_key_that_the_user_chose_to_store_in_a_file() {
        let key = Entry::BreakGlass { credential: "id" };

        assert!(!warns(&key, StoreKind::Keyring));
    }
}

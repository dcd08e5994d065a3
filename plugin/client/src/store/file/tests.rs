use super::*;

/// One entry of a store.
struct TestEntry {
    store: Files,
    path: PathBuf,
}

impl TestEntry {
    fn set_secret(&self, secret: &[u8]) -> Result<(), StoreError> {
        self.store.set("session:a", secret, &Attributes::default())
    }

    fn get_secret(&self) -> Result<Option<Vec<u8>>, StoreError> {
        let secret = self.store.get("session:a")?;
        Ok(secret.map(|secret| secret.to_vec()))
    }
}

fn temp_entry() -> (tempfile::TempDir, TestEntry) {
    let home = tempfile::tempdir().unwrap();
    let store = Files::new(home.path().join("secrets"));
    let path = store.path("session:a");
    (home, TestEntry { store, path })
}

#[test]
fn deletes_corrupt_entry() {
    let (_home, entry) = temp_entry();
    entry.set_secret(b"s3cret").unwrap();
    let valid_file = fs::read(&entry.path).unwrap();
    let other_entry_file = [b"gatepass 1\ngatepass:session:b\n6\n".as_slice(), b"s3cret"].concat();
    for corrupt in [
        &valid_file[..valid_file.len() - 1],
        b"",
        b"garbage",
        &[0xff; 64],
        &other_entry_file,
        &[&valid_file[..], b"x"].concat(),
    ] {
        fs::write(&entry.path, corrupt).unwrap();
        assert_eq!(entry.get_secret(), Ok(None));
        assert!(!entry.path.exists(), "{corrupt:?} was not deleted");
        entry.set_secret(b"s3cret").unwrap();
    }
    entry.set_secret(b"new").unwrap();
    assert_eq!(entry.get_secret().unwrap().unwrap(), b"new");
}

#[test]
fn recovers_from_crashed_writer() {
    let (_home, entry) = temp_entry();
    entry.set_secret(b"old").unwrap();
    let temp_files = [
        entry.store.dir.join(".unfinished-dead"),
        entry.store.dir.join(".unfinished-alive"),
    ];
    for file in &temp_files {
        fs::write(file, b"half a secr").unwrap();
    }
    let an_hour_ago =
        fs::metadata(&entry.path).unwrap().modified().unwrap() - Duration::from_secs(3600);
    File::options()
        .write(true)
        .open(&temp_files[0])
        .unwrap()
        .set_modified(an_hour_ago)
        .unwrap();
    assert_eq!(entry.get_secret().unwrap().unwrap(), b"old");
    entry.set_secret(b"new").unwrap();
    assert_eq!(temp_files.map(|file| file.exists()), [false, true]);
}

#[test]
fn deletes_unfinished_files_but_no_entries() {
    let (home, entry) = temp_entry();
    entry.set_secret(b"kept").unwrap();
    let unfinished = entry.store.dir.join(".unfinished-killed");
    fs::write(&unfinished, b"half a secr").unwrap();

    let store = crate::store::Store::files(home.path());
    store.delete_unfinished().unwrap();

    assert!(!unfinished.exists());
    assert_eq!(entry.get_secret().unwrap().unwrap(), b"kept");
}

#[cfg(unix)]
#[test]
fn write_survives_deletion_of_its_unfinished_file() {
    let (_home, entry) = temp_entry();
    let secret = vec![7; 512 * 1024];

    std::thread::scope(|scope| {
        let writer = scope.spawn(|| entry.set_secret(&secret).unwrap());
        while !writer.is_finished() {
            if let Some(file) = temp_files(&entry.store.dir).next() {
                delete_file(&file.path()).unwrap();
                break;
            }
        }
    });

    assert_eq!(entry.get_secret(), Ok(Some(secret)));
}

#[test]
fn concurrent_writes_are_atomic() {
    let (_home, entry) = temp_entry();
    let secrets: Vec<_> = (0..8_u8).map(|byte| vec![byte; 8 * 1024]).collect();
    std::thread::scope(|scope| {
        for secret in &secrets {
            scope.spawn(|| (0..10).for_each(|_| entry.set_secret(secret).unwrap()));
        }
        for _ in 0..50 {
            let stored = entry.get_secret().unwrap();
            assert!(stored.is_none_or(|secret| secrets.contains(&secret)));
        }
    });
    assert!(secrets.contains(&entry.get_secret().unwrap().unwrap()));
    assert_eq!(fs::read_dir(&entry.store.dir).unwrap().count(), 1);
}

#[cfg(unix)]
mod permissions {
    use std::os::unix::fs::{PermissionsExt as _, chown, symlink};

    use super::*;

    fn untrusted_reason(entry: &TestEntry) -> Option<&'static str> {
        match entry.get_secret().unwrap_err() {
            StoreError::Untrusted { fault, .. } => Some(fault),
            _ => None,
        }
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn only_the_owner_can_read() {
        let (_home, entry) = temp_entry();
        entry.set_secret(b"s3cret").unwrap();
        assert_eq!((mode(&entry.path), mode(&entry.store.dir)), (0o600, 0o700));
        assert_eq!(entry.get_secret().unwrap().unwrap(), b"s3cret");
    }

    #[test]
    fn rejects_file_readable_by_others() {
        let (_home, entry) = temp_entry();
        entry.set_secret(b"s3cret").unwrap();
        fs::set_permissions(&entry.path, fs::Permissions::from_mode(0o640)).unwrap();
        assert_eq!(
            untrusted_reason(&entry),
            Some("it is readable or writable by other users")
        );
    }

    #[test]
    fn rejects_directory_writable_by_others() {
        let (_home, entry) = temp_entry();
        entry.set_secret(b"old").unwrap();
        fs::set_permissions(&entry.store.dir, fs::Permissions::from_mode(0o777)).unwrap();
        let error = entry.set_secret(b"new").unwrap_err();
        assert!(matches!(error, StoreError::Untrusted { .. }), "{error}");
    }

    #[test]
    fn rejects_symlink_or_directory() {
        let (home, entry) = temp_entry();
        entry.set_secret(b"s3cret").unwrap();
        let link_target = home.path().join("elsewhere");
        fs::rename(&entry.path, &link_target).unwrap();
        symlink(&link_target, &entry.path).unwrap();
        assert_eq!(untrusted_reason(&entry), Some("it is a symbolic link"));
        fs::remove_file(&entry.path).unwrap();
        fs::create_dir(&entry.path).unwrap();
        assert_eq!(untrusted_reason(&entry), Some("it is not a regular file"));
    }

    #[test]
    fn refuses_file_owned_by_another_user() {
        let (_home, entry) = temp_entry();
        entry.set_secret(b"s3cret").unwrap();
        if let Err(error) = chown(
            &entry.path,
            Some(rustix::process::geteuid().as_raw() + 1),
            None,
        ) {
            let _ = writeln!(
                io::stderr(),
                "skipped: only root can change a file's owner: {error}"
            );
            return;
        }
        assert_eq!(untrusted_reason(&entry), Some("it belongs to another user"));
    }
}

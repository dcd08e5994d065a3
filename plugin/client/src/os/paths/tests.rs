use std::collections::BTreeMap;
use std::path::PathBuf;

use super::*;

/// Duplicated so that the tests catch a mistake in the production constant.
const HOME: &str = if cfg!(windows) { "USERPROFILE" } else { "HOME" };

fn paths(vars: &[(&str, &str)]) -> Result<Paths, PathsError> {
    let vars: BTreeMap<_, _> = vars.iter().copied().collect();
    Paths::from_env(|name| vars.get(name).map(|path| native_path(path)))
}

/// Converts a Unix-style path for this platform. On Windows, an absolute path needs a drive letter.
fn native_path(path: &str) -> PathBuf {
    if cfg!(windows) && path.starts_with('/') {
        format!("C:{path}").into()
    } else {
        path.into()
    }
}

#[test]
fn defaults_to_home_directory() {
    let paths = paths(&[(HOME, "/home/alice")]).unwrap();
    assert_eq!(
        paths.config_file(),
        native_path("/home/alice/.config/gatepass/config.yaml")
    );
    assert_eq!(
        paths.state_dir(),
        native_path("/home/alice/.local/state/gatepass")
    );
}

#[test]
fn uses_xdg_variables_without_home() {
    let paths = paths(&[("XDG_CONFIG_HOME", "/c"), ("XDG_STATE_HOME", "/s")]).unwrap();
    assert_eq!(paths.config_file(), native_path("/c/gatepass/config.yaml"));
    assert_eq!(paths.state_dir(), native_path("/s/gatepass"));
}

#[test]
fn relative_values_are_ignored() {
    let with_relative_xdg = paths(&[
        (HOME, "/home/alice"),
        ("XDG_STATE_HOME", "state"),
        ("XDG_CONFIG_HOME", ""),
    ])
    .unwrap();
    assert_eq!(with_relative_xdg, paths(&[(HOME, "/home/alice")]).unwrap());
    assert!(matches!(paths(&[(HOME, "alice")]), Err(PathsError::NoHome)));
}

#[cfg(unix)]
mod private_dir {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn is_created_owner_only() {
        let tmp = tempfile::tempdir().unwrap();
        let dir = tmp.path().join("a/b");
        create_private_dir(&dir).unwrap();
        create_private_dir(&dir).unwrap();
        for created in [dir.as_path(), dir.parent().unwrap()] {
            assert_eq!(
                fs::metadata(created).unwrap().permissions().mode() & 0o777,
                0o700
            );
        }
    }

    #[test]
    fn rejects_writable_directory_or_symlink() {
        let tmp = tempfile::tempdir().unwrap();
        let group_writable = tmp.path().join("open");
        fs::create_dir(&group_writable).unwrap();
        fs::set_permissions(&group_writable, fs::Permissions::from_mode(0o770)).unwrap();
        assert!(matches!(
            create_private_dir(&group_writable),
            Err(PathsError::Untrusted { .. })
        ));
        let link = tmp.path().join("link");
        symlink(tmp.path(), &link).unwrap();
        assert!(matches!(
            create_private_dir(&link),
            Err(PathsError::Untrusted { .. })
        ));
    }
}

//! The environment variables that a renewal process needs.
//!
//! A process without a caller outlives the script that has started it, so it must not inherit the
//! script's secrets.

use crate::config::settings::Environment;

/// The variables that decide whether a renewal can succeed. They are part of a process's key.
pub(super) const OF_KEY: [&str; 12] = [
    "ALL_PROXY",
    "all_proxy",
    "HTTPS_PROXY",
    "https_proxy",
    "NO_PROXY",
    "no_proxy",
    "DBUS_SESSION_BUS_ADDRESS",
    "SSH_AUTH_SOCK",
    "SSL_CERT_DIR",
    "SSL_CERT_FILE",
    "XDG_CONFIG_HOME",
    "XDG_RUNTIME_DIR",
];

const OTHERS: [&str; 7] = [
    "HOME",
    "XDG_STATE_HOME",
    "KUBERNETES_EXEC_INFO",
    // The lock of the macOS keychain is in this directory.
    "TMPDIR",
    // Without this, root would switch to the owner of the home directory.
    "CI",
    // The system's resolver reads these two.
    "RES_OPTIONS",
    "LOCALDOMAIN",
];

/// Whether a process that is started with `env` may need this variable.
pub(super) fn is_needed(name: &str, env: &Environment) -> bool {
    // A preloaded library, such as that of proxychains, may read any variable.
    let preloads = ["LD_PRELOAD", "DYLD_INSERT_LIBRARIES"];
    let has_preloaded_library = preloads.iter().any(|name| env.var(name).is_some());

    has_preloaded_library
        || OF_KEY.contains(&name)
        || OTHERS.contains(&name)
        || name.ends_with("_LIBRARY_PATH")
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use gatepass_api::proxy::Proxy;

    use super::*;
    use crate::config::settings::{ConfigFile, Settings, TargetOptions, VARIABLES_READ};
    use crate::os::paths::Paths;

    /// The variables that the settings read, but that make no difference to a renewal process.
    const NOT_NEEDED: [&str; 14] = [
        // Its command line has the issuer and the profile, and the CA is pinned.
        "GATEPASS_ISSUER",
        "GATEPASS_ISSUER_CA",
        "GATEPASS_PROFILE",
        // A workload has no process.
        "ACTIONS_ID_TOKEN_REQUEST_TOKEN",
        "ACTIONS_ID_TOKEN_REQUEST_URL",
        "GATEPASS_ID_TOKEN",
        "GATEPASS_ID_TOKEN_FILE",
        // It never starts a login.
        "BROWSER",
        "DISPLAY",
        "KUBECTL_GATEPASS_NO_LOGIN",
        "KUBERLR_RESOLVING_VERSION",
        "SSH_CONNECTION",
        "WAYLAND_DISPLAY",
        "WSL_DISTRO_NAME",
    ];

    #[test]
    fn every_variable_that_the_settings_read_is_passed_on_or_not_needed() {
        let env = Environment::default();
        Settings::for_user(&TargetOptions::default(), &env, ConfigFile::default()).unwrap();
        Proxy::new(|name| env.var(name).map(str::to_owned));
        // A relative path is ignored, so each directory falls back to the home directory.
        Paths::from_env(|name| {
            env.var(name);
            Some(PathBuf::from(if name == "HOME" { "/" } else { "." }))
        })
        .unwrap();

        let mut read = VARIABLES_READ.take();
        assert!(read.contains("SSH_AUTH_SOCK") && read.contains("XDG_STATE_HOME"));
        read.retain(|name| !is_needed(name, &env) && !NOT_NEEDED.contains(&name.as_str()));
        assert!(read.is_empty(), "add these to one of the lists: {read:?}");
    }

    #[test]
    fn other_variables_are_needed_only_with_a_preloaded_library() {
        for (preload, library, keeps_all) in [
            ("LD_PRELOAD", "", false),
            ("LD_PRELOAD", "libproxychains4.so", true),
            ("DYLD_INSERT_LIBRARIES", "libproxychains4.dylib", true),
        ] {
            let env = Environment::new([(preload.into(), library.into())]);

            assert_eq!(is_needed("VAULT_TOKEN", &env), keeps_all);
            assert!(is_needed("DYLD_FALLBACK_LIBRARY_PATH", &env));
        }
    }
}

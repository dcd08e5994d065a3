//! Keeps a statically linked glibc from loading the host's name service (NSS) modules.
//!
//! To look up a host or a user, even a static glibc loads the modules that `/etc/nsswitch.conf`
//! names, such as `mdns4_minimal`. They need the host's glibc, so the program crashes unless that
//! is the version it was built with. This is the workspace's only unsafe code.
//!
//! This crate may depend only on the standard library.

/// Restricts a static glibc to its built-in services: files in `/etc`, and DNS. The official
/// kubectl, which is static too, uses the same.
///
/// Call it before starting a thread. It does nothing in other builds. Both services are built in
/// from glibc 2.34, which `make release` requires.
pub fn use_builtin_services() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if cfg!(target_feature = "crt-static") {
        use std::ffi::{c_char, c_int};

        unsafe extern "C" {
            /// Declared in `nss.h`. Overrides one line of `/etc/nsswitch.conf` for this process.
            fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
        }

        // The standard library and libdbus look up users. `getaddrinfo` reads `services` for a port
        // that is not a number.
        for (database, services) in [
            (c"hosts", c"files dns"),
            (c"services", c"files"),
            (c"passwd", c"files"),
            (c"group", c"files"),
            (c"initgroups", c"files"),
        ] {
            // SAFETY: both arguments are static C strings. glibc never frees the previous setting,
            // so no lookup can be left with it dangling.
            let status = unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
            assert_eq!(status, 0, "glibc has the database {database:?}");
        }
    }
}

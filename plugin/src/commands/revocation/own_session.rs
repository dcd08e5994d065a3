//! An emergency session that revokes its own certificate cannot read the result. It has succeeded
//! if the cluster accepted the session before, and now refuses it as revoked.

use std::path::PathBuf;

use gatepass_api::gateway::{MESSAGE_PREFIX, REVOKED_MESSAGE};
use gatepass_api::revocation::verdict::SETTLE_TIME;
use gatepass_api::revocation::{API_VERSION, PLURAL, Target};
use gatepass_client::config::settings::Environment;
use gatepass_client::os::paths::Paths;
use time::OffsetDateTime;

use super::RevocationError;
use crate::break_glass::session::EmergencySessionStore;
use crate::cli::ConnectionArgs;
use crate::kubernetes::kubectl::{self, KubectlError, Show};

pub const ALREADY_REFUSED: &str = "the cluster already refuses this context's credential as \
    revoked; to add a revocation, use another credential";

/// Whether the only target is the certificate of an emergency session that is open on this machine.
pub fn is_target(targets: &[Target], env: &Environment, now: OffsetDateTime) -> bool {
    let [Target::CredentialId(id)] = targets else {
        return false;
    };
    let Ok(paths) = Paths::from_env(|name| env.var(name).map(PathBuf::from)) else {
        return false;
    };

    let sessions = EmergencySessionStore::new(&paths).list(now);
    sessions
        .open
        .iter()
        .any(|session| session.credential_id == *id)
}

/// Whether a cluster's error says that the client's credential is revoked.
pub fn says_revoked(message: &str) -> bool {
    message.contains(&format!("{MESSAGE_PREFIX}{REVOKED_MESSAGE}"))
}

/// Calls `create`. The revocation may close the very request that creates it, which is no failure.
pub(super) fn create(
    connection: &ConnectionArgs,
    create: impl FnOnce() -> Result<(), RevocationError>,
) -> Result<(), RevocationError> {
    // This differs from the request of `is_refused`, because an API server caches its decisions.
    let path = format!("/apis/{API_VERSION}/{PLURAL}?limit=1");
    let had_access = kubectl::run(connection, &["get", "--raw", &path], Show::Messages).is_ok();

    let Err(error) = create() else {
        return Ok(());
    };

    #[expect(
        clippy::disallowed_methods,
        reason = "the next request may reach a slower replica"
    )]
    std::thread::sleep(SETTLE_TIME);
    if !is_refused(connection) {
        return Err(error);
    }
    if !had_access {
        return Err(RevocationError::Refused(ALREADY_REFUSED.into()));
    }
    Ok(())
}

/// Whether the cluster refuses kubectl's credential as revoked.
pub(super) fn is_refused(connection: &ConnectionArgs) -> bool {
    let get = ["get", "--raw=/api/v1/namespaces/default"];
    let result = kubectl::run(connection, &get, Show::Nothing);
    matches!(result, Err(KubectlError::Failed(stderr)) if says_revoked(&stderr))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_only_a_revocation() {
        assert!(says_revoked(
            "Error from server (Forbidden): Gatepass: access was revoked: key copied"
        ));
        assert!(!says_revoked(
            r#"Error from server (Forbidden): User "break-glass:alice" cannot get resource "revocations""#
        ));
    }
}

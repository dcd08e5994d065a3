//! An emergency session that revokes its own certificate cannot read the revocation's status. The cluster's refusal confirms it instead.

use std::{path::PathBuf, process::Stdio};

use gatepass_api::gateway::{MESSAGE_PREFIX, REVOKED_MESSAGE};
use gatepass_api::revocation::Target;
use time::OffsetDateTime;

use super::kubectl;
use crate::{
    break_glass::session::EmergencySessionStore, cli::ConnectionArgs, config::settings::Environment,
    os::paths::Paths,
};

/// Whether the only target is the certificate of an emergency session that is open on this machine.
pub fn is_target(targets: &[Target], env: &Environment, now: OffsetDateTime) -> bool {
    let ([Target::CredentialId(id)], Ok(paths)) =
        (targets, Paths::from_env(|name| env.var(name).map(PathBuf::from)))
    else {
        return false;
    };
    let sessions = EmergencySessionStore::new(&paths).list(now);
    sessions.open.iter().any(|session| session.credential_id == *id)
}

/// Whether a cluster's error says that the client's credential is revoked.
pub fn says_revoked(message: &str) -> bool {
    message.contains(&format!("{MESSAGE_PREFIX}{REVOKED_MESSAGE}"))
}

/// Whether the cluster refuses kubectl's credential as revoked.
pub(super) fn is_refused(connection: &ConnectionArgs) -> bool {
    let mut get = kubectl(connection, &["get", "--raw=/api/v1/namespaces/default"]);
    let output = get.stdin(Stdio::null()).output();
    output.is_ok_and(|output| says_revoked(&String::from_utf8_lossy(&output.stderr)))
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

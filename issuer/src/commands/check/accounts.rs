//! Checks that the issuer can store which account has which name.

use gatepass_enforcement::kubernetes::failure::error_message;

use super::CheckResult::{self, Warning};
use crate::accounts::AccountRecord;

/// Never fails, because logins and revocations work without the record.
pub(super) async fn check(record: &AccountRecord) -> Option<CheckResult> {
    // The other checks report an API server that does not respond.
    let Err(error @ kube::Error::Api(_)) = record.check_access().await else {
        return None;
    };

    Some(Warning(format!(
        "accounts: the issuer cannot store which account has which name, so after a restart \
         `revoke` fails for idle users ({}). If the issuer runs outside the cluster, repeat \
         `gatepass-issuer init`",
        error_message(&error)
    )))
}

//! Discards what this machine has obtained from an issuer. Sessions stay, because other issuers may
//! share them.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use serde_json::Value;

use crate::auth::attempts;
use crate::auth::renewal_process;
use crate::os::paths::Paths;
use crate::os::state_file::StateFile;
use crate::store::{Store, StoreError, is_credential_from};

/// Deletes the issuer's credentials in all profiles, and the records of attempts to renew them.
pub fn discard_credentials(issuer: &str, store: &Store, paths: &Paths) -> Result<(), StoreError> {
    store.delete_issued_by(issuer)?;

    let metadata_dir = store.metadata_dir();
    for path in [
        paths.state_dir().join(attempts::FILE_NAME),
        metadata_dir.join(attempts::FILE_NAME),
        metadata_dir.join(renewal_process::FILE_NAME),
    ] {
        // The records give no access, so this does not fail the command.
        if let Err(error) = remove_records(issuer, path) {
            tracing::warn!(%error, "failed to remove the records of earlier renewals");
        }
    }
    Ok(())
}

fn remove_records(issuer: &str, path: PathBuf) -> io::Result<()> {
    let file = StateFile::<BTreeMap<String, Value>>::new(path);
    if file.read()?.is_empty() {
        return Ok(());
    }

    file.update(|records| records.retain(|key, _| !is_credential_from(key, issuer)))
}

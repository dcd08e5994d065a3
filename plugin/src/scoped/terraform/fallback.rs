//! The kubeconfig that `KUBE_CONFIG_PATHS` falls back to once `lend` has deleted its directory.
//!
//! Without it, a job that outlives `lend` would reach the user's own entry, where the plugin cannot
//! tell Terraform's state backend from the user's kubectl.

use std::env::join_paths;
use std::io::{self, Write as _};
use std::path::PathBuf;

use gatepass_client::keys::sha256_base64url;
use gatepass_client::os::files::persist;
use gatepass_client::os::memory_dir::{fallback_for, is_read_only};
use gatepass_client::os::paths::create_private_dir;
use serde_json::json;
use tempfile::NamedTempFile;

use super::{Redirect, kubeconfig};
use crate::kubernetes::kubeconfig::Context;

/// Writes the generated entries for a credential directory that never exists. The file is never
/// deleted, so delegations with the same entries share it.
pub(super) fn write(redirect: &Redirect<'_>, current: &Context) -> io::Result<PathBuf> {
    let mut dir = redirect.state_dir.join("terraform");
    if is_read_only(&dir) {
        dir = fallback_for(&dir, true).unwrap_or(dir);
    }
    // A list cannot name a path that contains its separator.
    join_paths([&dir]).map_err(io::Error::other)?;
    create_private_dir(&dir).map_err(io::Error::other)?;

    let mut config = kubeconfig::build(redirect, current, &dir.join("ended"))?;
    // The user's files have the cluster, whose `proxy-url` may contain a password.
    config["clusters"] = json!([]);
    let text = config.to_string();

    let path = dir.join(sha256_base64url(text.as_bytes()));
    let mut file = NamedTempFile::new_in(&dir)?;
    file.write_all(text.as_bytes())?;
    persist(file, &path)?;
    Ok(path)
}

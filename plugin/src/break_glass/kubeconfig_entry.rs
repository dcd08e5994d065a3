//! A separate kubeconfig that connects to the server of a kit. It contains no secrets.

use std::path::PathBuf;

use data_encoding::BASE64;
use gatepass_api::kubeconfig::{EXTENSION, entries, entries_with_issuer};
use gatepass_break_glass::kit::{Kit, Server, pinned_ca};
use gatepass_client::os::paths::Paths;
use gatepass_client::text::escape;
use serde_json::{Value, json};

use super::error::BreakGlassError;
use super::files;
use super::kits::file_name;

pub(crate) fn to_yaml(kit: &Kit) -> Result<String, BreakGlassError> {
    let Some(server) = kit.server() else {
        return Err(BreakGlassError::Usage(
            "a fleet kit names no server; use the contexts that `kubectl gatepass setup` writes"
                .into(),
        ));
    };
    escape::yaml(&generate(&kit.payload().cluster, server)).map_err(BreakGlassError::Output)
}

/// Writes the kubeconfig into the directory of the emergency sessions, and returns its path.
pub(crate) fn save(kit: &Kit, paths: &Paths) -> Result<PathBuf, BreakGlassError> {
    let path = paths.break_glass_dir().join(file_name(kit, "kubeconfig"));
    files::replace(&path, &to_yaml(kit)?)?;
    Ok(path)
}

fn generate(name: &str, server: &Server) -> Value {
    let mut cluster = json!({"server": server.url});
    if let Some(ca) = pinned_ca(&server.ca) {
        cluster["certificate-authority-data"] = BASE64.encode(ca.as_bytes()).into();
    }
    let mut config = match &server.issuer {
        Some(issuer) => {
            cluster["extensions"] = json!([{"name": EXTENSION, "extension": {"issuer": issuer}}]);
            entries_with_issuer(name, &cluster, "kubectl-gatepass", issuer)
        }
        None => entries(name, &cluster, "kubectl-gatepass"),
    };
    config["current-context"] = name.into();
    config
}

/// Explains how to write the kubeconfig. `kit_arg` is the kit's path, quoted for a shell.
pub(crate) fn remedy(kit_arg: &str) -> String {
    format!(
        "write a kubeconfig with `kubectl gatepass break-glass verify {kit_arg} --kubeconfig \
         >break-glass.kubeconfig`, then use it, as in `kubectl --kubeconfig break-glass.kubeconfig \
         get nodes`"
    )
}

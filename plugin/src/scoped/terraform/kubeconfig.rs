//! Builds Terraform's kubeconfig, which does not contain the scoped credential.

use std::env::current_exe;
use std::io;
use std::path::{MAIN_SEPARATOR, Path};

use gatepass_api::kubeconfig::{EXTENSION, GATEWAY_FLAG};
use gatepass_client::config::settings::Environment;
use gatepass_client::text::document;
use serde_json::{Value, json};

use super::{CLUSTER_VARIABLE, CONTEXT_VARIABLE, ENTRY_VARIABLE, Redirect, USER_VARIABLE};
use crate::kubernetes::kubeconfig::{Context, effective_entries, extension};

const COMMAND: &str = "/user/exec/command";
/// JSON pointers to the members that client-go resolves against the kubeconfig's directory.
const FILE_REFERENCES: [&str; 5] = [
    "/cluster/certificate-authority",
    "/user/client-certificate",
    "/user/client-key",
    "/user/tokenFile",
    COMMAND,
];

/// `current` is the selected context as Terraform's own files define it. They may give its cluster
/// another name than kubectl's files do.
pub(super) fn build(redirect: &Redirect<'_>, current: &Context) -> io::Result<Value> {
    let spec = redirect.spec;

    // This entry replaces the user's, whose other contexts may take their issuer from it.
    let mut cluster = json!(spec.cluster);
    let settings = extension(&current.cluster.other, EXTENSION);
    if !settings.is_null() {
        cluster["extensions"] = json!([{"name": EXTENSION, "extension": settings}]);
    }

    let user = format!("gatepass:{}", spec.name);
    let exec = json!({
        "apiVersion": "client.authentication.k8s.io/v1",
        // A shim in `PATH` could start an older plugin, which lacks `--scoped-dir`.
        "command": current_exe()?.to_string_lossy(),
        "args": [
            "get-credential",
            format!("--issuer={}", redirect.issuer),
            format!("--profile={}", redirect.profile),
            GATEWAY_FLAG,
            format!("--scoped-dir={}", redirect.dir.path().display()),
        ],
        "env": [{"name": ENTRY_VARIABLE, "value": "true"}],
        "provideClusterInfo": true,
        "interactiveMode": "Never",
    });

    Ok(json!({
        "apiVersion": "v1",
        "kind": "Config",
        // With the original name, a nested `lend` or `sudo` can redirect the variable again.
        "current-context": current.name,
        "contexts": spec.contexts(&current.cluster_name, &user),
        "clusters": [{"name": current.cluster_name, "cluster": cluster}],
        "users": [{"name": user, "user": {"exec": exec}}],
    }))
}

/// A kubeconfig that reaches no cluster. A missing file, or a missing entry that a variable such as
/// `KUBE_CTX` selects, would also stop the providers that have their own host and token.
pub(super) fn without_access(env: &Environment) -> Value {
    const NAME: &str = "withheld";
    /// Nothing can listen on port 0, and Terraform shows the path in its error.
    const SERVER: &str =
        "http://127.0.0.1:0/gatepass-lend-withholds-a-kubeconfig-that-may-select-another-context";

    let [context, cluster, user] = [CONTEXT_VARIABLE, CLUSTER_VARIABLE, USER_VARIABLE]
        .map(|name| env.var(name).unwrap_or(NAME));
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": context,
        "contexts": [{"name": context, "context": {"cluster": cluster}}],
        "clusters": [{"name": cluster, "cluster": {"server": SERVER}}],
        "users": [{"name": user, "user": {}}],
    })
}

/// Adds the entries of the kubeconfig at `source` whose names `config` does not have.
pub(super) fn copy_other_entries(source: &Path, config: &mut Value) -> io::Result<()> {
    let text = document::read_if_exists(source)?.unwrap_or_default();
    let documents = document::yaml_documents(&text)?;
    let original = documents.into_iter().next().unwrap_or_default();

    for section in ["contexts", "clusters", "users"] {
        let lists = [&config[section], &original[section]];
        let entries = lists.into_iter().filter_map(Value::as_array).flatten();
        let named_entries = entries.map(|entry| (entry["name"].as_str(), entry));

        let merged = effective_entries(named_entries)
            .map(|(_, entry)| with_absolute_paths(entry.clone(), source))
            .collect();
        config[section] = merged;
    }
    Ok(())
}

fn with_absolute_paths(mut entry: Value, kubeconfig: &Path) -> Value {
    for pointer in FILE_REFERENCES {
        let Some(Value::String(path)) = entry.pointer_mut(pointer) else {
            continue;
        };

        let is_bare_command = pointer == COMMAND && !path.contains(MAIN_SEPARATOR);
        if !path.is_empty() && !is_bare_command {
            *path = kubeconfig.with_file_name(&*path).to_string_lossy().into();
        }
    }
    entry
}

//! Builds the kubeconfig entries of one cluster.

use data_encoding::BASE64;
use gatepass_api::ApiServer;
use gatepass_api::gateway::Discovery;
use gatepass_api::kubeconfig::{EXTENSION, GATEWAY_FLAG, entries_with_issuer};
use gatepass_client::config::trusted_issuers::TrustedIssuer;
use serde_json::{Value, json};

pub(super) const PROFILE_FLAG: &str = "--profile";

/// Valid exec settings that `setup` never writes, so the user must have chosen them.
const USER_CHOICES: [(&str, &str); 3] = [
    ("apiVersion", "client.authentication.k8s.io/v1beta1"),
    ("interactiveMode", "Never"),
    ("interactiveMode", "Always"),
];

/// The names of a cluster's three kubeconfig entries.
#[derive(Clone, Default)]
pub(super) struct Names {
    pub(super) context: String,
    pub(super) cluster: String,
    pub(super) user: String,
}

/// The settings of a cluster entry for the server that an issuer publishes.
pub(super) fn server_settings(server: &ApiServer) -> Value {
    let ca = server.certificate_authority.as_ref();
    json!({"server": server.url, "certificate-authority-data": ca.map(|ca| BASE64.encode(ca.as_bytes()))})
}

/// Returns a kubeconfig with one context, to be merged into the user's. `server` has the settings
/// of its cluster entry, and `program` is the command that runs this plugin. `old_user` is the
/// existing user entry or null. Its profile and [`USER_CHOICES`] are kept.
pub(super) fn entries(
    names: &Names,
    server: &Value,
    trusted: &TrustedIssuer,
    discovery: &Discovery,
    program: &str,
    old_user: &Value,
) -> Value {
    // Clear these keys first, because kubectl rejects a cluster entry that has more than one of
    // them. When the entries are merged, a null value removes the key.
    let mut cluster = json!({
        "certificate-authority": null,
        "certificate-authority-data": null,
        "insecure-skip-tls-verify": null,
    });
    for (key, value) in server.as_object().into_iter().flatten() {
        cluster[key] = value.clone();
    }

    let ca = trusted.certificate_authority.as_ref();
    cluster["extensions"] = json!([{"name": EXTENSION, "extension": {
        "issuer": trusted.url,
        "certificateAuthorityData": ca.map(|ca| BASE64.encode(ca.as_bytes())),
    }}]);

    let mut entries = entries_with_issuer(&names.cluster, &cluster, program, &trusted.url);
    let is_gateway = discovery.gateway.is_some() && cluster["server"] == trusted.url;
    if let Some(args) = entries["users"][0]["user"]["exec"]["args"].as_array_mut() {
        if is_gateway {
            args.push(GATEWAY_FLAG.into());
        }
        if let Some(profile) = profile_argument(old_user) {
            args.extend([PROFILE_FLAG.into(), profile.into()]);
        }
    }

    for (key, choice) in USER_CHOICES {
        if old_user["exec"][key] == choice {
            entries["users"][0]["user"]["exec"][key] = choice.into();
        }
    }

    entries["users"][0]["name"] = names.user.as_str().into();
    entries["contexts"] = json!([context_entry(&names.context, names)]);
    entries
}

/// A context entry called `name` that uses the cluster and user of `names`.
pub(super) fn context_entry(name: &str, names: &Names) -> Value {
    json!({"name": name, "context": {"cluster": names.cluster, "user": names.user}})
}

/// The value of `--profile` in a user entry.
pub(super) fn profile_argument(user: &Value) -> Option<&str> {
    let args = user["exec"]["args"].as_array()?;
    let mut args = args.iter().filter_map(Value::as_str);
    let rest = args.find_map(|arg| arg.strip_prefix(PROFILE_FLAG))?;
    rest.strip_prefix('=').or_else(|| args.next())
}

//! The kubeconfig entries through which clients use Gatepass: `kubectl gatepass setup` writes them,
//! and `gatepass-issuer kubeconfig` prints them.

use serde_json::{Value, json};

/// The name of the cluster extension in a kubeconfig whose contents kubectl passes to the
/// credential plugin.
pub const EXTENSION: &str = "client.authentication.k8s.io/exec";

/// The name of the user entry in [`entries`]. [`entries_with_issuer`] uses it as a prefix.
pub const USER: &str = "gatepass";

/// The argument of `get-credential` which declares that the server is the issuer's gateway.
pub const GATEWAY_FLAG: &str = "--gateway";

/// Setting this environment variable to `true` has the same effect as [`GATEWAY_FLAG`].
pub const GATEWAY_VARIABLE: &str = "KUBECTL_GATEPASS_GATEWAY";

/// A kubeconfig with one context, in which kubectl runs `program` to log in to `cluster`. The user
/// entry has no `--issuer` argument, so the kubeconfig works only in clients that support
/// `provideClusterInfo`.
pub fn entries(name: &str, cluster: &Value, program: &str) -> Value {
    build_kubeconfig(name, cluster, USER, program, &["get-credential"])
}

/// Like [`entries`], but with a separate user entry for this cluster that passes `--issuer`. This
/// is needed because most client libraries ignore `provideClusterInfo`, and the Node.js client
/// caches credentials by the name of the user entry.
pub fn entries_with_issuer(name: &str, cluster: &Value, program: &str, issuer: &str) -> Value {
    let args = ["get-credential", "--issuer", issuer];
    build_kubeconfig(name, cluster, &user_name(name), program, &args)
}

/// The name of the user in [`entries_with_issuer`].
pub fn user_name(cluster_name: &str) -> String {
    format!("{USER}-{cluster_name}")
}

fn build_kubeconfig(
    name: &str,
    cluster: &Value,
    user: &str,
    program: &str,
    args: &[&str],
) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "contexts": [{"name": name, "context": {"cluster": name, "user": user}}],
        "clusters": [{"name": name, "cluster": cluster}],
        "users": [{"name": user, "user": {"exec": {
            "apiVersion": "client.authentication.k8s.io/v1",
            "command": program,
            "args": args,
            "interactiveMode": "IfAvailable",
            "provideClusterInfo": true,
        }}}],
    })
}

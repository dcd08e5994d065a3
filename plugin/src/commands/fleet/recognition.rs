//! Recognizes the contexts that belong to Gatepass, however their credential plugin is spelled.

use gatepass_api::kubeconfig::EXTENSION;
use gatepass_client::text::server::same_url;
use serde_json::{Value, json};

use crate::clients::kubeconfig::{GET_CREDENTIAL, extension};
use crate::commands::setup::fleet::ownership::is_from_fleet;

/// Whether a context with these entries connects to a cluster of a Gatepass issuer. `issuers` are
/// the URLs of the trusted issuers.
pub(super) fn is_gatepass(cluster: &Value, user: &Value, issuers: &[String]) -> bool {
    let server = cluster["server"].as_str().unwrap_or_default();

    may_use_plugin(user)
        || extension(cluster, EXTENSION)["issuer"].is_string()
        || is_from_fleet(cluster)
        || issuers.iter().any(|issuer| same_url(issuer, server))
}

/// Whether the user entry appears to run the plugin, even through a wrapper or under another name.
/// This is more lenient than [`uses_plugin`], because `revoke` must not overlook a cluster.
///
/// [`uses_plugin`]: crate::clients::kubeconfig::User::uses_plugin
pub(super) fn may_use_plugin(user: &Value) -> bool {
    let exec = &user["exec"];
    let command = json!([exec["command"], exec["args"], exec["env"]])
        .to_string()
        .to_lowercase();

    let suggests_gatepass = command.contains("gatepass") || command.contains("--issuer");
    command.contains(GET_CREDENTIAL) && suggests_gatepass
}

/// Returns the user's `exec` section as if it ran this plugin directly. The arguments before
/// `get-credential` are dropped, except that assignments, as in `env NAME=VALUE`, become variables.
/// Returns `None` if the plugin's arguments are hidden, such as in a script.
pub(super) fn unwrapped_exec(user: &Value) -> Option<Value> {
    let mut exec = user["exec"].clone();
    let args = user["exec"]["args"].as_array()?;
    let subcommand_index = args.iter().position(|arg| arg == GET_CREDENTIAL)?;
    let (wrapper, own) = args.split_at(subcommand_index);

    let assignments = wrapper
        .iter()
        .filter_map(|arg| arg.as_str()?.split_once('='));
    let mut variables = exec["env"].as_array().cloned().unwrap_or_default();
    variables.extend(assignments.map(|(name, value)| json!({"name": name, "value": value})));

    exec["args"] = own.into();
    exec["env"] = variables.into();
    Some(exec)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(command: &str, args: &[&str]) -> Value {
        json!({"exec": {"command": command, "args": args}})
    }

    #[test]
    fn recognizes_any_spelling_of_the_plugin() {
        for user in [
            user("kubectl-gatepass", &["get-credential"]),
            user("kubectl", &["gatepass", "get-credential"]),
            user(r"C:\Tools\Kubectl-Gatepass.EXE", &["get-credential"]),
            user("env", &["TZ=UTC", "kubectl-gatepass", "get-credential"]),
            user("sh", &["-c", "exec kubectl gatepass get-credential"]),
            user("gp", &["get-credential", "--issuer", "https://a.test"]),
        ] {
            assert!(is_gatepass(&Value::Null, &user, &[]), "{user}");
        }
    }

    #[test]
    fn recognizes_opaque_command_by_its_cluster() {
        let script = user("login.sh", &[]);
        let issuers = ["https://gateway.test".to_owned()];
        for cluster in [
            json!({"server": "https://GATEWAY.test:443/"}),
            json!({"extensions": [{"name": EXTENSION, "extension": {"issuer": "https://a.test"}}]}),
            json!({"extensions": [{"name": "gatepass.dev/fleet", "extension": {"name": "a"}}]}),
        ] {
            assert!(is_gatepass(&cluster, &script, &issuers), "{cluster}");
        }
        assert_eq!(unwrapped_exec(&script), None);
    }

    #[test]
    fn ignores_other_plugins() {
        let cluster = json!({"server": "https://api.test"});
        for user in [
            user(
                "kubectl",
                &["oidc-login", "get-token", "--oidc-client-id=gatepass"],
            ),
            user("aws", &["eks", "get-token", "--cluster-name", "gatepass"]),
            json!({"token": "secret"}),
        ] {
            assert!(
                !is_gatepass(&cluster, &user, &["https://a.test".into()]),
                "{user}"
            );
        }
    }

    #[test]
    fn keeps_variables_of_a_wrapper() {
        let args = [
            "GATEPASS_PROFILE=ops",
            "kubectl",
            "gatepass",
            "get-credential",
            "--gateway",
        ];
        let exec = unwrapped_exec(&user("env", &args)).unwrap();
        assert_eq!(exec["args"], json!(["get-credential", "--gateway"]));
        assert_eq!(
            exec["env"],
            json!([{"name": "GATEPASS_PROFILE", "value": "ops"}])
        );
    }
}

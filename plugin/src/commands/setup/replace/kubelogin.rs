//! What `setup` knows about int128/kubelogin: its user entries and its token cache.

use std::path::Path;

use gatepass_client::text::escape::argument;
use serde_json::Value;

use super::error::ReplaceError;
use crate::commands::setup::kubeconfig::{Kubeconfig, List};

const GET_TOKEN: &str = "get-token";
const CACHE_FLAG: &str = "--token-cache-dir";

/// Whether a user entry runs kubelogin, even through a shell or in a container. Azure's program of
/// the same name also has `get-token`, but none of the other words.
pub(super) fn is_run_by(user: &Value) -> bool {
    let command = user["exec"]["command"].as_str();
    let words = command.into_iter().chain(args(user));
    let words: Vec<_> = words.flat_map(str::split_whitespace).collect();

    let identifies_kubelogin = |word: &&str| {
        let markers = ["--oidc-issuer-url", "oidc-login", "oidc_login"];
        markers.iter().any(|marker| word.contains(marker))
    };
    words.contains(&GET_TOKEN) && words.iter().any(identifies_kubelogin)
}

/// The name and the server of each context that runs kubelogin.
pub(super) fn contexts(kubeconfig: &Kubeconfig) -> Vec<(String, String)> {
    let contexts = kubeconfig.entries(List::Contexts).into_iter();
    let with_server = |(name, context): (&str, &Value)| {
        let user = kubeconfig.user(context["user"].as_str()?)?;
        let cluster = kubeconfig.cluster(context["cluster"].as_str()?).ok()?;
        let server = cluster["server"].as_str()?;
        is_run_by(user).then(|| (name.to_owned(), server.to_owned()))
    };
    contexts.filter_map(with_server).collect()
}

pub(super) fn context_names(kubeconfig: &Kubeconfig) -> Vec<String> {
    let contexts = contexts(kubeconfig).into_iter();
    contexts.map(|(name, _)| name).collect()
}

/// Refuses an entry that impersonates, because the new entry would act as the user instead.
pub(super) fn require_replaceable(
    context: &str,
    user: &Value,
    kubeconfig: &Kubeconfig,
) -> Result<(), ReplaceError> {
    if !is_run_by(user) {
        return Err(ReplaceError::NotKubelogin {
            name: context.into(),
            candidates: context_names(kubeconfig),
        });
    }

    let is_set = |key: &&str| match &user[key] {
        Value::Null => false,
        Value::Array(values) => !values.is_empty(),
        Value::Object(members) => !members.is_empty(),
        value => value != "",
    };
    let keys = ["as", "as-uid", "as-groups", "as-user-extra"];
    match keys.into_iter().find(is_set) {
        Some(key) => Err(ReplaceError::Impersonates(context.into(), key)),
        None => Ok(()),
    }
}

/// The command that deletes all tokens in this entry's cache, if there is a safe one. `clean` deletes
/// a whole directory, so it must be kubelogin's own. A wrapper may choose another directory, or run
/// a kubelogin that exists only in a container.
pub(super) fn clean_command(user: &Value) -> Option<String> {
    let args = args(user);
    if args.iter().any(|arg| arg.starts_with(CACHE_FLAG)) {
        return None;
    }

    let program = user["exec"]["command"].as_str()?;
    let name = Path::new(program).file_stem()?.to_str()?;
    let subcommand = match (name, args.as_slice()) {
        ("kubectl", ["oidc-login", GET_TOKEN, ..]) => "oidc-login clean",
        ("kubelogin" | "kubectl-oidc_login", [GET_TOKEN, ..]) => "clean",
        _ => return None,
    };
    Some(format!("{} {subcommand}", argument(program, name)))
}

fn args(user: &Value) -> Vec<&str> {
    let args = user["exec"]["args"].as_array().into_iter().flatten();
    args.filter_map(Value::as_str).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn user(command: &str, args: &[&str]) -> Value {
        json!({"exec": {"command": command, "args": args}})
    }

    fn require_replaceable(context: &str, user: &Value) -> Result<(), ReplaceError> {
        super::require_replaceable(context, user, &Kubeconfig { files: Vec::new() })
    }

    #[test]
    fn recognizes_each_way_to_run_kubelogin() {
        for user in [
            user("kubectl", &["oidc-login", "get-token"]),
            user("/bin/kubectl-oidc_login", &["get-token"]),
            user("kubelogin.exe", &["get-token", "--oidc-issuer-url", "u"]),
            user("sh", &["-c", "kubelogin get-token --oidc-issuer-url=u"]),
        ] {
            assert!(require_replaceable("prod", &user).is_ok(), "{user}");
        }
    }

    #[test]
    fn refuses_other_credentials() {
        for user in [
            user("kubelogin", &["get-token", "--server-id", "azure"]),
            user("aws", &["eks", "get-token"]),
            json!({"auth-provider": {"name": "oidc"}}),
            json!({"token": "static"}),
            Value::Null,
        ] {
            let result = require_replaceable("prod", &user);
            assert!(
                matches!(result, Err(ReplaceError::NotKubelogin { .. })),
                "{user}"
            );
        }
    }

    #[test]
    fn refuses_impersonation_unless_it_is_empty() {
        for (key, empty, value) in [
            ("as", json!(""), json!("admin")),
            ("as-uid", Value::Null, json!("1")),
            ("as-groups", json!([]), json!(["admins"])),
            ("as-user-extra", json!({}), json!({"reason": ["test"]})),
        ] {
            let mut user = user("kubectl", &["oidc-login", "get-token"]);
            user[key] = empty;
            assert!(require_replaceable("prod", &user).is_ok(), "{user}");

            user[key] = value;
            let error = require_replaceable("prod", &user).unwrap_err();
            assert!(error.to_string().contains(&format!("`{key}`")), "{error}");
        }
    }

    #[test]
    fn clean_command_fits_the_installation() {
        for (user, expected) in [
            (user("kubelogin.exe", &["get-token"]), "kubelogin.exe clean"),
            (
                user("/bin/kubectl-oidc_login", &["get-token"]),
                "/bin/kubectl-oidc_login clean",
            ),
            (
                user("kubectl", &["oidc-login", "get-token"]),
                "kubectl oidc-login clean",
            ),
        ] {
            assert_eq!(clean_command(&user).as_deref(), Some(expected));
        }
    }

    #[test]
    fn no_clean_command_for_another_directory_or_a_wrapper() {
        for user in [
            user("kubelogin", &["get-token", "--token-cache-dir", "~/.kube"]),
            user(
                "kubectl",
                &["oidc-login", "get-token", "--token-cache-dir=/a"],
            ),
            user("docker", &["run", "kubelogin", "get-token"]),
            user("sh", &["-c", "kubectl oidc-login get-token"]),
            user("kubelogin-in-docker", &["get-token"]),
        ] {
            assert_eq!(clean_command(&user), None, "{user}");
        }
    }
}

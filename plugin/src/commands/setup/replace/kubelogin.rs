//! What `setup` knows about int128/kubelogin: its user entries and its token cache.

use gatepass_client::text::escape::argument;
use serde_json::Value;

use super::error::ReplaceError;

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

/// Refuses an entry that impersonates, because the new entry would act as the user instead.
pub(super) fn require_replaceable(context: &str, user: &Value) -> Result<(), ReplaceError> {
    if !is_run_by(user) {
        return Err(ReplaceError::NotKubelogin(context.into()));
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

/// The command that deletes all tokens in this entry's cache. A wrapper's arguments are left out,
/// because they may include a secret.
pub(super) fn clean_command(user: &Value) -> String {
    let args = args(user);
    let mut command = match user["exec"]["command"].as_str() {
        Some(program) if args.first() == Some(&GET_TOKEN) => {
            format!("{} clean", argument(program, "kubelogin"))
        }
        _ => "kubectl oidc-login clean".to_owned(),
    };

    let mut args = args.into_iter();
    let flag_rest = args.find_map(|arg| arg.strip_prefix(CACHE_FLAG));
    if let Some(dir) = flag_rest.and_then(|rest| rest.strip_prefix('=').or_else(|| args.next())) {
        command += &format!(" {CACHE_FLAG}={}", argument(dir, "<DIRECTORY>"));
    }
    command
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
                matches!(result, Err(ReplaceError::NotKubelogin(_))),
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
    fn clean_command_fits_the_installation_and_the_cache() {
        for (user, expected) in [
            (
                user("kubelogin", &["get-token", "--token-cache-dir", "/a b"]),
                r#"kubelogin clean --token-cache-dir="/a b""#,
            ),
            (
                user(
                    "kubectl",
                    &["oidc-login", "get-token", "--token-cache-dir=/a"],
                ),
                "kubectl oidc-login clean --token-cache-dir=/a",
            ),
            (
                user("env", &["SECRET=1", "kubectl", "oidc-login", "get-token"]),
                "kubectl oidc-login clean",
            ),
        ] {
            assert_eq!(clean_command(&user), expected);
        }
    }
}

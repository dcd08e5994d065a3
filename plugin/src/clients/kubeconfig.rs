//! The merged kubeconfig, as `kubectl config view` prints it.

use std::env::{current_exe, split_paths};
use std::fs;
use std::path::Path;

use gatepass_api::kubeconfig::{EXTENSION, GATEWAY_FLAG, GATEWAY_VARIABLE};
use gatepass_client::config::settings::{IssuerUrl, Settings};
use gatepass_client::os::paths::is_remote;
use gatepass_client::text::document::null_as_default;
use gatepass_client::text::server::{same_url, server_url};
use serde::Deserialize;
use serde_json::Value;

use crate::clients::kubectl::{self, KubectlError};

/// The subcommand that a user entry runs.
pub(crate) const GET_CREDENTIAL: &str = "get-credential";

/// The parts of a kubeconfig that this program reads. kubectl prints an empty list as `null`.
#[derive(Deserialize)]
pub struct Config {
    #[serde(rename = "current-context")]
    pub(crate) current_context: Option<String>,
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) clusters: Vec<NamedCluster>,
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) contexts: Vec<NamedContext>,
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) users: Vec<NamedUser>,
}

#[derive(Deserialize)]
pub(crate) struct NamedCluster {
    pub(crate) name: String,
    pub(crate) cluster: ClusterEntry,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct ClusterEntry {
    #[serde(default)]
    pub(crate) server: String,
    pub(crate) certificate_authority: Option<String>,
    pub(crate) certificate_authority_data: Option<String>,
    pub(crate) proxy_url: Option<String>,
    pub(crate) tls_server_name: Option<String>,
    #[serde(default, deserialize_with = "null_as_default")]
    extensions: Vec<Extension>,
}

#[derive(Deserialize)]
struct Extension {
    name: String,
    extension: Value,
}

#[derive(Deserialize)]
pub(crate) struct NamedContext {
    pub(crate) name: String,
    pub(crate) context: Context,
}

#[derive(Deserialize)]
pub(crate) struct Context {
    #[serde(default)]
    pub(crate) cluster: String,
    #[serde(default)]
    pub(crate) user: String,
}

#[derive(Deserialize)]
pub(crate) struct NamedUser {
    pub(crate) name: String,
    pub(crate) user: User,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct User {
    exec: Option<Exec>,
    pub(crate) token: Option<String>,
    #[serde(rename = "tokenFile")]
    pub(crate) token_file: Option<String>,
    pub(crate) username: Option<String>,
    pub(crate) client_certificate: Option<String>,
    pub(crate) client_certificate_data: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Exec {
    command: String,
    #[serde(default, deserialize_with = "null_as_default")]
    args: Vec<String>,
    #[serde(default, deserialize_with = "null_as_default")]
    env: Vec<Variable>,
    #[serde(default)]
    provide_cluster_info: bool,
}

#[derive(Deserialize)]
struct Variable {
    name: String,
    #[serde(default)]
    value: String,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum KubeconfigError {
    #[error(transparent)]
    Kubectl(#[from] KubectlError),
    #[error("cannot read the output of kubectl config view: {0}")]
    Unreadable(#[from] serde_json::Error),
}

impl Config {
    /// Reads the whole kubeconfig. kubectl omits secrets and CA certificates.
    pub(crate) async fn read() -> Result<Self, KubeconfigError> {
        let stdout = kubectl::run(&["config", "view", "-o", "json"]).await?;
        Ok(serde_json::from_slice(&stdout)?)
    }

    /// The entries of the current context, with secrets and CA certificates.
    pub(crate) async fn current() -> Result<Self, KubeconfigError> {
        Ok(serde_json::from_value(context_entries(None).await?)?)
    }

    /// The names of the contexts that use this plugin with the given issuer and profile. `settings`
    /// supplies the defaults for contexts that omit them.
    pub(crate) fn contexts_for_issuer(
        &self,
        issuer: &str,
        profile: &str,
        settings: &Settings,
    ) -> Vec<String> {
        let default_issuer = settings.issuer.as_ref().map_or("", IssuerUrl::as_str);

        let mut names = Vec::new();
        for entry in &self.contexts {
            let Some((user, cluster)) = self.user_and_cluster(&entry.context) else {
                continue;
            };
            if !user.uses_plugin() {
                continue;
            }

            let context_issuer = user.issuer(cluster).unwrap_or(default_issuer);
            let context_profile = user.profile(cluster).unwrap_or(&settings.profile);
            if same_url(context_issuer, issuer) && context_profile == profile {
                names.push(entry.name.clone());
            }
        }
        names
    }

    /// The issuer of the first context, if that context uses this plugin. Meant for a kubeconfig
    /// that has only one context.
    pub fn only_issuer(&self) -> Option<String> {
        let (user, cluster) = self.user_and_cluster(&self.contexts.first()?.context)?;
        if !user.uses_plugin() {
            return None;
        }

        user.issuer(cluster).map(str::to_owned)
    }

    pub(crate) fn user_and_cluster(&self, context: &Context) -> Option<(&User, &ClusterEntry)> {
        let user = self.users.iter().find(|entry| entry.name == context.user)?;
        Some((&user.user, self.cluster(context)?))
    }

    pub(crate) fn cluster(&self, context: &Context) -> Option<&ClusterEntry> {
        let entry = self
            .clusters
            .iter()
            .find(|entry| entry.name == context.cluster);
        entry.map(|entry| &entry.cluster)
    }
}

/// Returns a context's complete entries, including secrets and CA certificates. Defaults to the
/// current context.
pub(crate) async fn context_entries(context: Option<&str>) -> Result<Value, KubeconfigError> {
    let context = context.map(|name| format!("--context={name}"));
    let mut args = vec![
        "config",
        "view",
        "--minify",
        "--raw",
        "--flatten",
        "-o",
        "json",
    ];
    args.extend(context.as_deref());

    Ok(serde_json::from_slice(&kubectl::run(&args).await?)?)
}

/// Returns the named extension of a kubeconfig cluster, user or context, or null if there is none.
pub fn extension<'a>(entry: &'a Value, name: &str) -> &'a Value {
    let mut extensions = entry["extensions"].as_array().into_iter().flatten();
    let found = extensions.find(|extension| extension["name"] == name);
    found.map_or(&Value::Null, |found| &found["extension"])
}

impl ClusterEntry {
    /// Whether the cluster's server is this issuer's gateway.
    pub(crate) fn is_behind(&self, issuer: &str) -> bool {
        same_url(&self.server, issuer)
    }

    /// Whether `tls-server-name` is this issuer's host, which indicates a tunnel to its gateway.
    pub(crate) fn is_tunnel_to(&self, issuer: &str) -> bool {
        let is_issuer_host = |name: &str| {
            server_url(issuer).is_some_and(|url| url.host_str() == Some(&name.to_lowercase()))
        };
        self.tls_server_name.as_deref().is_some_and(is_issuer_host)
    }

    /// Whether the server is this issuer's gateway, or a tunnel to it.
    pub(crate) fn reaches_gateway(&self, issuer: &str) -> bool {
        self.is_behind(issuer) || self.is_tunnel_to(issuer)
    }

    /// The issuer URL in the cluster's exec extension.
    pub(crate) fn issuer(&self) -> Option<&str> {
        self.setting("issuer")
    }

    fn setting(&self, key: &str) -> Option<&str> {
        let mut extensions = self.extensions.iter();
        let exec_extension = extensions.find(|extension| extension.name == EXTENSION)?;
        exec_extension.extension.get(key)?.as_str()
    }
}

/// Whether the path resolves to the running executable.
pub(crate) fn is_this_program(path: &Path) -> bool {
    let executable = current_exe().and_then(fs::canonicalize);
    executable.is_ok_and(|executable| fs::canonicalize(path).is_ok_and(|path| path == executable))
}

impl User {
    /// Whether the entry runs the plugin directly, so that its arguments and environment are the
    /// plugin's own. A wrapper such as `env` or `sh -c` does not qualify. Commands that must not
    /// overlook a cluster use the lenient `may_use_plugin` in `fleet/recognition.rs` instead.
    pub(crate) fn uses_plugin(&self) -> bool {
        let Some(exec) = &self.exec else { return false };
        let program = Path::new(&exec.command).file_stem();
        let args: Vec<_> = exec.args.iter().map(String::as_str).collect();

        match program.and_then(|name| name.to_str()) {
            Some("kubectl-gatepass") => args.starts_with(&[GET_CREDENTIAL]),
            Some("kubectl") => args.starts_with(&["gatepass", GET_CREDENTIAL]),
            _ => false,
        }
    }

    /// Whether the exec command is the plugin's bare name, the running executable, or a program in
    /// `search_path`, such as a version manager's shim. This excludes a program of the same name
    /// that an attacker placed next to a kubeconfig.
    pub(crate) fn runs_this_program(&self, search_path: &str) -> bool {
        let Some(exec) = &self.exec else { return false };
        let path = Path::new(&exec.command);
        let is_installed = || {
            is_this_program(path) || split_paths(search_path).any(|dir| path.parent() == Some(&dir))
        };

        exec.command == "kubectl-gatepass"
            || path.is_absolute() && !is_remote(path) && is_installed()
    }

    /// Whether the exec entry's arguments or environment specify the issuer. Clients that do not
    /// support `provideClusterInfo` need this.
    pub(crate) fn names_issuer(&self) -> bool {
        self.exec
            .as_ref()
            .is_some_and(|exec| exec.setting("issuer").is_some())
    }

    /// Whether the exec entry's arguments or environment specify the profile.
    pub(crate) fn names_profile(&self) -> bool {
        self.exec
            .as_ref()
            .is_some_and(|exec| exec.setting("profile").is_some())
    }

    /// Whether the exec entry's arguments or environment declare that the server is the gateway.
    pub(crate) fn declares_gateway(&self) -> bool {
        self.exec.as_ref().is_some_and(|exec| {
            let is_set =
                |variable: &Variable| variable.name == GATEWAY_VARIABLE && variable.value == "true";
            exec.args.iter().any(|arg| arg == GATEWAY_FLAG) || exec.env.iter().any(is_set)
        })
    }

    /// The issuer URL that kubectl passes to the plugin for this cluster.
    pub(crate) fn issuer<'a>(&'a self, cluster: &'a ClusterEntry) -> Option<&'a str> {
        self.setting(cluster, "issuer")
    }

    pub(crate) fn profile<'a>(&'a self, cluster: &'a ClusterEntry) -> Option<&'a str> {
        self.setting(cluster, "profile")
    }

    fn setting<'a>(&'a self, cluster: &'a ClusterEntry, key: &str) -> Option<&'a str> {
        let exec = self.exec.as_ref()?;
        if !exec.provide_cluster_info {
            return exec.setting(key);
        }

        exec.setting(key).or_else(|| cluster.setting(key))
    }
}

impl Exec {
    /// Looks up a setting in the arguments, then in the environment.
    fn setting(&self, key: &str) -> Option<&str> {
        let flag = format!("--{key}");
        let mut pairs = self.args.windows(2);
        let from_flag_pair = pairs.find(|pair| pair[0] == flag).map(|pair| &*pair[1]);
        let from_joined_flag = || {
            let mut args = self.args.iter();
            args.find_map(|arg| arg.strip_prefix(&flag)?.strip_prefix('='))
        };
        let from_env = || {
            let name = format!("GATEPASS_{}", key.to_uppercase());
            let found = self.env.iter().find(|variable| variable.name == name);
            found.map(|variable| &*variable.value)
        };

        from_flag_pair.or_else(from_joined_flag).or_else(from_env)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn config(exec: Value, extension: Value) -> Config {
        let config = json!({
            "users": [
                {"name": "g", "user": {"exec": exec}},
                {"name": "other", "user": {"token": "REDACTED"}},
            ],
            "clusters": [{
                "name": "prod",
                "cluster": {"server": "https://api.example.com:6443", "extensions": extension},
            }],
            "contexts": [{"name": "x", "context": {"cluster": "gone", "user": "g"}},
                         {"name": "prod", "context": {"cluster": "prod", "user": "g"}}],
        });
        serde_json::from_value(config).unwrap()
    }

    #[test]
    fn finds_the_issuer_of_a_plugin_context() {
        const ISSUER: &str = "https://issuer.example.com";
        let issuer = |exec: Value, extension: Value| {
            let mut config = config(exec, extension);
            config.contexts.retain(|context| context.name == "prod");
            config.only_issuer()
        };
        let exec = |key: &str, value: Value| {
            let mut exec = json!({
                "command": "/usr/bin/kubectl-gatepass",
                "args": ["get-credential"],
                "provideClusterInfo": true,
            });
            exec[key] = value;
            exec
        };

        for exec in [
            exec("args", json!(["get-credential", "--issuer", ISSUER])),
            exec(
                "args",
                json!(["get-credential", format!("--issuer={ISSUER}")]),
            ),
            exec("env", json!([{"name": "GATEPASS_ISSUER", "value": ISSUER}])),
        ] {
            assert_eq!(issuer(exec, Value::Null).as_deref(), Some(ISSUER));
        }

        let extension = json!([{"name": EXTENSION, "extension": {"issuer": ISSUER}}]);
        for (exec, expected) in [
            (exec("env", Value::Null), Some(ISSUER)),
            (exec("provideClusterInfo", json!(false)), None),
            (exec("args", json!(["login"])), None),
            (exec("command", json!("kubelogin")), None),
        ] {
            assert_eq!(issuer(exec, extension.clone()).as_deref(), expected);
        }
    }

    #[test]
    fn compares_normalized_urls() {
        let url = "https://issuer.example.com";
        for other in [
            "https://issuer.example.com/",
            "https://issuer.example.com:443",
            "https://Issuer.Example.com.",
            "HTTPS://issuer.example.com:443/",
            "issuer.example.com",
            "issuer.example.com:443",
        ] {
            assert!(same_url(url, other) && same_url(other, url), "{other}");
        }
        for other in [
            "https://issuer.example.com:6443",
            "http://issuer.example.com",
            "https://issuer.example.com/path",
            "https://example.com",
            "",
        ] {
            assert!(!same_url(url, other), "{other}");
        }
    }

    #[test]
    fn matches_contexts_by_explicit_or_default_profile() {
        let settings = Settings::default();
        let config = |args: Value| {
            let extension = json!([{"name": EXTENSION, "extension": {"issuer": "https://issuer"}}]);
            let exec =
                json!({"command": "kubectl-gatepass", "args": args, "provideClusterInfo": true});
            config(exec, extension)
        };
        let count_contexts = |config: &Config, issuer, profile| {
            config.contexts_for_issuer(issuer, profile, &settings).len()
        };
        let default_config = config(json!(["get-credential"]));
        assert_eq!(
            count_contexts(&default_config, "https://issuer", "default"),
            1
        );
        assert_eq!(
            count_contexts(&default_config, "https://issuer", "work")
                + count_contexts(&default_config, "https://other", "default"),
            0
        );
        for args in [
            json!(["get-credential", "--profile", "work"]),
            json!(["get-credential", "--profile=work"]),
        ] {
            let work_config = config(args);
            assert_eq!(count_contexts(&work_config, "https://issuer", "work"), 1);
            assert_eq!(count_contexts(&work_config, "https://issuer", "default"), 0);
        }
    }

    #[test]
    fn recognizes_plugin_by_name_path_or_shim() {
        let is_plugin = |command: &str| {
            let config = config(json!({"command": command}), Value::Null);
            config.users[0].user.runs_this_program("/shims")
        };
        assert!(is_plugin("kubectl-gatepass"));
        let path = current_exe().unwrap().to_str().unwrap().to_owned();
        assert!(is_plugin(&path));
        assert_eq!(is_plugin("/shims/kubectl-gatepass"), cfg!(unix));
        if cfg!(windows) {
            // A path with a device prefix could be remote, so it is rejected without being
            // resolved, although this one is local.
            assert!(!is_plugin(&format!(r"\\.\{path}")));
        }
        for other in ["./kubectl-gatepass", "/nowhere/kubectl-gatepass", "kubectl"] {
            assert!(!is_plugin(other), "{other}");
        }
    }

    #[test]
    fn empty_kubeconfig_does_not_use_plugin() {
        let empty = json!({"kind": "Config", "clusters": null, "users": null, "contexts": null});
        let empty: Config = serde_json::from_value(empty).unwrap();
        assert_eq!(empty.only_issuer(), None);
    }
}

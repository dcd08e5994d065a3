//! The kubeconfig, read and merged as kubectl does it. This does not run kubectl, because a wrapper
//! such as kuberlr contacts the cluster first.

mod exec;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use data_encoding::BASE64;
pub use exec::{Exec, is_this_program};
use gatepass_api::kubeconfig::EXTENSION;
use gatepass_client::clients::exec_credential::ExecCluster;
use gatepass_client::config::settings::{Environment, SettingsError, read_text};
use gatepass_client::error::CommandError;
use gatepass_client::text::document;
use gatepass_client::text::escape::Escaped;
use serde::Deserialize;
use serde_json::Value;

use crate::clients::locations::kubeconfig_files;

#[derive(Default)]
pub struct Config {
    pub(crate) current_context: Option<String>,
    /// Sorted by name.
    pub(crate) contexts: Vec<Context>,
}

/// A context and the entries that it refers to. A missing entry is empty.
#[derive(Clone, Default)]
pub struct Context {
    pub name: String,
    pub namespace: Option<String>,
    pub cluster_name: String,
    pub cluster: Cluster,
    pub user: User,
    /// The remaining members, for [`extension`].
    pub other: Value,
}

#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Cluster {
    certificate_authority: Option<PathBuf>,
    #[serde(flatten)]
    connection: ExecCluster,
    /// The remaining members, for [`extension`].
    #[serde(flatten)]
    pub other: Value,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct User {
    /// Its command is empty if the user has no credential plugin.
    pub exec: Exec,
    pub token: Option<String>,
    #[serde(rename = "tokenFile")]
    pub token_file: Option<String>,
    pub username: Option<String>,
    pub client_certificate: Option<String>,
    pub client_certificate_data: Option<String>,
    #[serde(rename = "as")]
    pub as_user: Option<String>,
    pub as_uid: Option<String>,
    pub as_groups: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct File {
    current_context: Option<String>,
    contexts: Vec<NamedContext>,
    clusters: Vec<NamedCluster>,
    users: Vec<NamedUser>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NamedContext {
    name: String,
    context: ContextEntry,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NamedCluster {
    name: String,
    cluster: Cluster,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NamedUser {
    name: String,
    user: User,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ContextEntry {
    cluster: String,
    user: String,
    namespace: Option<String>,
    #[serde(flatten)]
    other: Value,
}

#[derive(Debug, thiserror::Error)]
pub enum KubeconfigError {
    #[error("cannot read the kubeconfig {}: {}", .0.display(), Escaped(.1))]
    Unreadable(PathBuf, String),
    #[error("the kubeconfig has no current context")]
    NoCurrentContext,
    #[error("the kubeconfig has no context {}", Escaped(.0))]
    NoContext(String),
}

impl CommandError for KubeconfigError {
    fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Unreadable(..) => "make sure that the file is valid, and that you can read it",
            Self::NoCurrentContext => "select a context with --context",
            Self::NoContext(_) => "list your contexts: kubectl config get-contexts",
        };
        Some(hint.into())
    }

    fn is_usage_error(&self) -> bool {
        matches!(self, Self::NoContext(_))
    }
}

impl Config {
    /// Reads the same files as kubectl. `path` is the value of `--kubeconfig`.
    pub(crate) fn read(path: Option<&Path>, env: &Environment) -> Result<Self, KubeconfigError> {
        let read =
            |path: PathBuf| File::read(&path).map_err(|why| KubeconfigError::Unreadable(path, why));
        let files = kubeconfig_files(path, env).into_iter().map(read);
        Ok(Self::merge(files.collect::<Result<_, _>>()?))
    }

    pub fn parse(text: &str) -> Result<Self, String> {
        Ok(Self::merge(vec![File::parse(text)?]))
    }

    /// The first file that has a setting, or an entry of some name, takes precedence.
    fn merge(files: Vec<File>) -> Self {
        let mut current_context = None;
        let mut contexts = BTreeMap::new();
        let mut clusters = BTreeMap::new();
        let mut users = BTreeMap::new();
        for file in files.into_iter().rev() {
            current_context = file.current_context.or(current_context);
            contexts.extend(
                file.contexts
                    .into_iter()
                    .map(|entry| (entry.name, entry.context)),
            );
            clusters.extend(
                file.clusters
                    .into_iter()
                    .map(|entry| (entry.name, entry.cluster)),
            );
            users.extend(file.users.into_iter().map(|entry| (entry.name, entry.user)));
        }

        let contexts = contexts.into_iter().map(|(name, entry)| Context {
            name,
            namespace: entry.namespace,
            cluster: clusters.get(&entry.cluster).cloned().unwrap_or_default(),
            cluster_name: entry.cluster,
            user: users.get(&entry.user).cloned().unwrap_or_default(),
            other: entry.other,
        });
        Self {
            current_context,
            contexts: contexts.collect(),
        }
    }

    /// The context with this name, or else the current one.
    pub(crate) fn context(&self, name: Option<&str>) -> Result<&Context, KubeconfigError> {
        let name = name.or(self.current_context.as_deref());
        let name = name.ok_or(KubeconfigError::NoCurrentContext)?;

        let found = self.contexts.iter().find(|context| context.name == name);
        found.ok_or_else(|| KubeconfigError::NoContext(name.into()))
    }
}

impl File {
    fn read(path: &Path) -> Result<Self, String> {
        let text = document::read_if_exists(path).map_err(|error| error.to_string())?;
        let mut file = Self::parse(&text.unwrap_or_default())?;

        for entry in &mut file.clusters {
            if let Some(ca_file) = &mut entry.cluster.certificate_authority {
                *ca_file = path.with_file_name(&*ca_file);
            }
        }
        Ok(file)
    }

    fn parse(text: &str) -> Result<Self, String> {
        let documents = document::yaml_documents(text).map_err(|error| error.to_string())?;
        let mut document = documents.into_iter().next().unwrap_or_default();
        remove_unset(&mut document);

        // serde's own message would quote the value, which may be a secret.
        match serde_path_to_error::deserialize::<_, Option<Self>>(document) {
            Ok(file) => Ok(file.unwrap_or_default()),
            Err(error) => Err(format!(
                "the value at `{}` has the wrong type",
                error.path()
            )),
        }
    }
}

/// To kubectl, null and the empty string mean that a member is not set, except in an extension.
fn remove_unset(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.retain(|_, member| !member.is_null() && *member != "");
            for (_, member) in members.iter_mut().filter(|(key, _)| *key != "extension") {
                remove_unset(member);
            }
        }
        Value::Array(items) => {
            items.retain(|item| !item.is_null());
            items.iter_mut().for_each(remove_unset);
        }
        _ => {}
    }
}

/// Returns the named extension of a kubeconfig cluster, user or context, or null if there is none.
pub fn extension<'a>(entry: &'a Value, name: &str) -> &'a Value {
    let mut extensions = entry["extensions"].as_array().into_iter().flatten();
    let found = extensions.find(|extension| extension["name"] == name);
    found.map_or(&Value::Null, |found| &found["extension"])
}

impl Cluster {
    pub fn server(&self) -> &str {
        self.connection.server.as_deref().unwrap_or_default()
    }

    /// A setting in the cluster's exec extension.
    pub fn setting(&self, key: &str) -> Option<&str> {
        extension(&self.other, EXTENSION)[key].as_str()
    }
}

impl Context {
    /// Whether kubectl appears to run this plugin, even through a wrapper or under another name.
    /// A wrapper that hides the arguments counts only if nothing suggests that it sets a profile.
    pub fn uses_plugin(&self) -> bool {
        let exec = &self.user.exec;
        let receives_issuer = exec.provide_cluster_info && self.cluster.setting("issuer").is_some();

        match exec.plugin_args() {
            Some(_) => receives_issuer || exec.mentions_plugin(),
            None => receives_issuer && !exec.has_profile_argument(),
        }
    }

    /// The cluster as kubectl describes it to a plugin, with its CA inline.
    pub fn exec_cluster(&self) -> Result<ExecCluster, SettingsError> {
        let mut cluster = self.cluster.connection.clone();
        if let Some(data) = &mut cluster.certificate_authority_data {
            data.retain(|c| !c.is_whitespace());
        } else if let Some(path) = &self.cluster.certificate_authority {
            cluster.certificate_authority_data = Some(BASE64.encode(read_text(path)?.as_bytes()));
        }

        let config = extension(&self.cluster.other, EXTENSION);
        let is_provided = self.user.exec.provide_cluster_info && !config.is_null();
        cluster.config = is_provided.then(|| config.clone());
        Ok(cluster)
    }
}

#[cfg(test)]
pub(crate) mod tests;

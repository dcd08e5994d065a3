//! The kubeconfig. [`Config::load`] and [`Context::load`] ask kubectl for it. [`Config::read`] runs
//! no program, and merges the files as kubectl does.

mod exec;
mod other_credentials;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use data_encoding::BASE64;
pub use exec::{Exec, is_this_program};
use gatepass_api::kubeconfig::EXTENSION;
use gatepass_client::config::settings::{Environment, SettingsError, read_text};
use gatepass_client::error::CommandError;
use gatepass_client::exec_credential::ExecCluster;
use gatepass_client::text::document;
use gatepass_client::text::escape::Escaped;
use gatepass_client::text::server::{same_url, server_url};
use serde::Deserialize;
use serde_json::Value;
pub use view::Unconfirmed;

use super::locations::{is_special_file, kubeconfig_files};

#[derive(Clone, Default)]
pub struct Config {
    pub(crate) current_context: Option<String>,
    /// Sorted by name.
    pub(crate) contexts: Vec<Context>,
    /// The contexts and clusters that are ignored, because an earlier entry has the same name. A
    /// cluster appears as a context of that name, without a user.
    pub(crate) shadowed: Vec<Context>,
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
    /// The file that has this entry, if it is known.
    #[serde(skip)]
    origin: Option<PathBuf>,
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
    pub auth_provider: Option<Value>,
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
    #[error("--context is required, because kubectl did not report its current context: {0}")]
    UnknownCurrentContext(String),
    #[error("the kubeconfig has no context {}", Escaped(.0))]
    NoContext(String),
}

impl CommandError for KubeconfigError {
    fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Unreadable(..) => "make sure that the file is valid, and that you can read it",
            Self::NoCurrentContext => "select a context with --context",
            Self::NoContext(_) | Self::UnknownCurrentContext(_) => {
                "list your contexts: kubectl config get-contexts"
            }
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
        Self::read_files(kubeconfig_files(path, env))
    }

    /// For a command that can do without the kubeconfig, and so must not wait for a pipe.
    pub(crate) fn read_regular_files(env: &Environment) -> Result<Self, KubeconfigError> {
        let mut paths = kubeconfig_files(None, env);
        paths.retain(|path| !is_special_file(path));
        Self::read_files(paths)
    }

    pub(crate) fn read_files(paths: Vec<PathBuf>) -> Result<Self, KubeconfigError> {
        let read =
            |path: PathBuf| File::read(&path).map_err(|why| KubeconfigError::Unreadable(path, why));
        let files = paths.into_iter().map(read);
        Ok(Self::merge(files.collect::<Result<_, _>>()?))
    }

    pub fn parse(text: &str) -> Result<Self, String> {
        Ok(Self::merge(vec![File::parse(text)?]))
    }

    /// The first file that has a current context sets it.
    fn merge(files: Vec<File>) -> Self {
        let mut current_context = None;
        let mut contexts = Vec::new();
        let mut clusters = Vec::new();
        let mut users = Vec::new();
        for file in files {
            current_context = current_context.or(file.current_context);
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

        let (clusters, shadowed_clusters) = split_entries(clusters);
        let (contexts, shadowed_contexts) = split_entries(contexts);
        let clusters = BTreeMap::from_iter(clusters);
        let users: BTreeMap<_, _> = effective_entries(users).collect();
        let contexts = BTreeMap::from_iter(contexts);

        let resolve = |(name, entry): (String, ContextEntry)| Context {
            name,
            namespace: entry.namespace,
            cluster: clusters.get(&entry.cluster).cloned().unwrap_or_default(),
            cluster_name: entry.cluster,
            user: users.get(&entry.user).cloned().unwrap_or_default(),
            other: entry.other,
        };
        let shadowed_contexts = shadowed_contexts.into_iter().map(resolve);
        let shadowed_clusters = shadowed_clusters
            .into_iter()
            .map(|(name, cluster)| Context {
                name,
                cluster,
                ..Context::default()
            });

        Self {
            current_context,
            contexts: contexts.into_iter().map(resolve).collect(),
            shadowed: shadowed_contexts.chain(shadowed_clusters).collect(),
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
            entry.cluster.origin = Some(path.into());
        }
        Ok(file)
    }

    fn parse(text: &str) -> Result<Self, String> {
        let documents = document::yaml_documents(text).map_err(|error| error.to_string())?;
        Self::from_document(documents.into_iter().next().unwrap_or_default())
    }

    fn from_document(mut document: Value) -> Result<Self, String> {
        remove_unset(&mut document);

        // serde's own message would quote the value, which may be a secret.
        let file = serde_path_to_error::deserialize::<_, Option<Self>>(document)
            .map_err(|error| format!("the value at `{}` has the wrong type", error.path()))?;
        Ok(file.unwrap_or_default())
    }
}

/// As in kubectl, the file in `--kubeconfig` must exist, unlike those in `KUBECONFIG`.
pub fn require_named_file(env: &Environment) -> Result<(), KubeconfigError> {
    if let Some(path) = &env.kubeconfig_flag
        && let Err(error) = Path::new(path).metadata()
    {
        return Err(KubeconfigError::Unreadable(path.into(), error.to_string()));
    }
    Ok(())
}

/// Keeps the first entry of each name, as kubectl does when it merges files.
///
/// kubectl refuses a file that repeats a name. Here its first entry wins instead, so that such a
/// file cannot block a revocation or emergency access.
pub fn effective_entries<N: Clone + Ord, T>(
    entries: impl IntoIterator<Item = (N, T)>,
) -> impl Iterator<Item = (N, T)> {
    split_entries(entries).0.into_iter()
}

type Entries<N, T> = Vec<(N, T)>;

/// Returns the [`effective_entries`] and the others.
fn split_entries<N: Clone + Ord, T>(
    entries: impl IntoIterator<Item = (N, T)>,
) -> (Entries<N, T>, Entries<N, T>) {
    let mut seen = BTreeSet::new();
    entries
        .into_iter()
        .partition(|(name, _)| seen.insert(name.clone()))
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

    /// Whether the entry has this URL as its server, or the URL's host as its `tls-server-name`.
    fn refers_to(&self, url: &str) -> bool {
        let urls = self.connection.verified_url().zip(server_url(url));
        let has_host = urls.is_some_and(|(own, other)| own.host() == other.host());
        same_url(self.server(), url) || has_host && self.connection.tls_server_name.is_some()
    }

    fn has_relative_ca(&self) -> bool {
        self.certificate_authority
            .as_deref()
            .is_some_and(Path::is_relative)
    }

    fn read_ca(&self, path: &Path) -> Result<String, SettingsError> {
        match &self.origin {
            Some(kubeconfig) => read_text(&kubeconfig.with_file_name(path)),
            None if path.is_absolute() => read_text(path),
            None => Err(SettingsError::Unreadable {
                path: path.into(),
                source: io::Error::other("it is relative to a kubeconfig that only kubectl knows"),
            }),
        }
    }
}

impl Context {
    /// Whether kubectl appears to run this plugin, even through a wrapper or under another name.
    /// A script counts only if nothing suggests that it hides a profile.
    pub fn uses_plugin(&self) -> bool {
        let exec = &self.user.exec;
        let receives_issuer = exec.provide_cluster_info && self.cluster.setting("issuer").is_some();

        if exec.plugin_args().is_some() {
            return receives_issuer || exec.mentions_plugin();
        }

        // Other plugins have an `--issuer` too, but theirs is not the cluster's server.
        let names_gateway = exec
            .setting("issuer")
            .is_some_and(|url| self.cluster.refers_to(url));
        (receives_issuer || names_gateway) && !exec.hides_profile()
    }

    /// The cluster as kubectl describes it to a plugin, with its CA inline.
    pub fn exec_cluster(&self) -> Result<ExecCluster, SettingsError> {
        let mut cluster = self.exec_cluster_without_ca_file();
        if cluster.certificate_authority_data.is_none()
            && let Some(path) = &self.cluster.certificate_authority
        {
            let ca = self.cluster.read_ca(path)?;
            cluster.certificate_authority_data = Some(BASE64.encode(ca.as_bytes()));
        }
        Ok(cluster)
    }

    pub fn exec_cluster_without_ca_file(&self) -> ExecCluster {
        let mut cluster = self.cluster.connection.clone();
        if let Some(data) = &mut cluster.certificate_authority_data {
            data.retain(|c| !c.is_whitespace());
        }

        let config = extension(&self.cluster.other, EXTENSION);
        let is_provided = self.user.exec.provide_cluster_info && !config.is_null();
        cluster.config = is_provided.then(|| config.clone());
        cluster
    }
}

#[cfg(test)]
pub(crate) mod tests;

//! The directory that `lend` and `sudo` give to a program. It contains an ordinary kubeconfig that
//! needs no plugin.

use std::env::temp_dir;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use gatepass_api::CertificateResponse;
use gatepass_client::config::settings::Environment;
use gatepass_client::error::CommandError;
use gatepass_client::exec_credential::ExecCluster;
use gatepass_client::keys::{CredentialKey, pkcs8_to_sec1};
use gatepass_client::os::files::{open_regular, write_atomically};
use gatepass_client::os::memory_dir;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::kubernetes::kubeconfig::Context;

/// The name of the file with the gateway token, next to `tls.crt`.
pub const TOKEN_FILE: &str = "token";
pub(super) const CERTIFICATE_FILE: &str = "tls.crt";
pub(super) const KEY_FILE: &str = "tls.key";

/// A directory that only this user can read. It is deleted on drop.
pub struct CredentialDir(TempDir);

/// Whether a scoped credential is from `lend` or from `sudo`.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum AccessKind {
    Delegation,
    Role,
}

/// The contents of the generated kubeconfig.
pub struct KubeconfigSpec<'a> {
    pub kind: AccessKind,
    /// The user's own context.
    pub source: &'a Context,
    pub cluster: &'a ExecCluster,
    /// The name of the current context, which shell prompts show. The kubeconfig also has an
    /// identical context under the original name.
    pub name: &'a str,
    /// Defaults to the namespace of the user's own context.
    pub namespace: Option<&'a str>,
    /// Whether to write relative paths, which a container needs because it mounts the directory at
    /// a different path. Other programs get absolute paths, because they may resolve relative paths
    /// against their working directory.
    pub is_for_container: bool,
}

impl KubeconfigSpec<'_> {
    /// The context entries, which refer to the cluster and user with these names.
    pub(super) fn contexts(&self, cluster: &str, user: &str) -> Value {
        let original_name = Some(self.source.name.as_str()).filter(|name| *name != self.name);
        let namespace = self.namespace.or(self.source.namespace.as_deref());
        let context = json!({"cluster": cluster, "user": user, "namespace": namespace});

        [self.name]
            .into_iter()
            .chain(original_name)
            .map(|name| json!({"name": name, "context": context}))
            .collect()
    }
}

#[derive(Debug, thiserror::Error)]
#[error("failed to write the credential directory: {0}")]
pub struct CredentialDirError(#[from] io::Error);

impl CommandError for CredentialDirError {
    fn hint(&self) -> Option<String> {
        Some("make sure that the disk has free space".into())
    }
}

impl CredentialDir {
    /// Creates an empty directory, on an in-memory file system if one is available.
    pub fn new(env: &Environment) -> Result<Self, CredentialDirError> {
        let mut builder = tempfile::Builder::new();
        builder.prefix("gatepass-");
        #[cfg(unix)]
        builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));

        // Fall back to another location on failure: after `su`, `XDG_RUNTIME_DIR` points to another
        // user's directory.
        if let Some(parent) = env.var("XDG_RUNTIME_DIR")
            && let Ok(dir) = builder.tempdir_in(parent)
        {
            return Ok(Self(dir));
        }

        let parent = memory_dir::dir(true).unwrap_or_else(temp_dir);
        Ok(Self(builder.tempdir_in(parent)?))
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.path().join("config")
    }

    /// Writes the certificate, key, token and kubeconfig.
    pub fn write_all(
        &self,
        spec: &KubeconfigSpec<'_>,
        key: &CredentialKey,
        response: &CertificateResponse,
    ) -> Result<(), CredentialDirError> {
        let config = self.build_kubeconfig(spec, token(response));

        self.write(CERTIFICATE_FILE, &response.certificate)?;
        self.write(
            KEY_FILE,
            &pkcs8_to_sec1(&key.pem()).unwrap_or_else(|| key.pem()),
        )?;
        self.write(TOKEN_FILE, token(response))?;
        self.write("config", &config.to_string())
    }

    fn build_kubeconfig(&self, spec: &KubeconfigSpec<'_>, token: &str) -> Value {
        let base_dir = if spec.is_for_container {
            Path::new("")
        } else {
            self.path()
        };
        let path = |name: &str| base_dir.join(name).to_string_lossy().into_owned();

        let name = spec.name;
        json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": name,
            "clusters": [{"name": name, "cluster": spec.cluster}],
            "users": [{"name": name, "user": {
                "client-certificate": path(CERTIFICATE_FILE),
                "client-key": path(KEY_FILE),
                // Set both fields: client-go rereads `tokenFile`, but the Node.js client and kr8s
                // read only the inline token.
                "tokenFile": path(TOKEN_FILE),
                "token": token,
            }}],
            "contexts": spec.contexts(name, name),
        })
    }

    /// Replaces the token, in its file and in the kubeconfig. client-go rereads the file every
    /// minute.
    pub fn renew(
        &self,
        old: &CertificateResponse,
        new: &CertificateResponse,
    ) -> Result<(), CredentialDirError> {
        // Update the existing kubeconfig, to preserve the program's own edits, such as
        // `kubectl config set-context`. Rewrite it only if it contains the old token: a sandboxed
        // program could replace it with a link to one of the user's private files, and rewriting
        // would copy that file into the directory.
        let config = open_regular(&self.kubeconfig(), File::options().read(true))
            .and_then(io::read_to_string);
        if let Ok(config) = config
            && !token(old).is_empty()
            && config.contains(token(old))
        {
            self.write("config", &config.replace(token(old), token(new)))?;
        }

        self.write(TOKEN_FILE, token(new))
    }

    pub(super) fn write(&self, name: &str, text: &str) -> Result<(), CredentialDirError> {
        Ok(write_atomically(&self.path().join(name), text.as_bytes())?)
    }
}

fn token(response: &CertificateResponse) -> &str {
    response.pass.as_deref().unwrap_or_default()
}

#[cfg(test)]
mod tests;

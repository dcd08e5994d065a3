//! The Kubernetes Secret that holds the keys. Each replica copies it to a local directory, and the configuration refers to the files
//! there.
//!
//! The Secret is installed empty, and the first replica fills it. If it is emptied later, the running replicas restore the keys.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::rand::SecureRandom;
use gatepass_core::timestamp::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, PostParams};
use kube::config::InClusterError;
use kube::{Client, Config};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::GenerateError;
use crate::kubernetes::store::error_message;

/// The directory in the pod that the Secret is copied to.
pub(crate) const DIRECTORY: &str = "/run/gatepass";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a new replica waits for running replicas to restore an empty Secret before it generates new keys.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(5);
/// Placeholder for the issuer's address in the webhook kubeconfigs. An operator replaces it.
const ADDRESS_PLACEHOLDER: &str = "ADDRESS";

/// The entries that a key rotation changes.
pub(crate) mod entry {
    pub(crate) const CA_CERTIFICATE: &str = "ca.crt";
    pub(crate) const CA_KEY: &str = "ca.key";
    pub(crate) const MARKER_KEY: &str = "marker.key";
    /// The newest CA, for API servers in direct mode.
    pub(crate) const DIRECT_MODE_CA: &str = "gatepass-ca.crt";
    /// The current step, and the keys that do not sign.
    pub(crate) const ROTATION: &str = "rotation.json";
    /// The entries that identify a replica's keys.
    pub(crate) const FINGERPRINTED: [&str; 3] = [CA_KEY, MARKER_KEY, ROTATION];
}

/// Errors from loading or creating the keys.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The issuer has no in-cluster service account.
    #[error("--keys requires the issuer to run in a pod: {0}")]
    NoPod(#[from] InClusterError),
    /// A request to the API server failed.
    #[error("failed to read or update the Secret named by --keys: {}", error_message(.0))]
    Api(#[from] kube::Error),
    /// Key generation failed.
    #[error(transparent)]
    Generate(#[from] GenerateError),
    /// Files cannot be read or written.
    #[error("failed to read or write the key files in {DIRECTORY}: {0}")]
    Io(#[from] io::Error),
}

/// File contents by file name.
type Files = BTreeMap<String, ByteString>;

/// The Secret and its local copy.
pub(crate) struct KeySecret {
    secrets: Api<Secret>,
    name: String,
    directory: PathBuf,
    /// Notified when the local copy has changed.
    pub(crate) changed: Arc<Notify>,
}

impl KeySecret {
    /// Copies the Secret `name` to [`DIRECTORY`], generating keys first if no replica has any. Also returns whether it generated keys.
    pub(crate) async fn start(
        name: String,
        now: Timestamp,
        random: &dyn SecureRandom,
    ) -> Result<(Self, bool), SecretError> {
        let keys = Self {
            secrets: Api::default_namespaced(Client::try_from(Config::incluster()?)?),
            name,
            directory: DIRECTORY.into(),
            changed: Arc::default(),
        };
        let are_new = keys.load_or_generate(now, random).await?;
        Ok((keys, are_new))
    }

    async fn load_or_generate(&self, now: Timestamp, random: &dyn SecureRandom) -> Result<bool, SecretError> {
        let (started_at, mut are_new) = (Instant::now(), false);
        while let Some(empty_secret) = self.sync().await? {
            if started_at.elapsed() < RESTORE_TIMEOUT {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            let files = super::generate(ADDRESS_PLACEHOLDER, now, random)?
                .into_iter()
                .map(|file| {
                    let name = file.name.trim_start_matches("apiserver/");
                    (name.to_owned(), ByteString(file.content.as_bytes().to_vec()))
                });
            self.update_secret(empty_secret, files.collect()).await?;
            are_new = true;
        }
        Ok(are_new)
    }

    /// Appends each string to its file in the Secret, and then refreshes the local copy. Appends nothing if the Secret has changed since it
    /// was last copied, so the caller must check the local files and retry.
    pub(crate) async fn append_to_files(&self, additions: &[(PathBuf, String)]) -> Result<(), SecretError> {
        let (secret, mut files) = (self.secrets.get(&self.name).await?, self.read_local()?);
        if secret.data.as_ref() == Some(&files) {
            for (path, text) in additions {
                let name = path.strip_prefix(&self.directory).map_err(|_| {
                    io::Error::other(format!(
                        "the configured path {} is outside that directory",
                        path.display()
                    ))
                })?;
                files
                    .entry(name.display().to_string())
                    .or_default()
                    .0
                    .extend(text.bytes());
                if name.ends_with("ca.crt") {
                    files.insert(entry::DIRECT_MODE_CA.into(), ByteString(text.clone().into()));
                }
            }
            self.update_secret(secret, files).await?;
        }
        self.sync().await.map(drop)
    }

    /// Polls the Secret and keeps the local copy up to date.
    pub(crate) async fn sync_forever(self) {
        let mut is_error_logged = false;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let result = self.sync().await;
            if let Err(error) = &result
                && !is_error_logged
            {
                tracing::warn!(%error, "failed to sync the Secret that holds the keys; changes to it take effect once a retry succeeds");
            }
            is_error_logged = result.is_err();
        }
    }

    /// Copies the Secret to the directory, or restores an empty Secret from the directory. Returns the Secret if both are empty.
    async fn sync(&self) -> Result<Option<Secret>, SecretError> {
        let secret = self.secrets.get(&self.name).await?;
        let (remote, local) = (secret.data.clone().unwrap_or_default(), self.read_local()?);
        match (remote.is_empty(), local.is_empty()) {
            (true, true) => return Ok(Some(secret)),
            (true, false) => {
                tracing::warn!(
                    "the Secret that holds the keys is empty; restoring it from this replica's copy"
                );
                self.update_secret(secret, local).await?;
            }
            _ if remote != local => {
                self.write_local(&remote)?;
                self.changed.notify_one();
            }
            _ => {}
        }
        Ok(None)
    }

    /// Writes `files` to the Secret, unless another replica has updated it first.
    async fn update_secret(&self, mut secret: Secret, files: Files) -> Result<(), SecretError> {
        secret.data = Some(files);
        let parameters = PostParams::default();
        match self.secrets.replace(&self.name, &parameters, &secret).await {
            Err(kube::Error::Api(status)) if status.is_conflict() => Ok(()),
            result => Ok(result.map(drop)?),
        }
    }

    fn read_local(&self) -> io::Result<Files> {
        let read_entry = |entry: io::Result<fs::DirEntry>| {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            Ok((name, ByteString(fs::read(entry.path())?)))
        };
        fs::read_dir(&self.directory)?.map(read_entry).collect()
    }

    fn write_local(&self, files: &Files) -> io::Result<()> {
        for name in self.read_local()?.keys() {
            fs::remove_file(self.directory.join(name))?;
        }
        for (name, content) in files {
            let mut options = OpenOptions::new();
            let options = options.write(true).create_new(true).mode(0o600);
            options.open(self.directory.join(name))?.write_all(&content.0)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;

//! Signs with a key in an SSH agent, which can use an HSM through PKCS#11.

use std::path::{Path, PathBuf};
use std::time::Duration;

use der::Encode as _;
use der::asn1::UintRef;
use futures_util::future::BoxFuture;
use serde::Deserialize;
use tokio::sync::Mutex;
use tower::BoxError;

use super::KeyService;

/// A P-256 key in an SSH agent.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Agent {
    /// Path to the PEM CA certificate. `serve` adds a certificate for this key if the file has
    /// none.
    pub(crate) certificate: PathBuf,
    /// Path to the SSH agent's socket.
    socket: PathBuf,
    /// The key's fingerprint, as shown by `ssh-add -l`. May be omitted if the agent has exactly one
    /// P-256 key.
    key: Option<String>,
}

#[derive(Debug)]
struct Client {
    /// Locked during each call, because an agent signs one message at a time and refuses
    /// connections if too many are queued.
    socket: Mutex<PathBuf>,
    key: Option<String>,
}

impl Agent {
    /// Identifies the key in a comment line of the CA file.
    pub(crate) fn key_name(&self) -> String {
        format!("agent {}", self.key.as_deref().unwrap_or("key"))
    }

    pub(crate) fn client(&self, directory: &Path) -> impl KeyService + use<> {
        Client {
            socket: directory.join(&self.socket).into(),
            key: self.key.clone(),
        }
    }
}

impl KeyService for Client {
    fn name(&self) -> &'static str {
        "the issuer's SSH agent"
    }

    /// Shorter than the default, because a local socket needs no DNS lookup. This leaves the plugin
    /// time for another attempt.
    fn timeout(&self) -> Duration {
        Duration::from_secs(5)
    }

    fn public_key(&self) -> BoxFuture<'_, Result<Vec<u8>, BoxError>> {
        Box::pin(async {
            let mut keys = gatepass_agent::keys(&self.socket.lock().await).await?;
            keys.retain(|key| key.point.is_some());
            let fingerprints: Vec<_> = keys.iter().map(|key| key.fingerprint.clone()).collect();
            keys.retain(|key| {
                self.key
                    .as_ref()
                    .is_none_or(|configured| *configured == key.fingerprint)
            });
            let point = if keys.len() == 1 {
                keys.remove(0).point
            } else {
                None
            };
            Ok(point.ok_or(format!(
                "cannot select a signing key: set signer.agent.key to the fingerprint of one of \
                 the agent's P-256 keys: {fingerprints:?}"
            ))?)
        })
    }

    fn sign<'a>(
        &'a self,
        point: &'a [u8],
        message: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, BoxError>> {
        Box::pin(async {
            let r_and_s = gatepass_agent::sign(&self.socket.lock().await, point, message).await?;
            Ok(vec![UintRef::new(&r_and_s[..32])?, UintRef::new(&r_and_s[32..])?].to_der()?)
        })
    }
}

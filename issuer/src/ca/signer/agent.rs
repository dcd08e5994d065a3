//! Signs with a key in an SSH agent, which can use an HSM through PKCS#11.

use std::path::{Path, PathBuf};
use std::time::Duration;

use der::Encode as _;
use der::asn1::UintRef;
use futures_util::future::BoxFuture;
use gatepass_agent::Key;
use gatepass_algorithm::KeyAlgorithm;
use serde::Deserialize;
use tokio::sync::Mutex;
use tower::BoxError;

use super::key_service::{KeyService, PublicKey};

/// A P-256 or P-384 key in an SSH agent.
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
    /// P-256 key, or no P-256 key and exactly one P-384 key.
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
            let keys = gatepass_agent::keys(&self.socket.lock().await).await?;
            Ok(select_key(keys, self.key.as_deref())?)
        })
    }

    fn sign<'a>(
        &'a self,
        key: &'a PublicKey,
        message: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, BoxError>> {
        Box::pin(async {
            let r_and_s =
                gatepass_agent::sign(&self.socket.lock().await, &key.point, message).await?;
            let (r, s) = r_and_s.split_at(key.algorithm.scalar_len());
            Ok(vec![UintRef::new(r)?, UintRef::new(s)?].to_der()?)
        })
    }
}

/// Returns the point of the signing key. The probe in the chart's `agent.sh` selects the same key.
fn select_key(mut keys: Vec<Key>, configured: Option<&str>) -> Result<Vec<u8>, String> {
    keys.retain(|key| key.point.is_some());
    let fingerprints: Vec<_> = keys.iter().map(|key| key.fingerprint.clone()).collect();

    keys.retain(|key| configured.is_none_or(|configured| configured == key.fingerprint));
    let mut points: Vec<_> = keys.into_iter().filter_map(|key| key.point).collect();

    // If the agent has keys of both algorithms, the stored configuration means its P-256 key.
    let is_p256 = |point: &Vec<u8>| KeyAlgorithm::of_point(point) == Some(KeyAlgorithm::EcdsaP256);
    if points.iter().any(is_p256) {
        points.retain(is_p256);
    }

    match &points[..] {
        [point] => Ok(point.clone()),
        _ => Err(format!(
            "cannot select a signing key: set signer.agent.key to the fingerprint of one of the \
             agent's P-256 or P-384 keys: {fingerprints:?}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use KeyAlgorithm::{EcdsaP256, EcdsaP384};

    use super::*;

    /// Each key's fingerprint is its algorithm's name.
    fn select(algorithms: &[KeyAlgorithm], configured: Option<&str>) -> Option<KeyAlgorithm> {
        let keys = algorithms.iter().map(|algorithm| Key {
            fingerprint: algorithm.name().into(),
            kind: String::new(),
            comment: String::new(),
            point: Some(vec![4; algorithm.point_len()]),
        });
        KeyAlgorithm::of_point(&select_key(keys.collect(), configured).ok()?)
    }

    #[test]
    fn keeps_the_p256_key_beside_a_p384_key() {
        assert_eq!(select(&[EcdsaP384, EcdsaP256], None), Some(EcdsaP256));
    }

    #[test]
    fn selects_a_p384_key_that_is_alone_or_configured() {
        assert_eq!(select(&[EcdsaP384], None), Some(EcdsaP384));
        assert_eq!(
            select(&[EcdsaP256, EcdsaP384], Some("ecdsa-p384")),
            Some(EcdsaP384)
        );
    }

    #[test]
    fn selects_no_key_if_the_choice_is_ambiguous() {
        assert_eq!(select(&[EcdsaP384, EcdsaP384], None), None);
        assert_eq!(select(&[EcdsaP256, EcdsaP256, EcdsaP384], None), None);
    }
}

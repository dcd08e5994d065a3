//! Publishes the CA of the serving certificate, so that an ingress controller can verify the
//! issuer.
//!
//! The chart cannot publish the CA, because the issuer generates it when it first starts.
//! Controllers cannot use the Secret that holds the issuer's keys either: its `ca.crt` is the CA
//! for user certificates, and access to that Secret would expose the private keys.

use std::fmt::Debug;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use gatepass_enforcement::kubernetes::failure::error_message;
use gatepass_text::Reader;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::Config;
use kube::api::{Api, PostParams};
use kube::config::InClusterError;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::pki;
use crate::kubernetes::in_cluster;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
const DATA_KEY: &str = "ca.crt";
/// The key under which HAProxy's ingress controller looks for a CA in a Secret.
const HAPROXY_DATA_KEY: &str = "tls.crt";

#[derive(Debug, thiserror::Error)]
pub enum PublishError {
    /// The issuer has no in-cluster service account.
    #[error("--publish-ca requires the issuer to run in a pod: {0}")]
    NoPod(#[from] InClusterError),
    #[error("--publish-ca requires a PEM certificate in listen.tls.authority")]
    NoCertificate,
    #[error("failed to read listen.tls.authority: {0}")]
    Io(#[from] io::Error),
    #[error(
        "failed to update the Secret or ConfigMap named by --publish-ca: {}",
        error_message(.0)
    )]
    Api(#[from] kube::Error),
}

/// Copies the certificates in a file to an existing Secret and ConfigMap.
pub(crate) struct CaPublisher {
    secrets: Api<Secret>,
    config_maps: Api<ConfigMap>,
    name: String,
    file: PathBuf,
    /// The PEM certificates that this replica last published.
    published_pem: String,
}

impl CaPublisher {
    /// `name` is the name of both the Secret and the ConfigMap, in the pod's namespace.
    pub(crate) fn new(name: String, file: Option<PathBuf>) -> Result<Self, PublishError> {
        let file = file.ok_or(PublishError::NoCertificate)?;
        let client = in_cluster::client(Config::incluster()?)?;
        Ok(Self {
            secrets: Api::default_namespaced(client.clone()),
            config_maps: Api::default_namespaced(client),
            name,
            file,
            published_pem: String::new(),
        })
    }

    pub(crate) async fn publish_forever(mut self) {
        let mut is_error_logged = false;
        loop {
            let result = self.publish().await;
            if let Err(error) = &result
                && !is_error_logged
            {
                tracing::warn!(%error, "failed to publish the CA that ingress controllers use to \
                    verify the issuer; retrying");
            }
            is_error_logged = result.is_err();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Writes the CA at startup, when the file has changed, and when the Secret or ConfigMap has
    /// been emptied. In all other cases, a different CA in those objects is left in place, so that
    /// old replicas do not overwrite a new replica's CA during a rollout.
    async fn publish(&mut self) -> Result<(), PublishError> {
        // The file may also contain the CA's private key.
        let text = Reader::SMALL.lossy().read(&self.file)?;
        let pem = pki::extract_certificates(text.as_bytes()).ok_or(PublishError::NoCertificate)?;
        let is_pem_new = pem != self.published_pem;

        update(&self.secrets, &self.name, |secret| {
            let data = secret.data.get_or_insert_default();
            if is_pem_new || !data.contains_key(DATA_KEY) {
                data.extend(
                    [DATA_KEY, HAPROXY_DATA_KEY]
                        .map(|key| (key.to_owned(), ByteString(pem.clone().into()))),
                );
            }
        })
        .await?;

        update(&self.config_maps, &self.name, |config_map| {
            let data = config_map.data.get_or_insert_default();
            if is_pem_new || !data.contains_key(DATA_KEY) {
                data.insert(DATA_KEY.to_owned(), pem.clone());
            }
        })
        .await?;

        self.published_pem = pem;
        Ok(())
    }
}

/// Applies `change` to the object, and writes the object only if it was modified.
async fn update<K>(objects: &Api<K>, name: &str, change: impl FnOnce(&mut K)) -> kube::Result<()>
where
    K: Clone + Debug + PartialEq + Serialize + DeserializeOwned,
{
    let old = objects.get(name).await?;
    let mut new = old.clone();
    change(&mut new);
    if new != old {
        objects.replace(name, &PostParams::default(), &new).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use data_encoding::BASE64;
    use gatepass_algorithm::KeyAlgorithm;
    use gatepass_core::timestamp::Timestamp;
    use gatepass_enforcement::kubernetes::fake::FakeApiServer;
    use serde_json::json;
    use tempfile::NamedTempFile;

    use super::*;

    /// The fake API server stores objects by name alone, so Secrets and ConfigMaps each need their
    /// own server.
    #[derive(Default)]
    struct Objects {
        secrets: FakeApiServer,
        config_maps: FakeApiServer,
    }

    impl Objects {
        fn clear(&self) {
            for server in [&self.secrets, &self.config_maps] {
                server
                    .state()
                    .insert("ca", json!({"metadata": {"name": "ca"}}));
            }
        }

        fn replica(&self, file: &NamedTempFile) -> CaPublisher {
            CaPublisher {
                secrets: Api::default_namespaced(self.secrets.client()),
                config_maps: Api::default_namespaced(self.config_maps.client()),
                name: "ca".into(),
                file: file.path().to_owned(),
                published_pem: String::new(),
            }
        }

        #[track_caller]
        fn assert_published(&self, pem: &str) {
            let encoded = BASE64.encode(pem.as_bytes());
            let secret = json!({"ca.crt": encoded, "tls.crt": encoded});
            assert_eq!(self.secrets.state().objects["ca"]["data"], secret);
            assert_eq!(
                self.config_maps.state().objects["ca"]["data"],
                json!({"ca.crt": pem})
            );
        }
    }

    /// Writes a new CA's certificate and private key to the file, and returns the certificate.
    fn write_ca(file: &NamedTempFile) -> String {
        let ca = pki::generate_ca(
            KeyAlgorithm::DEFAULT,
            "serving",
            &[],
            Timestamp::from_unix(1_790_000_000),
        )
        .unwrap();
        std::fs::write(file, ca.pem() + &ca.key().serialize_pem()).unwrap();
        ca.pem()
    }

    #[tokio::test]
    async fn publishes_certificate_without_private_key() {
        let (objects, file) = (Objects::default(), NamedTempFile::new().unwrap());
        objects.clear();
        let mut replica = objects.replica(&file);
        for _rotation in 0..2 {
            let pem = write_ca(&file);
            replica.publish().await.unwrap();
            objects.assert_published(&pem);
        }
    }

    #[tokio::test]
    async fn old_replica_only_refills_emptied_objects() {
        let objects = Objects::default();
        objects.clear();
        let files = [(); 2].map(|()| NamedTempFile::new().unwrap());
        let [old_ca, new_ca] = files.each_ref().map(write_ca);
        let [mut old_replica, mut new_replica] = files.each_ref().map(|file| objects.replica(file));
        old_replica.publish().await.unwrap();
        new_replica.publish().await.unwrap();
        old_replica.publish().await.unwrap();
        objects.assert_published(&new_ca);

        objects.clear();
        old_replica.publish().await.unwrap();
        objects.assert_published(&old_ca);
    }

    #[tokio::test]
    async fn retries_after_conflict() {
        let (objects, file) = (Objects::default(), NamedTempFile::new().unwrap());
        objects.clear();
        let (pem, mut replica) = (write_ca(&file), objects.replica(&file));
        objects.config_maps.state().conflicts = 1;
        assert!(matches!(replica.publish().await, Err(PublishError::Api(_))));
        replica.publish().await.unwrap();
        objects.assert_published(&pem);
    }
}

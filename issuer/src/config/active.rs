//! The active configuration. A reload replaces it atomically, so no snapshot is a mix of two
//! configurations.

use std::sync::Arc;

use arc_swap::ArcSwap;
use gatepass_core::cluster::Cluster;
use gatepass_core::policy::detection::DetectionRules;
use gatepass_enforcement::gateway::{Recording, Settings};

use crate::ca::signer::Signer;
use crate::config::expiry::Expiry;
use crate::config::sections::key_rotation::LoadedKeys;
use crate::config::serving_chain::ServingChain;
use crate::config::stream_policy::StreamPolicy;
use crate::config::{Notifications, RuntimeConfig, Web};
use crate::oidc::jwks::JwksSources;
use crate::peers::Peers;

/// The objects that request handlers use, built from the active configuration.
#[derive(Clone)]
pub struct ActiveConfig {
    pub cluster: Arc<Cluster>,
    pub signer: Arc<Signer>,
    /// The age of the keys, and the state of their rotation.
    pub keys: LoadedKeys,
    pub expiries: Vec<Expiry>,
    pub serving_chain: Option<ServingChain>,
    pub web: Arc<Web>,
    pub recording: Option<Arc<Recording>>,
    pub(crate) stream_policy: StreamPolicy,
    /// Whether audit records have the arguments of `exec`.
    pub audits_arguments: bool,
    pub notifications: Option<Arc<Notifications>>,
    /// The identity providers' signing keys, in the order of `cluster.authenticators`.
    pub jwks: Arc<JwksSources>,
    /// The connections to `cluster.replicas`.
    pub peers: Arc<Peers>,
    /// Common names of the API servers that may use the webhooks.
    pub webhook_clients: Arc<[String]>,
    /// The usernames and groups that are expected in certificates.
    pub rules: Arc<DetectionRules>,
}

impl ActiveConfig {
    pub fn new(config: RuntimeConfig, jwks: Arc<JwksSources>) -> Self {
        let webhook_clients = config.webhooks.map(|webhooks| webhooks.client_names);
        Self {
            cluster: Arc::new(config.cluster),
            signer: config.signer,
            keys: config.keys,
            expiries: config.expiries,
            serving_chain: config.serving_chain,
            web: Arc::new(config.web),
            recording: config.recording,
            stream_policy: config.stream_policy,
            audits_arguments: config.audits_arguments,
            notifications: config.notifications,
            jwks,
            peers: Arc::default(),
            webhook_clients: webhook_clients.unwrap_or_default(),
            rules: Arc::new(config.rules),
        }
    }

    pub(crate) fn gateway_settings(&self) -> Settings {
        Settings {
            cluster: Arc::clone(&self.cluster),
            recording: self.recording.clone(),
            audits_arguments: self.audits_arguments,
        }
    }
}

/// The current [`ActiveConfig`]. A request to the issuer's API uses one snapshot throughout. The
/// gateway loads its settings again for `--as`, a recording, a 403, audit records and each
/// reauthorization, so that a reload also applies to open requests.
pub type SharedConfig = Arc<ArcSwap<ActiveConfig>>;

//! The settings that open streams depend on, and that no renewal checks. A draining replica
//! compares its own with those of the serving replicas, because the kubelet no longer updates its
//! configuration.
//!
//! A setting that closes open streams on a reload, or that a restart applies to them, belongs here
//! unless it also decides whether a user gets a new credential.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gatepass_algorithm::key_id;
use gatepass_api::gateway::BearerTokens;
use gatepass_core::cluster::{Cluster, TrustedKeys};
use gatepass_core::timestamp::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Configuration;

pub(crate) const KEY_SETTINGS: &str = "signer or marker.keys";
/// Stands for the tokens that have only a MAC among the trusted keys.
const MAC_TOKENS: &str = "mac-tokens";

/// Replicas of the previous release read this JSON, and end their drain if they cannot.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StreamPolicy {
    drains: bool,
    /// Each provider's OIDC issuer URL, with the ID of each of its clients.
    clients: BTreeSet<(String, String)>,
    /// The IDs of the CA keys and marker keys, each with the end of its trust.
    keys: BTreeMap<String, Timestamp>,
    bearer_tokens: BearerTokens,
    recording: Option<Value>,
    session_max_age: Duration,
    stream_max_age: Duration,
    renewal_grace: Duration,
}

impl StreamPolicy {
    pub(super) fn new(config: &Configuration, cluster: &Cluster) -> Self {
        let streams = config.gateway.unwrap_or_default().streams;

        let clients = cluster.idps().flat_map(|idp| {
            let clients = idp.clients.iter();
            clients.map(|client| (idp.issuer.clone(), client.id.clone()))
        });

        let trust = &cluster.trust;
        let ca_keys = trust.ca_keys.iter();
        let ca_keys = ca_keys.map(|(key, until)| (key_id(key), *until));
        let marker_keys = cluster.hmac_keys.fingerprints();
        let marker_keys = marker_keys.map(|id| (id, TrustedKeys::ALWAYS));
        let mac_tokens = (MAC_TOKENS.to_owned(), trust.mac_tokens_until);

        Self {
            drains: streams.drain_timeout.is_some(),
            clients: clients.collect(),
            keys: ca_keys.chain(marker_keys).chain([mac_tokens]).collect(),
            bearer_tokens: cluster.bearer_tokens,
            recording: config.recording.as_ref().map(|it| it.requirements()),
            session_max_age: cluster.lifetimes.session,
            stream_max_age: streams.max_age.map_or(Duration::MAX, |age| age.0),
            renewal_grace: cluster.lifetimes.grace,
        }
    }

    /// Names a setting with which `other` may close a stream that this policy keeps open.
    pub(crate) fn stricter_setting(&self, other: &Self, now: Timestamp) -> Option<&'static str> {
        // A replica that has failed to load a new key would hold up the rotation.
        let has_other_keys = self.trusted_keys(now) != other.trusted_keys(now);
        let has_fewer_bearer_tokens = [false, true].into_iter().any(|is_scoped| {
            self.bearer_tokens.allows(is_scoped) && !other.bearer_tokens.allows(is_scoped)
        });

        let settings = [
            ("gateway.streams.drainTimeout", self.drains && !other.drains),
            (
                "authentication.jwt",
                !self.clients.is_subset(&other.clients),
            ),
            (KEY_SETTINGS, has_other_keys),
            ("gateway.bearerTokens", has_fewer_bearer_tokens),
            ("recording", other.recording != self.recording),
            (
                "session.maxAge",
                other.session_max_age < self.session_max_age,
            ),
            (
                "gateway.streams.maxAge",
                other.stream_max_age < self.stream_max_age,
            ),
            (
                "gateway.streams.renewalGrace",
                other.renewal_grace < self.renewal_grace,
            ),
        ];
        let mut settings = settings.into_iter();
        settings.find_map(|(name, is_stricter)| is_stricter.then_some(name))
    }

    fn trusted_keys(&self, now: Timestamp) -> BTreeSet<&String> {
        let trusted = self.keys.iter().filter(|(_, until)| now < **until);
        trusted.map(|(id, _)| id).collect()
    }
}

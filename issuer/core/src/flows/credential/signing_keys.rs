//! Remembers which keys vouch for a credential, so that removing one of them also closes the
//! credential's open requests.

use super::CredentialError;
use crate::cluster::Cluster;
use crate::timestamp::Timestamp;
use crate::token::marker::MarkerKeyId;

/// The issuer's keys that a credential was verified with.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SigningKeys {
    marker_key: MarkerKeyId,
    /// The CA's public key; `None` for a token that has only a MAC.
    ca_key: Option<Vec<u8>>,
    /// The time until which the signature was trusted when it was verified.
    pub(super) trusted_until: Timestamp,
}

impl SigningKeys {
    pub(super) fn mac_only(cluster: &Cluster, marker_key: MarkerKeyId) -> Self {
        Self {
            marker_key,
            ca_key: None,
            trusted_until: cluster.trust.mac_tokens_until,
        }
    }

    /// Finds the CA key for which `verifies` returns true.
    pub(super) fn with_ca(
        cluster: &Cluster,
        marker_key: MarkerKeyId,
        verifies: impl Fn(&[u8]) -> bool,
    ) -> Option<Self> {
        let (ca_key, trusted_until) = cluster
            .trust
            .ca_keys
            .iter()
            .rfind(|(key, _)| verifies(key))?;

        Some(Self {
            marker_key,
            ca_key: Some(ca_key.clone()),
            trusted_until: *trusted_until,
        })
    }

    /// Fails if a reload has removed one of the keys, or has ended its trust early. Trust that runs
    /// out as scheduled, as it does after a routine change of the signer, stops only new requests.
    pub(super) fn check_not_removed(
        &self,
        cluster: &Cluster,
        now: Timestamp,
    ) -> Result<(), CredentialError> {
        let Some(trusted_until) = self.configured_trust(cluster) else {
            return Err(CredentialError::RetiredSigner);
        };

        let has_ended_early = now >= trusted_until && trusted_until < self.trusted_until;
        if has_ended_early || !cluster.hmac_keys.contains(self.marker_key) {
            return Err(CredentialError::RetiredSigner);
        }

        Ok(())
    }

    /// The time until which the current configuration trusts the signature; `None` if the CA key
    /// was removed.
    fn configured_trust(&self, cluster: &Cluster) -> Option<Timestamp> {
        let trust = &cluster.trust;
        let Some(ca_key) = &self.ca_key else {
            return Some(trust.mac_tokens_until);
        };

        let (_, until) = trust.ca_keys.iter().rfind(|(key, _)| key == ca_key)?;
        Some(*until)
    }
}

//! Values with a MAC, which one replica issues and any replica verifies. Anyone can read them, but
//! only issuers can create them.

use data_encoding::BASE64URL_NOPAD;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cluster::Cluster;
use crate::token::marker::{MacDomain, MarkerKeyId};

impl Cluster {
    /// Encodes a value as JSON in base64url, followed by a dot and a MAC tag.
    pub fn encode_with_mac(&self, domain: MacDomain, value: &impl Serialize) -> String {
        let json = serde_json::to_vec(value).expect("the value serializes to JSON");
        let payload = BASE64URL_NOPAD.encode(&json);
        let tag = self.hmac_keys.mac(domain, &self.id, &payload);

        format!("{payload}.{tag}")
    }

    /// Decodes a value, or returns `None` unless an issuer of this cluster encoded it with the same
    /// `domain`.
    pub fn decode_with_mac<T: DeserializeOwned>(
        &self,
        domain: MacDomain,
        encoded: &str,
    ) -> Option<T> {
        self.decode_with_mac_key(domain, encoded)
            .map(|(value, _)| value)
    }

    /// Like [`Self::decode_with_mac`], and also returns the key that created the MAC.
    pub(crate) fn decode_with_mac_key<T: DeserializeOwned>(
        &self,
        domain: MacDomain,
        encoded: &str,
    ) -> Option<(T, MarkerKeyId)> {
        let (payload, tag) = encoded.split_once('.')?;
        let key = self.hmac_keys.verify_mac(domain, &self.id, payload, tag)?;

        let json = BASE64URL_NOPAD.decode(payload.as_bytes()).ok()?;
        let value = serde_json::from_slice(&json).ok()?;
        Some((value, key))
    }
}

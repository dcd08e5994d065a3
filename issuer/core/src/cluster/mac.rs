//! Values with a MAC, which one replica issues and any replica verifies. Anyone can read them, but only issuers can create them.

use data_encoding::BASE64URL_NOPAD;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cluster::Cluster;
use crate::token::marker::MacDomain;

impl Cluster {
    /// Encodes a value as JSON in base64url, followed by a dot and a MAC tag.
    pub fn encode_with_mac(&self, kind: MacDomain, value: &impl Serialize) -> String {
        let text = BASE64URL_NOPAD.encode(&serde_json::to_vec(value).expect("the value serializes to JSON"));
        format!("{text}.{}", self.marker_keys.mac(kind, &self.id, &text))
    }

    /// Decodes a value, or returns `None` unless an issuer of this cluster encoded it with the same `kind`.
    pub fn decode_with_mac<T: DeserializeOwned>(&self, kind: MacDomain, encoded: &str) -> Option<T> {
        let (text, tag) = encoded.split_once('.')?;
        if !self.marker_keys.verify_mac(kind, &self.id, text, tag) {
            return None;
        }
        serde_json::from_slice(&BASE64URL_NOPAD.decode(text.as_bytes()).ok()?).ok()
    }
}

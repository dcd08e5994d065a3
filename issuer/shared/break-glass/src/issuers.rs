//! The gateways at which a certificate from a fleet kit is valid.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::name::Escaped;

/// Maximum URL length. URLs must be short enough to display in full, because truncation could hide
/// a difference between two URLs.
pub(crate) const MAX_URL_LENGTH: usize = 200;

/// Maximum number of issuers in one certificate. Holders must be able to read the list, and it must
/// fit into a TLS handshake message.
pub const MAX_ISSUERS: usize = 100;

/// Issuer URLs, sorted and without duplicates. The list is empty for a kit that belongs to one
/// cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct Issuers(BTreeSet<String>);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IssuersError {
    #[error(
        "one emergency session can cover at most {MAX_ISSUERS} clusters, not {0}; select fewer, \
         and open several sessions"
    )]
    TooMany(usize),
    #[error(
        "{0} is not an issuer URL: expected https://HOST[:PORT] in lowercase ASCII, of at most \
         {MAX_URL_LENGTH} bytes"
    )]
    Url(Escaped),
}

impl Issuers {
    /// Whether the list has exactly this URL. The plugin and the issuer both keep issuer URLs in
    /// canonical form.
    pub fn contains(&self, issuer: &str) -> bool {
        self.0.contains(issuer)
    }

    /// Whether the list has every URL that `other` has.
    pub fn covers(&self, other: &Self) -> bool {
        self.0.is_superset(&other.0)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn to_vec(&self) -> Vec<String> {
        self.0.iter().cloned().collect()
    }
}

impl TryFrom<Vec<String>> for Issuers {
    type Error = IssuersError;

    fn try_from(urls: Vec<String>) -> Result<Self, IssuersError> {
        let urls = BTreeSet::from_iter(urls);
        if urls.len() > MAX_ISSUERS {
            return Err(IssuersError::TooMany(urls.len()));
        }
        match urls.iter().find(|url| !is_origin(url)) {
            Some(url) => Err(IssuersError::Url(Escaped::new(url))),
            None => Ok(Self(urls)),
        }
    }
}

/// Holders approve what they read, so a URL must not be able to hide its host or imitate other
/// lines.
fn is_origin(url: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-._:[]".contains(c);
    let host = url.strip_prefix("https://").unwrap_or_default();
    !host.is_empty() && host.chars().all(is_allowed) && url.len() <= MAX_URL_LENGTH
}

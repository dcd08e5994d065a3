//! Recognizes a change of the issuer's serving CA by the CAs that the issuer publishes.
//!
//! The results only select a message. They must never influence what is trusted, and no message may
//! offer a hash of these CAs, because they may come from an attacker.

use gatepass_api::path;
use x509_parser::parse_x509_certificate;

use crate::config::settings::normalize_certificates;
use crate::http::{self, Connector, Route, Trust};

/// Whether the issuer, which `trust` verifies, also publishes a CA that is not pinned. That is the
/// first step of replacing a CA.
pub async fn is_announced(url: &str, route: Option<&Route>, trust: Trust<'_>) -> bool {
    let (Some(pinned), Ok(issuer)) = (trust.ca, http::connector(url, route, trust, None)) else {
        return false;
    };

    let pinned_keys = public_keys(pinned);
    let published = published_cas(&issuer).await.unwrap_or_default();
    // A CA that was renewed with its key still verifies, and `ca_expiry` warns about it in time.
    public_keys(&published)
        .iter()
        .any(|key| !pinned_keys.contains(key))
}

/// Whether a certificate that the pinned CAs did not verify is from a CA that the issuer publishes.
/// A proxy that inspects TLS forwards the issuer's CAs, but presents a certificate from its own.
pub async fn has_happened(url: &str, route: Option<&Route>) -> bool {
    let Ok(unverified) = http::unverified_connector(url, route) else {
        return false;
    };
    let Some(published) = published_cas(&unverified).await else {
        return false;
    };

    match http::connector(url, route, Trust::only(Some(&published)), None) {
        Ok(issuer) => issuer.get(path::AUTHORITY).await.is_ok(),
        Err(_) => false,
    }
}

async fn published_cas(issuer: &Connector) -> Option<String> {
    let response = issuer.get(path::AUTHORITY).await.ok()?;
    normalize_certificates(&String::from_utf8_lossy(response.body()))
}

fn public_keys(bundle: &str) -> Vec<Vec<u8>> {
    let blocks = pem::parse_many(bundle).unwrap_or_default();
    let keys = blocks.iter().filter_map(|block| {
        let (_, certificate) = parse_x509_certificate(block.contents()).ok()?;
        Some(certificate.public_key().raw.to_vec())
    });
    keys.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::fake_issuer::{FakeServer, OWN_CA, fake_server};

    fn other_ca() -> String {
        fake_server(Vec::new()).ca
    }

    fn server_that_publishes(bundle: &str) -> FakeServer {
        fake_server(vec![(200, json!(bundle)); 2])
    }

    #[tokio::test]
    async fn only_a_ca_that_is_not_pinned_announces_a_change() {
        let new_ca = other_ca();
        for (also_published, also_pinned, expected) in [
            ("", "", false),
            (new_ca.as_str(), "", true),
            (new_ca.as_str(), new_ca.as_str(), false),
            ("", new_ca.as_str(), false),
        ] {
            let server = server_that_publishes(&format!("{OWN_CA}{also_published}"));
            let pinned = format!("{}{also_pinned}", server.ca);

            let trust = Trust::only(Some(&pinned));
            assert_eq!(is_announced(&server.url, None, trust).await, expected);
        }
    }

    #[tokio::test]
    async fn certificate_from_a_published_ca_shows_a_change() {
        let issuer = server_that_publishes(&format!("{OWN_CA}{}", other_ca()));
        assert!(has_happened(&issuer.url, None).await);
    }

    #[tokio::test]
    async fn proxy_that_forwards_two_cas_shows_no_change() {
        let proxy = server_that_publishes(&(other_ca() + other_ca().as_str()));
        assert!(!has_happened(&proxy.url, None).await);
    }
}

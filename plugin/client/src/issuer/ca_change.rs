//! Recognizes a change of the issuer's serving CA by the CAs that the issuer publishes.
//!
//! The results only select a message. They must never influence what is trusted, and no message may
//! offer a hash of these CAs, because they may come from an attacker.

use gatepass_api::path;
use x509_parser::parse_x509_certificate;

use crate::config::settings::normalize_certificates;
use crate::http::{self, Connector, Route, Trust};

struct Ca {
    key: Vec<u8>,
    not_before: i64,
}

/// Whether the issuer, which `trust` verifies, also publishes a new CA that is not pinned. That is
/// the first step of replacing a CA.
pub async fn is_announced(url: &str, route: Option<&Route>, trust: Trust<'_>) -> bool {
    let (Some(pinned), Ok(issuer)) = (trust.ca, http::connector(url, route, trust, None)) else {
        return false;
    };

    let published = published_cas(&issuer).await.unwrap_or_default();
    has_successor(&parse_cas(pinned), &parse_cas(&published))
}

fn has_successor(pinned: &[Ca], published: &[Ca]) -> bool {
    // A CA that was renewed with its key still verifies, and `ca_expiry` warns about it in time. An
    // older CA is retiring, perhaps after a theft, so nobody should be advised to trust it.
    let succeeds = |ca: &Ca, old: &Ca| ca.key != old.key && ca.not_before >= old.not_before;
    published
        .iter()
        .any(|ca| pinned.iter().all(|old| succeeds(ca, old)))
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

fn parse_cas(bundle: &str) -> Vec<Ca> {
    let blocks = pem::parse_many(bundle).unwrap_or_default();
    let cas = blocks.iter().filter_map(|block| {
        let (_, certificate) = parse_x509_certificate(block.contents()).ok()?;
        Some(Ca {
            key: certificate.public_key().raw.to_vec(),
            not_before: certificate.validity().not_before.timestamp(),
        })
    });
    cas.collect()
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

    #[test]
    fn retiring_ca_announces_no_change() {
        let ca = |not_before: u8| Ca {
            key: vec![not_before],
            not_before: not_before.into(),
        };
        let published = [ca(1), ca(2)];

        assert!(has_successor(&[ca(1)], &published));
        assert!(!has_successor(&[ca(2)], &published));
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

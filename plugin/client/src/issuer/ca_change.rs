//! Recognizes a change of the issuer's serving CA by the CAs that the issuer publishes.
//!
//! The results only select a message. They must never influence what is trusted, and no message may
//! offer a hash of these CAs, because they may come from an attacker.

use gatepass_api::path;
use x509_parser::prelude::{X509Certificate, parse_x509_certificate};

use crate::config::settings::normalize_certificates;
use crate::http::{self, Connector, Route, Trust};

/// Whether the issuer, which `trust` verifies, also publishes a new CA that is not pinned. That is
/// the first step of replacing a CA.
pub async fn is_announced(url: &str, route: Option<&Route>, trust: Trust<'_>) -> bool {
    let (Some(pinned), Ok(issuer)) = (trust.ca, http::connector(url, route, trust, None)) else {
        return false;
    };

    let published = published_cas(&issuer).await.unwrap_or_default();
    has_successor(pinned, &published)
}

/// Both arguments are PEM bundles.
fn has_successor(pinned: &str, published: &str) -> bool {
    let blocks = [pinned, published].map(|bundle| pem::parse_many(bundle).unwrap_or_default());
    let [pinned, mut untrusted] = blocks.each_ref().map(|blocks| parse_cas(blocks));

    // The intermediates below a pinned CA are trusted already. A self-signed CA is not, even if a
    // cross certificate has its key, because the issuer need not send that certificate.
    let is_self_signed = |ca: &X509Certificate<'_>| ca.verify_signature(None).is_ok();
    let mut signers = pinned.clone();
    while let Some(signer) = signers.pop() {
        let key = Some(signer.public_key());
        signers.extend(untrusted.extract_if(.., |ca| {
            ca.verify_signature(key).is_ok() && !is_self_signed(ca)
        }));
    }

    untrusted
        .iter()
        .any(|ca| pinned.iter().all(|old| succeeds(ca, old)))
}

/// A CA that was renewed with its key still verifies, and `ca_expiry` warns about it in time. An
/// older CA is retiring, perhaps after a theft, so nobody should be advised to trust it.
fn succeeds(ca: &X509Certificate<'_>, old: &X509Certificate<'_>) -> bool {
    ca.public_key().raw != old.public_key().raw
        && ca.validity().not_before >= old.validity().not_before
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

fn parse_cas(blocks: &[pem::Pem]) -> Vec<X509Certificate<'_>> {
    let parsed = blocks
        .iter()
        .filter_map(|block| parse_x509_certificate(block.contents()).ok());
    parsed.map(|(_, certificate)| certificate).collect()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, CertifiedIssuer, KeyPair};
    use serde_json::json;

    use super::*;
    use crate::testing::fake_issuer::{FakeServer, OWN_CA, fake_server};

    type Ca = CertifiedIssuer<'static, KeyPair>;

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

    /// A CA that starts in `year`. All have the same name, so only signatures can relate them.
    fn ca(year: i32, parent: Option<&Ca>) -> Ca {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.not_before = rcgen::date_time_ymd(year, 1, 1);
        match parent {
            Some(parent) => Ca::signed_by(params, key, parent).unwrap(),
            None => Ca::self_signed(params, key).unwrap(),
        }
    }

    #[test]
    fn retiring_ca_announces_no_change() {
        let [old, new] = [2020, 2025].map(|year| ca(year, None).pem());
        let published = format!("{old}{new}");

        assert!(has_successor(&old, &published));
        assert!(!has_successor(&new, &published));
    }

    #[test]
    fn intermediates_of_a_pinned_root_announce_no_change() {
        let root = ca(2020, None);
        let policy = ca(2021, Some(&root));
        let issuing = ca(2022, Some(&policy));
        let chain = [issuing.pem(), policy.pem(), root.pem()].concat();
        let of_another_root = ca(2023, Some(&ca(2023, None))).pem();

        assert!(!has_successor(&root.pem(), &chain));
        assert!(has_successor(
            &root.pem(),
            &format!("{chain}{of_another_root}")
        ));
    }

    #[test]
    fn cross_certificate_does_not_hide_a_new_ca() {
        let [old, new] = [2020, 2025].map(|year| ca(year, None));
        let cross = CertificateParams::default()
            .signed_by(new.key(), &old)
            .unwrap();
        let published = [old.pem(), new.pem(), cross.pem()].concat();

        assert!(has_successor(&old.pem(), &published));
        assert!(!has_successor(&(old.pem() + &new.pem()), &published));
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

//! Fetches an issuer's private CA and verifies it against the hash given by the user, as
//! `kubeadm join` does.

use std::iter::once;

use aws_lc_rs::digest::{Digest, SHA256, digest};
use gatepass_api::{ClusterInfo, path};
use gatepass_client::config::ca_bundle::same_cas;
use gatepass_client::config::settings::{IssuerUrl, normalize_certificates};
use gatepass_client::http;
use gatepass_client::issuer::IssuerError;
use pem::Pem;
use serde_json::Value;
use x509_parser::parse_x509_certificate;

use super::SetupError;

/// Fails if the settings name other CAs than the new pin, because logins would then be refused.
pub(super) fn check_configured(
    issuer: &IssuerUrl,
    configured: Option<&str>,
    new_pin: Option<&str>,
) -> Result<(), SetupError> {
    if configured.is_some() && !same_cas(configured, new_pin) {
        return Err(SetupError::OtherCaConfigured(issuer.clone()));
    }
    Ok(())
}

/// Returns the CA certificates that this hash covers, or `None` if the issuer sends none. The rest
/// of the response is ignored, because it may come from an attacker.
pub(super) async fn fetch_by_hash(
    issuer: &IssuerUrl,
    hash: &[u8; 32],
) -> Result<Option<String>, IssuerError> {
    let blocks =
        pem::parse_many(get_unverified(issuer, path::AUTHORITY).await?).unwrap_or_default();
    if blocks.is_empty() {
        reject_identity_provider(issuer).await?;
        require_issuer(issuer).await?;
    }
    let cas = select_by_hash(&blocks, hash);
    Ok(cas.and_then(|cas| normalize_certificates(&pem::encode_many(cas))))
}

/// A hash names either the whole bundle, which has two CAs while one replaces the other, or one CA.
fn select_by_hash<'a>(bundle: &'a [Pem], hash: &[u8]) -> Option<&'a [Pem]> {
    let mut candidates = once(bundle).chain(bundle.chunks(1));
    candidates.find(|cas| key_hash(cas).is_some_and(|actual| actual.as_ref() == hash))
}

/// Fails unless an issuer responds at this URL, so that a mistyped URL is not reported as a wrong
/// CA. The response is not verified, so it may only select an error message.
pub(super) async fn require_issuer(issuer: &IssuerUrl) -> Result<(), IssuerError> {
    let response = get_unverified(issuer, path::CLUSTER).await?;
    if serde_json::from_slice::<ClusterInfo>(&response).is_ok() {
        return Ok(());
    }
    let problem = match issuer.path() {
        "" => "no issuer responds at this address".into(),
        path => format!("no issuer responds at the path {path}; try the URL without it"),
    };
    Err(IssuerError::InvalidResponse(issuer.clone(), problem))
}

/// Fails if this is the URL of an identity provider, which OpenID Connect also calls the issuer.
/// The response is not verified, so it may only select an error message.
pub(super) async fn reject_identity_provider(url: &IssuerUrl) -> Result<(), IssuerError> {
    let response = get_unverified(url, "/.well-known/openid-configuration").await;
    let metadata = serde_json::from_slice::<Value>(&response.unwrap_or_default());
    let is_provider = metadata.is_ok_and(|metadata| metadata["authorization_endpoint"].is_string());
    if !is_provider || require_issuer(url).await.is_ok() {
        return Ok(());
    }

    let problem = "it is an identity provider, and setup needs the URL of the cluster's Gatepass \
                   server";
    Err(IssuerError::InvalidResponse(url.clone(), problem.into()))
}

async fn get_unverified(issuer: &IssuerUrl, path: &str) -> Result<Vec<u8>, IssuerError> {
    let response = http::get_unverified(&format!("{issuer}{path}")).await;
    response.map_err(|source| IssuerError::Unreachable(issuer.clone(), source))
}

/// The SHA-256 of the certificates' sorted public keys. `None` if any block is not a certificate.
pub(super) fn key_hash(blocks: &[Pem]) -> Option<Digest> {
    let mut keys = Vec::new();
    for block in blocks {
        let (_, certificate) = parse_x509_certificate(block.contents()).ok()?;
        keys.push(certificate.public_key().raw.to_vec());
    }
    keys.sort();

    Some(digest(&SHA256, &keys.concat()))
}

/// Whether two PEM bundles have the same public keys, as they do after a renewal.
pub(super) fn have_same_keys(one: &str, other: &str) -> bool {
    let hash = |bundle: &str| key_hash(&pem::parse_many(bundle).ok()?);
    hash(one)
        .zip(hash(other))
        .is_some_and(|(one, other)| one.as_ref() == other.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_ca() -> Pem {
        pem::parse(rcgen::generate_simple_self_signed([]).unwrap().cert.pem()).unwrap()
    }

    #[test]
    fn bundle_hash_selects_both_cas_in_any_order() {
        let mut bundle = [new_ca(), new_ca()];
        let hash = key_hash(&bundle).unwrap();
        bundle.reverse();

        assert_eq!(select_by_hash(&bundle, hash.as_ref()), Some(&bundle[..]));
    }

    #[test]
    fn replaced_or_added_key_is_not_a_renewal() {
        let [pinned, other] = [new_ca(), new_ca()].map(|ca| pem::encode(&ca));

        assert!(have_same_keys(&pinned, &pinned));
        assert!(!have_same_keys(&pinned, &other));
        assert!(!have_same_keys(&pinned, &format!("{pinned}{other}")));
    }

    #[test]
    fn added_ca_is_never_selected() {
        for added in [new_ca(), Pem::new("CERTIFICATE", "unparsable")] {
            let response = [added, new_ca(), new_ca()];
            let select = |cas: &[Pem]| select_by_hash(&response, key_hash(cas).unwrap().as_ref());

            assert_eq!(select(&response[1..]), None);
            assert_eq!(select(&response[2..]), Some(&response[2..]));
        }
    }
}

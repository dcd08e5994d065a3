//! Fetches an issuer's private CA and verifies it against the hash given by the user, as `kubeadm join` does.

use aws_lc_rs::digest::{Digest, SHA256, digest};
use gatepass_api::{ClusterInfo, path};
use x509_parser::parse_x509_certificate;

use crate::{
    clients::issuer::IssuerError,
    config::settings::{IssuerUrl, normalize_certificates},
    http,
};

/// Returns the CA certificate whose public key has this hash, or `None` if the issuer sends no such certificate. The rest of the
/// response is ignored, because it may come from an attacker.
pub(super) async fn fetch_by_hash(
    issuer: &IssuerUrl,
    hash: &[u8; 32],
) -> Result<Option<String>, IssuerError> {
    let blocks = pem::parse_many(get_unverified(issuer, path::AUTHORITY).await?).unwrap_or_default();
    if blocks.is_empty() {
        require_issuer(issuer).await?;
    }
    let has_hash = |block: &&pem::Pem| key_hash(block).is_some_and(|actual| actual.as_ref() == hash);
    let ca = blocks.iter().find(has_hash).map(pem::encode);
    Ok(ca.and_then(|pem| normalize_certificates(&pem)))
}

/// Fails unless an issuer responds at this URL, so that a mistyped URL is not reported as a wrong CA. The response is not verified, so it
/// may only select an error message.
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

async fn get_unverified(issuer: &IssuerUrl, path: &str) -> Result<Vec<u8>, IssuerError> {
    let response = http::get_unverified(&format!("{issuer}{path}")).await;
    response.map_err(|source| IssuerError::Unreachable(issuer.clone(), source))
}

/// The SHA-256 of a certificate's public key.
pub(super) fn key_hash(block: &pem::Pem) -> Option<Digest> {
    let (_, certificate) = parse_x509_certificate(block.contents()).ok()?;
    Some(digest(&SHA256, certificate.public_key().raw))
}

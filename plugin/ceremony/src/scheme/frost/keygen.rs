//! Generates a kit with FROST's distributed key generation, with one participant per holder. The
//! complete private key is never computed, but all participants run in this process, so its memory
//! holds every share.

use std::collections::BTreeMap;

use frost_ed25519::keys::{KeyPackage, PublicKeyPackage, dkg};
use frost_ed25519::{
    Error as FrostError, Identifier, Signature, SigningPackage, aggregate, round1, round2,
};
use gatepass_break_glass::kit::{Keys, Kit, identifier};
use rand_core::{CryptoRng, RngCore};

use crate::error::KeygenError;
use crate::share::Secret;
use crate::spec::KitSpec;

pub(super) fn generate(
    spec: KitSpec,
    rng: &mut (impl RngCore + CryptoRng),
) -> Result<(Kit, Vec<Secret>), KeygenError> {
    let (keys, public_keys) = run_dkg(spec.holders.len(), spec.threshold, rng)?;

    // All holders sign, which proves that every share works.
    let payload = spec.into_payload(Keys::Shared(Box::new(public_keys.clone())));
    let kit = Kit::sign(&payload, |message| {
        sign_with_keys(&keys, &public_keys, message, rng)
    })?;

    let secrets = keys.iter().map(|key| key.serialize().map(Secret::new));
    Ok((kit, secrets.collect::<Result<_, _>>()?))
}

/// Runs the distributed key generation from the FROST paper, with all participants in one process.
/// RFC 9591 does not specify this step.
fn run_dkg(
    holder_count: usize,
    threshold: u16,
    rng: &mut (impl RngCore + CryptoRng),
) -> Result<(Vec<KeyPackage>, PublicKeyPackage), FrostError> {
    let max_signers = u16::try_from(holder_count).map_err(|_| FrostError::InvalidMaxSigners)?;

    let mut round1_secrets = BTreeMap::new();
    let mut round1_packages = BTreeMap::new();
    for index in 0..holder_count {
        let own_id = identifier(index)?;
        let (secret, package) = dkg::part1(own_id, max_signers, threshold, &mut *rng)?;
        round1_secrets.insert(own_id, secret);
        round1_packages.insert(own_id, package);
    }

    let (mut round2_secrets, mut received) =
        (BTreeMap::new(), BTreeMap::<_, BTreeMap<_, _>>::new());
    for (own_id, secret) in round1_secrets {
        let (secret, round2_packages) =
            dkg::part2(secret, &packages_from_others(own_id, &round1_packages))?;
        round2_secrets.insert(own_id, secret);
        for (recipient, package) in round2_packages {
            received
                .entry(recipient)
                .or_default()
                .insert(own_id, package);
        }
    }

    let mut keys = Vec::new();
    let mut public_package = None;
    for (own_id, secret) in round2_secrets {
        let round2_packages = received.remove(&own_id).unwrap_or_default();
        let others = packages_from_others(own_id, &round1_packages);
        let (key, public_keys) = dkg::part3(&secret, &others, &round2_packages)?;
        keys.push(key);
        public_package = Some(public_keys);
    }

    Ok((
        keys,
        public_package.ok_or(FrostError::IncorrectNumberOfPackages)?,
    ))
}

fn packages_from_others<T: Clone>(
    own_id: Identifier,
    packages: &BTreeMap<Identifier, T>,
) -> BTreeMap<Identifier, T> {
    let others = packages.iter().filter(|(sender, _)| **sender != own_id);
    others
        .map(|(sender, package)| (*sender, package.clone()))
        .collect()
}

pub(crate) fn sign_with_keys(
    keys: &[KeyPackage],
    public_keys: &PublicKeyPackage,
    message: &[u8],
    rng: &mut (impl RngCore + CryptoRng),
) -> Result<Signature, FrostError> {
    let mut nonces = Vec::new();
    let mut commitments = BTreeMap::new();
    for key in keys {
        let (nonce, commitment) = round1::commit(key.signing_share(), rng);
        nonces.push((key, nonce));
        commitments.insert(*key.identifier(), commitment);
    }
    let package = SigningPackage::new(commitments, message);
    let mut shares = BTreeMap::new();
    for (key, nonce) in nonces {
        shares.insert(*key.identifier(), round2::sign(&package, &nonce, key)?);
    }
    aggregate(&package, &shares, public_keys)
}

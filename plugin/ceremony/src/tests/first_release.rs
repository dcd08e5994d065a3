//! Files that the first release wrote must stay readable. A holder may need their key share twenty
//! years from now, to sign together with holders who run other releases.

use gatepass_break_glass::armor::read;
use gatepass_break_glass::grant::verify_share;
use gatepass_break_glass::words::sha256;
use serde_json::{Value, json};
use x509_cert_before::TbsCertificate;
use x509_cert_before::der::asn1::OctetString;
use x509_cert_before::der::oid::AssociatedOid as _;
use x509_cert_before::der::{Any, Decode, Encode};
use x509_cert_before::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage};

use super::*;
use crate::approver::RoundTwo;

const ALICE: &str = include_str!("first_release/alice.share");
const BOB: &str = include_str!("first_release/bob.share");
/// Alice's request, including her commitment, as the first release wrote it.
const REQUEST: &str = include_str!("first_release/request.txt");
const CA_CERTIFICATE: &str = include_str!("first_release/authority.crt");
/// The to-be-signed part of the certificate for `REQUEST`, in hexadecimal.
const TBS_LEAF: &str = include_str!("first_release/leaf.hex");
/// The passphrase of both share files.
const PASSPHRASE: &str = "plausible dogmatic walnut";

fn decrypt_share(file: &str) -> Share {
    Share::decrypt(
        file,
        &[],
        ScriptedPrompter::with_secrets(&[PASSPHRASE]).as_ref(),
    )
    .unwrap()
}

/// Shares, requests and verification words all identify a kit by its hash.
#[test]
fn stored_kits_keep_their_hashes() {
    let passphrases = "580b1495bf573d8b729e535998e9c7b38b99d39da4840b9fa99b65b6bb50236d";
    let age_and_ssh_keys = "0a175e80a2d9044a7f705248263f2f7cfaefd7a3f6ca59668c0c04243299538a";
    let fleet = "d8634bb5505cf403361400990f2a783effb6e9f42f6699a8de29d838cfb2f5e7";

    for (file, hash) in [
        (ALICE, passphrases),
        (BOB, passphrases),
        (
            include_str!("first_release/keys/alice.share"),
            age_and_ssh_keys,
        ),
        (
            include_str!("first_release/keys/bob.share"),
            age_and_ssh_keys,
        ),
        (
            include_str!("first_release/keys/carol.share"),
            age_and_ssh_keys,
        ),
        (include_str!("first_release/fleet/alice.share"), fleet),
        (include_str!("first_release/fleet/bob.share"), fleet),
    ] {
        let kit = Kit::parse(file).unwrap();
        assert_eq!(kit.hash().to_string(), hash);

        // Kits are read without age, which relies on their keys being in canonical form.
        for holder in &kit.payload().holders {
            assert_eq!(
                parse_recipients(holder.lock.as_strings()).unwrap(),
                holder.lock
            );
        }
    }
}

#[test]
fn first_release_files_still_issue_certificate() {
    let [alice, bob] = [ALICE, BOB].map(decrypt_share);
    let kit = alice.kit().clone();
    assert_eq!(kit.certificate_pem().unwrap(), CA_CERTIFICATE);
    let request: Request = read(REQUEST).unwrap();
    // Every release must sign identical bytes.
    let message = request.message(&kit).unwrap();
    assert_eq!(data_encoding::HEXLOWER.encode(&message), TBS_LEAF.trim());
    let bobs_response = approve_and_sign(&bob, &request);
    let id = *key_package(&bob).identifier();
    let mut signers = request.terms().signers.clone();
    signers.insert(id, bobs_response.commitments.unwrap());
    verify_share(&kit, &signers, id, &bobs_response.share.unwrap(), &message).unwrap();
    let mut ceremony = begin_ceremony(&kit, &[alice]);
    ceremony
        .add_response(&approve_and_sign(&bob, ceremony.request()))
        .unwrap();
    assert!(ceremony.finish().unwrap().certificate.is_some());
}

#[test]
fn first_release_files_work_with_each_key_type() {
    let prompter = ScriptedPrompter::with_secrets(&[]);
    // A native age key, ssh-ed25519 and ssh-rsa.
    let [_, bob, carol] = [
        (
            include_str!("first_release/keys/alice.share"),
            include_str!("first_release/keys/alice.key"),
        ),
        (
            include_str!("first_release/keys/bob.share"),
            include_str!("first_release/keys/bob.key"),
        ),
        (
            include_str!("first_release/keys/carol.share"),
            include_str!("first_release/keys/carol.key"),
        ),
    ]
    .map(|(share, key)| {
        let keys = read_identities("a key", key.as_bytes(), &prompter).unwrap();
        Share::decrypt(share, &keys, prompter.as_ref()).unwrap()
    });

    let request: Request = read(include_str!("first_release/keys/request.txt")).unwrap();
    let bobs_response: HolderResponse =
        read(include_str!("first_release/keys/answer.txt")).unwrap();
    let message = request.message(carol.kit()).unwrap();

    for (share, holder_response) in [
        (&bob, bobs_response),
        (&carol, approve_and_sign(&carol, &request)),
    ] {
        let id = *key_package(share).identifier();
        let mut signers = request.terms().signers.clone();
        signers.insert(id, holder_response.commitments.unwrap());
        verify_share(
            share.kit(),
            &signers,
            id,
            &holder_response.share.unwrap(),
            &message,
        )
        .unwrap();
    }
}

/// Parsers reject unknown members, so adding a JSON member would lock out every holder who has not
/// upgraded.
#[test]
fn writes_first_release_format() {
    let bob = decrypt_share(BOB);
    let kit = serde_json::to_string(bob.kit().payload()).unwrap();
    assert_eq!(
        sha256(&[b"gatepass/kit/v2\0", kit.as_bytes()]),
        bob.kit().hash().0
    );
    let request: Request = read(REQUEST).unwrap();
    assert_eq!(Request::new(request.terms().clone()), request);

    let terms: Value = serde_json::from_str(&String::from(request.clone())).unwrap();
    let signers = terms["signers"].as_object().unwrap();
    let commitments = signers.values().next().unwrap();
    let share = json!({"header": commitments["header"], "share": format!("01{}", "00".repeat(31))});
    let request = request.hash().to_string();
    let holder_response =
        json!({"request": request, "holder": "bob", "commitments": commitments, "share": share});
    let parsed: HolderResponse = serde_json::from_value(holder_response.clone()).unwrap();
    assert_eq!(serde_json::to_value(&parsed).unwrap(), holder_response);
    let round_two = json!({"request": request, "signers": signers});
    let parsed: RoundTwo = serde_json::from_value(round_two.clone()).unwrap();
    assert_eq!(serde_json::to_value(&parsed).unwrap(), round_two);
}

/// Re-encodes an extension value with `x509_cert_before`, an older version of the x509-cert crate.
fn reencode<T: for<'a> Decode<'a> + Encode>(value: &OctetString) -> OctetString {
    let decoded = T::from_der(value.as_bytes()).unwrap();
    OctetString::new(decoded.to_der().unwrap()).unwrap()
}

#[test]
fn encoding_is_stable_across_library_versions() {
    let (kit, _) = generate_kit(2);
    let leaf = begin_ceremony(&kit, &[]).request().message(&kit).unwrap();
    let ca_parts = Vec::<Any>::from_der(kit.certificate().unwrap()).unwrap();
    let ca = ca_parts[0].to_der().unwrap();
    for tbs in [leaf, ca] {
        let mut parsed = TbsCertificate::from_der(&tbs).unwrap();
        // Parsing preserves the raw bytes of names and extensions, so rebuild them to make the
        // comparison meaningful.
        for name in [&mut parsed.issuer, &mut parsed.subject] {
            *name = name.to_string().parse().unwrap();
        }
        for extension in parsed.extensions.iter_mut().flatten() {
            let reencode = match extension.extn_id {
                BasicConstraints::OID => reencode::<BasicConstraints>,
                KeyUsage::OID => reencode::<KeyUsage>,
                _ => reencode::<ExtendedKeyUsage>,
            };
            extension.extn_value = reencode(&extension.extn_value);
        }
        assert_eq!(parsed.to_der().unwrap(), tbs);
    }
}

#[test]
fn first_fleet_kit_still_issues_certificate() {
    let prompter = ScriptedPrompter::with_secrets(&[]);
    let shares = [
        (
            include_str!("first_release/fleet/alice.share"),
            include_str!("first_release/keys/alice.key"),
        ),
        (
            include_str!("first_release/fleet/bob.share"),
            include_str!("first_release/keys/bob.key"),
        ),
    ]
    .map(|(share, key)| {
        let keys = read_identities("a key", key.as_bytes(), &prompter).unwrap();
        Share::decrypt(share, &keys, prompter.as_ref()).unwrap()
    });
    let kit = shares[0].kit();
    let payload = serde_json::to_string(kit.payload()).unwrap();
    assert_eq!(
        sha256(&[b"gatepass/kit/v2\0", payload.as_bytes()]),
        kit.hash().0
    );
    let certificate = fleet::grant(kit, &shares, &[ISSUER]).certificate.unwrap();
    assert!(verify_leaf(kit, pem::parse(certificate.pem).unwrap().contents(), ISSUER).is_ok());
}

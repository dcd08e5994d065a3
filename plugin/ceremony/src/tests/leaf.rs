//! Verification of client certificates, including those that a quorum signed with a modified
//! plugin.

use std::str::FromStr as _;
use std::time::Duration;

use gatepass_break_glass::certificate::LeafError;
use gatepass_break_glass::certificate::signed::assemble;
use gatepass_break_glass::kit::signature_bytes;
use x509_cert_before::der::asn1::UtcTime;
use x509_cert_before::der::{Decode as _, DecodePem as _, Encode as _};
use x509_cert_before::name::Name as Subject;
use x509_cert_before::{Certificate, TbsCertificate};

use super::*;
use crate::scheme::frost::keygen::sign_with_keys;

struct Fixture {
    kit: Kit,
    shares: Vec<Share>,
    certificate: Certificate,
}

impl Fixture {
    fn new() -> Self {
        let (kit, shares) = generate_kit(3);
        let grant = complete_ceremony(&kit, &shares);
        Self::with_grant(kit, shares, grant)
    }

    fn for_fleet() -> Self {
        let (kit, shares) = fleet::generate_fleet_kit();
        let grant = fleet::grant(&kit, &shares, &[ISSUER]);
        Self::with_grant(kit, shares, grant)
    }

    fn with_grant(kit: Kit, shares: Vec<Share>, grant: Grant) -> Self {
        let pem = grant.certificate.unwrap().pem;
        let certificate = Certificate::from_pem(pem).unwrap();
        Self {
            kit,
            shares,
            certificate,
        }
    }

    /// Modifies the certificate, signs it again with the kit's CA, and verifies the result.
    fn verify_modified(&self, modify: impl FnOnce(&mut TbsCertificate)) -> Result<(), LeafError> {
        let mut tbs = self.certificate.tbs_certificate.clone();
        modify(&mut tbs);
        let tbs = tbs.to_der().unwrap();
        let keys: Vec<_> = self.shares.iter().map(key_package).collect();
        let signature =
            sign_with_keys(&keys, self.kit.shared_keys().unwrap(), &tbs, &mut OsRng).unwrap();
        let der = assemble(&tbs, &signature_bytes(&signature)).unwrap();
        verify_leaf(&self.kit, &der, ISSUER).map(drop)
    }

    /// `subject` is in the notation of RFC 4514, which lists the last attribute first.
    fn verify_subject(&self, subject: &str) -> Result<(), LeafError> {
        self.verify_modified(|tbs| tbs.subject = Subject::from_str(subject).unwrap())
    }
}

#[test]
fn accepts_what_the_quorum_signs() {
    let fixture = Fixture::new();
    let leaf = verify_leaf(&fixture.kit, &fixture.certificate.to_der().unwrap(), ISSUER).unwrap();
    assert_eq!(leaf.user, name("alice"));
    assert_eq!(
        (leaf.not_before, leaf.not_after),
        (
            NOW - Duration::from_secs(300),
            NOW + Duration::from_secs(3300)
        )
    );
    let key = &fixture.certificate.tbs_certificate.subject_public_key_info;
    assert_eq!(leaf.key, key.subject_public_key.raw_bytes());
    assert_eq!(
        fixture.verify_subject("O=gatepass:break-glass,CN=break-glass:bob"),
        Ok(())
    );
}

#[test]
fn refuses_any_other_name() {
    let fixture = Fixture::new();
    for user in [
        "CN=alice",
        "CN=system:kube-controller-manager",
        "CN=break-glass:",
        "CN=break-glass:a:b",
        "CN=Break-Glass:alice",
        "CN=admin,CN=break-glass:alice",
    ] {
        let result = fixture.verify_subject(&format!("O=gatepass:break-glass,{user}"));
        assert_eq!(result, Err(LeafError::UnexpectedContent), "{user}");
    }
}

#[test]
fn refuses_any_other_group() {
    let fixture = Fixture::new();
    for groups in [
        "",
        "O=system:masters,",
        "O=system:masters,O=gatepass:break-glass,",
        "O=gatepass:break-glass+O=sre,",
        "O=gatepass:break-glass,O=gatepass:break-glass,",
    ] {
        let result = fixture.verify_subject(&format!("{groups}CN=break-glass:alice"));
        assert_eq!(result, Err(LeafError::UnexpectedContent), "{groups}");
    }
}

#[test]
fn refuses_any_other_lifetime() {
    let fixture = Fixture::new();
    let refused = Err(LeafError::UnexpectedContent);
    for (seconds, expected) in [
        (599, refused),
        (600, Ok(())),
        (3600, Ok(())),
        (3601, refused),
        (365 * 24 * 3600, refused),
    ] {
        let result = fixture.verify_modified(|tbs| {
            let end = tbs.validity.not_before.to_unix_duration() + Duration::from_secs(seconds);
            tbs.validity.not_after = UtcTime::from_unix_duration(end).unwrap().into();
        });
        assert_eq!(result, expected, "{seconds}");
    }
}

#[test]
fn refuses_other_extensions() {
    let fixture = Fixture::new();
    let ca = Certificate::from_der(fixture.kit.certificate().unwrap()).unwrap();
    let result = fixture.verify_modified(|tbs| tbs.extensions = ca.tbs_certificate.extensions);
    assert_eq!(result, Err(LeafError::UnexpectedContent));
    assert_eq!(
        verify_leaf(&fixture.kit, fixture.kit.certificate().unwrap(), ISSUER),
        Err(LeafError::UnexpectedContent)
    );
}

#[test]
fn refuses_a_certificate_without_the_quorums_signature() {
    let (fixture, other) = (Fixture::new(), Fixture::new());
    let mut forged = fixture.certificate.clone();
    forged.signature = other.certificate.signature.clone();
    for certificate in [forged, other.certificate] {
        let result = verify_leaf(&fixture.kit, &certificate.to_der().unwrap(), ISSUER);
        assert_eq!(result, Err(LeafError::Signature));
    }
}

#[test]
fn refuses_a_second_encoding_of_a_valid_certificate() {
    let fixture = Fixture::new();
    let der = fixture.certificate.to_der().unwrap();
    let mut other_algorithm = fixture.certificate.clone();
    other_algorithm.signature_algorithm.oid = "1.3.101.113".parse().unwrap();
    let mut unused_bits = der.clone();
    unused_bits[der.len() - 65] = 1;
    // The certificate ends with the signature's scalar S, little-endian. Adding the group order to
    // S yields a second signature that satisfies the verification equation (RFC 8032, section 8.4).
    let order = b"edd3f55c1a631258d69cf7a2def9de1400000000000000000000000000000010";
    let (mut unreduced, mut carry) = (der.clone(), 0);
    let scalar = &mut unreduced[der.len() - 32..];
    for (byte, addend) in scalar
        .iter_mut()
        .zip(data_encoding::HEXLOWER.decode(order).unwrap())
    {
        [*byte, carry] = (u16::from(*byte) + u16::from(addend) + u16::from(carry)).to_le_bytes();
    }
    let trailing = [&der[..], &[0]].concat();
    for (encoding, reason) in [
        (
            other_algorithm.to_der().unwrap(),
            LeafError::UnexpectedContent,
        ),
        (unused_bits, LeafError::UnexpectedContent),
        (unreduced, LeafError::Signature),
        (trailing, LeafError::Signature),
    ] {
        let error = verify_leaf(&fixture.kit, &encoding, ISSUER).err().unwrap();
        assert_eq!(error.to_string(), reason.to_string());
    }
}

#[test]
fn fleet_certificate_needs_its_list_in_a_critical_extension() {
    let fixture = Fixture::for_fleet();
    assert_eq!(fixture.verify_modified(|_| ()), Ok(()));
    let result =
        fixture.verify_modified(|tbs| tbs.extensions.as_mut().unwrap()[2].critical = false);
    assert_eq!(result, Err(LeafError::UnexpectedContent));
    let result = fixture.verify_modified(|tbs| tbs.extensions.as_mut().unwrap().truncate(2));
    assert_eq!(result, Err(LeafError::UnexpectedContent));
}

#[test]
fn refuses_a_list_from_a_single_clusters_kit() {
    let extensions = Fixture::for_fleet().certificate.tbs_certificate.extensions;
    let result = Fixture::new().verify_modified(|tbs| tbs.extensions = extensions);
    assert_eq!(result, Err(LeafError::UnexpectedContent));
}

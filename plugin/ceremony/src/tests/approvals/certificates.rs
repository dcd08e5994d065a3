//! What a gateway refuses: certificates that an attacker built from the messages in a chat, and
//! those that holders signed with a modified plugin.

use gatepass_break_glass::approval::{Approval, Signature};
use gatepass_break_glass::certificate::{Leaf, LeafError};
use gatepass_break_glass::credential::{approved, credential_id, id_of_bytes};
use gatepass_break_glass::request::Terms;
use p384::ecdsa::SigningKey;
use p384::ecdsa::signature::Signer as _;
use time::Duration;

use super::*;

/// The parts of a certificate that alice and bob have approved.
struct Parts {
    kit: Kit,
    shares: Vec<Share>,
    request: Request,
    leaf: Leaf,
    approvals: Vec<Approval>,
}

impl Parts {
    fn new() -> Self {
        Self::with(gateway_spec(), Issuers::default())
    }

    fn for_fleet(issuers: Vec<String>) -> Self {
        let spec = KitSpec {
            server: None,
            ..gateway_spec()
        };
        Self::with(spec, issuers.try_into().unwrap())
    }

    fn with(spec: KitSpec, issuers: Issuers) -> Self {
        let (kit, shares) = generate(spec, KitAlgorithm::EcdsaP384, &mut OsRng).unwrap();
        let request = Request::new(Terms {
            kit: kit.hash(),
            by: name("dave"),
            time: NOW,
            ask: certificate_request(&kit, 3600),
            issuers,
            signers: Default::default(),
        });

        let leaf = request.leaf(&kit).unwrap().unwrap();
        let mut parts = Self {
            kit,
            shares,
            request,
            leaf,
            approvals: Vec::new(),
        };
        parts.approve_as(&[0, 1]);
        assert_eq!(parts.verify(), Ok(parts.leaf.clone()));
        parts
    }

    /// Signs as FORMATS.md says, with another library and without validating the request.
    fn approve_as(&mut self, holders: &[usize]) {
        let message = format!(
            "gatepass/approval/v3\0{}",
            String::from(self.request.clone())
        );
        let approve = |&index: &usize| {
            let share = &self.shares[index];
            let key = SigningKey::from_slice(share.secret()).unwrap();
            let signature: p384::ecdsa::Signature = key.sign(message.as_bytes());
            Approval {
                holder: share.holder().clone(),
                signature: Signature(signature.normalize_s().to_bytes().to_vec()),
            }
        };
        self.approvals = holders.iter().map(approve).collect();
    }

    /// Changes the request, and keeps the approvals.
    fn edit_request(&mut self, edit: impl FnOnce(&mut Terms)) {
        let mut terms = self.request.terms().clone();
        edit(&mut terms);
        self.request = Request::new(terms);
        self.leaf.serial = self.request.hash().0;
    }

    fn der(&self) -> Vec<u8> {
        let certificate = approved::build(&self.kit, &self.leaf, &self.request, &self.approvals);
        certificate.unwrap().to_vec()
    }

    fn verify(&self) -> Result<Leaf, LeafError> {
        verify_leaf(&self.kit, &self.der(), ISSUER)
    }
}

#[test]
fn refuses_approvals_around_another_key() {
    let mut parts = Parts::new();
    parts.leaf.key = generate_public_key(&parts.kit);
    assert_eq!(parts.verify(), Err(LeafError::NotApproved));
}

#[test]
fn refuses_approvals_around_another_name() {
    let mut parts = Parts::new();
    parts.leaf.user = name("mallory");
    assert_eq!(parts.verify(), Err(LeafError::NotApproved));
}

#[test]
fn refuses_approvals_around_another_expiry() {
    let mut parts = Parts::new();
    parts.leaf.not_after += Duration::SECOND;
    assert_eq!(parts.verify(), Err(LeafError::NotApproved));
}

#[test]
fn refuses_approvals_of_another_request() {
    let mut parts = Parts::new();
    let for_another_key = certificate_request(&parts.kit, 3600);
    parts.edit_request(|terms| terms.ask = for_another_key);
    parts.leaf = parts.request.leaf(&parts.kit).unwrap().unwrap();

    assert_eq!(parts.verify(), Err(LeafError::NotApproved));
}

#[test]
fn refuses_an_approved_drill() {
    let mut parts = Parts::new();
    parts.edit_request(|terms| terms.ask = RequestKind::Drill {});
    parts.approve_as(&[0, 1]);

    assert_eq!(parts.verify(), Err(LeafError::UnexpectedContent));
}

#[test]
fn refuses_approvals_for_another_kit_with_the_same_keys() {
    let mut parts = Parts::new();
    parts.kit = edit_kit(&parts.kit, |payload| payload["cluster"] = "dev".into()).unwrap();

    assert_eq!(parts.verify(), Err(LeafError::Signature));
}

#[test]
fn refuses_a_gateway_that_the_request_does_not_list() {
    let parts = Parts::for_fleet(vec![ISSUER.into()]);

    let result = verify_leaf(&parts.kit, &parts.der(), "https://other.example");

    assert_eq!(result, Err(LeafError::OtherIssuers));
}

#[test]
fn refuses_a_fleets_request_without_gateways() {
    let mut parts = Parts::for_fleet(vec![ISSUER.into()]);
    parts.edit_request(|terms| terms.issuers = Issuers::default());
    parts.approve_as(&[0, 1]);

    assert_eq!(parts.verify(), Err(LeafError::UnexpectedContent));
}

#[test]
fn refuses_an_approved_lifetime_of_two_hours() {
    let mut parts = Parts::new();
    let request = tamper(&parts.request, r#""seconds":3600"#, r#""seconds":7200"#);
    parts.edit_request(|terms| *terms = request.terms().clone());
    parts.leaf.not_after += Duration::HOUR;
    parts.approve_as(&[0, 1]);

    assert_eq!(parts.verify(), Err(LeafError::UnexpectedContent));
}

#[test]
fn refuses_an_approved_p256_key() {
    let mut parts = Parts::new();
    parts.edit_request(|terms| terms.ask = certificate_request(&generate_kit(2).0, 3600));
    parts.approve_as(&[0, 1]);

    assert_eq!(parts.verify(), Err(LeafError::UnexpectedContent));
}

#[test]
fn refuses_more_or_fewer_approvals_than_the_threshold() {
    let mut parts = Parts::new();
    for holders in [&[0][..], &[], &[0, 1, 2]] {
        parts.approve_as(holders);
        assert_eq!(parts.verify(), Err(LeafError::NotApproved), "{holders:?}");
    }
}

#[test]
fn refuses_one_holder_twice() {
    let mut parts = Parts::new();
    parts.approve_as(&[1, 1]);

    for first_name in ["bob", "alice", "mallory"] {
        parts.approvals[0].holder = name(first_name);
        assert_eq!(parts.verify(), Err(LeafError::NotApproved), "{first_name}");
    }
}

#[test]
fn refuses_approvals_out_of_order() {
    let mut parts = Parts::new();
    parts.approvals.reverse();
    assert_eq!(parts.verify(), Err(LeafError::NotApproved));
}

#[test]
fn refuses_a_negated_approval() {
    let mut parts = Parts::new();
    let Signature(bytes) = &mut parts.approvals[0].signature;
    let (r, s) = p384::ecdsa::Signature::from_slice(bytes)
        .unwrap()
        .split_scalars();
    *bytes = p384::ecdsa::Signature::from_scalars(r, -s)
        .unwrap()
        .to_bytes()
        .to_vec();

    assert_eq!(parts.verify(), Err(LeafError::NotApproved));
}

#[test]
fn refuses_a_change_of_any_byte() {
    let parts = Parts::new();
    let der = parts.der();

    for index in 0..der.len() {
        let mut changed = der.clone();
        changed[index] ^= 1;
        assert!(
            verify_leaf(&parts.kit, &changed, ISSUER).is_err(),
            "{index}"
        );
    }
}

#[test]
fn each_quorum_for_a_request_gives_the_same_credential_id() {
    let mut parts = Parts::new();
    let expected = format!("X509SHA256={}", parts.request.hash());

    for holders in [[0, 1], [1, 2]] {
        parts.approve_as(&holders);
        assert_eq!(credential_id(&parts.der()), expected);
    }
}

#[test]
fn extension_does_not_change_the_id_of_a_signed_certificate() {
    let mut der = Parts::new().der();
    *der.last_mut().unwrap() += 1;

    assert_eq!(credential_id(&der), id_of_bytes(&der));
}

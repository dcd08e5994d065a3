//! Break-glass certificates at the gateway.
//!
//! A kit is the file with the public keys of a quorum. It is trusted less than a client CA:
//! [`verify_leaf`] accepts only a `break-glass:` username, the break-glass group and a
//! validity of at most an hour. Verification does not depend on an identity provider or on the
//! issuer's own keys.

use gatepass_algorithm::key_id;
use gatepass_break_glass::certificate::{GROUP, Leaf, LeafError, USER_PREFIX};
use gatepass_break_glass::credential::{credential_id, id_of_bytes, verify_leaf};
use gatepass_break_glass::event::Event;
use gatepass_break_glass::kit::{Hash, Kit};
use gatepass_break_glass::name::{Name, Reason};
use gatepass_break_glass::request::RequestKind;

use super::{GatewayCredential, Identity, Origin, ProofKind};
use crate::cluster::Cluster;
use crate::timestamp::Timestamp;

/// The kit and validity period of a break-glass certificate. It takes the place of a login session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EmergencySession {
    kit_hash: Hash,
    /// The start of the certificate's validity.
    pub not_before: Timestamp,
    not_after: Timestamp,
    /// Whether the request uses `--as`.
    pub(super) is_impersonating: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BreakGlassError {
    #[error(
        "the gateway does not trust this break-glass certificate, because the kit file that \
         contains its CA is not listed under `breakGlass` in the issuer's configuration"
    )]
    UnknownKit,
    #[error(transparent)]
    Invalid(LeafError),
    #[error(
        "the break-glass certificate is not valid yet; check the clock of the machine that \
         requested it"
    )]
    NotYetValid,
    #[error(
        "the break-glass certificate has expired; to get another, run `kubectl gatepass \
         break-glass open`"
    )]
    Expired,
}

/// Why a break-glass certificate was signed and by whom, verified against its kit.
#[derive(Debug, PartialEq, Eq)]
pub struct Evidence {
    pub reason: Reason,
    pub holders: Vec<Name>,
    /// The gateways at which a fleet's certificate is valid. Empty for other certificates.
    pub issuers: Vec<String>,
    /// The end of the certificate's validity.
    pub not_after: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvidenceError {
    #[error("only a break-glass certificate can submit evidence")]
    NotBreakGlass,
    #[error("the body is not a grant's log event with valid signatures of this kit's holders")]
    Invalid,
    #[error("the evidence is not for the certificate that the client presented")]
    OtherCertificate,
}

impl Cluster {
    /// Verifies the log event (JSON) of a grant for the certificate that the client
    /// authenticated with.
    pub fn verify_evidence(
        &self,
        credential: &GatewayCredential,
        json: &[u8],
    ) -> Result<Evidence, EvidenceError> {
        let Origin::Emergency(session) = &credential.origin else {
            return Err(EvidenceError::NotBreakGlass);
        };

        let kit = session.find_kit(self).ok_or(EvidenceError::Invalid)?;
        let event: Event = serde_json::from_slice(json).map_err(|_| EvidenceError::Invalid)?;
        let grant = event.verify_grant(kit).ok_or(EvidenceError::Invalid)?;

        let terms = grant.request.terms();
        let RequestKind::Certificate { reason, .. } = &terms.ask else {
            return Err(EvidenceError::OtherCertificate);
        };
        let certificate = grant.certificate.ok_or(EvidenceError::OtherCertificate)?;
        if credential.alternate_id != Some(id_of_bytes(&certificate.der)) {
            return Err(EvidenceError::OtherCertificate);
        }

        Ok(Evidence {
            reason: reason.clone(),
            holders: grant.holders,
            issuers: terms.issuers.to_vec(),
            not_after: session.not_after,
        })
    }

    /// Verifies a TLS client certificate that claims a break-glass name.
    pub(super) fn authenticate_break_glass(
        &self,
        der: &[u8],
    ) -> Result<GatewayCredential, BreakGlassError> {
        for kit in &self.break_glass {
            match verify_leaf(kit, der, &self.url) {
                Ok(leaf) => return Ok(GatewayCredential::for_emergency(kit, &leaf, der)),
                // It may belong to another kit.
                Err(LeafError::Signature) => {}
                Err(error) => return Err(BreakGlassError::Invalid(error)),
            }
        }

        Err(BreakGlassError::UnknownKit)
    }
}

impl GatewayCredential {
    fn for_emergency(kit: &Kit, leaf: &Leaf, der: &[u8]) -> Self {
        let not_after = leaf.not_after.min(kit.validity().end);

        Self {
            identity: Identity {
                username: format!("{USER_PREFIX}{}", leaf.user),
                groups: vec![GROUP.to_owned()],
                ..Identity::default()
            },
            proof: ProofKind::Certificate,
            origin: Origin::Emergency(EmergencySession {
                kit_hash: kit.hash(),
                not_before: Timestamp::from_unix(leaf.not_before.unix_timestamp()),
                not_after: Timestamp::from_unix(not_after.unix_timestamp()),
                is_impersonating: false,
            }),
            credential_id: credential_id(der),
            alternate_id: Some(id_of_bytes(der)),
            key: key_id(&leaf.key),
        }
    }
}

impl EmergencySession {
    pub(super) fn for_impersonation(&self) -> Self {
        Self {
            is_impersonating: true,
            ..*self
        }
    }

    /// Checks that the session is valid now. The gateway also runs this check on open requests, so
    /// they are closed when the certificate expires or its kit is removed.
    pub(super) fn check(&self, cluster: &Cluster, now: Timestamp) -> Result<(), BreakGlassError> {
        if self.find_kit(cluster).is_none() {
            return Err(BreakGlassError::UnknownKit);
        }

        self.check_validity(now)
    }

    pub(super) fn check_validity(&self, now: Timestamp) -> Result<(), BreakGlassError> {
        if now < self.not_before {
            return Err(BreakGlassError::NotYetValid);
        }
        if now >= self.not_after {
            return Err(BreakGlassError::Expired);
        }

        Ok(())
    }

    fn find_kit<'a>(&self, cluster: &'a Cluster) -> Option<&'a Kit> {
        cluster
            .break_glass
            .iter()
            .find(|kit| kit.hash() == self.kit_hash)
    }
}

#[cfg(test)]
mod tests {
    use fakes::quorum::Quorum;
    use gatepass_break_glass::grant::Grant;
    use gatepass_break_glass::kit::KitAlgorithm;
    use serde_json::{Value, json};

    use super::super::CredentialError;
    use super::super::tests::{NOW, fixture, revoking};
    use super::*;

    const NOT_AFTER: Timestamp = Timestamp::from_unix(1_790_003_000);
    const URL: &str = "https://eu.test";

    fn grant(quorum: &Quorum, issuer: &str) -> Grant {
        let key = quorum.requester_key();
        quorum.grant(key.public_key_raw(), NOT_AFTER.to_unix(), &[issuer.into()])
    }

    fn cluster_trusting(quorum: &Quorum) -> Cluster {
        Cluster {
            url: URL.into(),
            break_glass: vec![Quorum::for_fleet().kit, quorum.kit.clone()],
            ..fixture().cluster
        }
    }

    fn authenticate(
        cluster: &Cluster,
        grant: &Grant,
    ) -> Result<GatewayCredential, CredentialError> {
        cluster.authenticate_certificate(&grant.certificate.as_ref().unwrap().der)
    }

    fn p384_quorum() -> Quorum {
        Quorum::generate(None, KitAlgorithm::EcdsaP384)
    }

    #[test]
    fn two_kits_of_any_algorithms_work_in_either_order() {
        let quorums = [
            p384_quorum(),
            Quorum::for_fleet(),
            p384_quorum(),
            Quorum::for_fleet(),
        ];
        let cluster = Cluster {
            break_glass: quorums.iter().map(|quorum| quorum.kit.clone()).collect(),
            ..cluster_trusting(&quorums[0])
        };

        for quorum in &quorums {
            assert!(authenticate(&cluster, &grant(quorum, URL)).is_ok());
        }
        assert_eq!(
            authenticate(&cluster, &grant(&p384_quorum(), URL)).err(),
            Some(BreakGlassError::UnknownKit.into())
        );
    }

    #[test]
    fn session_ends_when_its_kit_expires() {
        let quorum = p384_quorum();
        let end = quorum.kit.validity().end.unix_timestamp();
        let grant = quorum.grant(
            quorum.requester_key().public_key_raw(),
            end + 60,
            &[URL.into()],
        );

        let credential = authenticate(&cluster_trusting(&quorum), &grant).unwrap();

        let Origin::Emergency(session) = credential.origin else {
            panic!("expected an emergency session");
        };
        let check_at = |time| session.check_validity(Timestamp::from_unix(time));
        assert_eq!(check_at(end - 1), Ok(()));
        assert_eq!(check_at(end), Err(BreakGlassError::Expired));
    }

    fn is_revoked_by(id: &str, credential: &GatewayCredential) -> bool {
        let view = revoking(id);
        credential.check_revocations(&view, NOW).is_err()
    }

    #[test]
    fn either_id_revokes_an_approved_certificate() {
        let quorum = p384_quorum();
        let [own, other] = [(); 2].map(|()| grant(&quorum, URL));
        let credential = authenticate(&cluster_trusting(&quorum), &own).unwrap();

        for (grant, is_own) in [(own, true), (other, false)] {
            let request_id = format!("X509SHA256={}", grant.request.hash());
            let bytes_id = id_of_bytes(&grant.certificate.unwrap().der);
            assert_eq!(is_revoked_by(&request_id, &credential), is_own);
            assert_eq!(is_revoked_by(&bytes_id, &credential), is_own);
        }
    }

    /// Two grants of one request, with different signatures.
    fn grant_twice(quorum: &Quorum) -> [Grant; 2] {
        let key = quorum.requester_key();
        [(); 2].map(|()| quorum.grant(key.public_key_raw(), NOT_AFTER.to_unix(), &[URL.into()]))
    }

    #[test]
    fn new_approvals_do_not_revive_a_revoked_request() {
        let quorum = p384_quorum();
        let cluster = cluster_trusting(&quorum);

        let [first, second] =
            grant_twice(&quorum).map(|grant| authenticate(&cluster, &grant).unwrap());

        assert_ne!(first, second);
        assert!(is_revoked_by(&first.credential_id, &second));
    }

    #[test]
    fn evidence_must_have_the_certificates_own_approvals() {
        let quorum = p384_quorum();
        let cluster = cluster_trusting(&quorum);
        let [own, other] = grant_twice(&quorum);
        let credential = authenticate(&cluster, &own).unwrap();
        let verify = |grant: &Grant| {
            cluster.verify_evidence(
                &credential,
                json!(Event::from(grant)).to_string().as_bytes(),
            )
        };

        assert_eq!(verify(&own).unwrap().holders, own.holders);
        assert_eq!(verify(&other), Err(EvidenceError::OtherCertificate));
    }

    #[test]
    fn fleet_certificate_must_list_the_gateway() {
        let quorum = Quorum::for_fleet();
        let cluster = cluster_trusting(&quorum);
        assert!(authenticate(&cluster, &grant(&quorum, URL)).is_ok());
        assert_eq!(
            authenticate(&cluster, &grant(&quorum, "https://dev.test")).err(),
            Some(BreakGlassError::Invalid(LeafError::OtherIssuers).into())
        );
    }

    #[test]
    fn rejects_forged_evidence() {
        let quorum = Quorum::for_fleet();
        let cluster = cluster_trusting(&quorum);
        let own_grant = grant(&quorum, URL);
        let credential = authenticate(&cluster, &own_grant).unwrap();
        let verify =
            |event: &Value| cluster.verify_evidence(&credential, event.to_string().as_bytes());
        let genuine = json!(Event::from(&own_grant));
        let evidence = verify(&genuine).unwrap();
        assert_eq!(evidence.reason.as_str(), "a test");
        assert_eq!(Name::join(&evidence.holders), "alice, bob");

        let other = json!(Event::from(&grant(&quorum, URL)));
        assert_eq!(verify(&other), Err(EvidenceError::OtherCertificate));

        let with = |event: &Value, member: &str, value: Value| {
            let mut event = event.clone();
            event["granted"][member] = value;
            event
        };
        let request = genuine["granted"]["request"].as_str().unwrap();
        let shares = genuine["granted"]["shares"].as_object().unwrap();
        // Swapped signature shares still add up to the certificate's signature.
        let swapped = shares.keys().cloned().zip(shares.values().rev().cloned());
        let only_first = shares.clone().into_iter().take(1);
        for forged in [
            with(
                &genuine,
                "request",
                request.replace("a test", "routine").into(),
            ),
            with(&genuine, "shares", Value::Object(swapped.collect())),
            with(&genuine, "shares", Value::Object(only_first.collect())),
            with(
                &other,
                "credential",
                credential.credential_id.as_str().into(),
            ),
            json!(Event::from(&grant(&Quorum::for_fleet(), URL))),
            json!(Event::Asked(own_grant.request.clone())),
            json!({"reason": "routine", "holders": ["alice", "bob"]}),
        ] {
            assert_eq!(verify(&forged), Err(EvidenceError::Invalid), "{forged}");
        }
    }
}

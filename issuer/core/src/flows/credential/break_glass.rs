//! Break-glass certificates at the gateway.
//!
//! A kit is the public file that describes a break-glass CA. That CA is trusted less than a client
//! CA: [`Kit::verify_leaf`] accepts only a `break-glass:` username, the break-glass group and a
//! validity of at most an hour. Verification does not depend on an identity provider or on the
//! issuer's own keys.

use gatepass_break_glass::certificate::{GROUP, LeafError, USER_PREFIX, VerifiedLeaf};
use gatepass_break_glass::event::Event;
use gatepass_break_glass::kit::{Hash, Kit};
use gatepass_break_glass::name::{Name, Reason};
use gatepass_break_glass::request::RequestKind;

use super::certificate::credential_id;
use super::{GatewayCredential, Identity, Origin, ProofKind};
use crate::cluster::Cluster;
use crate::timestamp::Timestamp;
use crate::token::ids::key_id;

/// The kit and validity period of a break-glass certificate. It takes the place of a login session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EmergencySession {
    kit_hash: Hash,
    /// The start of the certificate's validity.
    pub not_before: Timestamp,
    not_after: Timestamp,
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
    #[error("the body is not a `granted` event with valid signatures of this kit's holders")]
    Invalid,
    #[error("the evidence is not for the certificate that the client presented")]
    OtherCertificate,
}

impl Cluster {
    /// Verifies the ceremony's `granted` log event (JSON) for the certificate that the client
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
        if certificate.credential_id != credential.credential_id {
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
            match kit.verify_leaf(der, &self.url) {
                Ok(leaf) => return Ok(GatewayCredential::for_emergency(kit, &leaf, der)),
                // Another kit's CA may have signed it.
                Err(LeafError::Signature) => {}
                Err(error @ (LeafError::UnexpectedContent | LeafError::OtherIssuers)) => {
                    return Err(BreakGlassError::Invalid(error));
                }
            }
        }

        Err(BreakGlassError::UnknownKit)
    }
}

impl GatewayCredential {
    fn for_emergency(kit: &Kit, leaf: &VerifiedLeaf, der: &[u8]) -> Self {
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
            }),
            credential_id: credential_id(der),
            alternate_id: None,
            key: key_id(&leaf.key),
        }
    }
}

impl EmergencySession {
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
    use serde_json::{Value, json};
    use x509_parser::pem::parse_x509_pem;

    use super::super::CredentialError;
    use super::super::tests::fixture;
    use super::*;

    const NOT_AFTER: Timestamp = Timestamp::from_unix(1_790_003_000);
    const URL: &str = "https://eu.test";

    fn grant(quorum: &Quorum, issuer: &str) -> Grant {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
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
        let (_, certificate) =
            parse_x509_pem(grant.certificate.as_ref().unwrap().pem.as_bytes()).unwrap();
        cluster.authenticate_certificate(&certificate.contents)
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

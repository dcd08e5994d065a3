//! Break-glass certificates at the gateway.
//!
//! A kit is the public file that describes a break-glass CA. That CA is trusted less than a client CA: [`Kit::verify_leaf`] accepts only a
//! `break-glass:` username, the break-glass group and a validity of at most an hour. Verification does not depend on an identity provider
//! or on the issuer's own keys.

use gatepass_break_glass::certificate::{GROUP, LeafError, USER_PREFIX, VerifiedLeaf};
use gatepass_break_glass::kit::{Hash, Kit};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer as _;

use super::certificate::credential_id;
use super::{CredentialError, GatewayCredential, Identity, Origin, Proof};
use crate::cluster::Cluster;
use crate::token::ids::key_id;

/// The kit and validity period of a break-glass certificate. It takes the place of a login session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EmergencySession {
    kit_hash: Hash,
    /// The start of the certificate's validity, in Unix seconds.
    pub not_before: i64,
    not_after: i64,
}

/// Why a break-glass certificate is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BreakGlassError {
    #[error(
        "the gateway does not trust this break-glass certificate, because the kit file that contains its CA is not listed under \
         `breakGlass` in the issuer's configuration"
    )]
    UnknownKit,
    #[error(transparent)]
    Invalid(LeafError),
    #[error("the break-glass certificate is not valid yet; check the clock of the machine that requested it")]
    NotYetValid,
    #[error(
        "the break-glass certificate has expired; to get another, run `kubectl gatepass break-glass open`"
    )]
    Expired,
}

impl Cluster {
    /// Verifies a TLS client certificate that claims a break-glass name. `None` if it claims no such name.
    pub(super) fn authenticate_break_glass(
        &self,
        der: &[u8],
    ) -> Option<Result<GatewayCredential, CredentialError>> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let name = certificate.subject().iter_common_name().next()?.as_str().ok()?;
        name.starts_with(USER_PREFIX).then(|| {
            for kit in &self.break_glass {
                match kit.verify_leaf(der) {
                    Ok(leaf) => return Ok(GatewayCredential::for_emergency(kit, &leaf, der)),
                    Err(LeafError::Signature) => {}
                    Err(error @ LeafError::UnexpectedContent) => {
                        return Err(BreakGlassError::Invalid(error).into());
                    }
                }
            }
            Err(BreakGlassError::UnknownKit.into())
        })
    }
}

impl GatewayCredential {
    fn for_emergency(kit: &Kit, leaf: &VerifiedLeaf, der: &[u8]) -> Self {
        Self {
            identity: Identity {
                username: format!("{USER_PREFIX}{}", leaf.user),
                groups: vec![GROUP.to_owned()],
                ..Identity::default()
            },
            proof: Proof::Certificate,
            origin: Origin::Emergency(EmergencySession {
                kit_hash: kit.hash(),
                not_before: leaf.not_before,
                not_after: leaf.not_after.min(kit.not_after()),
            }),
            credential_id: credential_id(der),
            alternate_id: None,
            key: key_id(&leaf.key),
        }
    }
}

impl EmergencySession {
    /// Checks that the session is valid now. The gateway also runs this check on open requests, so they are closed when the certificate
    /// expires or its kit is removed.
    pub(super) fn check(&self, cluster: &Cluster, now: i64) -> Result<(), BreakGlassError> {
        if cluster.break_glass.iter().all(|kit| kit.hash() != self.kit_hash) {
            return Err(BreakGlassError::UnknownKit);
        }
        self.check_validity(now)
    }

    pub(super) fn check_validity(&self, now: i64) -> Result<(), BreakGlassError> {
        if now < self.not_before {
            return Err(BreakGlassError::NotYetValid);
        }
        if now >= self.not_after {
            return Err(BreakGlassError::Expired);
        }
        Ok(())
    }
}

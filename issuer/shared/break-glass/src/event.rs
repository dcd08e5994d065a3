//! The events of a ceremony. The plugin logs them, and sends that of a [`Grant`] to the gateway as
//! evidence of who signed and why.

use frost_ed25519::round2::SignatureShare;
use serde::{Deserialize, Serialize};

use crate::approval::Approval;
use crate::grant::{Grant, Proof, SignatureShares, aggregate_grant, approved_grant, verify_share};
use crate::kit::{Hash, Kit};
use crate::name::Name;
use crate::request::{Request, Signers};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Event {
    /// A kit was created.
    Made { kit: Hash, cluster: String },
    /// A request was created on this machine.
    Asked(Request),
    /// A holder declined a request.
    Declined(Request),
    /// A holder of an Ed25519 kit signed on this machine.
    Signed {
        request: Request,
        holder: Name,
        /// All signers, including those on other machines.
        signers: Signers,
        share: SignatureShare,
    },
    /// A quorum of an Ed25519 kit signed a request that was created on this machine.
    Granted {
        request: Request,
        signers: Signers,
        shares: SignatureShares,
        /// The credential ID, as in the API server's audit log. `None` for a drill.
        credential: Option<String>,
    },
    /// A holder of a P-384 kit signed on this machine.
    Approved {
        request: Request,
        approval: Approval,
    },
    /// A quorum of a P-384 kit signed a request that was created on this machine.
    Completed {
        request: Request,
        approvals: Vec<Approval>,
        /// The credential ID. `None` for a drill.
        credential: Option<String>,
    },
    /// An emergency session was closed before it expired.
    Closed {
        /// The credential ID, as in the API server's audit log.
        credential: String,
    },
    /// The plugin refused an operation, for the given reason.
    Refused(String),
}

impl From<&Grant> for Event {
    fn from(grant: &Grant) -> Self {
        let request = grant.request.clone();
        let certificate = grant.certificate.as_ref();
        let credential = certificate.map(|certificate| certificate.credential_id.clone());

        match grant.proof.clone() {
            Proof::Shares(signers, shares) => Self::Granted {
                request,
                signers,
                shares,
                credential,
            },
            Proof::Approvals(approvals) => Self::Completed {
                request,
                approvals,
                credential,
            },
        }
    }
}

impl Event {
    /// The request, if the event has signatures for it.
    pub fn signed_request(&self) -> Option<&Request> {
        match self {
            Self::Signed { request, .. }
            | Self::Granted { request, .. }
            | Self::Approved { request, .. }
            | Self::Completed { request, .. } => Some(request),
            _ => None,
        }
    }

    /// Returns who signed, unless a signature is invalid or the event has none.
    pub fn verify_signers(&self, kit: &Kit) -> Option<Vec<Name>> {
        let message = self.signed_request()?.message(kit).ok()?;

        match self {
            Self::Signed {
                holder,
                signers,
                share,
                ..
            } => {
                verify_share(kit, signers, kit.identifier(holder)?, share, &message).ok()?;
                Some(vec![holder.clone()])
            }
            Self::Approved { approval, .. } => approval
                .is_valid(kit, &message)
                .then(|| vec![approval.holder.clone()]),
            _ => Some(self.verify_grant(kit)?.holders),
        }
    }

    /// Verifies the event of a grant: each holder's signature must be valid, and together they must
    /// yield the certificate that the event names. The certificate's serial number is derived from
    /// the request, so this also authenticates the reason.
    pub fn verify_grant(&self, kit: &Kit) -> Option<Grant> {
        let grant = match self.clone() {
            Self::Granted {
                request,
                signers,
                shares,
                ..
            } => aggregate_grant(kit, request, signers, shares),
            Self::Completed {
                request, approvals, ..
            } => approved_grant(kit, request, approvals),
            _ => return None,
        };
        grant.ok().filter(|grant| Self::from(grant) == *self)
    }
}

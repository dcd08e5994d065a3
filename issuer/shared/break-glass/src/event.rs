//! The events of a ceremony. The plugin logs them, and sends [`Event::Granted`] to the gateway as
//! evidence of who signed and why.

use frost_ed25519::round2::SignatureShare;
use serde::{Deserialize, Serialize};

use crate::grant::{Grant, SignatureShares, aggregate_grant};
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
    /// A holder signed on this machine.
    Signed {
        request: Request,
        holder: Name,
        /// All signers, including those on other machines.
        signers: Signers,
        share: SignatureShare,
    },
    /// A quorum signed a request that was created on this machine.
    Granted {
        request: Request,
        signers: Signers,
        shares: SignatureShares,
        /// The credential ID, as in the API server's audit log. `None` for a drill.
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
        Self::Granted {
            request: grant.request.clone(),
            signers: grant.signers.clone(),
            shares: grant.shares.clone(),
            credential: grant
                .certificate
                .as_ref()
                .map(|certificate| certificate.credential_id.clone()),
        }
    }
}

impl Event {
    /// Verifies a [`Event::Granted`]: each signature share must be valid, and together they must
    /// yield the certificate that the event names. The certificate's serial number is derived from
    /// the request, so this also authenticates the reason.
    pub fn verify_grant(&self, kit: &Kit) -> Option<Grant> {
        let Self::Granted {
            request,
            signers,
            shares,
            credential,
        } = self
        else {
            return None;
        };
        let grant = aggregate_grant(kit, request.clone(), signers.clone(), shares.clone()).ok()?;
        let certificate = grant.certificate.as_ref();
        (certificate.map(|certificate| &certificate.credential_id) == credential.as_ref())
            .then_some(grant)
    }
}

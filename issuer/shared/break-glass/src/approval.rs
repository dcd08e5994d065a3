//! The signatures of holders who each have a key of their own.

use aws_lc_rs::signature::{ECDSA_P384_SHA384_FIXED, UnparsedPublicKey};
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};

use crate::kit::Kit;
use crate::name::Name;

/// One holder's signature of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Approval {
    pub holder: Name,
    pub signature: Signature,
}

/// An unverified ECDSA signature: r and s, of 48 bytes each. It is serialized in base64.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Signature(pub Vec<u8>);

impl Approval {
    /// Whether the kit's holder of this name has signed `message`, which must come from
    /// [`Request::message`](crate::request::Request::message).
    #[must_use]
    pub fn is_valid(&self, kit: &Kit, message: &[u8]) -> bool {
        let Some(key) = kit.holder_key(&self.holder) else {
            return false;
        };

        let Signature(bytes) = &self.signature;
        let has_low_s = Signature::with_low_s(bytes).as_ref() == Some(&self.signature);
        let key = UnparsedPublicKey::new(&ECDSA_P384_SHA384_FIXED, key.point());
        has_low_s && key.verify(message, bytes).is_ok()
    }
}

/// Whether exactly as many holders as the kit's threshold have signed `message`. They must be in
/// the kit's order, so that no holder counts twice and one quorum gives only one certificate.
pub(crate) fn is_quorum(approvals: &[Approval], kit: &Kit, message: &[u8]) -> bool {
    let position = |approval: &Approval| kit.position(&approval.holder);
    let is_in_order = approvals.is_sorted_by(|one, next| position(one) < position(next));
    let has_threshold = approvals.len() == kit.threshold();

    is_in_order && has_threshold && approvals.iter().all(|one| one.is_valid(kit, message))
}

impl Signature {
    /// Anyone can turn a signature (r, s) into the equally valid (r, -s). This returns the form
    /// with the lower s, which is the only one that an approval may have.
    pub fn with_low_s(bytes: &[u8]) -> Option<Self> {
        let signature = p384::ecdsa::Signature::from_slice(bytes).ok()?;
        Some(Self(signature.normalize_s().to_bytes().to_vec()))
    }
}

impl TryFrom<String> for Signature {
    type Error = data_encoding::DecodeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        BASE64.decode(text.as_bytes()).map(Self)
    }
}

impl From<Signature> for String {
    fn from(signature: Signature) -> Self {
        BASE64.encode(&signature.0)
    }
}

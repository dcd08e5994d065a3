//! A holder's share in memory.

use std::fmt;

use gatepass_break_glass::kit::Kit;
use gatepass_break_glass::name::Name;
use zeroize::Zeroizing;

/// A holder's signing key, in the encoding of the kit's scheme.
pub(crate) type Secret = Zeroizing<Vec<u8>>;

/// One holder's share, and the kit that it belongs to. The secret part is zeroized when this is
/// dropped.
#[derive(Clone)]
pub struct Share {
    kit: Kit,
    holder: Name,
    secret: Secret,
}

impl Share {
    pub(crate) fn new(kit: Kit, holder: Name, secret: Secret) -> Self {
        Self {
            kit,
            holder,
            secret,
        }
    }

    pub fn kit(&self) -> &Kit {
        &self.kit
    }

    pub fn holder(&self) -> &Name {
        &self.holder
    }

    pub fn secret(&self) -> &[u8] {
        &self.secret
    }
}

impl fmt::Debug for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Share")
            .field("holder", &self.holder)
            .finish_non_exhaustive()
    }
}

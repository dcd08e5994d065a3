//! What a revocation is for. Only its name records that, so these prefixes are a stored format.

/// The start of the name of each revocation that replaces a block.
pub const REPLACEMENT_PREFIX: &str = "lifted-";
/// The start of the name of each replacement that an issuer creates.
pub const ISSUER_REPLACEMENT_PREFIX: &str = "lifted-by-issuer-";
/// The start of the name of the revocation for a user's own logout.
pub const LOGOUT_PREFIX: &str = "logout-";
/// The start of the name of the revocation for a logout that the identity provider has reported.
pub const BACKCHANNEL_LOGOUT_PREFIX: &str = "backchannel-";

/// What a revocation is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// It also refuses new logins. A block is never of another kind, whatever its name.
    Block,
    /// `unrevoke` has put it in the place of a block.
    Replacement,
    /// An issuer has put it in the place of a block. Unlike other revocations, it admits a
    /// credential without a login time, whose user could not log in again.
    IssuerReplacement,
    /// A user has logged out.
    Logout,
    /// Any other revocation.
    Plain,
}

impl Kind {
    /// The kind of the revocation with this name.
    pub fn new(name: &str, is_block: bool) -> Self {
        if is_block {
            Self::Block
        } else if name.starts_with(ISSUER_REPLACEMENT_PREFIX) {
            Self::IssuerReplacement
        } else if name.starts_with(REPLACEMENT_PREFIX) {
            Self::Replacement
        } else if name.starts_with(LOGOUT_PREFIX) || name.starts_with(BACKCHANNEL_LOGOUT_PREFIX) {
            Self::Logout
        } else {
            Self::Plain
        }
    }

    /// Whether the revocation has taken the place of a block.
    pub fn is_replacement(self) -> bool {
        matches!(self, Self::Replacement | Self::IssuerReplacement)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_decides_the_kind_of_everything_but_a_block() {
        for (name, kind) in [
            ("lifted-by-issuer-a", Kind::IssuerReplacement),
            ("lifted-a-1", Kind::Replacement),
            ("logout-a", Kind::Logout),
            ("backchannel-a", Kind::Logout),
            ("user-lifted-a", Kind::Plain),
        ] {
            assert_eq!(Kind::new(name, false), kind);
            assert_eq!(Kind::new(name, true), Kind::Block);
        }
    }
}

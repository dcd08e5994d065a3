//! The cached credential, which serves most commands.

use crate::auth::context::{AuthContext, Purpose};
use crate::auth::credential::{Credential, Freshness};

#[must_use]
pub enum Cached {
    Fresh(Credential),
    /// The credential should be renewed, but can still be used if that fails.
    RenewalDue(Credential),
    /// There is no valid credential for this cluster.
    Missing,
}

impl Cached {
    pub fn fresh(self) -> Option<Credential> {
        match self {
            Self::Fresh(credential) => Some(credential),
            Self::RenewalDue(_) | Self::Missing => None,
        }
    }

    pub fn valid(self) -> Option<Credential> {
        match self {
            Self::Fresh(credential) | Self::RenewalDue(credential) => Some(credential),
            Self::Missing => None,
        }
    }
}

/// Reads the cache. Call this again after each wait, because another process may have renewed the
/// credential.
pub fn load(ctx: &AuthContext<'_>) -> Cached {
    let Some(stored) = ctx.credential() else {
        return Cached::Missing;
    };
    if !stored.matches_cluster(ctx.cluster_ca) {
        return Cached::Missing;
    }

    let now = ctx.clock.now();
    let suits_client = ctx.purpose != Purpose::Library || stored.is_usable_by_library(now);
    match stored.freshness(now) {
        Freshness::Fresh if suits_client => Cached::Fresh(stored),
        Freshness::Fresh | Freshness::RenewalDue => Cached::RenewalDue(stored),
        Freshness::Expired => Cached::Missing,
    }
}

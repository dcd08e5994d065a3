//! Revocations, which deny otherwise valid certificates and block new ones.
//!
//! A revocation is an object in the cluster. Every replica watches these objects and keeps an
//! in-memory index of them, the [`RevocationView`] or *view*. Authorization and certificate
//! issuance both query it. A revocation is matched against a certificate's login time, not its
//! issue time, so it also denies a certificate that a replica signed just before it received the
//! revocation.

pub mod accounts;
mod cache;
mod view;

pub use cache::{CacheWriter, MAX_VIEW_AGE, Mode, RevocationCache, StaleView};
use gatepass_api::revocation::status::Account;
use gatepass_api::revocation::stored::{ISSUER_REPLACEMENT_PREFIX, Lifetime};
use gatepass_api::revocation::{MAX_REASON, RevocationSpec, Target, TargetError};
pub use view::{Denial, IssuanceDenial, LoginSession, Principal, RevocationView};

use crate::timestamp::Timestamp;
use crate::token::ids;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    #[error("spec.target: {0}")]
    Target(#[from] TargetError),
    #[error("spec.{0} is not an RFC 3339 time")]
    Time(&'static str),
    #[error(
        "spec.loggedInBefore is missing, and the object has no creationTimestamp to use instead"
    )]
    NoLoggedInBefore,
    #[error("spec.reason is longer than 1 KiB")]
    Reason,
    #[error(
        "spec.blockIssuance cannot be used with a credential ID: revoke its session or user instead"
    )]
    BlockWithCredentialId,
}

/// A revocation whose `spec` is valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidRevocation<'a> {
    spec: &'a RevocationSpec,
    lifetime: Lifetime,
    accounts: &'a [Account],
}

impl<'a> ValidRevocation<'a> {
    /// Validates a `spec`. `created` is the object's creation time by the API server's clock.
    pub fn new(spec: &'a RevocationSpec, created: Option<Timestamp>) -> Result<Self, SpecError> {
        spec.target.check()?;
        if let Some(reason) = &spec.reason
            && reason.len() > MAX_REASON
        {
            return Err(SpecError::Reason);
        }
        if spec.block_issuance && matches!(spec.target, Target::CredentialId(_)) {
            return Err(SpecError::BlockWithCredentialId);
        }

        for (time, name) in [
            (&spec.logged_in_before, "loggedInBefore"),
            (&spec.expires_at, "expiresAt"),
        ] {
            if let Some(time) = time {
                Timestamp::parse_rfc3339(time).ok_or(SpecError::Time(name))?;
            }
        }

        let lifetime = Lifetime::new(spec, created.map(Timestamp::to_unix));
        if lifetime.logged_in_before().is_none() {
            return Err(SpecError::NoLoggedInBefore);
        }

        Ok(Self {
            spec,
            lifetime,
            accounts: &[],
        })
    }

    /// Whether the revocation extends to the accounts that were seen with its target. A block on a
    /// username does, because an account can be renamed. So does the revocation of a UID, because
    /// an account may have another UID in its older credentials, or none at an API server before
    /// Kubernetes 1.33.
    pub fn follows_accounts(&self) -> bool {
        match self.spec.target {
            Target::User(_) => self.spec.block_issuance,
            Target::Uid(_) => true,
            Target::Subject(_)
            | Target::Group(_)
            | Target::Session(_)
            | Target::CredentialId(_) => false,
        }
    }

    /// Extends the revocation to the accounts in its status, if it [follows
    /// accounts](Self::follows_accounts).
    pub fn with_accounts(mut self, accounts: &'a [Account]) -> Self {
        if self.follows_accounts() {
            self.accounts = accounts;
        }
        self
    }

    pub fn spec(&self) -> &'a RevocationSpec {
        self.spec
    }

    /// When the revocation expires; `None` if it lasts until it is deleted.
    pub fn expires_at(&self) -> Option<Timestamp> {
        self.lifetime.expires_at().map(Timestamp::from_unix)
    }

    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.lifetime.is_expired(now.to_unix())
    }

    /// When the revocation denies nothing any longer.
    fn obsolete_at(&self) -> Timestamp {
        time_or_never(self.lifetime.obsolete_at())
    }

    /// Whether the revocation can be deleted without giving any user access.
    pub fn is_obsolete(&self, now: Timestamp) -> bool {
        self.obsolete_at() <= now
    }

    /// The latest login time that is denied, before the leeway for clock skew is added.
    pub fn logged_in_before(&self) -> Timestamp {
        time_or_never(self.lifetime.logged_in_before())
    }

    /// The same with that leeway.
    fn login_cutoff(&self) -> Timestamp {
        time_or_never(self.lifetime.login_cutoff())
    }
}

fn time_or_never(seconds: Option<i64>) -> Timestamp {
    seconds.map_or(Timestamp::MAX, Timestamp::from_unix)
}

/// The name of the revocation with which an issuer replaces the blocks of `target`. Each target has
/// only one, so a tool that recreates its blocks at each sync does not pile them up.
pub fn replacement_name(target: &Target) -> String {
    let provider = match target {
        Target::Subject(subject) => subject.issuer.as_str(),
        _ => "",
    };
    let hash = ids::hash(&[target.kind(), provider, target.value()]);
    format!("{ISSUER_REPLACEMENT_PREFIX}{hash}")
}

#[cfg(test)]
mod tests;

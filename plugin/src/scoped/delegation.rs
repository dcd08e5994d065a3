//! Turns the options of `lend` and `ssh --read` into a request for a delegation.

use gatepass_api::Delegation;
use gatepass_client::config::trusted_issuers::TrustedIssuer;
use gatepass_client::error::{CommandError, Error};
use time::OffsetDateTime;

use crate::cli::DelegationArgs;

#[derive(Debug, thiserror::Error)]
#[error(
    "--namespace can name at most {} namespaces",
    Delegation::MAX_NAMESPACES
)]
struct TooManyNamespaces;

impl CommandError for TooManyNamespaces {
    fn hint(&self) -> Option<String> {
        Some("name fewer, or omit --namespace to allow all of them".into())
    }
}

impl DelegationArgs {
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.namespace.len() > Delegation::MAX_NAMESPACES {
            return Err(TooManyNamespaces.into());
        }
        Ok(())
    }

    /// Builds the delegation request for the issuer. `recipient` is a display name, and `until` is
    /// the expiry time by the local clock.
    pub(crate) fn to_request(
        &self,
        recipient: &str,
        until: OffsetDateTime,
        trusted: &TrustedIssuer,
    ) -> Delegation {
        /// The issuer rejects longer names.
        const MAX_NAME_BYTES: usize = 64;

        Delegation {
            by: recipient[..recipient.floor_char_boundary(MAX_NAME_BYTES)].to_owned(),
            until: until
                .saturating_add(trusted.clock_offset())
                .unix_timestamp(),
            namespaces: self.namespace.clone(),
        }
    }
}

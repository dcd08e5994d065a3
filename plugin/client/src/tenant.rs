//! The login parameters that select a tenant at the identity provider.
//!
//! They decide which account logs in, so an issuer cannot change them silently: they are among its
//! pins, and a session serves only the issuers whose tenant it began with.

use std::collections::BTreeMap;
use std::fmt;

use gatepass_api::{IdentityProvider, TENANT_PARAMETERS};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenant(BTreeMap<String, String>);

impl Tenant {
    /// The text of an empty value.
    pub const NONE: &str = "none";

    pub fn requested_by(offered: &IdentityProvider) -> Self {
        let mut parameters = offered.parameters.clone();
        parameters.retain(|name, _| TENANT_PARAMETERS.contains(&name.as_str()));
        Self(parameters)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn parameters(&self) -> &BTreeMap<String, String> {
        &self.0
    }
}

/// The result is not escaped for a terminal. Two different tenants never have the same text.
impl fmt::Display for Tenant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return f.write_str(Self::NONE);
        }

        let mut query = url::form_urlencoded::Serializer::new(String::new());
        f.write_str(&query.extend_pairs(&self.0).finish())
    }
}

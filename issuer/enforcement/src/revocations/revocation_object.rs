//! A `Revocation` object as the API server returns it.

use std::ops::Deref;

use gatepass_api::revocation::RevocationSpec;
use gatepass_api::revocation::spread::{ANNOTATION, ReportedAccount};
use gatepass_api::revocation::stored::StoredRevocation;
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::policy::revocation::{SpecError, ValidRevocation};
use gatepass_core::timestamp::Timestamp;
use kube::api::Preconditions;
use serde::{Deserialize, Deserializer};
use tokio::time::Instant;

use crate::kubernetes::object::Object;

/// The maximum number of bytes shown of a parser error, which may quote the object.
const MAX_ERROR_LEN: usize = 300;

/// A [`StoredRevocation`] with the metadata that a replica needs to follow and update it.
#[derive(Clone, Debug)]
pub struct RevocationObject {
    pub stored: StoredRevocation,
    pub(super) uid: String,
    pub version: String,
    pub generation: Option<i64>,
    /// The accounts that other clusters have seen with the blocked username.
    pub reported_accounts: Vec<ReportedAccount>,
    /// If a list queued this copy for a status update, the time at which that list began.
    pub listed_at: Option<Instant>,
}

impl Deref for RevocationObject {
    type Target = StoredRevocation;

    fn deref(&self) -> &StoredRevocation {
        &self.stored
    }
}

impl<'de> Deserialize<'de> for RevocationObject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Object::deserialize(deserializer).map(Self::new)
    }
}

impl RevocationObject {
    pub fn new(Object { metadata, data }: Object) -> Self {
        let created_at = metadata.creation_timestamp.map(|time| time.0.as_second());
        let stored = StoredRevocation::new(metadata.name.unwrap_or_default(), created_at, &data);

        let blocks_username = stored.spec().is_ok_and(RevocationSpec::blocks_username);
        let reported = if blocks_username {
            metadata.annotations.unwrap_or_default().remove(ANNOTATION)
        } else {
            None
        };

        Self {
            stored,
            uid: metadata.uid.unwrap_or_default(),
            version: metadata.resource_version.unwrap_or_default(),
            generation: metadata.generation,
            reported_accounts: reported
                .map_or(Vec::new(), |value| ReportedAccount::from_annotation(&value)),
            listed_at: None,
        }
    }

    /// Returns the validated revocation, or the reason why the object is ignored.
    pub fn validate(&self) -> Result<ValidRevocation<'_>, String> {
        let spec = self
            .spec()
            .map_err(|error| sanitize(error, MAX_ERROR_LEN).into_owned())?;
        let revocation = ValidRevocation::new(spec, self.created_at());
        let revocation = revocation.map_err(|error: SpecError| error.to_string())?;
        Ok(revocation.with_accounts(&self.status.accounts))
    }

    pub fn created_at(&self) -> Option<Timestamp> {
        self.stored.created_at.map(Timestamp::from_unix)
    }

    /// Preconditions for a write: the object was not changed or replaced since it was read.
    pub fn preconditions(&self) -> Preconditions {
        Preconditions {
            uid: Some(self.uid.clone()),
            resource_version: Some(self.version.clone()),
        }
    }
}

//! A `Revocation` object as the API server returns it.

use gatepass_api::revocation::spread::{ANNOTATION, ReportedAccount};
use gatepass_api::revocation::status::Status;
use gatepass_api::revocation::{RevocationSpec, Target};
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::policy::revocation::{SpecError, ValidRevocation};
use gatepass_core::timestamp::Timestamp;
use kube::api::Preconditions;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use tokio::time::Instant;

use crate::kubernetes::object::Object;

/// The maximum number of bytes shown of a parser error, which may quote the object.
const MAX_ERROR_LEN: usize = 300;

/// A parsed `Revocation`. An invalid `spec` is stored as an error, so that one bad object does not
/// stop the issuer from reading the others.
#[derive(Clone, Debug)]
pub struct RevocationObject {
    pub name: String,
    pub(super) uid: String,
    pub version: String,
    pub generation: Option<i64>,
    pub created_at: Option<Timestamp>,
    spec: Result<RevocationSpec, String>,
    /// The accounts that other clusters have seen with the blocked username.
    pub reported_accounts: Vec<ReportedAccount>,
    pub status: Status,
    /// If a list queued this copy for a status update, the time at which that list began.
    pub listed_at: Option<Instant>,
}

impl<'de> Deserialize<'de> for RevocationObject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Object::deserialize(deserializer).map(Self::new)
    }
}

impl RevocationObject {
    pub fn new(mut object: Object) -> Self {
        let metadata = object.metadata;
        let mut take = |key| {
            object
                .data
                .get_mut(key)
                .map(Value::take)
                .unwrap_or_default()
        };
        let spec = serde_json::from_value(take("spec")).map_err(|error| format!("spec: {error}"));

        let blocks_username = spec.as_ref().is_ok_and(RevocationSpec::blocks_username);
        let reported = if blocks_username {
            metadata.annotations.unwrap_or_default().remove(ANNOTATION)
        } else {
            None
        };

        Self {
            name: metadata.name.unwrap_or_default(),
            uid: metadata.uid.unwrap_or_default(),
            version: metadata.resource_version.unwrap_or_default(),
            generation: metadata.generation,
            created_at: metadata
                .creation_timestamp
                .map(|time| Timestamp::from_unix(time.0.as_second())),
            spec,
            reported_accounts: reported
                .map_or(Vec::new(), |value| ReportedAccount::from_annotation(&value)),
            status: serde_json::from_value(take("status")).unwrap_or_default(),
            listed_at: None,
        }
    }

    /// Returns the validated revocation, or the reason why the object is ignored.
    pub fn validate(&self) -> Result<ValidRevocation<'_>, String> {
        let spec = self
            .spec
            .as_ref()
            .map_err(|error| sanitize(error, MAX_ERROR_LEN).into_owned())?;
        let revocation = ValidRevocation::new(spec, self.created_at);
        let revocation = revocation.map_err(|error: SpecError| error.to_string())?;
        Ok(revocation.with_accounts(&self.status.accounts))
    }

    /// Returns the target, even if the revocation fails validation.
    pub fn target(&self) -> Option<&Target> {
        self.spec.as_ref().ok().map(|spec| &spec.target)
    }

    /// Preconditions for a write: the object was not changed or replaced since it was read.
    pub fn preconditions(&self) -> Preconditions {
        Preconditions {
            uid: Some(self.uid.clone()),
            resource_version: Some(self.version.clone()),
        }
    }
}

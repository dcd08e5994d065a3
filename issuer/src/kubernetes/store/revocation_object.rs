//! A `Revocation` object as the API server returns it, and its status.

use gatepass_api::revocation::{CHECKED, NOT_ASKED, RevocationSpec, Target, UNKNOWN_NAME};
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::encoding::timestamp::rfc3339;
use gatepass_core::policy::revocation::{SpecError, ValidRevocation};
use kube::api::{DynamicObject, Preconditions};
use serde_json::{Value, json};

use super::issued_names::IssuedNames;

/// Type of the only condition in the status.
const ACCEPTED: &str = "Accepted";
/// The maximum number of bytes shown of a parser error, which may quote the object.
const MAX_ERROR_LEN: usize = 300;

/// A parsed `Revocation`. An invalid `spec` is stored as an error, so that one bad object does not stop the issuer from reading the others.
#[derive(Debug)]
pub(super) struct RevocationObject {
    pub(super) name: String,
    uid: String,
    pub(super) version: String,
    generation: Option<i64>,
    created_at: Option<i64>,
    spec: Result<RevocationSpec, String>,
    pub(super) status: Value,
}

impl RevocationObject {
    pub(super) fn new(mut object: DynamicObject) -> Self {
        let metadata = object.metadata;
        let mut take = |key| object.data.get_mut(key).map(Value::take).unwrap_or_default();
        Self {
            name: metadata.name.unwrap_or_default(),
            uid: metadata.uid.unwrap_or_default(),
            version: metadata.resource_version.unwrap_or_default(),
            generation: metadata.generation,
            created_at: metadata.creation_timestamp.map(|time| time.0.as_second()),
            spec: serde_json::from_value(take("spec")).map_err(|error| format!("spec: {error}")),
            status: take("status"),
        }
    }

    /// Returns the validated revocation, or the reason why the object is ignored.
    pub(super) fn validate(&self) -> Result<ValidRevocation<'_>, String> {
        let spec = self
            .spec
            .as_ref()
            .map_err(|error| sanitize(error, MAX_ERROR_LEN).into_owned())?;
        ValidRevocation::new(spec, self.created_at).map_err(|error: SpecError| error.to_string())
    }

    /// Returns the target, even if the revocation fails validation.
    pub(super) fn target(&self) -> Option<&Target> {
        self.spec.as_ref().ok().map(|spec| &spec.target)
    }

    /// Preconditions for a write: the object was not changed or replaced since it was read.
    pub(super) fn preconditions(&self) -> Preconditions {
        Preconditions {
            uid: Some(self.uid.clone()),
            resource_version: Some(self.version.clone()),
        }
    }

    fn condition(&self) -> &Value {
        let mut conditions = self.status["conditions"].as_array().into_iter().flatten();
        conditions
            .find(|condition| condition["type"] == ACCEPTED)
            .unwrap_or(&Value::Null)
    }

    /// Whether the status already confirms that the revocation is enforced, so that no replica needs to update it.
    pub(super) fn is_confirmed(&self) -> bool {
        self.condition()["reason"] == CHECKED && self.validate().is_ok()
    }

    /// Returns the patch that updates the status, or `None` if it is up to date. The patch fails if the object has changed.
    ///
    /// Each replica remembers only the names in the certificates that it has issued. A replica that has issued one for the target
    /// overwrites another replica's warning, but a warning never overwrites a confirmation.
    pub(super) fn status_patch(&self, names: &IssuedNames, now: i64) -> Option<Value> {
        let old_condition = self.condition();
        let target = self.validate().map(|validated| &validated.spec().target);
        let (status, reason, message) = match (target, names.unenforced_warning()) {
            (Err(problem), _) => (
                "False",
                "Refused",
                format!("The revocation is ignored: {problem}."),
            ),
            (Ok(target), None) if names.contains(target) => (
                "True",
                CHECKED,
                "The revocation is enforced until it expires or is deleted.".to_owned(),
            ),
            (Ok(_), _) if old_condition["status"] == "True" => return None,
            (Ok(_), Some(warning)) => ("True", NOT_ASKED, warning),
            (Ok(target), None) => ("True", UNKNOWN_NAME, names.unknown_name_warning(target, now)),
        };
        // The message is not compared: replicas of different releases word it differently, and would overwrite each other in a loop.
        let is_current = old_condition["observedGeneration"].as_i64() == self.generation;
        if is_current && old_condition["status"] == status && old_condition["reason"] == reason {
            return None;
        }
        let transition_time = if old_condition["status"] == status {
            old_condition["lastTransitionTime"].clone()
        } else {
            rfc3339(now).into()
        };
        let mut condition = json!({
            "type": ACCEPTED, "status": status, "reason": reason, "message": message, "lastTransitionTime": transition_time,
        });
        if let Some(generation) = self.generation {
            condition["observedGeneration"] = generation.into();
        }
        Some(json!({"metadata": {"resourceVersion": self.version}, "status": {"conditions": [condition]}}))
    }
}

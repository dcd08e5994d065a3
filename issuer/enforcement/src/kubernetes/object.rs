//! A replacement for kube's `DynamicObject`, which cannot parse every object that the API server
//! accepts. One such revocation would make the gateway fail closed.

use std::borrow::Cow;

use gatepass_api::pruned::PrunedJson;
use kube::Resource;
use kube::api::{ApiResource, ObjectMeta};
use kube::core::DynamicResourceScope;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// An object of any kind, without `managedFields` and `deletionTimestamp`. The API server keeps
/// both if an update omits them.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(try_from = "PrunedJson")]
pub struct Object {
    pub metadata: ObjectMeta,
    /// All other members, including `apiVersion` and `kind`.
    #[serde(flatten)]
    pub data: Value,
}

impl TryFrom<PrunedJson> for Object {
    type Error = serde_json::Error;

    fn try_from(PrunedJson(mut data): PrunedJson) -> Result<Self, Self::Error> {
        let mut metadata = remove(&mut data, "metadata");
        // kube's timestamps end before the year 9999 does.
        remove(&mut metadata, "deletionTimestamp");

        Ok(Self {
            metadata: serde_json::from_value(metadata)?,
            data,
        })
    }
}

fn remove(object: &mut Value, key: &str) -> Value {
    let member = object
        .as_object_mut()
        .and_then(|members| members.remove(key));
    member.unwrap_or_default()
}

impl Resource for Object {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        resource.group.as_str().into()
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        resource.version.as_str().into()
    }

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        resource.kind.as_str().into()
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        resource.plural.as_str().into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

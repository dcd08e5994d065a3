//! The fields of a pod that the issuer reads. The complete type would add a megabyte to the program.

use kube::Client;
use kube::api::{Api, ApiResource, GroupVersionKind, Object};
use serde::Deserialize;

/// The chart sets this variable to the name of the pod.
pub(crate) const NAME_VARIABLE: &str = "GATEPASS_POD_NAME";

pub(crate) type Pod = Object<PodSpec, PodStatus>;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodSpec {
    node_name: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub(crate) struct PodStatus {
    phase: Option<String>,
}

/// The pods in the client's default namespace.
pub(crate) fn api(client: Client) -> Api<Pod> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("", "v1", "Pod"));
    Api::default_namespaced_with(client, &resource)
}

/// Whether a pod has a node and has not finished. This includes pending pods, because a pod's
/// status lags behind its containers.
pub(crate) fn may_be_running(pod: &Pod) -> bool {
    let phase = pod
        .status
        .as_ref()
        .and_then(|status| status.phase.as_deref());
    pod.spec.node_name.is_some() && !matches!(phase, Some("Succeeded" | "Failed"))
}

//! Real Kubernetes components: a control plane, a node that runs pods, and the Helm chart on that
//! node.

pub mod cluster;
pub mod gke;
pub mod helm;
pub mod node;

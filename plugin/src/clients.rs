//! [`kubectl`] runs kubectl, and [`kubeconfig`] uses it to read the merged kubeconfig.

pub mod kubeconfig;
pub mod kubectl;

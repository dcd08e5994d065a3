//! [`kubectl`] runs kubectl, and [`kubeconfig`] reads its configuration from its [`locations`].

pub mod kubeconfig;
pub mod kubectl;
pub mod locations;

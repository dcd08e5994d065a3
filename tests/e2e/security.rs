//! Stolen tokens, hostile issuers and kubeconfigs, and leaks of secrets.

mod hostile_issuer;
mod hostile_kubeconfig;
mod secret_leaks;
mod token_theft;

//! Emergency access approved by a quorum.

mod age_plugins;
mod drill;
mod files;
mod fleet;
pub(crate) mod gateway;
mod key_exposure;
mod maintenance;
mod offline;
mod one_round;
mod outage;
mod prompts;
mod runbook;
mod several_kits;
mod sole_administrator;
mod unbalanced_rsa;

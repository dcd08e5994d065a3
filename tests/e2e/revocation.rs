//! Revocation objects, and their enforcement through the authorization webhook.

mod blocks;
mod names;
mod partition;
mod pipeline;
mod probe;
mod rollout;
pub(crate) mod store;
mod targets;
mod unrevoke;
mod webhook;

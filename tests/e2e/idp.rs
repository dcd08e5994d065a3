//! Claim mappings, the behaviour and failures of identity providers, and CI workload tokens.

mod algorithms;
mod backchannel_logout;
mod claims;
mod client_credentials;
mod doctor;
mod expressions;
mod failures;
mod nanoidp;
mod pipelines;
mod providers;
mod second_factor;
mod tenants;

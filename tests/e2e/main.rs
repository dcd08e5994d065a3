//! End-to-end tests, grouped by topic. They form one test binary, because each additional binary
//! would link all of Gatepass again. `make e2e T=gateway::` runs one topic.
//!
//! - `login`: logging in with or without a browser, trusting an issuer, interruptions and clock
//!   skew
//! - `sessions`: session renewal, termination, logout and isolation, and where session keys are
//!   stored
//! - `idp`: claim mappings, the behaviour and failures of identity providers, and CI workload
//!   tokens
//! - `issuer`: the issuer's startup, reloads, outages, signers and audit findings
//! - `revocation`: Revocation objects, and their enforcement through the authorization webhook
//! - `fleet`: setup from a fleet file, and revocation across contexts
//! - `gateway`: requests, credentials and watches through the impersonating gateway
//! - `scopes`: scoped credentials from `lend` and `sudo`
//! - `clients`: client setup, and use from other tools, libraries, hosts and operating systems
//! - `web`: the dashboard and the other web pages, in Chromium
//! - `security`: stolen tokens, hostile issuers and kubeconfigs, and leaks of secrets
//! - `break_glass`: emergency access approved by a quorum
//! - `deploy`: the Helm chart, direct mode, release packages and the demo programs
//! - `life_cycle`: the manual's procedures, from installation to a restore
//! - `pods`: features that need running pods, such as exec, logs and pod certificates
//! - `panics`: the harness's own check that no program panics

mod assertions;
mod break_glass;
mod clients;
mod deploy;
mod fleet;
mod gateway;
mod idp;
mod issuer;
mod life_cycle;
mod login;
mod panics;
mod pods;
mod revocation;
mod scopes;
mod security;
mod sessions;
mod web;

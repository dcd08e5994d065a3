//! Keeps the pages in `docs/reference/` in sync with the code. A test fails if its page is stale, and
//! `make generate` rewrites the page.
//!
//! `layers`, `links`, `release_profile` and `security` check the repository's imports, links, build
//! settings and table of attacks.

#![cfg(test)]

mod audit_events;
mod chart_schema;
mod chart_values;
mod cli;
mod configuration;
mod layers;
mod links;
mod metrics;
mod page;
mod release_profile;
mod schema;
mod security;

//! Keeps the pages in `docs/reference/` in sync with the code. A test that finds its page stale
//! rewrites it and fails, so that you can review the change. Run the tests with
//! `cargo test -p reference`.
//!
//! `layers`, `links` and `security` check the repository's imports, links and table of attacks.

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
mod schema;
mod security;

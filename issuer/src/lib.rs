//! The issuer: turns a verified ID token and a certificate request into a client certificate that lives for minutes.
//!
//! `gatepass-core` decides; this crate does. An exchange is `routes/certificates.rs`: verify, decide, sign, record, answer.
//!
//! ```text
//! cli            commands and options
//! run            runs a command; `run/serve.rs` starts and stops the server
//!  ├ init        writes a first configuration, keys and certificates
//!  ├ keys        the keys that last, in files or in a Secret of the cluster
//!  ├ pki         makes authorities, and certificates for TLS
//!  ├ check       `check --online`: asks everybody whom logins and kubectl will need
//!  ├ whois       `whois`: shows whom the configuration makes of somebody
//!  ├ kubeconfig  a kubeconfig to send to people
//!  ├ server      listeners, TLS, limits of connections, shutdown
//!  ├ routes      HTTP: one file for each path or group of paths, and the gateway
//!  ├ config      the configuration file → the objects that the server uses
//!  ├ active      the configuration in force, which every request reads
//!  ├ reload      notices a changed configuration, and replaces `active`
//!  ├ signer      signs approved certificates
//!  ├ pods        signs certificates of pods, for mutual TLS between them
//!  ├ audit       writes audit records: no record, no certificate
//!  ├ key_source  fetches the identity providers' published keys (https)
//!  ├ code_flow   leads a browser's login at an identity provider
//!  ├ headlamp    the files of the dashboard
//!  ├ presence    who was here lately, and who was refused
//!  ├ store       keeps revocations and requests for roles, which are objects of the cluster
//!  ├ api_server  connections to the API server
//!  ├ findings    suspicious certificates in audit events → log and counters
//!  ├ metrics     counters for Prometheus
//!  └ clock       the only place that reads the clock
//! ```
//!
//! # Where a change begins
//!
//! | change | files |
//! |---|---|
//! | who gets a certificate, who is denied | `gatepass-core`: its `lib.rs` lists the modules |
//! | a path | `issuer/api/src/lib.rs` (`path`), a handler below `routes/`, `routes.rs` |
//! | what the gateway passes on, drops or limits | `routes/gateway.rs` lists its modules |
//! | a metric | `metrics.rs`; alerts are in `deploy/chart/alerts.yaml` |
//!
//! Tests of the paths are in `routes/tests/`, and go through the real router.
//!
//! # A new key of the configuration
//!
//! 1. `config/file.rs`: the key. Its comment goes into the schema, so it names the limits.
//! 2. `config/build.rs` or `config/users.rs`: its checks, with a test in `config/tests.rs`.
//! 3. `run/serve.rs` hands on the keys of `gateway` and `limits`. `init/template.rs` has those that `init` writes.
//! 4. `cargo test -p gatepass-issuer` updates `config.schema.json`: commit it.
//!
//! # A new signer
//!
//! 1. `signer/….rs`: its section of the configuration, which implements [`signer::KeyService`].
//! 2. `config/signer.rs`: its key below `signer:`, like any new key.
//!
//! The protocol is described in `issuer/api/README.md`, and operation in `issuer/README.md`.

pub mod active;
mod api_server;
pub mod audit;
pub mod check;
pub mod cli;
pub mod clock;
mod code_flow;
pub mod config;
pub mod findings;
mod headlamp;
mod https;
pub mod init;
pub mod key_source;
pub mod keys;
pub mod kubeconfig;
pub mod metrics;
mod pki;
mod pods;
pub mod presence;
pub mod reload;
pub mod routes;
pub mod run;
pub mod server;
pub mod signer;
pub mod store;
mod whois;

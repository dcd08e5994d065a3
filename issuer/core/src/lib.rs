//! The issuer's decisions: who gets which certificate, which requests are denied, and which audit
//! events are suspicious.
//!
//! This crate does no I/O. The time, the identity providers' keys and the revocations are
//! arguments, and `issuer/core/clippy.toml` forbids reading a clock, a file or the network. Start
//! at [`flows::exchange`].
//!
//! Each module depends only on the modules below it in this table:
//!
//! | module | contents |
//! |---|---|
//! | [`flows`] | the operations: certificate exchange, login to the issuer's web pages, gateway authentication, sudo and logout |
//! | [`cluster`] | the configuration that decisions depend on |
//! | [`refusal`], [`audit_context`] | why a request failed, with its error code; the facts for its audit record |
//! | [`shell`] | `exec` and `attach`: their URLs and their WebSocket protocol |
//! | [`policy`] | claim mapping, revocation, scopes, sudo rules and detection |
//! | [`token`] | verification of ID tokens, proofs of possession, CSRs and the certificate group that identifies a session |
//! | [`encoding`] | strict JSON, request bodies and escaping |
//! | [`timestamp`] | the type of all instants, and the parser for durations |
//!
//! To add a check, put it in the module that reads the value, add a variant to that module's
//! `Error`, and map the variant to an error code in [`refusal`]. Test it through the real router,
//! in `issuer/src/routes/tests/`.
//!
//! This crate may depend on `gatepass-algorithm`, `gatepass-api`, `gatepass-break-glass`,
//! `gatepass-escape`, and libraries for parsing, expressions and cryptography. It must not depend
//! on an async runtime, an HTTP client or server, a Kubernetes client or `age`.

pub mod audit_context;
pub mod cluster;
pub mod encoding;
pub mod flows;
pub mod policy;
pub mod refusal;
pub mod shell;
pub mod timestamp;
pub mod token;

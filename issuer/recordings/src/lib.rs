//! Session recordings at rest. The gateway writes them, and `gatepass-issuer recordings` reads
//! them.
//!
//! A recording is an asciicast v2 file that is split into segments at line boundaries. Each segment
//! is a separate file that is encrypted with age, and the first contains only the header. Segments
//! are never modified, so a recording stays readable if its replica is killed.
//!
//! Start at [`cast`] for the format, or at [`run`] for the command. The recorder is part of the
//! gateway, in `issuer/enforcement/src/gateway/recording.rs`.
//!
//! | module | contents |
//! |---|---|
//! | `player`, `cli` | `recordings list`, `play` and `export`; their arguments |
//! | [`cast`] | the plaintext: header, metadata and events |
//! | [`keys`] | encryption and decryption |
//! | [`storage`] | directories and buckets, and the names of segments in them |
//!
//! The header's `gatepass` field holds the session's details. Standard output and standard error
//! are both `o` events, and gaps are `m` events. The event types `s` (standard error), `b` (binary
//! data) and `e` (the end) are specific to Gatepass. In the export format `text`, anything that the
//! user erased or overwrote stays visible.
//!
//! This crate may depend on `gatepass-api`, the crates in `issuer/shared`, and `gatepass-core` for
//! its timestamps. It must not depend on the issuer, an HTTP server or a Kubernetes client.

pub mod cast;
mod cli;
pub mod keys;
mod player;
pub mod storage;

pub use cli::RecordingsCommand;
pub use player::{Console, RecordingsError, run};

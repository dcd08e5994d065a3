//! Test doubles that the unit tests of this crate and of the issuer share.

#![allow(clippy::unwrap_used, reason = "test helpers may panic")]

mod captured_log;
mod memory_sink;

pub use captured_log::CapturedLog;
pub use memory_sink::MemorySink;

//! Parses the `exec`, `attach` and `port-forward` requests that pass through the gateway.
//!
//! - [`target`] recognizes these requests and reads their options.
//! - [`frames`] decodes the WebSocket protocol of `exec` and `attach`.
//! - [`exit`] reads the command's exit code from the decoded stream.

pub mod exit;
pub mod frames;
pub mod target;

//! Parsers and formatters for untrusted input and for log output.
//!
//! - [`request_body`] parses the issuer's request bodies with [`strict_json`], which rejects
//!   ambiguous JSON.
//! - `json_scanner` tracks the structure of JSON that is too large to buffer.
//! - [`escape`] makes untrusted strings safe to display.

pub(crate) mod json_scanner;
pub mod request_body;
pub mod strict_json;

pub use gatepass_escape as escape;

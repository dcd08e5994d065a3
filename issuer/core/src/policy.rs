//! Identity and authorization rules.
//!
//! - [`mapping`] maps claims to a username, groups and a UID. [`user`] combines the result with a
//!   login session.
//! - [`revocation`] indexes the revocations, and [`authorize`] applies them to an API server's
//!   SubjectAccessReview.
//! - [`scope`] describes scoped credentials: read-only [`delegation`] (`lend`), [`sudo`] roles and
//!   browser sessions.
//! - [`key_rotation`] decides which keys sign and which are trusted at each step of a rotation.
//! - [`request_info`] parses a request as the API server does.
//! - [`detection`] finds unexpected certificates in audit events. [`pattern`] matches configured
//!   regular expressions.

pub mod authorize;
pub mod delegation;
pub mod detection;
pub mod key_rotation;
pub mod mapping;
pub mod pattern;
pub mod request_info;
pub mod revocation;
pub mod scope;
pub mod sudo;
pub mod user;

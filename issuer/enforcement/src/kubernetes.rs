//! Reads and writes Kubernetes objects of any kind.
//!
//! - [`clients`] has a quick and a patient client, and [`hedge`] sends a call with both.
//! - [`resource`] lists and watches, and [`lookup`] reads an object that may not exist.
//! - [`object`] parses every object that the API server accepts.
//! - [`failure`] describes an error, and [`server_time`] reads the API server's clock.

pub mod clients;
pub mod failure;
#[cfg(any(test, feature = "testing"))]
pub mod fake;
pub mod hedge;
pub mod lookup;
pub mod object;
pub mod resource;
pub mod server_time;

//! The issuer's operations. Each one runs the checks of [`crate::token`] and [`crate::policy`] in
//! protocol order.
//!
//! - [`exchange`] turns an ID token, a proof and a CSR into an approved certificate.
//!   [`browser_login`] approves a certificate for a browser.
//! - [`credential`] issues gateway tokens, and authenticates and authorizes the gateway's users.
//! - [`sudo_action`] requests, approves and denies roles.
//! - [`logout`] builds the revocation that closes a session.
//! - [`last_cut`] decides whose closed streams a user may ask about.
//! - `caller` authenticates the user for the exchange, sudo, logout and the last cut.

pub mod browser_login;
mod caller;
pub mod credential;
pub mod exchange;
pub mod last_cut;
pub mod logout;
pub mod sudo_action;

//! The plugin's way from login to keyring, without its commands.
//!
//! **Start at [`auth`].** [`auth::login`] starts a [`session`] at the identity provider,
//! [`auth::exchange`] trades its ID token for a certificate at the issuer, and [`auth::store`] puts
//! that in the keyring. Later runs find it in the [`auth::cache`], until
//! [`auth::credential_renewal`] replaces it. The plugin's `get-credential` command calls these
//! steps from `run_steps`.
//!
//! This crate may depend on `gatepass-api` and on the shared crates other than break-glass. It must
//! not depend on clap, age, the ceremony or the issuer.
//!
//! Each layer depends only on itself and the layers below it:
//!
//! | Layer | Contents |
//! |---|---|
//! | [`auth`] | Login, renewal and the resulting credential. |
//! | [`error`] | The top-level error with its hint and exit code. |
//! | [`issuer`], [`oidc`], [`ssh_agent`], [`exec_credential`] | Clients for the issuer, the identity provider and the SSH agent; kubectl's credential plugin protocol. |
//! | [`config`] | Settings and trusted issuers. |
//! | [`store`], [`session`], [`http`] | Secret storage, the login session and the HTTP client. |
//! | [`os`], [`keys`], [`tenant`] | Files, terminal, clock and platform differences; key pairs and digests; the tenant of a login. |
//! | [`text`] | Parsing, terminal escaping and hints. |

#![cfg_attr(
    not(target_os = "linux"),
    allow(
        dead_code,
        reason = "some code is used only by `ssh` and the Linux keyring backends"
    )
)]

pub mod auth;
pub mod config;
pub mod error;
pub mod exec_credential;
pub mod http;
pub mod issuer;
pub mod keys;
pub mod oidc;
pub mod os;
pub mod session;
pub mod ssh_agent;
pub mod store;
pub mod tenant;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod text;

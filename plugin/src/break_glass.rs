//! Break-glass state on this machine. The ceremony itself is in the crate `gatepass-ceremony`,
//! and its subcommands are in [`crate::commands::break_glass`].
//!
//! A certificate signed by a quorum is stored as an emergency [`session`]. `get-credential` returns
//! the certificate ([`emergency`]) until the session expires or is closed.
//!
//! [`kits`] stores the kits, [`shares`] decrypts share files, [`terminal`] prompts the
//! holders, and [`log_file`] records each ceremony. [`health`] reports problems before an
//! emergency: [`route`] and [`probe`] check that a server accepts the kit's CA, and
//! [`kubeconfig_entry`] writes a kubeconfig for the session. [`clocks`] chooses the time for a
//! certificate, and [`evidence`] tells a gateway who signed and why. In an outage, [`suggestion`]
//! points the user to a stored kit.

pub mod clocks;
pub mod emergency;
pub mod error;
pub mod evidence;
pub mod files;
pub mod health;
pub mod hints;
pub mod kits;
pub mod kubeconfig_entry;
pub mod log_file;
pub mod matching;
mod permissions;
pub mod probe;
pub mod route;

pub mod session;
pub mod shares;
pub mod suggestion;
pub mod terminal;

//! Verifies break-glass kits and certificates, for both the plugin and the issuer.
//!
//! **Start at [`kit::Kit`]**, the file that lists the holders, their public keys and their
//! [`recipients`]. A quorum of holders signs a [`request`], which yields a [`grant`] with a client
//! [`certificate`] that is valid for at most an hour. An [`event`] carries the proof of who signed.
//! Kits and requests travel as text ([`armor`]), and users compare them by their [`words`].
//!
//! The [`kit::KitAlgorithm`] determines whether the holders produce one signature together, or an
//! [`approval`] each. A gateway verifies the [`credential`] of either kind.
//!
//! A kit belongs to one cluster or to a fleet. A fleet kit names no cluster, so each of its
//! requests and certificates lists [`issuers`].
//!
//! `issuer/shared/break-glass/FORMATS.md` specifies the formats and the cryptography.
//!
//! The other parts of break-glass:
//!
//! | Part | Place |
//! |---|---|
//! | Key generation and signing | `plugin/ceremony` |
//! | Finding and probing a kit's contexts | `plugin/src/readiness` |
//! | The commands | `plugin/src/commands/break_glass` |
//! | Stored kits, emergency sessions and probes | `plugin/src/break_glass` |
//! | Accepting and auditing a certificate | `break_glass.rs` in the core, `app` and `routes` |
//!
//! This crate handles no secrets: key generation, shares and signing are in `gatepass-ceremony`.
//! The issuer's core uses it, so it may depend only on `gatepass-algorithm`, `gatepass-escape` and
//! libraries for signatures and encodings. It must not depend on age, or do any I/O.

pub mod approval;
pub mod armor;
pub mod certificate;
pub mod credential;
pub mod event;
pub mod grant;
pub mod issuers;
pub mod kit;
pub mod name;
pub mod recipients;
pub mod request;
pub mod words;

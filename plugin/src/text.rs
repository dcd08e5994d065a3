//! Parses text that users write, and prepares text that is shown to them.
//!
//! [`document`] reads YAML files, `duration` parses durations, and `selector` parses label
//! selectors. `escape` makes untrusted text safe for a terminal, and `hints` suggests the next step
//! for each error code of the issuer.

pub mod document;
pub(crate) mod duration;
pub(crate) mod escape;
pub(crate) mod hints;
pub(crate) mod selector;

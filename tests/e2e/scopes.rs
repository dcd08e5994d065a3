//! Scoped credentials from `lend` and `sudo`.

mod lend;
mod notifications;
pub(crate) mod sudo;

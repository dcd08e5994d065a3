//! The view and the writer of `Revocation` objects.
//!
//! Every replica keeps a [`View`] of all revocations, and must know how old that view is in order
//! to fail closed. `view/watch.rs` confirms the view while the cluster is healthy, and
//! `view/slow_checks.rs` while it is not. Both pass their results to the `mirror`, and `progress`
//! has the rule for what a result proves. The [`Writer`] creates revocations, and `view/sweep.rs`
//! deletes them. `blocks` keeps the earlier logins out after a block has ended.

mod blocks;
mod change_log;
mod failure;
mod mirror;
mod progress;
mod revocation_object;
mod status_queue;
mod view;
mod write;

pub use blocks::Block;
pub use change_log::RevocationRecorder;
pub use revocation_object::RevocationObject;
pub use status_queue::{STATUS_QUEUE_SIZE, StatusQueue};
pub use view::View;
pub use write::{WriteError, Writer};

#[cfg(test)]
mod tests;

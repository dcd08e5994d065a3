//! Obtains the credential of a context, for kubectl or for a command that calls clusters itself.
//!
//! An [`invocation`] holds the inputs. [`obtain`] gets a new credential, [`recovery`] replaces one
//! that the cluster rejects, and [`recipient`] chooses the parts that the caller receives. On a
//! remote host, the credential may come from the SSH client by `forwarding`.
//!
//! [`stream_owner`] starts the process that keeps the caller's streams open.

#[cfg(unix)]
pub mod forwarding;
pub mod invocation;
mod kubectl_command;
pub mod obtain;
mod recipient;
pub mod recovery;
pub mod stream_owner;
pub mod version_probe;

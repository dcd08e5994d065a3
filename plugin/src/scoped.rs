//! Runs a program with a scoped credential, for `lend` and `sudo`.
//!
//! [`gateway`] obtains the credential, [`credential_dir`] writes it to a temporary directory with a
//! kubeconfig, and [`program`] runs the child process with that kubeconfig. [`ancestor`] keeps that
//! process from using the user's own credential by mistake, and [`shell`] keeps a shell's startup
//! files from selecting it. [`terraform`] passes the access on to Terraform's providers.

pub mod ancestor;
pub mod credential_dir;
mod delegation;
pub mod gateway;
pub mod program;
mod shell;
mod startup_files;
pub mod terraform;

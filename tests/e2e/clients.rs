//! Client setup, and use from other tools, libraries, hosts and operating systems.

mod context_table;
mod encrypted_files;
pub(crate) mod k9s;
mod kubeconfigs;
pub(crate) mod libraries;
mod replace;
mod screens;
mod setup;
mod ssh;
mod terraform;
mod tools;
pub(crate) mod version_skew;
mod windows;

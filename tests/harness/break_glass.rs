//! Test support for break-glass: a kit, the participants who hold shares of
//! the CA key, and their age plugins.

pub mod age_plugin;
pub mod participant;
pub mod piped_process;
pub mod quorum;

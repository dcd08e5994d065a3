//! Access to the operating system.
//!
//! [`paths`] locates the plugin's directories, [`files`] opens, locks and replaces files, and
//! [`state_file`] updates JSON files that concurrent processes share. [`memory_dir`] is the
//! fallback for a read-only home directory.
//!
//! [`terminal`] writes to stderr. [`clock`] is the only reader of the system time, and [`runtime`]
//! runs async code. [`platform`] holds the differences between Unix and Windows, [`process`] looks
//! at the plugin's caller, and [`session_bus`] explains how a program can reach the keyring of a
//! Linux desktop.

pub mod clock;
pub mod files;
pub mod memory_dir;
pub mod paths;
pub mod platform;
pub mod process;
pub mod runtime;
pub mod session_bus;
pub mod state_file;
pub mod terminal;

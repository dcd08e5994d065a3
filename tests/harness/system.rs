//! The host that runs the tests: installed programs, processes, terminals, clocks and working
//! directories.

pub mod clock;
pub mod example;
pub mod kernel_keyring;
pub mod leaks;
pub mod markdown;
pub mod memory;
pub mod netns;
pub mod optional;
pub(crate) mod output_buffer;
pub mod panics;
pub mod paths;
pub mod process;
pub(crate) mod pty;
pub mod releases;
pub mod terminal;
pub mod test_dirs;
pub mod timing;

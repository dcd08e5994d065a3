//! Long-running programs that use a Kubernetes client library. Their source is in
//! `tests/components/libraries`.

use std::ffi::OsString;

use crate::client::machine::Machine;
use crate::system::paths::{asset, nanoidp_python, node_modules, program};
use crate::system::terminal::Terminal;

/// A client library that is not written in Go.
#[derive(Clone, Copy, Debug)]
pub enum Library {
    /// The official Python client.
    Python,
    /// `@kubernetes/client-node`.
    Node,
}

/// A running program that uses a single API client for all of its commands.
pub struct LibraryProcess(Terminal);

impl Library {
    /// Starts the program with the user's kubeconfig.
    pub fn start(self, user: &Machine) -> LibraryProcess {
        self.start_under(user, &[])
    }

    /// Starts the program under a wrapper command, such as `lend`. The program and its arguments
    /// are appended to `wrapper`.
    pub fn start_under(self, user: &Machine, wrapper: &[&str]) -> LibraryProcess {
        let argv: Vec<OsString> = match self {
            Self::Python => vec![nanoidp_python().into(), asset("libraries/client.py").into()],
            Self::Node => vec![
                program("node").into(),
                asset("libraries/client.mjs").into(),
                node_modules().into(),
            ],
        };
        LibraryProcess(Terminal::start(
            user.command("env").args(wrapper).args(argv),
        ))
    }
}

impl LibraryProcess {
    /// Sends a command to the program, waits for the command to finish, and returns its output.
    pub fn run(&mut self, command: &str) -> String {
        self.0.type_line(command);
        self.finish()
    }

    /// Fails unless the program can list namespaces.
    #[track_caller]
    pub fn expect_list(&mut self) {
        let output = self.run("list");
        assert!(output.contains("listed default"), "{output}");
    }

    /// Starts a watch of the ConfigMaps in the default namespace.
    pub fn watch(&mut self) {
        self.0.type_line("watch");
    }

    /// Waits until the watch reports this ConfigMap.
    pub fn expect_event(&mut self, name: &str) {
        self.0.wait_for(&format!("event {name}\r\n"));
    }

    /// Waits for the current command to finish, and returns its output.
    pub fn finish(&mut self) -> String {
        self.0.wait_for("finished\r\n")
    }
}

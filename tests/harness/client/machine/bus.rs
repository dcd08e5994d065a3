//! Observes a machine's D-Bus session bus, and takes the keyring off it.

use std::fs;
use std::io::{BufRead as _, BufReader, Lines};
use std::path::PathBuf;
use std::process::{ChildStdout, Stdio};

use super::Machine;
use crate::system::panics::CheckedOutput as _;
use crate::system::process::{ManagedProcess, StopSignal, until, write_atomically};

const BUS: &str = "org.freedesktop.DBus";
const KEYRING: &str = "org.freedesktop.secrets";
/// `headless-keyring.sh` does not restart the keyring while this file exists.
const OUTAGE_FILE: &str = "keyring-outage";

/// The method calls of the programs that connect to the bus after the monitor has started.
pub struct BusMonitor {
    lines: Lines<BufReader<ChildStdout>>,
    clients: Vec<String>,
    _process: ManagedProcess,
}

impl BusMonitor {
    /// Waits for a call of `last_method`, and returns the methods that were called before it.
    pub fn wait_for(&mut self, last_method: &str) -> Vec<String> {
        let mut methods = Vec::new();
        for line in self.lines.by_ref().map_while(Result::ok) {
            let fields: Vec<_> = line.split('\t').collect();
            let [_, _, _, sender, .., method] = fields[..] else {
                continue;
            };

            if method == last_method {
                return methods;
            }
            if method == "Hello" {
                self.clients.push(sender.into());
            }
            if self.clients.iter().any(|client| client == sender) {
                methods.push(method.into());
            }
        }
        panic!("{last_method} was not called, only {methods:?}");
    }
}

impl Machine {
    /// The monitor exits after three minutes, so that a missing call fails the test.
    pub fn monitor_bus(&self) -> BusMonitor {
        let mut command = self.command("timeout");
        command.args(["180", "dbus-monitor", "--profile", "type=method_call"]);
        let log = self.dir.join("dbus-monitor.log");
        let pipe = Some(Stdio::piped());
        let mut process =
            ManagedProcess::spawn("dbus-monitor", &command, &log, pipe, StopSignal::Term);

        let stdout = process.take_stdout().expect("the stream is piped");
        let mut monitor = BusMonitor {
            lines: BufReader::new(stdout).lines(),
            clients: Vec::new(),
            _process: process,
        };
        // A connection loses its name when it becomes a monitor.
        monitor.wait_for("NameLost");
        monitor
    }

    /// Returns the result of `action`, and the D-Bus methods that its programs called.
    pub fn bus_calls<T>(&self, action: impl FnOnce() -> T) -> (T, Vec<String>) {
        let mut monitor = self.monitor_bus();
        let result = action();

        // Mark the end with a call, and leave out the `Hello` of its connection.
        self.call(BUS, "/ org.freedesktop.DBus.GetId");
        let mut methods = monitor.wait_for("GetId");
        methods.pop();
        (result, methods)
    }

    /// Stops the keyring. The bus then launches a program that never takes the keyring's name.
    pub fn start_keyring_outage(&self) {
        let service = format!("[D-BUS Service]\nName={KEYRING}\nExec=/bin/true\n");
        let service_file = self.runtime_file(&format!("services/{KEYRING}.service"));
        write_atomically(&service_file, &service);
        write_atomically(&self.runtime_file(OUTAGE_FILE), "");
        self.signal_keyring("TERM");

        let has_owner = format!("/ {BUS}.NameHasOwner string:{KEYRING}");
        until("the keyring has stopped", || {
            self.call(BUS, &has_owner).contains("boolean false")
        });
    }

    pub fn end_keyring_outage(&self) {
        fs::remove_file(self.runtime_file(OUTAGE_FILE)).expect("the outage has started");

        let read_alias =
            "/org/freedesktop/secrets org.freedesktop.Secret.Service.ReadAlias string:default";
        until("the keyring has restarted", || {
            self.call(KEYRING, read_alias).contains("/collection/")
        });
    }

    fn call(&self, destination: &str, arguments: &str) -> String {
        let mut command = self.command("dbus-send");
        command.args(["--print-reply", &format!("--dest={destination}")]);

        let output = command.args(arguments.split(' ')).checked_output();
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn runtime_file(&self, name: &str) -> PathBuf {
        PathBuf::from(&self.environment["XDG_RUNTIME_DIR"]).join(name)
    }
}

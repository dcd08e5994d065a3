//! A long-running client-go program: `tests/components/node/client.go`.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

use crate::client::machine::Machine;
use crate::system::paths::node_program;

/// A running `client` program from `tests/components/node`.
pub struct GoClient {
    child: Child,
    /// The lines of its stdout.
    pub lines: Receiver<String>,
}

impl GoClient {
    /// Starts the client with the machine's environment and kubeconfig. `args` are the number of
    /// users to simulate and, optionally, a pod whose log to follow. That second argument also
    /// starts an informer; an empty one starts only the informer.
    pub fn start(machine: &Machine, args: &[&str]) -> Self {
        let mut command = machine.command("kubectl");
        let environment: Vec<_> = command
            .get_envs()
            .filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned())))
            .collect();
        command = Command::new(node_program("client"));
        command
            .env_clear()
            .envs(environment)
            .arg(machine.dir.join("kubeconfig"))
            .args(args);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(machine.background_log())
            .spawn()
            .expect("the program runs");
        let (sender, lines) = channel();
        let stdout = BufReader::new(child.stdout.take().expect("the stream is piped"));
        std::thread::spawn(move || {
            stdout
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        Self { child, lines }
    }

    /// Returns the new output lines, and asserts that the client is still running.
    pub fn lines(&mut self) -> Vec<String> {
        let status = self
            .child
            .try_wait()
            .expect("the child's exit status is available");
        assert!(status.is_none(), "the client exited early: {status:?}");
        self.lines.try_iter().collect()
    }

    /// Stops the client, and fails the test if any of its requests failed. Every unread output line
    /// counts as a failure. Shows only the first and last failure, because the CI log drops long
    /// messages.
    #[track_caller]
    pub fn expect_no_failure(mut self) {
        let mut failures = self.lines();
        assert!(
            self.child
                .wait()
                .expect("the child's exit status is available")
                .success()
        );
        failures.extend(&self.lines);
        if let Some((first, last)) = failures.first().zip(failures.last()) {
            panic!(
                "{} client failures.\nFirst: {first}\nLast: {last}",
                failures.len()
            );
        }
    }
}

impl Drop for GoClient {
    fn drop(&mut self) {
        let _may_have_exited = self.child.kill();
        let _status = self.child.wait();
    }
}

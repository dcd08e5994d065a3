//! A user's shell, port forward, watch or followed log, which can show that it still carries data.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::client::machine::Machine;
use crate::kubernetes::node::Node;
use crate::net::http::{Http, free_port};
use crate::system::process::{combined_output, until};
use crate::system::terminal::Terminal;

/// The pod at the other end of every stream.
const POD: &str = "streams";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamKind {
    Shell,
    PortForward,
    Watch,
    Logs,
}

impl StreamKind {
    pub const ALL: [Self; 4] = [Self::Shell, Self::PortForward, Self::Watch, Self::Logs];
}

/// A kubectl command that keeps one request open. It never reconnects, so it exits when that
/// request ends.
pub struct Stream {
    pub kind: StreamKind,
    kubectl: Terminal,
    /// The local port of a port forward.
    port: u16,
}

impl Stream {
    /// Starts the pod that streams connect to, unless another test has started it.
    pub fn start_pod(node: &Node) {
        let script = "echo started; touch /tmp/index.html; httpd -f -p 8080 -h /tmp";
        let output = node.admin(&["run", POD, "--image=busybox:1", "--", "sh", "-c", script]);
        let message = combined_output(&output);
        assert!(
            output.status.success() || message.contains("AlreadyExists"),
            "{message}"
        );

        let pod = format!("pod/{POD}");
        node.admin_ok(&["wait", "--for=condition=Ready", &pod, "--timeout=300s"]);
    }

    /// Returns kubectl's output if it fails to open the stream.
    pub fn open(user: &Machine, kind: StreamKind) -> Result<Self, String> {
        let port = free_port();
        let (args, greeting) = match kind {
            StreamKind::Shell => (format!("exec -it {POD} -- sh"), "/ # "),
            StreamKind::PortForward => (format!("port-forward {POD} {port}:8080"), "Forwarding"),
            StreamKind::Watch => (
                format!("get pods --selector=run={POD} --watch --show-labels"),
                "LABELS",
            ),
            StreamKind::Logs => (format!("logs -f {POD}"), "started\r\n"),
        };

        let mut kubectl = Terminal::start(user.command("kubectl").args(args.split(' ')));
        if kubectl.wait_for_any(&[greeting]).is_none() {
            return Err(kubectl.output());
        }
        Ok(Self {
            kind,
            kubectl,
            port,
        })
    }

    /// Sends new data through the stream, and waits for it. Returns `false` if the stream has
    /// ended, and fails if it hangs.
    pub fn carries_data(&mut self, node: &Node) -> bool {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let message = format!("message-{number}-end");

        let kind = self.kind;
        until(&format!("{kind:?} is usable or has ended"), || {
            self.has_ended() || self.send(node, &message)
        });
        if self.has_ended() {
            return false;
        }

        kind == StreamKind::PortForward || self.kubectl.wait_for_any(&[&message]).is_some()
    }

    /// Makes kubectl print `message`, or gets a response through a port forward. Returns whether
    /// that has succeeded.
    fn send(&mut self, node: &Node, message: &str) -> bool {
        let as_admin = |args: &[&str]| node.admin(args).status.success();

        match self.kind {
            StreamKind::Shell => {
                // The quotes keep the echo of the typed line from matching.
                let quoted = message.replace('-', "'-'");
                self.kubectl.type_line(&format!("echo {quoted}"));
                true
            }
            StreamKind::PortForward => {
                Http::plain().responds_ok(&format!("http://127.0.0.1:{}/", self.port))
            }
            StreamKind::Watch => {
                let label = format!("last={message}");
                as_admin(&["label", "--overwrite", "pod", POD, &label])
            }
            StreamKind::Logs => {
                let script = format!("echo {message} >/proc/1/fd/1");
                as_admin(&["exec", POD, "--", "sh", "-c", &script])
            }
        }
    }

    pub fn has_ended(&mut self) -> bool {
        self.kubectl.exit_status().is_some()
    }

    /// Waits until the stream has ended, and returns kubectl's last lines, which may say why.
    pub fn last_words(&mut self) -> String {
        self.kubectl.wait_for_any(&[]);

        let output = self.kubectl.output();
        let lines: Vec<_> = output.lines().filter(|line| !line.is_empty()).collect();
        lines[lines.len().saturating_sub(3)..].join(" ")
    }
}

//! Runs a test in its own network namespace, with no routes, no DNS and no servers other than those
//! it starts.

use std::fs;
use std::io::ErrorKind;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::system::optional::{propagate_skip, require};
use crate::system::paths::env_var;
use crate::system::process::{ManagedProcess, StopSignal, within};

/// The environment variable that holds the test's directory. It is set only in the process that
/// runs inside the namespace.
const ISOLATED_DIR_VAR: &str = "GATEPASS_E2E_ISOLATED_DIR";

/// A kernel with tunnel drivers, such as that of WSL 2, puts these into every new namespace. They
/// are down and lead nowhere.
const FALLBACK_TUNNELS: [&str; 9] = [
    "erspan0", "gre0", "gretap0", "ip6_vti0", "ip6gre0", "ip6tnl0", "ip_vti0", "sit0", "tunl0",
];

/// Brings up the loopback interface, which is down in a new namespace, mounts the test's `hosts`
/// file if there is one, and executes its arguments. It uses Python because Debian does not install
/// `ip` by default.
const INIT_SCRIPT: &str = r#"
import fcntl, os, socket, struct, subprocess, sys
SIOCSIFFLAGS, IFF_UP = 0x8914, 1
fcntl.ioctl(socket.socket(), SIOCSIFFLAGS, struct.pack("16sh", b"lo", IFF_UP))
hosts = os.environ["GATEPASS_E2E_ISOLATED_DIR"] + "/hosts"
if os.path.exists(hosts):
    subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)
os.execv(sys.argv[1], sys.argv[1:])
"#;

/// Returns whether the caller should run the test body. The first call re-runs the calling test in
/// a new network namespace, with `dir` as its directory, and returns false once that run has
/// passed. In the re-run, the call verifies that the network is unreachable and returns true.
#[must_use]
pub fn run_isolated(dir: &Path) -> bool {
    if env_var(ISOLATED_DIR_VAR).is_some() {
        assert_isolated();
        return true;
    }
    let executable = std::env::current_exe().expect("a running program has a path");
    let thread = std::thread::current();
    let test_name = thread
        .name()
        .expect("a test's thread is named after the test");
    let mut command = unshare();
    command
        .args(["python3", "-c", INIT_SCRIPT])
        .arg(executable)
        .args([
            "--exact",
            test_name,
            "--include-ignored",
            "--nocapture",
            "--test-threads=1",
        ])
        .envs(std::env::vars_os())
        .env(ISOLATED_DIR_VAR, dir);
    let log = dir.join("isolated.log");
    let mut child =
        ManagedProcess::spawn("the isolated test", &command, &log, None, StopSignal::Term);
    let status = within(
        Duration::from_secs(300),
        &format!(
            "the isolated run of {test_name} has exited (see {})",
            log.display()
        ),
        || child.exit_status(),
    );
    let output = fs::read_to_string(&log).expect("the file was just written");
    propagate_skip(&output);

    // Check the number of passed tests too, because the test binary also succeeds if the name
    // matches no test.
    assert!(
        status.success() && output.contains("test result: ok. 1 passed"),
        "{test_name} failed in its network namespace:\n{output}"
    );
    false
}

/// Returns whether this process is the isolated run for `dir`.
pub fn is_isolated_in(dir: &Path) -> bool {
    env_var(ISOLATED_DIR_VAR).is_some_and(|isolated_dir| *isolated_dir == *dir)
}

/// Builds an `unshare` command that runs a program without any network, including loopback.
pub fn unshare() -> Command {
    require_namespaces();
    unshare_command()
}

/// Skips the test where namespaces are denied, as in containers, and to users on Ubuntu 24.04.
pub fn require_namespaces() {
    let probe = unshare_command().arg("true").output();
    require(
        probe.is_ok_and(|output| output.status.success()),
        "Linux namespaces",
    );
}

fn unshare_command() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--net", "--mount"]);
    if !is_root() {
        // A non-root user can create network and mount namespaces only inside a user namespace.
        command.args(["--user", "--map-root-user"]);
    }
    command.arg("--");
    command
}

pub(crate) fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

fn assert_isolated() {
    let interfaces = fs::read_to_string("/proc/net/dev").expect("this path exists on Linux");
    let interfaces: Vec<_> = interfaces
        .lines()
        .filter_map(|line| line.split_once(':'))
        .map(|(name, _)| name.trim())
        .filter(|name| !FALLBACK_TUNNELS.contains(name))
        .collect();
    assert_eq!(
        interfaces,
        ["lo"],
        "the namespace must have only a loopback interface"
    );
    let routes = fs::read_to_string("/proc/net/route").expect("this path exists on Linux");
    assert_eq!(
        routes.lines().skip(1).count(),
        0,
        "the namespace must have no routes: {routes}"
    );
    for address in ["192.0.2.1:443", "198.51.100.1:53", "10.0.0.1:6443"] {
        let address = address.parse().expect("an address");
        let error = TcpStream::connect_timeout(&address, Duration::from_secs(5))
            .expect_err("the network must be unreachable");
        assert_eq!(
            error.kind(),
            ErrorKind::NetworkUnreachable,
            "{address}: {error}"
        );
    }
}

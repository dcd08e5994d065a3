//! Virtual hosts on one network. Each has its own address, loopback interface and `/etc` with host
//! names and trusted CAs, so commands from the documentation work unchanged. Requires root.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::system::paths::program;
use crate::system::process::{ManagedProcess, StopSignal, until};

/// Gives the host a private copy of `/etc`, then writes the PID of the process that holds its
/// namespaces. `$0` is the host's directory.
const BOOT_SCRIPT: &str = r#"
cp -a /etc "$0/etc"
cp "$0/hosts" "$0/etc/hosts"
mount --bind "$0/etc" /etc
ip link set lo up
echo $$ >"$0/pid.new"
mv "$0/pid.new" "$0/pid"
exec sleep infinity
"#;

/// A virtual host. Dropping the value stops only the process that holds its namespaces, not the
/// programs started on it.
pub struct Host {
    /// The directory that contains the host's files.
    pub dir: PathBuf,
    pid: String,
    _namespaces: ManagedProcess,
}

/// Starts one host per name. The first also acts as the network switch.
pub fn start_hosts<const N: usize>(dir: &Path, names: [&str; N]) -> [Host; N] {
    let addresses: Vec<_> = (1..)
        .take(N)
        .map(|last_octet| Ipv4Addr::new(192, 0, 2, last_octet))
        .collect();
    let entries = addresses.iter().zip(names);
    let etc_hosts: String = entries
        .map(|(address, name)| format!("{address} {name}\n"))
        .collect();
    let hosts = names.map(|name| {
        Host::start(
            &dir.join(name),
            &format!("127.0.0.1 localhost\n{etc_hosts}"),
        )
    });
    let switch = &hosts[0];
    switch.ip("link add switch type bridge");
    switch.ip("link set switch up");
    for (number, (host, address)) in hosts.iter().zip(&addresses).enumerate() {
        let device = if number == 0 {
            "switch".to_owned()
        } else {
            switch.ip(&format!(
                "link add port{number} master switch type veth peer name eth0 netns {}",
                host.pid
            ));
            switch.ip(&format!("link set port{number} up"));
            "eth0".to_owned()
        };
        host.ip(&format!("address add {address}/24 dev {device}"));
        host.ip(&format!("link set {device} up"));
    }
    hosts
}

impl Host {
    fn start(dir: &Path, etc_hosts: &str) -> Self {
        fs::create_dir_all(dir).expect("the test directory is writable");
        fs::write(dir.join("hosts"), etc_hosts).expect("the test directory is writable");
        let mut boot = Command::new(program("unshare"));
        boot.args([
            "--net",
            "--mount",
            "--propagation",
            "private",
            "sh",
            "-euc",
            BOOT_SCRIPT,
        ])
        .arg(dir);
        let namespaces = ManagedProcess::spawn(
            "a virtual host",
            &boot,
            &dir.join("boot.log"),
            None,
            StopSignal::Kill,
        );
        let pid = until("the virtual host is up (see boot.log)", || {
            fs::read_to_string(dir.join("pid")).ok()
        });
        Self {
            dir: dir.to_owned(),
            pid: pid.trim().to_owned(),
            _namespaces: namespaces,
        }
    }

    /// Wraps a command so that it runs on this host.
    pub fn command(&self, command: &Command) -> Command {
        let mut wrapped = Command::new(program("nsenter"));
        wrapped.args(["--target", &self.pid, "--net", "--mount", "env", "--chdir"]);
        wrapped.arg(command.get_current_dir().unwrap_or(&self.dir));
        wrapped.arg(command.get_program()).args(command.get_args());
        wrapped.envs(
            command
                .get_envs()
                .filter_map(|(name, value)| Some((name, value?))),
        );
        wrapped
    }

    /// Replaces the host's system CA bundle with the PEM certificate `ca`.
    pub fn trust(&self, ca: &str) {
        let bundle = self.dir.join("etc/ssl/certs/ca-certificates.crt");
        fs::write(bundle, ca).expect("the test directory is writable");
    }

    /// Translates a path on this host to one that is accessible from outside it.
    pub fn path(&self, path: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/root{path}", self.pid))
    }

    fn ip(&self, arguments: &str) {
        let mut ip = Command::new(program("ip"));
        let out = self
            .command(ip.args(arguments.split(' ')))
            .output()
            .expect("nsenter runs");
        assert!(
            out.status.success(),
            "ip {arguments}: {}",
            String::from_utf8_lossy(&out.stderr)
        );
    }
}

//! Another Linux system on this kernel: a root directory from `tests/setup`, in which the packages
//! of a release are installed.

use std::fs::{self, Permissions};
use std::io::{BufRead as _, BufReader};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use tempfile::TempDir;

use crate::net::addresses::API_SERVER_HOST;
use crate::net::pki::TestCa;
use crate::system::netns::is_root;
use crate::system::panics::CheckedOutput as _;
use crate::system::paths::{asset, control_plane, release_packages, root, userland};
use crate::system::process::{ManagedProcess, StopSignal, combined_output, install_script, until};

/// The user's UID and GID. It is the host's `nobody`, because D-Bus runs on the host and accepts
/// only users that it knows.
const USER_ID: u32 = 65534;

/// Copies the system, and installs kubectl and the issuer. The user is not in `/etc/passwd`, like
/// one from a directory service.
const CREATE_SCRIPT: &str = r#"
  cp -a "$SYSTEM" root
  cd root
  mkdir -p dev proc etc/ssl/certs run/user ".$SHARED_DIR"
  install -d -m 1777 tmp
  install -d -m 700 -o $USER_ID -g $USER_ID ".$USER_HOME" ".$USER_HOME"/.config{,/gatepass}
  install -D -t usr/local/bin "$KUBECTL"
  [ ! -e bin/busybox ] || chroot . /bin/busybox --install -s /usr/bin
  # conda-forge's kubectl needs no library, but it needs the loader.
  loader=$(ldd /bin/sh | grep -o '/[^ ]*/ld-linux[^ ]*' | head -n 1)
  [ ! -e bin/busybox ] || install -D "$loader" ".$loader"
  echo '127.0.0.1 localhost' >etc/hosts
  echo "nameserver $NAME_SERVER" >etc/resolv.conf
  echo "$PUBLIC_CA" >etc/ssl/certs/ca-certificates.crt
  tar -C usr/local/bin -xzf "$RELEASE/gatepass-issuer-$PLATFORM.tar.gz"
"#;

/// `enter ID COMMAND…` runs a command in the system, with this UID and GID. The mounts exist only
/// for that command.
const ENTER_SCRIPT: &str = r#"#!/usr/bin/env -S unshare --mount sh -e
root=${0%/*}/root id=$1
shift
mount --rbind /dev "$root/dev"
mount --rbind /proc "$root/proc"
[ -z "$SHM_DIR" ] || mount --bind "$SHM_DIR" "$root/dev/shm"
[ -z "$BUS_DIR" ] || mount --bind "$BUS_DIR" "$root/run/user"
[ -z "$SHARED_DIR" ] || mount --bind "$SHARED_DIR" "$root$SHARED_DIR"
exec unshare --root="$root" --wd="${USER_HOME:-/}" --setgid="$id" --setuid="$id" "$@"
"#;

/// A Linux system.
#[derive(Clone, Copy, Debug)]
pub enum System {
    /// A Debian 12 server, without a desktop keyring.
    Debian12,
    /// A Debian 13 desktop, with gnome-keyring and additional name service modules.
    Debian13Desktop,
    /// A container with only BusyBox. It has no C library and no `/etc/nsswitch.conf`.
    BusyBox,
}

/// The form in which the plugin is installed.
#[derive(Clone, Copy, Debug)]
pub enum Package {
    Archive,
    Deb,
}

/// A system with kubectl, both released programs and one unprivileged user. Its DNS server resolves
/// [`API_SERVER_HOST`] to loopback.
pub struct Userland {
    dir: PathBuf,
    /// The user's home directory, as seen from inside.
    home: String,
    keyring: Option<DesktopKeyring>,
    /// The user's `/dev/shm`. The plugin needs it in memory when the kernel keyring, which all
    /// systems share, is full.
    shm: TempDir,
}

impl Userland {
    /// Creates the system in `dir`. `user` must be unique among the tests, because they share one
    /// kernel keyring.
    pub fn new(dir: &Path, user: &str, system: System, package: Package) -> Self {
        assert!(is_root(), "a userland needs root");
        fs::create_dir_all(dir).expect("the test directory is writable");
        let (name, nsswitch) = match system {
            System::Debian12 => ("debian-12", Some("passwd: files\nhosts: files dns\n")),
            System::Debian13Desktop => (
                "debian-13",
                Some(
                    "passwd: files sss\nhosts: files myhostname mdns4_minimal [NOTFOUND=return] \
                     dns\n",
                ),
            ),
            System::BusyBox => ("busybox", None),
        };
        let install_plugin = match package {
            Package::Archive => {
                r#"tar -C usr/local/bin -xzf "$RELEASE/kubectl-gatepass-$PLATFORM.tar.gz""#
            }
            Package::Deb => {
                concat!(
                    r#"cp "$RELEASE/kubectl-gatepass-$PLATFORM.deb" tmp/plugin.deb; "#,
                    "../enter 0 dpkg -i /tmp/plugin.deb"
                )
            }
        };
        let home = format!("/home/{user}");
        install_script(&dir.join("enter"), ENTER_SCRIPT);
        let script =
            format!("PLATFORM=linux-$(dpkg --print-architecture)\n{CREATE_SCRIPT}{install_plugin}");
        let output = Command::new("bash")
            .args(["-euc", &script])
            .current_dir(dir)
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
            .env("SYSTEM", userland(name))
            .env("RELEASE", release_packages())
            .env("KUBECTL", control_plane("kubectl"))
            .env("NAME_SERVER", name_server().to_string())
            .env("PUBLIC_CA", TestCa::new("public CA").pem())
            .env("SHARED_DIR", shared_dir())
            .env("USER_HOME", &home)
            .env("USER_ID", USER_ID.to_string())
            .checked_output();
        assert!(output.status.success(), "{}", combined_output(&output));
        if let Some(nsswitch) = nsswitch {
            fs::write(dir.join("root/etc/nsswitch.conf"), nsswitch)
                .expect("the test directory is writable");
        }
        let shm = TempDir::new_in("/dev/shm").expect("Linux has /dev/shm");
        fs::set_permissions(shm.path(), Permissions::from_mode(0o1777))
            .expect("the test owns the directory");
        Self {
            shm,
            dir: dir.to_owned(),
            home,
            keyring: matches!(system, System::Debian13Desktop).then(|| DesktopKeyring::start(dir)),
        }
    }

    /// Builds a command that the user runs in their home directory.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(self.dir.join("enter"));
        command.arg(USER_ID.to_string()).args(args).env_clear();
        command.env("PATH", "/usr/local/bin:/usr/bin:/bin");
        command.env("HOME", &self.home).env("USER_HOME", &self.home);
        command.env("SHM_DIR", self.shm.path());
        if let Some(keyring) = &self.keyring {
            command.env("BUS_DIR", &keyring.bus_dir);
            command.env("DBUS_SESSION_BUS_ADDRESS", "unix:path=/run/user/bus");
        }
        command
    }

    /// Returns a program that runs the system's issuer. That issuer can read the files of all
    /// tests.
    pub fn issuer_program(&self) -> PathBuf {
        let program = self.dir.join("gatepass-issuer");
        let script = format!(
            "#!/bin/sh\nSHARED_DIR='{}' exec \"${{0%/*}}/enter\" 0 /usr/local/bin/gatepass-issuer \
             \"$@\"\n",
            shared_dir().display()
        );
        install_script(&program, &script);
        program
    }

    /// Returns the host's path of a file in the user's home directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.join(format!("root{}/{name}", self.home))
    }

    /// Writes a file that the user owns into their home directory.
    pub fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        fs::write(self.file(name), contents).expect("the test directory is writable");
        chown(self.file(name), Some(USER_ID), Some(USER_ID)).expect("root may change the owner");
    }
}

fn shared_dir() -> PathBuf {
    root().join("target/e2e")
}

/// The user's D-Bus and unlocked gnome-keyring.
struct DesktopKeyring {
    bus_dir: PathBuf,
    _process: ManagedProcess,
}

impl DesktopKeyring {
    fn start(dir: &Path) -> Self {
        // Pass the script's text, because the user may be unable to read this checkout.
        let script =
            fs::read_to_string(asset("keyring/headless-keyring.sh")).expect("the path exists");
        let mut command = Command::new("setpriv");
        command
            .args([format!("--reuid={USER_ID}"), format!("--regid={USER_ID}")])
            .args([
                "--clear-groups",
                "--reset-env",
                "bash",
                "-c",
                &script,
                "keyring",
                "--",
            ])
            .args(["sh", "-c", "echo $XDG_RUNTIME_DIR; exec sleep infinity"])
            .current_dir("/");
        let log = dir.join("keyring.log");
        let stdout = Some(Stdio::piped());
        let mut process =
            ManagedProcess::spawn("the keyring", &command, &log, stdout, StopSignal::Term);
        let stdout = process.take_stdout().expect("the stream is piped");
        let Some(Ok(bus_dir)) = BufReader::new(stdout).lines().next() else {
            panic!("the keyring did not start: see {}", log.display());
        };
        Self {
            bus_dir: bus_dir.into(),
            _process: process,
        }
    }
}

/// Returns the address of the DNS server that all systems share. It forwards no queries.
fn name_server() -> Ipv4Addr {
    static SERVER: OnceLock<(Ipv4Addr, ManagedProcess)> = OnceLock::new();
    let (address, _) = SERVER.get_or_init(|| {
        // `resolv.conf` cannot name a port, so each test process uses a loopback address of its
        // own.
        let [.., high, low] = std::process::id().to_be_bytes();
        let address = Ipv4Addr::new(127, 53, high, low);
        let mut command = Command::new("/usr/sbin/dnsmasq");
        command
            .args([
                "--no-daemon",
                "--conf-file=/dev/null",
                "--no-resolv",
                "--no-hosts",
            ])
            .args(["--bind-interfaces", &format!("--listen-address={address}")])
            .args([
                "--local=/#/",
                &format!("--host-record={API_SERVER_HOST},127.0.0.1"),
            ]);
        let log = shared_dir().join("dnsmasq.log");
        let mut process = ManagedProcess::spawn("dnsmasq", &command, &log, None, StopSignal::Kill);
        until("dnsmasq listens", || {
            assert!(
                process.exit_status().is_none(),
                "dnsmasq exited: see {}",
                log.display()
            );
            TcpStream::connect((address, 53)).ok()
        });
        (address, process)
    });
    *address
}

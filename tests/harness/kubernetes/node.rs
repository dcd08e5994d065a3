//! A real Kubernetes node that runs pods. `tests/components/node/start` starts its components in
//! separate Linux namespaces. Requires root.
//!
//! NodePorts listen on [`node_address`]. Pods can reach this machine at
//! [`crate::net::addresses::host_address`], and nothing else outside the cluster.

mod image;

use std::fs::{self, File};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use image::{Image, copy_with_libraries};
use serde_json::{Value, json};

use crate::kubernetes::cluster::Cluster;
use crate::net::addresses::{node_address, node_network};
use crate::net::pki::TestCa;
use crate::system::netns::is_root;
use crate::system::panics::{self, CheckedOutput as _};
use crate::system::paths::{asset, binary, headlamp, program, root};
use crate::system::process::{ManagedProcess, StopSignal, until, write_atomically};
use crate::system::test_dirs::TestDirs;

/// The image that `load_issuer` loads.
pub const ISSUER_IMAGE: &str = "gatepass-issuer:test";

/// A running single-node cluster, with the image `busybox:1` preloaded.
pub struct Node {
    dir: PathBuf,
    cluster: Cluster,
}

impl Deref for Node {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl Node {
    /// Returns the node that all tests share, because starting one takes ten seconds.
    pub fn shared() -> &'static Self {
        static DIRS: TestDirs = TestDirs::new("node");
        static SHARED: OnceLock<Node> = OnceLock::new();
        SHARED.get_or_init(|| Self::start(&DIRS.dir("shared")))
    }

    /// Starts a node in `dir`.
    pub fn start(dir: &Path) -> Self {
        assert!(is_root(), "a Kubernetes node needs root");
        let mut start = Command::new(asset("node/start"));
        start.arg(dir).arg(node_network());
        let url = format!("https://{}:6443", node_address());
        let ca = TestCa::new("test administrators");
        let log = dir.join("start.log");
        let cluster = Cluster::serve(dir, url, ca, "", (None, String::new()), move || {
            ManagedProcess::spawn("the node", &start, &log, None, StopSignal::Term)
        });
        let node = Self {
            dir: dir.to_owned(),
            cluster,
        };
        node.load_busybox();
        node.admin_ok(&["apply", "-f", &asset("node/dns.yaml").display().to_string()]);
        for wait in [
            "wait --timeout=60s --for=create node/node serviceaccount/default",
            "wait --timeout=60s --for=condition=Ready --namespace=kube-system node/node \
             pod/coredns",
        ] {
            node.admin_ok(&wait.split(' ').collect::<Vec<_>>());
        }
        node
    }

    /// Builds a command that runs `program` in the node's namespaces.
    fn command_in_node(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.pid(), "--all", program]);
        command
    }

    /// Asserts that no pod in `namespace` has panicked. The kubelet deletes a pod's log with it.
    pub fn assert_no_panic_in(&self, namespace: &str) {
        let script = r#"grep -rh -A1 -e "$0" /var/log/pods/"$1"_*"#;
        self.command_in_node("sh")
            .args(["-c", script, panics::MARKER, namespace])
            .checked_output();
    }

    /// Builds a command that runs `program` in the node's network, where it can reach pods.
    pub fn command_in_network(&self, program: &Path) -> Command {
        let mut command = Command::new("nsenter");
        command
            .args(["--target", &self.pid(), "--net"])
            .arg(program);
        command
    }

    fn pid(&self) -> String {
        let pid = fs::read_to_string(self.dir.join("pid")).expect("the node runs");
        pid.trim().to_owned()
    }

    /// Loads the issuer's image as [`ISSUER_IMAGE`]. `ca_bundle` is the CA bundle that it uses to
    /// verify identity providers.
    pub fn load_issuer(&self, ca_bundle: &Path) {
        self.load_issuer_as(ISSUER_IMAGE, &binary("gatepass-issuer"), ca_bundle);
    }

    /// Like `load_issuer`, with another image name and issuer binary.
    pub fn load_issuer_as(&self, name: &str, issuer_binary: &Path, ca_bundle: &Path) {
        let temp_dir = tempfile::tempdir().expect("a temporary directory");
        let rootfs = temp_dir.path().join("image");
        let image = Image::read(&root().join("deploy/Containerfile"));
        image.unpack(&rootfs, |file| match file {
            "ca-certificates.crt" => ca_bundle.to_owned(),
            "gatepass-issuer" => issuer_binary.to_owned(),
            // No pod reads the licenses.
            _ => root().join("LICENSE"),
        });
        self.load_image(name, &rootfs, &image.config);
    }

    /// Loads `headlamp:test`, which has `cp` and the frontend at the same paths as Headlamp's
    /// image.
    pub fn load_headlamp(&self) {
        let rootfs = self.dir.join("headlamp");
        copy_with_libraries(&rootfs, &program("busybox"), "/bin/cp");
        fs::create_dir(rootfs.join("headlamp")).expect("the test directory is writable");
        run_ok(
            Command::new("cp")
                .arg("-r")
                .arg(headlamp())
                .arg(rootfs.join("headlamp/frontend")),
        );
        self.load_image(
            "headlamp:test",
            &rootfs,
            &json!({"Env": ["PATH=/bin"], "User": "headlamp"}),
        );
    }

    /// Loads an image with BusyBox and these host files. A file's path in the image is its host
    /// path from the last `/usr/` onwards.
    pub fn load_programs(&self, name: &str, programs: &[&Path]) {
        let rootfs = self.dir.join(name);
        copy_with_libraries(&rootfs, &program("busybox"), "/bin/busybox");
        for file in programs {
            let path = file.to_str().expect("a UTF-8 path");
            copy_with_libraries(
                &rootfs,
                file,
                &path[path.rfind("/usr/").expect("the path contains /usr/")..],
            );
        }
        fs::create_dir(rootfs.join("tmp")).expect("the test directory is writable");
        run_ok(Command::new("chroot").arg(&rootfs).args([
            "/bin/busybox",
            "--install",
            "-s",
            "/bin",
        ]));
        self.load_image(
            name,
            &rootfs,
            &json!({"Cmd": ["sleep", "infinity"], "Env": ["PATH=/bin:/usr/bin:/usr/sbin"]}),
        );
    }

    /// Stops a node component with a signal, after which it restarts. This affects all tests on the
    /// node.
    pub fn restart(&self, component: &str, signal: &str) {
        let kill = format!("kill -s {signal} $(cat /run/node/{component}.pid)");
        run_ok(self.command_in_node("sh").args(["-c", &kill]));
    }

    /// Sends a signal, such as `STOP`, to the first container of `pod`, which is a Pod object.
    pub fn signal_pod(&self, pod: &Value, signal: &str) {
        let id = pod["status"]["containerStatuses"][0]["containerID"].as_str();
        let id = id
            .expect("the container has started")
            .trim_start_matches("containerd://");
        run_ok(self.command_in_node("ctr").args([
            "--namespace=k8s.io",
            "tasks",
            "kill",
            "--signal",
            &format!("SIG{signal}"),
            id,
        ]));
    }

    /// Mounts a 64 MB file system that disappears with the node, and returns its path.
    pub fn mount_small_disk(&self) -> PathBuf {
        let mount = "mkdir /run/disk && mount -t tmpfs -o size=64m tmpfs /run/disk";
        run_ok(self.command_in_node("sh").args(["-c", mount]));
        format!("/proc/{}/root/run/disk", self.pid()).into()
    }

    fn load_busybox(&self) {
        until("containerd is ready (see containerd.log)", || {
            let out = self.command_in_node("ctr").arg("version").output();
            out.expect("nsenter runs").status.success()
        });
        self.load_programs("busybox:1", &[]);
    }

    /// Loads a single-layer image with the files under `rootfs`.
    fn load_image(&self, name: &str, rootfs: &Path, config: &Value) {
        let image = tempfile::tempdir().expect("a temporary directory");
        let path_of = |name: &str| image.path().join(name);
        let tar = |archive: &str, source_dir: &Path, members: &[&str]| {
            let mut tar = Command::new("tar");
            tar.args(["--owner=0", "--group=0", "-cf"])
                .arg(path_of(archive));
            run_ok(tar.arg("-C").arg(source_dir).args(members));
        };
        tar("layer.tar", rootfs, &["."]);
        let layer = fs::read(path_of("layer.tar")).expect("the file was just written");
        let diff_id = format!(
            "sha256:{}",
            HEXLOWER.encode(digest(&SHA256, &layer).as_ref())
        );
        let manifest =
            json!([{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]);
        let config = json!({
            "os": "linux",
            "config": config,
            "rootfs": {"type": "layers", "diff_ids": [diff_id]},
        });
        write_atomically(&path_of("manifest.json"), &manifest.to_string());
        write_atomically(&path_of("config.json"), &config.to_string());
        tar(
            "image.tar",
            image.path(),
            &["manifest.json", "config.json", "layer.tar"],
        );
        let archive = File::open(path_of("image.tar")).expect("the file was just written");
        run_ok(
            self.command_in_node("ctr")
                .args([
                    "--namespace=k8s.io",
                    "images",
                    "import",
                    "--all-platforms",
                    "-",
                ])
                .stdin(archive),
        );
    }
}

fn run_ok(command: &mut Command) {
    let out = command.output().expect("the program is installed");
    assert!(
        out.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&out.stderr)
    );
}

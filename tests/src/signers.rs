//! External signers for the issuer's CA key: an SSH agent, a real OpenBao, and moto's AWS KMS.

pub mod pkcs11;

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use crate::kubernetes::cluster::Cluster;
use crate::net::http::{Http, free_port};
use crate::net::pki::TestCa;
use crate::signers::pkcs11::Pkcs11Token;
use crate::system::paths::{asset, code_blocks, signers};
use crate::system::process::{ManagedProcess, StopSignal, combined_output, until, write_atomically};

/// A fault that can be injected into a key service.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    Slow,
    Down,
    Refusing,
}

/// A service that holds a signing key.
pub trait KeyService {
    /// Returns the `signer` section of issuer.yaml.
    fn signer(&self) -> Value;

    /// Injects `fault` if `active` is true, and removes it otherwise.
    fn set(&self, fault: Fault, active: bool);
}

impl KeyService for Pkcs11Token {
    fn signer(&self) -> Value {
        json!({"agent": {"certificate": "ca.crt", "socket": self.socket()}})
    }

    fn set(&self, fault: Fault, active: bool) {
        self.shell(match (fault, active) {
            (Fault::Slow, _) => return freeze(self.agent(), active),
            (Fault::Down, true) => "mv $SSH_AUTH_SOCK $SOCKETS/away",
            (Fault::Down, false) => "mv $SOCKETS/away $SSH_AUTH_SOCK",
            (Fault::Refusing, true) => "ssh-add -e $MODULE",
            (Fault::Refusing, false) => "ssh-add -s $MODULE",
        });
    }
}

fn freeze(process: &ManagedProcess, active: bool) {
    process.signal(if active { "STOP" } else { "CONT" });
}

/// An HTTPS service, whose directory also holds a token for the issuer's service account.
struct Server {
    dir: PathBuf,
    url: String,
    ca: String,
    process: ManagedProcess,
}

impl Server {
    fn start(dir: &Path, host: &str, command: impl FnOnce(u16) -> Command) -> Self {
        fs::create_dir_all(dir).expect("the test directory is writable");
        let (test_ca, port) = (TestCa::new("key services"), free_port());
        test_ca.server().write(dir, "server");
        write_atomically(&dir.join("ca.crt"), &test_ca.pem());
        let process = ManagedProcess::spawn(
            "a key service",
            command(port).current_dir(dir),
            &dir.join("log"),
            None,
            StopSignal::Kill,
        );
        until("the key service listens (see its log)", || {
            TcpStream::connect((host, port)).ok()
        });
        Self {
            dir: dir.to_owned(),
            url: format!("https://{host}:{port}"),
            ca: test_ca.pem(),
            process,
        }
    }

    fn write_token(&self, cluster: &Cluster, namespace: &str, audience: &str) {
        // Ignore errors: the namespace and the service account may exist already.
        cluster.admin(&["create", "namespace", namespace]);
        cluster.admin(&["create", "serviceaccount", "gatepass", "-n", namespace]);
        let token = cluster.admin_ok(&[
            "create",
            "token",
            "gatepass",
            "-n",
            namespace,
            "--audience",
            audience,
        ]);
        write_atomically(&self.dir.join("token"), &token);
    }

    fn signer(&self, kind: &str, mut section: Value) -> Value {
        section["url"] = json!(self.url);
        section["certificateAuthority"] = json!(self.ca);
        section["certificate"] = json!("ca.crt");
        section["tokenFile"] = json!(self.dir.join("token"));
        json!({kind: section})
    }
}

/// A running OpenBao server, which stands in for HashiCorp Vault.
pub struct Vault {
    server: Server,
    secrets: Value,
}

impl Vault {
    /// Starts OpenBao with Kubernetes auth for `cluster`, and runs the commands from `docs/keys.md` for an issuer in `namespace`.
    pub fn start(dir: &Path, host: &str, cluster: &Cluster, namespace: &str) -> Self {
        let server = Server::start(dir, host, |port| {
            let listener = json!({"address": format!("{host}:{port}"), "tls_cert_file": "server.crt", "tls_key_file": "server.key"});
            let config =
                json!({"storage": {"inmem": {}}, "listener": {"tcp": listener}, "disable_clustering": true});
            write_atomically(&dir.join("config.json"), &config.to_string());
            let mut bao = Command::new(signers("bao"));
            bao.args(["server", "-config=config.json"]);
            bao
        });
        server.write_token(cluster, namespace, "vault");
        let one_share = json!({"secret_shares": 1, "secret_threshold": 1});
        let secrets =
            Http::trusting(&server.ca).post_json(&format!("{}/v1/sys/init", server.url), &one_share);
        let vault = Self { server, secrets };
        vault.set(Fault::Down, false);
        let kubectl = |line: String| cluster.admin_ok(&line.split(' ').collect::<Vec<_>>());
        kubectl(format!("create serviceaccount vault -n {namespace}"));
        kubectl(format!(
            "create clusterrolebinding vault-{namespace} --clusterrole=system:auth-delegator --serviceaccount={namespace}:vault"
        ));
        let reviewer = kubectl(format!("create token vault -n {namespace}"));
        vault.shell(&format!(
            "vault auth enable kubernetes
             vault write auth/kubernetes/config kubernetes_host={} kubernetes_ca_cert='{}' disable_local_ca_jwt=true token_reviewer_jwt={reviewer}",
            cluster.url, cluster.ca,
        ));
        vault.shell(
            &code_blocks("docs/keys.md", "sh")[0]
                .replace("namespaces=gatepass", &format!("namespaces={namespace}")),
        );
        vault
    }

    /// Runs `vault` commands with the root token.
    #[track_caller]
    pub fn shell(&self, lines: &str) {
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &format!("vault() {{ \"$0\" \"$@\"; }}; {lines}")])
            .arg(signers("bao"))
            .env_clear();
        shell
            .env("HOME", &self.server.dir)
            .env("BAO_ADDR", &self.server.url)
            .env("BAO_CACERT", self.server.dir.join("ca.crt"));
        let out = shell
            .env("BAO_TOKEN", self.secrets["root_token"].as_str().expect("a token"))
            .output()
            .expect("sh runs");
        assert!(out.status.success(), "{lines}: {}", combined_output(&out));
    }
}

impl KeyService for Vault {
    fn signer(&self) -> Value {
        self.server.signer(
            "vault",
            json!({"key": "gatepass", "version": 1, "role": "gatepass"}),
        )
    }

    fn set(&self, fault: Fault, active: bool) {
        match (fault, active) {
            (Fault::Slow, _) => freeze(&self.server.process, active),
            (Fault::Down, true) => self.shell("vault operator seal"),
            (Fault::Down, false) => self.shell(&format!("vault operator unseal {}", self.secrets["keys"][0])),
            (Fault::Refusing, true) => {
                self.shell("vault policy read gatepass >~/policy; vault policy delete gatepass")
            }
            (Fault::Refusing, false) => self.shell("vault policy write gatepass ~/policy"),
        }
    }
}

/// A fake AWS, implemented by `signers/aws.py`.
pub struct Aws {
    server: Server,
    /// The account's `key`, its `role`, and the `credentials` for that role.
    pub account: Value,
}

impl Aws {
    /// Starts the fake for an issuer in `namespace`.
    pub fn start(dir: &Path, host: &str, cluster: &Cluster, namespace: &str) -> Self {
        let server = Server::start(dir, host, |port| {
            let mut python = Command::new(signers("python3"));
            python
                .arg(asset("signers/aws.py"))
                .args([host, &port.to_string()]);
            python
        });
        server.write_token(cluster, namespace, "sts.amazonaws.com");
        let account = serde_json::from_slice(&fs::read(dir.join("aws.json")).expect("the file was written"))
            .expect("JSON");
        Self { server, account }
    }
}

impl KeyService for Aws {
    fn signer(&self) -> Value {
        self.server.signer(
            "aws",
            json!({"key": self.account["key"], "role": self.account["role"], "stsUrl": self.server.url}),
        )
    }

    fn set(&self, fault: Fault, active: bool) {
        let file = self.server.dir.join(format!("{fault:?}").to_lowercase());
        match (fault, active) {
            (Fault::Slow, _) => freeze(&self.server.process, active),
            (_, true) => write_atomically(&file, ""),
            (_, false) => fs::remove_file(file).expect("the marker file exists"),
        }
    }
}

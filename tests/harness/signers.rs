//! External signers for the issuer's CA key: an SSH agent, a real OpenBao, and AWS KMS as emulated
//! by moto.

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
use crate::system::markdown::code_blocks;
use crate::system::paths::{asset, signer_program};
use crate::system::process::{
    ManagedProcess, StopSignal, combined_output, until, write_atomically,
};

/// A fault that can be injected into a key service.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// The service is suspended, so requests hang.
    Slow,
    /// The service is unavailable, so requests fail immediately.
    Down,
    /// The service is up, but refuses to sign.
    Refusing,
}

/// A service that holds a signing key.
pub trait KeyService {
    /// Returns the `signer` section of issuer.yaml.
    fn config_section(&self) -> Value;

    /// Injects `fault` if `active` is true, and removes it otherwise.
    fn set_fault(&self, fault: Fault, active: bool);
}

impl KeyService for Pkcs11Token {
    fn config_section(&self) -> Value {
        json!({"agent": {"certificate": "ca.crt", "socket": self.socket()}})
    }

    fn set_fault(&self, fault: Fault, active: bool) {
        self.shell(match (fault, active) {
            (Fault::Slow, _) => return set_suspended(self.agent(), active),
            (Fault::Down, true) => "mv $SSH_AUTH_SOCK $SOCKETS/away",
            (Fault::Down, false) => "mv $SOCKETS/away $SSH_AUTH_SOCK",
            (Fault::Refusing, true) => "ssh-add -e $MODULE",
            (Fault::Refusing, false) => "ssh-add -s $MODULE",
        });
    }
}

fn set_suspended(process: &ManagedProcess, is_suspended: bool) {
    process.signal(if is_suspended { "STOP" } else { "CONT" });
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

    fn config_section(&self, kind: &str, mut section: Value) -> Value {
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
    /// The response of `sys/init`, with the root token and the unseal key.
    init_response: Value,
}

impl Vault {
    /// Starts OpenBao with Kubernetes auth for `cluster`, and runs the commands from `docs/keys.md`
    /// for an issuer in `namespace`.
    pub fn start(dir: &Path, host: &str, cluster: &Cluster, namespace: &str) -> Self {
        let server = Server::start(dir, host, |port| {
            let listener = json!({
                "address": format!("{host}:{port}"),
                "tls_cert_file": "server.crt",
                "tls_key_file": "server.key",
            });
            let config = json!({
                "storage": {"inmem": {}},
                "listener": {"tcp": listener},
                "disable_clustering": true,
            });
            write_atomically(&dir.join("config.json"), &config.to_string());
            let mut bao = Command::new(signer_program("bao"));
            bao.args(["server", "-config=config.json"]);
            bao
        });
        server.write_token(cluster, namespace, "vault");
        let init_request = json!({"secret_shares": 1, "secret_threshold": 1});
        let init_response = Http::trusting(&server.ca)
            .post_json(&format!("{}/v1/sys/init", server.url), &init_request);
        let vault = Self {
            server,
            init_response,
        };
        // A new server is sealed, and clearing this fault unseals it.
        vault.set_fault(Fault::Down, false);
        let kubectl = |args: String| cluster.admin_ok(&args.split(' ').collect::<Vec<_>>());
        kubectl(format!("create serviceaccount vault -n {namespace}"));
        kubectl(format!(
            "create clusterrolebinding vault-{namespace} --clusterrole=system:auth-delegator \
             --serviceaccount={namespace}:vault"
        ));
        let reviewer_token = kubectl(format!("create token vault -n {namespace}"));
        vault.shell(&format!(
            "vault auth enable kubernetes
             vault write auth/kubernetes/config kubernetes_host={} kubernetes_ca_cert='{}' \
               disable_local_ca_jwt=true token_reviewer_jwt={reviewer_token}",
            cluster.url, cluster.ca,
        ));
        let blocks = code_blocks("docs/keys.md", "sh");
        let commands = blocks.iter().find(|block| block.starts_with("vault "));
        vault.shell(
            &commands
                .expect("the page configures Vault")
                .replace("namespaces=gatepass", &format!("namespaces={namespace}")),
        );
        vault
    }

    /// Runs `vault` commands with the root token.
    #[track_caller]
    pub fn shell(&self, script: &str) {
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", &format!("vault() {{ \"$0\" \"$@\"; }}; {script}")])
            .arg(signer_program("bao"))
            .env_clear();
        shell
            .env("HOME", &self.server.dir)
            .env("BAO_ADDR", &self.server.url)
            .env("BAO_CACERT", self.server.dir.join("ca.crt"));
        let output = shell
            .env(
                "BAO_TOKEN",
                self.init_response["root_token"].as_str().expect("a token"),
            )
            .output()
            .expect("sh runs");
        assert!(
            output.status.success(),
            "{script}: {}",
            combined_output(&output)
        );
    }
}

impl KeyService for Vault {
    fn config_section(&self) -> Value {
        self.server.config_section(
            "vault",
            json!({"key": "gatepass", "version": 1, "role": "gatepass"}),
        )
    }

    fn set_fault(&self, fault: Fault, active: bool) {
        match (fault, active) {
            (Fault::Slow, _) => set_suspended(&self.server.process, active),
            (Fault::Down, true) => self.shell("vault operator seal"),
            (Fault::Down, false) => self.shell(&format!(
                "vault operator unseal {}",
                self.init_response["keys"][0]
            )),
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
    /// The account's P-384 `key`, its `p256Key`, its `role`, and the `credentials` for that role.
    pub account: Value,
}

impl Aws {
    /// Starts the fake for an issuer in `namespace`.
    pub fn start(dir: &Path, host: &str, cluster: &Cluster, namespace: &str) -> Self {
        let server = Server::start(dir, host, |port| {
            let mut python = Command::new(signer_program("python3"));
            python
                .arg(asset("signers/aws.py"))
                .args([host, &port.to_string()]);
            python
        });
        server.write_token(cluster, namespace, "sts.amazonaws.com");
        let account =
            serde_json::from_slice(&fs::read(dir.join("aws.json")).expect("the file was written"))
                .expect("JSON");
        Self { server, account }
    }
}

impl KeyService for Aws {
    fn config_section(&self) -> Value {
        self.server.config_section(
            "aws",
            json!({
                "key": self.account["key"],
                "role": self.account["role"],
                "stsUrl": self.server.url,
            }),
        )
    }

    fn set_fault(&self, fault: Fault, active: bool) {
        let fault_file = self.server.dir.join(format!("{fault:?}").to_lowercase());
        match (fault, active) {
            (Fault::Slow, _) => set_suspended(&self.server.process, active),
            (_, true) => write_atomically(&fault_file, ""),
            (_, false) => fs::remove_file(fault_file).expect("the fault file exists"),
        }
    }
}

//! Runs the real issuer binary, configured by its own `init` command.

pub mod exchange;
pub mod findings;
pub mod interceptor;

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use data_encoding::BASE64;
use serde_json::{Value, json};

use crate::idp::{CLIENT_ID, Provider};
use crate::kubernetes::cluster::{Cluster, cluster_entry};
use crate::net::addresses::{API_SERVER_HOST, ENTRA_HOST, host_address, node_address};
use crate::net::http::{Http, HttpResponse, free_port};
use crate::net::ingress::{Ingress, IngressConfig, Mode};
use crate::net::line::Line;
use crate::net::load_balancer::LoadBalancer;
use crate::net::pki::TestCa;
use crate::system::clock::{self, Clock};
use crate::system::panics::CheckedOutput as _;
use crate::system::paths::binary;
use crate::system::process::{
    ManagedProcess, StopSignal, open_for_append, until, write_atomically,
};

/// A proxy variable that points to a closed port. The issuer runs with it, to check that requests
/// to localhost bypass a corporate proxy.
pub const PROXY: (&str, &str) = ("HTTPS_PROXY", "http://127.0.0.1:1");

/// The output of `gatepass-issuer init`, before the issuer is started.
pub struct IssuerSetup {
    pub dir: PathBuf,
    load_balancer: LoadBalancer,
    listen_port: u16,
    health_port: u16,
    webhook_port: u16,
}

/// An additional issuer process with the same configuration and keys, and its own listeners.
pub struct Replica {
    /// The replica's direct URL, which bypasses the load balancer.
    pub direct_url: String,
    /// The port of `direct_url`.
    pub port: u16,
    pub webhook_port: u16,
    readiness_url: String,
    /// The directory with the configuration files for an API server that calls this replica's
    /// webhooks.
    pub api_server_files: PathBuf,
    server: ServeProcess,
    audit_file: PathBuf,
}

/// A `serve` process. Dropping it shuts the process down gracefully.
struct ServeProcess {
    program: PathBuf,
    /// The path of the process's configuration and log files, without the `.yaml` or `.log`
    /// extension.
    path_stem: PathBuf,
    readiness_url: String,
    variables: Vec<(&'static str, String)>,
    process: ManagedProcess,
}

/// A running issuer. Dropping it shuts the issuer down gracefully.
pub struct Issuer {
    /// The configured URL. A load balancer listens there, counts connections and forwards them to
    /// the issuer.
    pub url: String,
    pub cluster_id: String,
    /// The CA of the certificate at `url`, in PEM.
    pub serving_ca: String,
    /// A client that trusts `serving_ca`.
    pub http: Http,
    setup: IssuerSetup,
    server: ServeProcess,
}

impl IssuerSetup {
    /// Runs `init` for a cluster called `name`, whose users come from `idp`.
    pub fn init(dir: &Path, name: &str, idp: &Provider) -> Self {
        Self::init_with_clock(dir, name, idp, None)
    }

    /// Like `init`, with an optional fake clock.
    pub fn init_with_clock(dir: &Path, name: &str, idp: &Provider, clock: Option<&Clock>) -> Self {
        Self::init_with(dir, name, idp, clock, &[])
    }

    /// Like `init`, but configures a gateway to `cluster`.
    pub fn init_gateway(cluster: &Cluster, dir: &Path, name: &str, idp: &Provider) -> Self {
        let admin_kubeconfig = cluster.admin_kubeconfig().display().to_string();
        Self::init_with(
            dir,
            name,
            idp,
            None,
            &["--gateway", "--kubeconfig", &admin_kubeconfig],
        )
    }

    fn init_with(
        dir: &Path,
        name: &str,
        idp: &Provider,
        clock: Option<&Clock>,
        extra_args: &[&str],
    ) -> Self {
        let (listen_port, health_port, webhook_port) = (free_port(), free_port(), free_port());
        let load_balancer = LoadBalancer::start(listen_port);
        let mut command = Command::new(binary("gatepass-issuer"));
        if let Some(clock) = clock {
            clock.apply_to(&mut command);
        }
        let options = [
            ("--cluster", name.to_owned()),
            ("--dir", dir.display().to_string()),
            ("--url", format!("https://localhost:{}", load_balancer.port)),
            ("--listen", format!("127.0.0.1:{listen_port}")),
            ("--webhook-listen", format!("127.0.0.1:{webhook_port}")),
            (
                "--apiserver-dir",
                dir.join("apiserver").display().to_string(),
            ),
            ("--idp", idp.issuer.clone()),
            ("--idp-ca", idp.ca_file.display().to_string()),
            ("--client-id", CLIENT_ID.to_owned()),
            ("--username-claim", "preferred_username".to_owned()),
            ("--groups-claim", "groups".to_owned()),
        ];
        command.arg("init").args(extra_args);
        for (option, value) in options {
            command.args([option, &value]);
        }
        let output = command.checked_output();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{command:?}: {error}");
        let setup = Self {
            dir: dir.to_owned(),
            load_balancer,
            listen_port,
            health_port,
            webhook_port,
        };
        // Use serving certificate files from a test CA, so that tests can replace them or reuse
        // them in a fake issuer.
        let test_ca = TestCa::new("serving certificates");
        let generated_ca = std::fs::read_to_string(dir.join("serving-ca.crt"))
            .expect("init created the directory");
        test_ca
            .server_with_validity_of(&generated_ca)
            .write(dir, "serving");
        let owner_only = Permissions::from_mode(0o600);
        std::fs::set_permissions(dir.join("serving.key"), owner_only)
            .expect("the test owns the file");
        write_atomically(&dir.join("serving-ca.crt"), &test_ca.pem());
        setup.edit(|config| {
            config["listen"]["tls"] = json!({
                "certificate": "serving.crt",
                "key": "serving.key",
                "authority": "serving-ca.crt",
            });
            config["listen"]["healthAddress"] = format!("127.0.0.1:{health_port}").into();
            // oidc-provider issues no refresh token without this parameter.
            client_config(config)["parameters"] = json!({"prompt": "consent"});
        });
        setup
    }

    pub fn config_file(&self) -> PathBuf {
        self.dir.join("issuer.yaml")
    }

    /// Returns the parsed configuration.
    pub fn config(&self) -> Value {
        let text = std::fs::read_to_string(self.config_file()).expect("init wrote a configuration");
        serde_saphyr::from_str(&text).expect("the configuration is YAML")
    }

    pub fn edit(&self, change: impl FnOnce(&mut Value)) {
        let mut config = self.config();
        change(&mut config);
        // JSON is YAML.
        write_atomically(&self.config_file(), &format!("{config:#}"));
    }

    /// Configures `cluster` as the place where revocations are stored. Without a cluster, `serve`
    /// exits immediately.
    #[must_use]
    pub fn for_cluster(self, cluster: &Cluster) -> Self {
        self.edit(|config| config["revocation"]["kubeconfig"] = json!(cluster.issuer_kubeconfig()));
        self
    }

    /// Enables the gateway to the cluster's API server.
    pub fn enable_gateway(&self) {
        self.edit(|config| config["gateway"] = json!({}));
    }

    /// Enables the gateway, and puts a trusted proxy between the public URL and the issuer. If the
    /// proxy terminates TLS, [`Issuer::serving_ca`] becomes the proxy's CA, and the issuer's own CA
    /// is in `backend-ca.crt`.
    pub fn behind_ingress(&self, proxy: IngressConfig<'_>) -> Ingress {
        let backend_ca = std::fs::read_to_string(self.dir.join("serving-ca.crt"))
            .expect("`init` wrote the file");
        let ingress = Ingress::start(
            &self.dir.with_file_name("ingress"),
            proxy,
            self.listen_port,
            &backend_ca,
        );
        self.load_balancer.forward_to_ingress(ingress.port);
        self.enable_gateway();
        self.edit(|config| match proxy.mode {
            Mode::Passthrough => {
                config["listen"]["proxyProtocol"] = json!({"trustedProxies": ["127.0.0.1"]})
            }
            Mode::Terminate => {
                write_atomically(&self.dir.join("backend-ca.crt"), &backend_ca);
                write_atomically(&self.dir.join("serving-ca.crt"), &ingress.public_ca);
                config["listen"]["tls"]["authority"] = "backend-ca.crt".into();
                config["listen"]["terminatingProxy"] =
                    json!({"trustedProxies": ["127.0.0.1"], "publicAuthority": "serving-ca.crt"});
                config["gateway"]["bearerTokens"] = "always".into();
            }
        });
        ingress
    }

    /// Publishes the API server's address and the issuer's private CA to clients, as
    /// `init --kubeconfig` does.
    pub fn advertise_cluster(&self, cluster: &Cluster) {
        self.edit(|config| {
            config["cluster"]["apiServer"] =
                json!({"url": cluster.url, "certificateAuthority": cluster.ca_file()});
            config["listen"]["tls"]["authority"] = "serving-ca.crt".into();
        });
    }

    /// Returns the directory with the configuration files for an API server that calls this
    /// issuer's webhooks.
    pub fn api_server_files(&self) -> PathBuf {
        self.dir.join("apiserver")
    }

    /// Makes API servers call one webhook through a line. `file` is `authorize.kubeconfig` or
    /// `audit.kubeconfig`.
    pub fn put_webhook_behind_line(&self, file: &str) -> Line {
        let line = Line::to(self.webhook_port);
        let file = self.api_server_files().join(file);
        let text = std::fs::read_to_string(&file).expect("init wrote the file");

        let [old, new] = [self.webhook_port, line.port].map(|port| format!(":{port}/"));
        write_atomically(&file, &text.replace(&old, &new));
        line
    }

    /// Returns the client CA, for the API server's CA bundle.
    pub fn client_ca(&self) -> String {
        std::fs::read_to_string(self.dir.join("ca.crt")).expect("init wrote ca.crt")
    }

    /// Replaces the client CA with one that has a P-256 key.
    pub fn use_p256_client_ca(&self) {
        let other = self.dir.with_extension("p256");
        let output = Command::new(binary("gatepass-issuer"))
            .args(["init", "--algorithm=ecdsa-p256", "--dir"])
            .arg(&other)
            .checked_output();
        assert!(output.status.success(), "{output:?}");

        for name in ["ca.crt", "ca.key"] {
            std::fs::rename(other.join(name), self.dir.join(name)).expect("init wrote the file");
        }
    }

    /// Starts `serve` and waits until it is ready.
    pub fn serve(self) -> Issuer {
        self.serve_with_clock(None)
    }

    /// Starts `serve` with an optional fake clock.
    pub fn serve_with_clock(self, clock: Option<&Clock>) -> Issuer {
        let audit = open_for_append(&self.audit_file());
        self.serve_into(audit.into(), clock)
    }

    /// Starts `serve` with a custom stdout, which receives the audit records.
    pub fn serve_into(self, stdout: Stdio, clock: Option<&Clock>) -> Issuer {
        let variables = clock
            .map(|clock| clock.variables().to_vec())
            .unwrap_or_default();
        self.start(stdout, variables)
    }

    /// Starts `serve` with these environment variables, which its replicas inherit.
    pub fn serve_with_env(self, variables: &[(&'static str, &str)]) -> Issuer {
        let variables = variables
            .iter()
            .map(|(name, value)| (*name, (*value).to_owned()));
        let audit = open_for_append(&self.audit_file());
        self.start(audit.into(), variables.collect())
    }

    fn start(self, stdout: Stdio, variables: Vec<(&'static str, String)>) -> Issuer {
        let server = ServeProcess::start(
            binary("gatepass-issuer"),
            self.dir.join("issuer"),
            self.health_port,
            variables,
            stdout,
        );
        let config = self.config();
        let cluster_setting = |key: &str| {
            config["cluster"][key]
                .as_str()
                .expect("the `cluster` setting is a string")
                .to_owned()
        };
        let serving_ca = std::fs::read_to_string(self.dir.join("serving-ca.crt"))
            .expect("init wrote serving-ca.crt");
        Issuer {
            url: cluster_setting("url"),
            cluster_id: cluster_setting("id"),
            http: Http::trusting(&serving_ca),
            serving_ca,
            setup: self,
            server,
        }
    }

    /// Returns the issuer's direct URL, which bypasses the load balancer.
    pub fn direct_url(&self) -> String {
        format!("https://localhost:{}", self.listen_port)
    }

    /// Returns the public URL, which goes through the load balancer.
    pub fn url(&self) -> String {
        format!("https://localhost:{}", self.load_balancer.port)
    }

    fn audit_file(&self) -> PathBuf {
        self.dir.join("audit.jsonl")
    }
}

impl ServeProcess {
    fn start(
        program: PathBuf,
        path_stem: PathBuf,
        health_port: u16,
        variables: Vec<(&'static str, String)>,
        stdout: Stdio,
    ) -> Self {
        // Only in direct mode does issuance depend on the age of the revocations.
        let config = std::fs::read_to_string(path_stem.with_extension("yaml"));
        let config: Value = serde_saphyr::from_str(&config.expect("a file")).expect("YAML");
        if config["gateway"].is_null() {
            let metrics_url = format!("http://127.0.0.1:{health_port}/metrics");
            clock::register_issuer(&variables, &metrics_url);
        }

        let process = Self::spawn(&program, &path_stem, &variables, stdout);
        let mut server = Self {
            program,
            path_stem,
            readiness_url: format!("http://127.0.0.1:{health_port}/readyz"),
            variables,
            process,
        };
        server.wait_until_ready();
        server
    }

    fn spawn(
        program: &Path,
        path_stem: &Path,
        variables: &[(&'static str, String)],
        stdout: Stdio,
    ) -> ManagedProcess {
        let mut command = Command::new(program);
        command
            .args(["serve", "--log", "trace", "--config"])
            .arg(path_stem.with_extension("yaml"))
            .env(PROXY.0, PROXY.1)
            .env(
                "NO_PROXY",
                format!(
                    "{},{},{ENTRA_HOST},{API_SERVER_HOST}",
                    node_address(),
                    host_address()
                ),
            )
            .envs(variables.iter().map(|(name, value)| (name, value)));
        let log = path_stem.with_extension("log");
        ManagedProcess::spawn(
            "gatepass-issuer",
            &command,
            &log,
            Some(stdout),
            StopSignal::Term,
        )
    }

    #[track_caller]
    fn wait_until_ready(&mut self) {
        let http = Http::plain();
        until("the issuer is ready (see its log)", || {
            assert!(
                self.process.exit_status().is_none(),
                "gatepass-issuer exited: see {}.log",
                self.path_stem.display()
            );
            http.responds_ok(&self.readiness_url)
        });
    }

    fn metrics(&self) -> String {
        let url = self.readiness_url.replace("/readyz", "/metrics");
        let response = Http::plain().send("GET", &url, &[], Vec::new());
        let body = response.expect("the health listener responds").body;
        String::from_utf8(body).expect("metrics are text")
    }

    /// Shuts down gracefully and starts again.
    fn restart(&mut self, stdout: Stdio) {
        let status = self.process.stop();
        assert!(
            status.success(),
            "gatepass-issuer did not shut down cleanly: {status}"
        );
        self.process = Self::spawn(&self.program, &self.path_stem, &self.variables, stdout);
        self.wait_until_ready();
    }
}

/// Extracts the users' setup command from the output of `gatepass-issuer check`.
pub fn setup_command(check_output: &str) -> &str {
    let (_, line) = check_output
        .split_once("Each user runs this once:\n  ")
        .expect("the output contains the setup command");
    line.lines().next().expect("a line")
}

/// Returns the plugin's OAuth client entry in an issuer configuration.
pub fn client_config(config: &mut Value) -> &mut Value {
    &mut config["authentication"]["jwt"][0]["clients"][0]
}

/// Copies the files of a directory, applying string replacements.
fn copy_replacing(source_dir: &Path, target_dir: &Path, replacements: &[(String, String)]) {
    std::fs::create_dir_all(target_dir).expect("the test directory is writable");
    for entry in std::fs::read_dir(source_dir).expect("init created the directory") {
        let path = entry.expect("the path is readable").path();
        let mut text = std::fs::read_to_string(&path).expect("the file is UTF-8 text");
        for (old, new) in replacements {
            text = text.replace(old, new);
        }
        write_atomically(&target_dir.join(path.file_name().expect("a file")), &text);
    }
}

impl Replica {
    /// Sends a signal. `STOP` makes the replica unresponsive until `CONT`.
    pub fn signal(&self, signal: &str) {
        self.server.process.signal(signal);
    }

    /// Returns the response of `/readyz`.
    pub fn readiness(&self) -> HttpResponse {
        let response = Http::plain().send("GET", &self.readiness_url, &[], Vec::new());
        response.expect("the health listener responds")
    }

    /// Returns the Prometheus metrics.
    pub fn metrics(&self) -> String {
        self.server.metrics()
    }

    /// Returns the log so far. A line can appear after the response that it concerns.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.server.path_stem.with_extension("log"))
            .expect("the log file exists")
    }

    /// Restarts gracefully and waits until the replica is ready.
    pub fn restart(&mut self) {
        self.server
            .restart(open_for_append(&self.audit_file).into());
    }

    /// Returns `None` while the replica runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.server.process.exit_status()
    }

    /// Shuts the replica down and waits for it to exit.
    pub fn stop(mut self) -> ExitStatus {
        self.server.process.stop()
    }

    /// Kills the replica, calls `meanwhile`, and starts it again without waiting for readiness.
    pub fn crash(&mut self, meanwhile: impl FnOnce()) {
        let server = &mut self.server;
        server.process.signal("KILL");
        server.process.stop();
        meanwhile();
        let audit = open_for_append(&self.audit_file).into();
        server.process =
            ServeProcess::spawn(&server.program, &server.path_stem, &server.variables, audit);
    }

    /// Returns the memory use in KB.
    pub fn memory(&self) -> u32 {
        self.server.process.memory()
    }

    /// Returns the CPU time used so far.
    pub fn cpu_time(&self) -> Duration {
        self.server.process.cpu_time()
    }

    /// Counts the audit records with a credential ID: issued certificates, and the gateway's
    /// records of requests.
    pub fn issued_count(&self) -> usize {
        count_issued(&self.audit_file)
    }
}

fn read_audit_records(audit_file: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(audit_file).expect("the audit file exists");
    text.lines()
        .map(|line| serde_json::from_str(line).expect("an audit record is a line of JSON"))
        .collect()
}

fn count_issued(audit_file: &Path) -> usize {
    let records = read_audit_records(audit_file);
    let issued = records
        .iter()
        .filter(|record| !record["credentialId"].is_null());
    issued.count()
}

impl Issuer {
    /// Returns a kubeconfig cluster entry for this gateway.
    pub fn gateway_entry(&self, name: &str) -> Value {
        cluster_entry(
            name,
            &self.url,
            &self.serving_ca,
            &self.url,
            &self.serving_ca,
        )
    }

    /// Waits until requests to `url` reach the issuer, because Traefik listens before it has loaded
    /// its routes.
    #[track_caller]
    pub fn wait_for_public_url(&self) {
        let url = format!("{}/v1/cluster", self.url);
        until("the proxy forwards requests", || {
            Http::trusting(&self.serving_ca).responds_ok(&url)
        });
    }

    /// Returns the setup command for users.
    pub fn setup_command(&self) -> String {
        let mut check = Command::new(binary("gatepass-issuer"));
        check
            .args(["check", "--config"])
            .arg(self.setup.config_file());
        let out = check.checked_output();
        setup_command(&String::from_utf8_lossy(&out.stdout)).to_owned()
    }

    /// Makes another API server trust this issuer's client certificates.
    pub fn add_client_ca_to(&self, cluster: &Cluster) {
        cluster.trust_client_ca(&self.setup.client_ca());
    }

    /// Returns the CA file of the serving certificate.
    pub fn serving_ca_file(&self) -> PathBuf {
        self.setup.dir.join("serving-ca.crt")
    }

    /// Returns the total number of connections through the load balancer.
    pub fn connections(&self) -> u64 {
        self.setup.load_balancer.connections()
    }

    /// Returns the issuer's direct URL, which bypasses the load balancer.
    pub fn direct_url(&self) -> String {
        self.setup.direct_url()
    }

    /// Returns the port of `direct_url`.
    pub fn direct_port(&self) -> u16 {
        self.setup.listen_port
    }

    /// Returns the audit records so far, except those of revocations. On a shared cluster, other
    /// tests cause these at any time.
    pub fn audit(&self) -> Vec<Value> {
        let mut records = read_audit_records(&self.setup.audit_file());
        records.retain(|record| record["revocation"].is_null());
        records
    }

    /// Counts the audit records with a credential ID: issued certificates, and the gateway's
    /// records of requests.
    pub fn issued_count(&self) -> usize {
        count_issued(&self.setup.audit_file())
    }

    pub fn dir(&self) -> &Path {
        &self.setup.dir
    }

    /// Changes the configuration file while the issuer is running.
    pub fn edit(&self, change: impl FnOnce(&mut Value)) {
        self.setup.edit(change);
    }

    /// Triggers an immediate reload.
    pub fn send_sighup(&self) {
        self.server.process.signal("HUP");
    }

    /// Returns the response of `/readyz`.
    pub fn readiness(&self) -> HttpResponse {
        let response = Http::plain().send("GET", &self.server.readiness_url, &[], Vec::new());
        response.expect("the health listener responds")
    }

    /// Returns the address of the webhook listener.
    pub fn webhooks_address(&self) -> String {
        format!("localhost:{}", self.setup.webhook_port)
    }

    /// Returns the CA that API servers use to verify the webhook listener, in PEM.
    pub fn webhooks_ca(&self) -> String {
        let file = self.setup.api_server_files().join("authorize.kubeconfig");
        let text = std::fs::read_to_string(file).expect("`init` wrote the file");
        let kubeconfig: Value = serde_saphyr::from_str(&text).expect("YAML");
        let ca = &kubeconfig["clusters"][0]["cluster"]["certificate-authority-data"];
        let ca = BASE64.decode(ca.as_str().expect("base64").as_bytes());
        String::from_utf8(ca.expect("base64")).expect("PEM")
    }

    /// Returns the Prometheus metrics.
    pub fn metrics(&self) -> String {
        self.server.metrics()
    }

    /// Returns the log so far. A line can appear after the response that it concerns.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.setup.dir.join("issuer.log")).expect("the log file exists")
    }

    /// Restarts gracefully at the same address, and waits until the issuer is ready.
    pub fn restart(&mut self) {
        let audit = open_for_append(&self.setup.audit_file());
        self.server.restart(audit.into());
    }

    /// Stops the issuer's process until [`Issuer::start_again`]. The load balancer keeps listening
    /// at `url`.
    pub fn shut_down(&mut self) {
        self.server.process.stop();
    }

    /// Starts the issuer again after [`Issuer::shut_down`].
    pub fn start_again(&mut self) {
        let audit = open_for_append(&self.setup.audit_file());
        self.server.process = ServeProcess::spawn(
            &self.server.program,
            &self.server.path_stem,
            &self.server.variables,
            audit.into(),
        );
        self.server.wait_until_ready();
    }

    /// Sends all new connections for `url` to the replica with this port.
    pub fn forward_only_to(&self, port: u16) {
        self.setup.load_balancer.forward_only_to(port);
    }

    /// Starts a replica behind the same URL. It has the same configuration and keys, but its own
    /// listeners.
    pub fn replica(&self, name: &str) -> Replica {
        self.replica_with(name, |_| {})
    }

    /// Like `replica`, with a modified configuration.
    pub fn replica_with(&self, name: &str, change: impl FnOnce(&mut Value)) -> Replica {
        self.replica_from_binary(binary("gatepass-issuer"), name, change)
    }

    /// Like `replica_with`, with another binary, such as an earlier release.
    pub fn replica_from_binary(
        &self,
        program: PathBuf,
        name: &str,
        change: impl FnOnce(&mut Value),
    ) -> Replica {
        self.start_replica(program, name, self.server.variables.clone(), change)
    }

    /// Sets `listen.replicas` of the issuer and of `replicas`, which all reload it within seconds.
    pub fn connect_replicas(&self, replicas: &[Replica]) {
        let ports = replicas.iter().map(|replica| replica.port);
        let ports = ports.chain([self.direct_port()]);
        let addresses: Vec<_> = ports.map(|port| format!("127.0.0.1:{port}")).collect();

        let servers = replicas.iter().map(|replica| &replica.server);
        for server in servers.chain([&self.server]) {
            let file = server.path_stem.with_extension("yaml");
            let text = std::fs::read_to_string(&file).expect("the replica has a configuration");
            let mut config: Value = serde_saphyr::from_str(&text).expect("YAML");
            config["listen"]["replicas"] = json!(addresses);
            write_atomically(&file, &format!("{config:#}"));
        }
    }

    /// Starts a replica with a fake clock.
    pub fn replica_with_clock(&self, name: &str, clock: &Clock) -> Replica {
        self.start_replica(
            binary("gatepass-issuer"),
            name,
            clock.variables().into(),
            |_| {},
        )
    }

    fn start_replica(
        &self,
        program: PathBuf,
        name: &str,
        variables: Vec<(&'static str, String)>,
        change: impl FnOnce(&mut Value),
    ) -> Replica {
        let (listen_port, health_port, webhook_port) = (free_port(), free_port(), free_port());
        let mut config = self.setup.config();
        config["webhooks"]["address"] = format!("127.0.0.1:{webhook_port}").into();
        change(&mut config);
        config["listen"]["address"] = format!("127.0.0.1:{listen_port}").into();
        config["listen"]["healthAddress"] = format!("127.0.0.1:{health_port}").into();
        let path_stem = self.setup.dir.join(name);
        write_atomically(&path_stem.with_extension("yaml"), &format!("{config:#}"));
        let audit_file = path_stem.with_extension("jsonl");
        let api_server_files = path_stem.with_extension("apiserver");
        copy_replacing(
            &self.setup.api_server_files(),
            &api_server_files,
            &[
                (self.webhooks_address(), format!("localhost:{webhook_port}")),
                (
                    self.setup.api_server_files().display().to_string(),
                    api_server_files.display().to_string(),
                ),
            ],
        );
        let server = ServeProcess::start(
            program,
            path_stem,
            health_port,
            variables,
            open_for_append(&audit_file).into(),
        );
        self.setup.load_balancer.add_upstream(listen_port);
        let direct_url = format!("https://localhost:{listen_port}");
        Replica {
            direct_url,
            port: listen_port,
            webhook_port,
            readiness_url: format!("http://127.0.0.1:{health_port}/readyz"),
            api_server_files,
            server,
            audit_file,
        }
    }

    /// Sends a signal. `STOP` makes the issuer unresponsive until `CONT`.
    pub fn signal(&self, signal: &str) {
        self.server.process.signal(signal);
    }

    /// Restarts at the same URL with a modified configuration, and without any fake clock or custom
    /// environment variables.
    pub fn restart_with(mut self, change: impl FnOnce(&mut Value)) -> Self {
        self.server.process.stop();
        self.setup.edit(change);
        self.setup.serve()
    }

    /// Restarts at the same URL with these environment variables.
    pub fn restart_with_env(mut self, variables: &[(&'static str, &str)]) -> Self {
        self.server.process.stop();
        self.setup.serve_with_env(variables)
    }

    /// Returns the memory use in KB.
    pub fn memory(&self) -> u32 {
        self.server.process.memory()
    }

    /// Shuts the issuer down and waits for it to exit.
    pub fn stop(mut self) -> ExitStatus {
        self.server.process.stop()
    }
}

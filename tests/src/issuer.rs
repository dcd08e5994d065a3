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
use crate::net::addresses::{ENTRA_HOST, host_address, node_address};
use crate::net::http::{Http, HttpResponse, free_port};
use crate::net::ingress::{Ingress, IngressConfig, Mode};
use crate::net::load_balancer::LoadBalancer;
use crate::net::pki::TestCa;
use crate::system::clock::Clock;
use crate::system::paths::binary;
use crate::system::process::{ManagedProcess, StopSignal, open_for_append, until, write_atomically};

/// A corporate proxy setting that points to a closed port. Requests to localhost must bypass it.
pub const PROXY: (&str, &str) = ("HTTPS_PROXY", "http://127.0.0.1:1");

/// The output of `gatepass-issuer init`, before the issuer is started.
pub struct IssuerSetup {
    pub dir: PathBuf,
    load_balancer: LoadBalancer,
    listen: u16,
    health: u16,
    webhooks: u16,
}

/// An additional issuer process with the same configuration and keys, and its own listeners.
pub struct Replica {
    /// The replica's own URL.
    pub upstream: String,
    /// The port of `upstream`.
    pub port: u16,
    health: String,
    /// The directory with the configuration files for an API server that calls this replica's webhooks.
    pub api_server_files: PathBuf,
    serving: ServeProcess,
    audit: PathBuf,
}

/// A `serve` process. Dropping it shuts the process down gracefully.
struct ServeProcess {
    program: PathBuf,
    /// The path of the process's configuration and log files, without the `.yaml` or `.log` extension.
    name: PathBuf,
    health: String,
    variables: Vec<(&'static str, String)>,
    process: ManagedProcess,
}

/// A running issuer. Dropping it shuts the issuer down gracefully.
pub struct Issuer {
    /// The configured URL. A load balancer listens there, counts connections and forwards them to the issuer.
    pub url: String,
    pub cluster_id: String,
    /// The CA of the certificate at `url`, in PEM.
    pub serving_ca: String,
    /// A client that trusts `serving_ca`.
    pub http: Http,
    setup: IssuerSetup,
    serving: ServeProcess,
}

impl IssuerSetup {
    /// Runs `init` for a cluster called `name`, whose users come from `idp`.
    pub fn init(dir: &Path, name: &str, idp: &Provider) -> Self {
        Self::init_at(dir, name, idp, None)
    }

    /// Like `init`, with an optional fake clock.
    pub fn init_at(dir: &Path, name: &str, idp: &Provider, clock: Option<&Clock>) -> Self {
        Self::init_with(dir, name, idp, clock, &[])
    }

    /// Like `init`, but configures a gateway to `cluster`.
    pub fn init_gateway(cluster: &Cluster, dir: &Path, name: &str, idp: &Provider) -> Self {
        let administrator = cluster.admin_kubeconfig().display().to_string();
        Self::init_with(
            dir,
            name,
            idp,
            None,
            &["--gateway", "--kubeconfig", &administrator],
        )
    }

    fn init_with(dir: &Path, name: &str, idp: &Provider, clock: Option<&Clock>, extra_args: &[&str]) -> Self {
        let (listen, health, webhooks) = (free_port(), free_port(), free_port());
        let load_balancer = LoadBalancer::start(listen);
        let mut command = Command::new(binary("gatepass-issuer"));
        if let Some(clock) = clock {
            clock.apply_to(&mut command);
        }
        let options = [
            ("--cluster", name.to_owned()),
            ("--dir", dir.display().to_string()),
            ("--url", format!("https://localhost:{}", load_balancer.port)),
            ("--listen", format!("127.0.0.1:{listen}")),
            ("--webhook-listen", format!("127.0.0.1:{webhooks}")),
            ("--apiserver-dir", dir.join("apiserver").display().to_string()),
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
        let output = command.output().expect("gatepass-issuer runs");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{command:?}: {error}");
        let setup = Self {
            dir: dir.to_owned(),
            load_balancer,
            listen,
            health,
            webhooks,
        };
        // Use a test CA, because tests replace the serving certificate and use that certificate to impersonate the issuer.
        let test_ca = TestCa::new("serving certificates");
        let generated_ca =
            std::fs::read_to_string(dir.join("serving-ca.crt")).expect("init created the directory");
        test_ca.server_like(&generated_ca).write(dir, "serving");
        let owner = Permissions::from_mode(0o600);
        std::fs::set_permissions(dir.join("serving.key"), owner).expect("the test owns the file");
        write_atomically(&dir.join("serving-ca.crt"), &test_ca.pem());
        setup.edit(|config| {
            config["listen"]["tls"] =
                json!({"certificate": "serving.crt", "key": "serving.key", "authority": "serving-ca.crt"});
            config["listen"]["healthAddress"] = format!("127.0.0.1:{health}").into();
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

    /// Stores revocations in `cluster`. Without a cluster, `serve` exits immediately.
    #[must_use]
    pub fn for_cluster(self, cluster: &Cluster) -> Self {
        self.edit(|config| config["revocation"]["kubeconfig"] = json!(cluster.issuer_kubeconfig()));
        self
    }

    /// Enables the gateway to the cluster's API server.
    pub fn enable_gateway(&self) {
        self.edit(|config| config["gateway"] = json!({}));
    }

    /// Enables the gateway, and puts a trusted proxy between the public URL and the issuer. If the proxy terminates TLS,
    /// [`Issuer::serving_ca`] becomes the proxy's CA, and the issuer's own CA is in `backend-ca.crt`.
    pub fn behind_ingress(&self, proxy: IngressConfig<'_>) -> Ingress {
        let backend_ca =
            std::fs::read_to_string(self.dir.join("serving-ca.crt")).expect("`init` wrote the file");
        let ingress = Ingress::start(
            &self.dir.with_file_name("ingress"),
            proxy,
            self.listen,
            &backend_ca,
        );
        self.load_balancer.forward_to_ingress(ingress.port);
        self.enable_gateway();
        self.edit(|config| match proxy.mode {
            Mode::Passthrough => config["listen"]["proxyProtocol"] = json!({"trustedProxies": ["127.0.0.1"]}),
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

    /// Publishes the API server's address and the issuer's private CA to clients, as `init --kubeconfig` does.
    pub fn advertise_cluster(&self, cluster: &Cluster) {
        self.edit(|config| {
            config["cluster"]["apiServer"] =
                json!({"url": cluster.url, "certificateAuthority": cluster.ca_file()});
            config["listen"]["tls"]["authority"] = "serving-ca.crt".into();
        });
    }

    /// Returns the directory with the configuration files for an API server that calls this issuer's webhooks.
    pub fn api_server_files(&self) -> PathBuf {
        self.dir.join("apiserver")
    }

    /// Returns the client CA, for the API server's CA bundle.
    pub fn client_ca(&self) -> String {
        std::fs::read_to_string(self.dir.join("ca.crt")).expect("init wrote ca.crt")
    }

    /// Starts `serve` and waits until it is ready.
    pub fn serve(self) -> Issuer {
        self.serve_at(None)
    }

    /// Starts `serve` with an optional fake clock.
    pub fn serve_at(self, clock: Option<&Clock>) -> Issuer {
        let audit = open_for_append(&self.audit_file());
        self.serve_into(audit.into(), clock)
    }

    /// Starts `serve` with a custom stdout, which receives the audit records.
    pub fn serve_into(self, stdout: Stdio, clock: Option<&Clock>) -> Issuer {
        let variables = clock.map(|clock| clock.variables().to_vec()).unwrap_or_default();
        self.start(stdout, variables)
    }

    /// Starts `serve` with these environment variables, which its replicas inherit.
    pub fn serve_with_env(self, variables: &[(&'static str, &str)]) -> Issuer {
        let variables = variables.iter().map(|(name, value)| (*name, (*value).to_owned()));
        let audit = open_for_append(&self.audit_file());
        self.start(audit.into(), variables.collect())
    }

    fn start(self, stdout: Stdio, variables: Vec<(&'static str, String)>) -> Issuer {
        let serving = ServeProcess::start(
            binary("gatepass-issuer"),
            self.dir.join("issuer"),
            self.health,
            variables,
            stdout,
        );
        let config = self.config();
        let text = |key: &str| {
            config["cluster"][key]
                .as_str()
                .expect("the `cluster` setting is a string")
                .to_owned()
        };
        let serving_ca =
            std::fs::read_to_string(self.dir.join("serving-ca.crt")).expect("init wrote serving-ca.crt");
        Issuer {
            url: text("url"),
            cluster_id: text("id"),
            http: Http::trusting(&serving_ca),
            serving_ca,
            setup: self,
            serving,
        }
    }

    /// Returns the issuer's own URL, behind the load balancer.
    pub fn upstream(&self) -> String {
        format!("https://localhost:{}", self.listen)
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
        name: PathBuf,
        health: u16,
        variables: Vec<(&'static str, String)>,
        stdout: Stdio,
    ) -> Self {
        let process = Self::spawn(&program, &name, &variables, stdout);
        let mut serving = Self {
            program,
            name,
            health: format!("http://127.0.0.1:{health}/readyz"),
            variables,
            process,
        };
        serving.wait();
        serving
    }

    fn spawn(
        program: &Path,
        name: &Path,
        variables: &[(&'static str, String)],
        stdout: Stdio,
    ) -> ManagedProcess {
        let mut command = Command::new(program);
        command
            .args(["serve", "--log", "trace", "--config"])
            .arg(name.with_extension("yaml"))
            .env(PROXY.0, PROXY.1)
            .env(
                "NO_PROXY",
                format!("{},{},{ENTRA_HOST}", node_address(), host_address()),
            )
            .envs(variables.iter().map(|(name, value)| (name, value)));
        let log = name.with_extension("log");
        ManagedProcess::spawn("gatepass-issuer", &command, &log, Some(stdout), StopSignal::Term)
    }

    fn wait(&mut self) {
        let http = Http::plain();
        until("the issuer is ready (see its log)", || {
            assert!(
                self.process.exit_status().is_none(),
                "gatepass-issuer exited: see {}.log",
                self.name.display()
            );
            http.is_ok(&self.health).then_some(())
        });
    }

    fn metrics(&self) -> String {
        let url = self.health.replace("/readyz", "/metrics");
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
        self.process = Self::spawn(&self.program, &self.name, &self.variables, stdout);
        self.wait();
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
fn copy_replacing(from: &Path, to: &Path, changes: &[(String, String)]) {
    std::fs::create_dir_all(to).expect("the test directory is writable");
    for entry in std::fs::read_dir(from).expect("init created the directory") {
        let path = entry.expect("the path is readable").path();
        let mut text = std::fs::read_to_string(&path).expect("a string");
        for (old, new) in changes {
            text = text.replace(old, new);
        }
        write_atomically(&to.join(path.file_name().expect("a file")), &text);
    }
}

impl Replica {
    /// Sends a signal. `STOP` makes the replica unresponsive until `CONT`.
    pub fn signal(&self, signal: &str) {
        self.serving.process.signal(signal);
    }

    /// Returns the response of `/readyz`.
    pub fn readiness(&self) -> HttpResponse {
        let response = Http::plain().send("GET", &self.health, &[], Vec::new());
        response.expect("the health listener responds")
    }

    /// Returns the Prometheus metrics.
    pub fn metrics(&self) -> String {
        self.serving.metrics()
    }

    /// Returns the log so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.serving.name.with_extension("log")).expect("the log file exists")
    }

    /// Restarts gracefully and waits until the replica is ready.
    pub fn restart(&mut self) {
        self.serving.restart(open_for_append(&self.audit).into());
    }

    /// Kills the replica, calls `meanwhile`, and starts it again without waiting for readiness.
    pub fn crash(&mut self, meanwhile: impl FnOnce()) {
        let serving = &mut self.serving;
        serving.process.signal("KILL");
        serving.process.stop();
        meanwhile();
        let audit = open_for_append(&self.audit).into();
        serving.process = ServeProcess::spawn(&serving.program, &serving.name, &serving.variables, audit);
    }

    /// Returns the memory use in KB.
    pub fn memory(&self) -> u32 {
        self.serving.process.memory()
    }

    /// Returns the CPU time used so far.
    pub fn cpu_time(&self) -> Duration {
        self.serving.process.cpu_time()
    }

    /// Counts the issued certificates in the audit log.
    pub fn issued(&self) -> usize {
        issued(&self.audit)
    }
}

fn records(audit: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(audit).expect("the audit file exists");
    text.lines()
        .map(|line| serde_json::from_str(line).expect("an audit record is a line of JSON"))
        .collect()
}

fn issued(audit: &Path) -> usize {
    let records = records(audit);
    let issued = records.iter().filter(|record| !record["credentialId"].is_null());
    issued.count()
}

impl Issuer {
    /// Returns a kubeconfig cluster entry for this gateway.
    pub fn gateway_entry(&self, name: &str) -> Value {
        cluster_entry(name, &self.url, &self.serving_ca, &self.url, &self.serving_ca)
    }

    /// Waits until requests to `url` reach the issuer, because Traefik listens before it has loaded its routes.
    pub fn wait_for_public_url(&self) {
        let url = format!("{}/v1/cluster", self.url);
        until("the proxy forwards requests", || {
            Http::trusting(&self.serving_ca).is_ok(&url).then_some(())
        });
    }

    /// Returns the setup command for users.
    pub fn setup_command(&self) -> String {
        let mut check = Command::new(binary("gatepass-issuer"));
        check.args(["check", "--config"]).arg(self.setup.config_file());
        let out = check.output().expect("gatepass-issuer runs");
        setup_command(&String::from_utf8_lossy(&out.stdout)).to_owned()
    }

    /// Makes another API server trust this issuer's client certificates.
    pub fn trusted_by(&self, cluster: &Cluster) {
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

    /// Returns the issuer's own URL, behind the load balancer.
    pub fn upstream(&self) -> String {
        self.setup.upstream()
    }

    /// Returns the port of `upstream`.
    pub fn upstream_port(&self) -> u16 {
        self.setup.listen
    }

    /// Returns the audit records so far.
    pub fn audit(&self) -> Vec<Value> {
        records(&self.setup.audit_file())
    }

    /// Counts the issued certificates in the audit log.
    pub fn issued(&self) -> usize {
        issued(&self.setup.audit_file())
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
        self.serving.process.signal("HUP");
    }

    /// Returns the response of `/readyz`.
    pub fn readiness(&self) -> HttpResponse {
        let response = Http::plain().send("GET", &self.serving.health, &[], Vec::new());
        response.expect("the health listener responds")
    }

    /// Returns the address of the webhook listener.
    pub fn webhooks_address(&self) -> String {
        format!("localhost:{}", self.setup.webhooks)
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
        self.serving.metrics()
    }

    /// Returns the log so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.setup.dir.join("issuer.log")).expect("the log file exists")
    }

    /// Restarts gracefully at the same address. Other threads may have requests in flight.
    pub fn restart(&mut self) {
        let audit = open_for_append(&self.setup.audit_file());
        self.serving.restart(audit.into());
    }

    /// Stops the issuer, leaving nothing listening on its address.
    pub fn halt(&mut self) {
        self.serving.process.stop();
    }

    /// Starts the issuer again after [`Issuer::halt`].
    pub fn resume(&mut self) {
        let audit = open_for_append(&self.setup.audit_file());
        self.serving.process = ServeProcess::spawn(
            &self.serving.program,
            &self.serving.name,
            &self.serving.variables,
            audit.into(),
        );
        self.serving.wait();
    }

    /// Starts a replica behind the same URL. It has the same configuration and keys, but its own listeners.
    pub fn replica(&self, name: &str) -> Replica {
        self.replica_with(name, |_| {})
    }

    /// Like `replica`, with a modified configuration.
    pub fn replica_with(&self, name: &str, change: impl FnOnce(&mut Value)) -> Replica {
        self.replica_of(binary("gatepass-issuer"), name, change)
    }

    /// Like `replica_with`, with another binary, such as an earlier release.
    pub fn replica_of(&self, program: PathBuf, name: &str, change: impl FnOnce(&mut Value)) -> Replica {
        let mut variables = self.serving.variables.clone();
        if program != self.serving.program {
            // The first release fails to start if `HTTPS_PROXY` is set.
            variables.push((PROXY.0, String::new()));
        }
        self.start_replica(program, name, variables, change)
    }

    /// Starts a replica with a fake clock.
    pub fn replica_at(&self, name: &str, clock: &Clock) -> Replica {
        self.start_replica(binary("gatepass-issuer"), name, clock.variables().into(), |_| {})
    }

    fn start_replica(
        &self,
        program: PathBuf,
        name: &str,
        variables: Vec<(&'static str, String)>,
        change: impl FnOnce(&mut Value),
    ) -> Replica {
        let (listen, health, webhooks) = (free_port(), free_port(), free_port());
        let mut config = self.setup.config();
        config["webhooks"]["address"] = format!("127.0.0.1:{webhooks}").into();
        change(&mut config);
        config["listen"]["address"] = format!("127.0.0.1:{listen}").into();
        config["listen"]["healthAddress"] = format!("127.0.0.1:{health}").into();
        let path = self.setup.dir.join(name);
        write_atomically(&path.with_extension("yaml"), &format!("{config:#}"));
        let audit = path.with_extension("jsonl");
        let api_server_files = path.with_extension("apiserver");
        copy_replacing(
            &self.setup.api_server_files(),
            &api_server_files,
            &[
                (self.webhooks_address(), format!("localhost:{webhooks}")),
                (
                    self.setup.api_server_files().display().to_string(),
                    api_server_files.display().to_string(),
                ),
            ],
        );
        let serving = ServeProcess::start(program, path, health, variables, open_for_append(&audit).into());
        self.setup.load_balancer.add_upstream(listen);
        let upstream = format!("https://localhost:{listen}");
        Replica {
            upstream,
            port: listen,
            health: format!("http://127.0.0.1:{health}/readyz"),
            api_server_files,
            serving,
            audit,
        }
    }

    /// Sends a signal. `STOP` makes the issuer unresponsive until `CONT`.
    pub fn signal(&self, signal: &str) {
        self.serving.process.signal(signal);
    }

    /// Restarts at the same URL with a modified configuration.
    pub fn restart_with(mut self, change: impl FnOnce(&mut Value)) -> Self {
        self.serving.process.stop();
        self.setup.edit(change);
        self.setup.serve()
    }

    /// Returns the memory use in KB.
    pub fn memory(&self) -> u32 {
        self.serving.process.memory()
    }

    /// Shuts the issuer down and waits for it to exit.
    pub fn stop(mut self) -> ExitStatus {
        self.serving.process.stop()
    }
}

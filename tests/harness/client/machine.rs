//! An isolated client machine: home directory, keyring, browser, kubeconfig and plugin.

mod bus;
mod desktop;
mod store;
mod terminal;
mod windows;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

pub use bus::BusMonitor;
use desktop::{BROWSER_CA_FILE, BROWSER_USER_FILE, Desktop, write_browser, write_noop_browser};
pub use desktop::{Browser, Keyring};
use serde_json::{Value, json};
pub use store::Store;
pub use terminal::RunningCommand;

use crate::idp::Provider;
use crate::issuer::Issuer;
use crate::kubernetes::cluster::{Cluster, base64};
use crate::net::http::Http;
use crate::net::pki::Identity;
use crate::system::clock::Clock;
use crate::system::kernel_keyring;
use crate::system::panics::{self, CheckedOutput as _};
use crate::system::paths::{
    binary, control_plane, default_control_plane, env_var, program, utilities_path,
};
use crate::system::process::{open_for_append, write_atomically};

const BACKGROUND_LOG: &str = "background.log";

/// One user's machine. Dropping it stops its keyring.
pub struct Machine {
    /// The directory that contains all of the machine's files.
    pub dir: PathBuf,
    environment: BTreeMap<String, String>,
    run_count: AtomicUsize,
    transcript: Mutex<Vec<(String, CommandOutput)>>,
    desktop: Option<Desktop>,
}

/// The result of a finished command.
#[derive(Clone, Debug)]
pub struct CommandOutput {
    /// Whether the command succeeded.
    pub ok: bool,
    pub stdout: String,
    pub stderr: String,
}

/// A kubeconfig context.
pub struct Context<'a> {
    /// The name of both the context and its cluster entry.
    pub name: &'a str,
    pub cluster: &'a Cluster,
    /// The issuer to configure in the cluster entry's exec extension.
    pub issuer: &'a Issuer,
}

impl Machine {
    /// Creates a machine in `dir` that logs in to `idp` as `user`, and uses [`Store::best`].
    pub fn new(dir: &Path, user: &str, idp: &Provider) -> Self {
        Self::with_browser(dir, user, idp, Browser::Fast, None)
    }

    /// Like `new`, with a choice of browser and an optional fake clock.
    pub fn with_browser(
        dir: &Path,
        user: &str,
        idp: &Provider,
        browser: Browser,
        clock: Option<&Clock>,
    ) -> Self {
        match Store::best() {
            Store::SecretService => {
                Self::with_keyring(dir, user, idp, browser, clock, Keyring::Unlocked)
            }
            // The machine's environment names no bus, so the plugin falls back by itself.
            Store::KernelKeyring | Store::Memory => {
                Self::build(dir, Some((user, idp, browser)), clock, None)
            }
            Store::File => {
                let machine = Self::build(dir, Some((user, idp, browser)), clock, None);
                machine.configure(|config| config["store"] = "file".into());
                machine
            }
        }
    }

    /// Like `with_browser`, with a choice of keyring state.
    pub fn with_keyring(
        dir: &Path,
        user: &str,
        idp: &Provider,
        browser: Browser,
        clock: Option<&Clock>,
        keyring: Keyring,
    ) -> Self {
        fs::create_dir_all(dir).expect("the test directory is writable");
        let desktop = Desktop::start(dir, keyring);
        Self::build(dir, Some((user, idp, browser)), clock, Some(desktop))
    }

    /// Creates a machine without a desktop, so that a test can run fifty of them. The plugin stores
    /// secrets in files, because the kernel's keyring quota for a non-root user fits only a few
    /// credentials.
    pub fn without_desktop(dir: &Path, user: &str, idp: &Provider, clock: Option<&Clock>) -> Self {
        let machine = Self::build(dir, Some((user, idp, Browser::Fast)), clock, None);
        machine.configure(|config| config["store"] = "file".into());
        machine
    }

    /// Creates a machine with no identity provider and a no-op browser. Without a keyring, the
    /// plugin stores secrets in files.
    pub fn without_idp(dir: &Path, clock: Option<&Clock>, keyring: Option<Keyring>) -> Self {
        fs::create_dir_all(dir).expect("the test directory is writable");
        let desktop = keyring.map(|keyring| Desktop::start(dir, keyring));
        let uses_file_store = desktop.is_none();
        let machine = Self::build(dir, None, clock, desktop);
        if uses_file_store {
            machine.configure(|config| config["store"] = "file".into());
        }
        machine
    }

    fn build(
        dir: &Path,
        login: Option<(&str, &Provider, Browser)>,
        clock: Option<&Clock>,
        desktop: Option<Desktop>,
    ) -> Self {
        for subdir in ["bin", "home", "config/gatepass", "state", "cache", "runs"] {
            fs::create_dir_all(dir.join(subdir)).expect("the test directory is writable");
        }
        let links = [
            ("kubectl", control_plane("kubectl")),
            ("kubectl-gatepass", binary("kubectl-gatepass")),
        ];
        for (name, target) in links {
            std::os::unix::fs::symlink(target, dir.join("bin").join(name))
                .expect("the test directory is new");
        }
        let providers = match login {
            Some((user, idp, browser)) => {
                write_browser(dir, user, idp, browser);
                vec![json!({"issuer": idp.issuer, "certificateAuthority": idp.ca_file})]
            }
            None => {
                write_noop_browser(dir);
                Vec::new()
            }
        };
        let mut environment = desktop
            .as_ref()
            .map(|desktop| desktop.environment.clone())
            .unwrap_or_default();
        let path_of = |name: &str| dir.join(name).display().to_string();
        environment.extend([
            (
                "PATH".into(),
                format!("{}:{}", path_of("bin"), utilities_path()),
            ),
            ("HOME".into(), path_of("home")),
            ("XDG_CONFIG_HOME".into(), path_of("config")),
            ("XDG_STATE_HOME".into(), path_of("state")),
            ("XDG_CACHE_HOME".into(), path_of("cache")),
            ("KUBECONFIG".into(), path_of("kubeconfig")),
        ]);
        // tests/run sets these, so that kubectl uses less CPU time.
        for name in ["GOGC", "GOMAXPROCS"] {
            environment
                .extend(env_var(name).map(|value| (name.into(), value.to_string_lossy().into())));
        }
        if let Some(clock) = clock {
            environment.extend(clock.variables().map(|(name, value)| (name.into(), value)));
        }
        let machine = Self {
            dir: dir.to_owned(),
            environment,
            run_count: AtomicUsize::new(0),
            transcript: Mutex::new(Vec::new()),
            desktop,
        };
        machine.configure(|config| {
            *config = json!({
                // Tests may run as root, for which the kernel keyring must be enabled explicitly.
                "kernelKeyring": kernel_keyring::is_usable(),
                "browserCommand": [path_of("bin/browser")],
                // Tests count how often the browser is opened, so non-interactive commands must not
                // open it.
                "browserWithoutTerminal": false,
                "identityProviders": providers,
                "log": "trace",
            });
        });

        // An interrupted run may have left some.
        machine.remove_secrets();
        machine
    }

    /// Sets a variable for all later commands.
    pub fn set_env(&mut self, name: &str, value: &str) {
        self.environment.insert(name.into(), value.into());
    }

    /// Changes the plugin's configuration file.
    pub fn configure(&self, change: impl FnOnce(&mut Value)) {
        let path = self.dir.join("config/gatepass/config.yaml");
        let text = fs::read_to_string(&path).unwrap_or_else(|_| "null".into());
        let mut config =
            serde_json::from_str(&text).expect("the harness writes the configuration as JSON");
        change(&mut config);
        // JSON is YAML.
        write_atomically(&path, &format!("{config:#}"));
    }

    /// Adds a trusted issuer to the configuration file, as a user could by hand.
    pub fn trust_issuer(&self, issuer: &Issuer) {
        self.configure(|config| {
            let mut trusted = config["issuers"].as_array().cloned().unwrap_or_default();
            trusted
                .push(json!({"url": issuer.url, "certificateAuthority": issuer.serving_ca_file()}));
            config["issuers"] = json!(trusted);
        });
    }

    /// Adds an identity provider to the plugin's configuration, and its CA to the browser.
    pub fn trust_idp(&self, idp: &Provider) {
        self.configure(|config| {
            let providers = config["identityProviders"].as_array_mut().expect("a list");
            providers.push(json!({"issuer": idp.issuer, "certificateAuthority": idp.ca_file}));
        });
        let file = self.dir.join(BROWSER_CA_FILE);
        let bundle = fs::read_to_string(&file).expect("the browser's CA bundle exists") + &idp.ca;
        write_atomically(&file, &bundle);
    }

    /// Sets the account for later logins.
    pub fn set_browser_user(&self, user: &str) {
        write_atomically(&self.dir.join(BROWSER_USER_FILE), user);
    }

    /// Returns the `exec` stanza of the kubeconfig user entry that all clusters share.
    pub fn exec_stanza() -> Value {
        json!({
            "apiVersion": "client.authentication.k8s.io/v1",
            "command": "kubectl-gatepass",
            "args": ["get-credential"],
            "interactiveMode": "IfAvailable",
            "provideClusterInfo": true,
        })
    }

    /// Writes the kubeconfig; the first context is the current one.
    pub fn write_contexts(&self, contexts: &[Context<'_>]) {
        let clusters = contexts.iter().map(|context| {
            context.cluster.entry(
                context.name,
                &context.issuer.url,
                &context.issuer.serving_ca,
            )
        });
        self.write_kubeconfig(&kubeconfig(clusters.collect()));
    }

    pub fn write_kubeconfig(&self, kubeconfig: &Value) {
        write_atomically(&self.dir.join("kubeconfig"), &format!("{kubeconfig:#}"));
    }

    /// Points kubectl at one gateway replica, as a tunnel would.
    pub fn tunnel_to(&self, replica_url: &str) {
        let mut config = self.read_kubeconfig();
        config["clusters"][0]["cluster"]["server"] = replica_url.into();
        config["clusters"][0]["cluster"]["tls-server-name"] = "localhost".into();
        self.write_kubeconfig(&config);
    }

    pub fn read_kubeconfig(&self) -> Value {
        let text =
            fs::read_to_string(self.dir.join("kubeconfig")).expect("a kubeconfig was written");
        serde_json::from_str(&text).expect("this harness writes kubeconfigs as JSON")
    }

    /// Builds a command with the machine's environment. Nothing is inherited from the test process.
    pub fn command(&self, name: &str) -> Command {
        // Resolve the path here, because a program may be on the test process's `PATH` but not on
        // the machine's.
        self.command_at(&self.which(name))
    }

    /// Builds a kubectl command whose shells and forwarded ports use WebSocket if `websockets` is
    /// "true", and SPDY if it is "false".
    pub fn kubectl_with_websockets(&self, websockets: &str) -> Command {
        // From 1.38, kubectl ignores both variables, so SPDY needs the standard tier's older one.
        let program = match websockets {
            "false" => default_control_plane("kubectl"),
            _ => self.which("kubectl"),
        };

        let mut command = self.command_at(&program);
        command
            .env("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", websockets)
            .env("KUBECTL_PORT_FORWARD_WEBSOCKETS", websockets);
        command
    }

    fn command_at(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command
            .env_clear()
            .envs(&self.environment)
            .current_dir(self.dir.join("home"))
            .stdin(Stdio::null());
        command
    }

    fn which(&self, name: &str) -> PathBuf {
        let installed_path = self.dir.join("bin").join(name);
        if installed_path.exists() {
            installed_path
        } else {
            program(name)
        }
    }

    /// Runs kubectl in a terminal.
    pub fn kubectl(&self, args: &[&str]) -> CommandOutput {
        self.start_kubectl(args).finish(self)
    }

    /// Returns the `userInfo` from `kubectl auth whoami`.
    pub fn whoami(&self) -> Value {
        let run = self.kubectl(&["auth", "whoami", "-o", "json"]).expect_ok();
        run.json()["status"]["userInfo"].clone()
    }

    /// Runs kubectl non-interactively, as a script would.
    pub fn kubectl_without_terminal(&self, args: &[&str]) -> CommandOutput {
        self.run(self.command("kubectl").args(args))
    }

    /// Runs a plugin command.
    pub fn gatepass(&self, args: &[&str]) -> CommandOutput {
        self.run(self.command("kubectl-gatepass").args(args))
    }

    /// Runs `get-credential` as an interactive kubectl would.
    pub fn get_credential(&self, issuer: &Issuer) -> CommandOutput {
        self.run(&mut self.get_credential_command(issuer))
    }

    /// Runs `get-credential` as a non-interactive kubectl would.
    pub fn get_credential_without_terminal(&self, issuer: &Issuer) -> CommandOutput {
        let mut command = self.get_credential_command(issuer);
        let info = exec_info(&command).replace("\"interactive\":true", "\"interactive\":false");
        self.run(command.env(EXEC_INFO, info))
    }

    /// Returns kubectl's credentials for a gateway: an HTTP client with the certificate, and the
    /// `Authorization` header value.
    pub fn credential_at_gateway(&self, issuer: &Issuer) -> (Http, String) {
        let (
            Identity {
                certificate, key, ..
            },
            token,
        ) = self.identity_at_gateway(issuer);
        (
            Http::with_client_cert(&issuer.serving_ca, &certificate, &key),
            token,
        )
    }

    /// Like `credential_at_gateway`, but returns the certificate and key instead of a client.
    pub fn identity_at_gateway(&self, issuer: &Issuer) -> (Identity, String) {
        let exec_credential = self
            .run(&mut self.get_credential_command_at_gateway(issuer))
            .expect_ok()
            .json();
        let status_field = |name: &str| {
            exec_credential["status"][name]
                .as_str()
                .expect("a string")
                .to_owned()
        };
        let identity = Identity {
            certificate: status_field("clientCertificateData"),
            key: status_field("clientKeyData"),
            pin: String::new(),
        };
        (identity, format!("Bearer {}", status_field("token")))
    }

    /// Builds the `get-credential` command that kubectl would run.
    pub fn get_credential_command(&self, issuer: &Issuer) -> Command {
        let config =
            json!({"issuer": issuer.url, "certificateAuthorityData": base64(&issuer.serving_ca)});
        // Make each call look like a separate kubectl, because the plugin shows each message only
        // once per kubectl process.
        let number = self.run_count.fetch_add(1, Ordering::SeqCst);
        let info = json!({
            "apiVersion": "client.authentication.k8s.io/v1",
            "kind": "ExecCredential",
            "metadata": {"name": number.to_string()},
            "spec": {
                "interactive": true,
                "cluster": {"server": "https://localhost", "config": config},
            },
        });
        let mut command = self.command("kubectl-gatepass");
        command
            .arg("get-credential")
            .env(EXEC_INFO, info.to_string());
        command
    }

    /// Like `get_credential_command`, for a cluster whose server is the issuer's gateway.
    pub fn get_credential_command_at_gateway(&self, issuer: &Issuer) -> Command {
        let mut command = self.get_credential_command(issuer);
        let info = exec_info(&command).replace("https://localhost\"", &format!("{}\"", issuer.url));
        command.env(EXEC_INFO, info);
        command
    }

    /// Like `get_credential_command_at_gateway`, in the exact encoding by which the plugin
    /// recognizes client-go. The plugin then also records the call, to detect a rejected
    /// credential.
    pub fn get_credential_command_from_client_go(&self, issuer: &Issuer) -> Command {
        let mut command = self.get_credential_command_at_gateway(issuer);
        let info: Value = serde_json::from_str(exec_info(&command)).expect("JSON");
        let members = ["kind", "apiVersion", "metadata", "spec"]
            .map(|name| format!("\"{name}\":{}", info[name]));
        command.env(EXEC_INFO, format!("{{{}}}\n", members.join(",")));
        command
    }

    /// Runs a command and records its output in the transcript.
    pub fn run(&self, command: &mut Command) -> CommandOutput {
        let output = command.checked_output();
        let argv: Vec<_> = command
            .get_args()
            .map(|arg| arg.to_string_lossy())
            .collect();
        let line = format!("{} {}", command.get_program().display(), argv.join(" "));
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        self.record(
            &line,
            CommandOutput {
                ok: output.status.success(),
                stdout: text(&output.stdout),
                stderr: text(&output.stderr),
            },
        )
    }

    /// Returns a stderr for a command that the test spawns itself, so that a panic is noticed.
    pub fn background_log(&self) -> fs::File {
        open_for_append(&self.dir.join(BACKGROUND_LOG))
    }

    fn record(&self, line: &str, run: CommandOutput) -> CommandOutput {
        let mut transcript = self.transcript.lock().expect("the mutex is not poisoned");
        transcript.push((line.to_owned(), run.clone()));
        run
    }

    /// Returns all commands run so far, with their output.
    pub fn transcript(&self) -> Vec<(String, CommandOutput)> {
        self.transcript
            .lock()
            .expect("the mutex is not poisoned")
            .clone()
    }

    /// Returns the URLs opened in the browser.
    pub fn opened_urls(&self) -> Vec<String> {
        let text = fs::read_to_string(self.dir.join("browser.log")).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    /// Completes the login at `url` that [`Browser::Idle`] left pending.
    pub fn finish_login(&self, url: &str) {
        self.run(self.command("simulated-user").arg(url))
            .expect_ok();
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.stop_renewal_processes();
        self.remove_secrets();

        let entries = self
            .transcript()
            .into_iter()
            .map(|(line, run)| format!("$ {line}\n{}{}", run.stdout, run.stderr));
        let _ = fs::write(self.dir.join("transcript.txt"), entries.collect::<String>());

        panics::assert_none_in_file("a background command", &self.dir.join(BACKGROUND_LOG));
    }
}

impl CommandOutput {
    /// Asserts that the command succeeded, and shows its output otherwise.
    #[track_caller]
    pub fn expect_ok(self) -> Self {
        assert!(
            self.ok,
            "the command failed:\n{}\n{}",
            self.stdout, self.stderr
        );
        self
    }

    /// Asserts that the command failed and that stderr contains all of `phrases`.
    #[track_caller]
    pub fn expect_refused(self, phrases: &[&str]) -> Self {
        self.assert_failed_with(&self.stderr, phrases);
        self
    }

    /// Like `expect_refused`, for a command such as `doctor` that gives the reason on stdout.
    #[track_caller]
    pub fn expect_failure_report(self, phrases: &[&str]) -> Self {
        self.assert_failed_with(&self.stdout, phrases);
        self
    }

    #[track_caller]
    fn assert_failed_with(&self, stream: &str, phrases: &[&str]) {
        let Self { ok, stdout, stderr } = self;
        assert!(!phrases.is_empty(), "name the reason for the failure");
        assert!(!ok, "the command should have failed:\n{stdout}\n{stderr}");

        for phrase in phrases {
            assert!(stream.contains(phrase), "expected {phrase:?} in:\n{stream}");
        }
    }

    /// Parses stdout as JSON.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout)
            .unwrap_or_else(|error| panic!("invalid JSON ({error}): {:?}", self.stdout))
    }
}

/// Builds a kubeconfig with one user entry for all clusters. The first cluster is the current
/// context.
pub fn kubeconfig(clusters: Vec<Value>) -> Value {
    let names = clusters.iter().map(|cluster| &cluster["name"]);
    let contexts: Vec<_> = names
        .map(|name| json!({"name": name, "context": {"cluster": name, "user": "gatepass"}}))
        .collect();
    json!({
        "apiVersion": "v1", "kind": "Config", "current-context": contexts[0]["name"],
        "clusters": clusters, "contexts": contexts,
        "users": [{"name": "gatepass", "user": {"exec": Machine::exec_stanza()}}],
    })
}

/// Returns the groups of a `userInfo`, without the session marker or any other group that starts
/// with `gatepass:`.
pub fn groups(user: &Value) -> Vec<&str> {
    let groups = user["groups"]
        .as_array()
        .expect("a list of groups")
        .iter()
        .filter_map(Value::as_str);
    groups
        .filter(|group| !group.starts_with("gatepass:"))
        .collect()
}

/// The environment variable in which kubectl passes its request to the plugin.
const EXEC_INFO: &str = "KUBERNETES_EXEC_INFO";

fn exec_info(command: &Command) -> &str {
    let mut variables = command.get_envs();
    let info = variables.find_map(|(name, value)| value.filter(|_| name == EXEC_INFO));
    info.and_then(|info| info.to_str())
        .expect("the command sets KUBERNETES_EXEC_INFO")
}

//! Real OpenID Providers. [`Idp`] runs `tests/components/idp/idp.mjs`, which uses the certified
//! oidc-provider package and can inject faults. [`NanoIdp`] runs
//! `tests/components/idp/second-idp.py`, a second implementation that behaves differently.

pub mod ci_platform;
mod keycloak;
mod nano;

use std::cell::Cell;
use std::io::{BufRead as _, BufReader, Write as _};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, mpsc};
use std::time::Duration;

use fakes::CsrKey;
pub use keycloak::Keycloak;
pub use nano::NanoIdp;
use serde_json::{Map, Value, json};

use crate::net::addresses::{IDP_HOST, host_address};
use crate::net::http::{Http, free_port};
use crate::net::lan::Host;
use crate::net::pki::TestCa;
use crate::system::clock::Clock;
use crate::system::paths::{asset, node_modules, nodejs, nodejs_with_ml_dsa};
use crate::system::process::{ManagedProcess, StopSignal, open_for_append, write_secret};

/// Gatepass's client ID at the provider.
pub const CLIENT_ID: &str = "gatepass";
/// The requested scopes. The provider returns groups and a refresh token only with these.
pub const SCOPES: [&str; 4] = ["openid", "offline_access", "profile", "groups"];

/// Returns the profiles in `idp/profiles.json`, by name. Each profile describes how one real
/// identity provider behaves.
pub fn profiles() -> Map<String, Value> {
    let text = std::fs::read_to_string(asset("idp/profiles.json")).expect("the path exists");
    serde_json::from_str(&text).expect("JSON")
}

/// Connection details of a running provider of any implementation.
pub struct Provider {
    /// The OIDC issuer URL.
    pub issuer: String,
    /// The CA of the serving certificate, in PEM.
    pub ca: String,
    /// The file that holds `ca`.
    pub ca_file: PathBuf,
    /// The file with the SPKI pin that makes Chromium trust the serving certificate.
    pub pin_file: PathBuf,
}

/// A running oidc-provider, with its control API.
pub struct Idp {
    provider: Provider,
    control_url: String,
    http: Http,
    process: ManagedProcess,
}

impl Deref for Idp {
    type Target = Provider;

    fn deref(&self) -> &Provider {
        &self.provider
    }
}

impl Provider {
    /// Creates a serving certificate in `dir`, starts `command`, and waits for the JSON line that
    /// the provider prints when it is ready. Returns that line too.
    fn start(dir: &Path, command: &Command) -> (Self, ManagedProcess, Value) {
        std::fs::create_dir_all(dir).expect("the test directory is writable");
        let test_ca = TestCa::new("test identity provider");
        let identity = test_ca.server();
        identity.write(dir, "tls");
        let (ca_file, pin_file) = (dir.join("ca.crt"), dir.join("tls.spki"));
        std::fs::write(&ca_file, test_ca.pem()).expect("the test directory is writable");
        std::fs::write(&pin_file, &identity.pin).expect("the test directory is writable");
        // About one start in a thousand hangs, and others are slow on a busy machine, so retry with
        // increasing timeouts.
        let (process, ready_line) = [10, 20, 40, 80]
            .into_iter()
            .find_map(|seconds| {
                try_start(command, &dir.join("idp.log"), Duration::from_secs(seconds))
            })
            .unwrap_or_else(|| {
                panic!(
                    "the identity provider is not ready: see idp.log in {}",
                    dir.display()
                )
            });
        let provider = Self {
            issuer: string_field(&ready_line, "issuer"),
            ca: test_ca.pem(),
            ca_file,
            pin_file,
        };
        (provider, process, ready_line)
    }
}

fn string_field(ready_line: &Value, key: &str) -> String {
    ready_line[key]
        .as_str()
        .expect("a string in the ready line")
        .to_owned()
}

impl Idp {
    /// Starts a provider in `dir`.
    pub fn start(dir: &Path) -> Self {
        Self::start_with_clock(dir, None)
    }

    /// Starts a provider with an optional fake clock.
    pub fn start_with_clock(dir: &Path, clock: Option<&Clock>) -> Self {
        let mut command = idp_command(dir);
        if let Some(clock) = clock {
            clock.apply_to(&mut command);
        }
        Self::run(dir, &command)
    }

    /// Starts a provider whose only key is for this JWS algorithm.
    pub fn start_with_algorithm(dir: &Path, algorithm: &str) -> Self {
        let mut command = idp_command_with(&nodejs_with_ml_dsa(), dir);
        command.env("IDP_ALG", algorithm);
        Self::run(dir, &command)
    }

    /// Starts a provider on `host`, under the host name used in the documentation. Its control API
    /// is reachable only from that host.
    pub fn start_on(host: &Host) -> Self {
        let mut command = idp_command(&host.dir);
        command.env("IDP_URL", format!("https://{IDP_HOST}"));
        Self::run(&host.dir, &host.command(&command))
    }

    /// Starts a provider on `port`, to which `url` must forward.
    pub fn start_behind(dir: &Path, url: &str, port: u16) -> Self {
        let mut command = idp_command(dir);
        command
            .env("IDP_URL", url)
            .env("IDP_PORT", port.to_string());
        Self::run(dir, &command)
    }

    /// Starts a provider that pods on a running Kubernetes node can also reach. Only one such
    /// provider can run at a time.
    pub fn start_for_pods(dir: &Path) -> Self {
        Self::start_at(dir, &format!("https://{}", host_address()))
    }

    /// Like [`Self::start_for_pods`], but on a free port, so that it can run beside that provider.
    pub fn start_another_for_pods(dir: &Path) -> Self {
        Self::start_at(dir, &format!("https://{}:{}", host_address(), free_port()))
    }

    fn start_at(dir: &Path, url: &str) -> Self {
        Self::run(dir, idp_command(dir).env("IDP_URL", url))
    }

    fn run(dir: &Path, command: &Command) -> Self {
        std::fs::create_dir_all(dir).expect("the test directory is writable");
        write_secret(&dir.join("signing.key"), &signing_key());
        let (provider, process, ready_line) = Provider::start(dir, command);
        Self {
            provider,
            control_url: string_field(&ready_line, "control"),
            http: Http::plain(),
            process,
        }
    }

    fn control_request(&self, operation: &str, body: &Value) -> Value {
        self.http
            .post_json(&format!("{}/{operation}", self.control_url), body)
    }

    /// Returns the current counters.
    pub fn stats(&self) -> IdpStats {
        IdpStats(self.control_request("stats", &json!({})))
    }

    /// Changes lifetimes, failures, latency or tampering; see `settings` in idp.mjs.
    pub fn set(&self, changes: &Value) {
        self.control_request("set", changes);
    }

    /// Adopts the behaviour and URL of one of the [`profiles`]. Discards changes made with
    /// [`Idp::set`].
    pub fn imitate(&mut self, profile: &Value) {
        self.provider.issuer = string_field(&self.control_request("imitate", profile), "issuer");
    }

    /// Changes or adds an account: `groups`, `username`, `password`, `emailVerified`,
    /// `secondFactor`, and `claims`, which overrides claims or removes those that are null.
    pub fn set_user(&self, sub: &str, changes: &Value) {
        let mut body = changes.clone();
        body["sub"] = json!(sub);
        self.control_request("user", &body);
    }

    /// Suspends the process with SIGSTOP. The kernel still accepts connections, but nothing
    /// responds.
    pub fn freeze(&self) {
        self.process.signal("STOP");
    }

    /// Resumes the process after `freeze`.
    pub fn thaw(&self) {
        self.process.signal("CONT");
    }

    /// Revokes all grants of an account, which invalidates its refresh tokens.
    pub fn revoke(&self, sub: &str) {
        self.control_request("revoke", &json!({"sub": sub}));
    }

    /// Sends a back-channel logout token for the account to the configured receiver.
    pub fn back_channel_logout(&self, sub: &str, client_id: &str) {
        self.control_request("logout", &json!({"sub": sub, "client_id": client_id}));
    }

    /// Returns the bodies of the back-channel logout requests sent so far. Requires the provider
    /// setting `backchannelCa`.
    pub fn back_channel_logouts(&self) -> Vec<String> {
        let IdpStats(stats) = self.stats();
        let log = stats["log"].as_array().expect("a list");
        log.iter()
            .filter_map(|entry| Some(entry["backchannel"]["form"].as_str()?.to_owned()))
            .collect()
    }

    /// Returns every token, code and verifier that the provider has received or issued.
    pub fn secrets(&self) -> Vec<String> {
        let response = self.control_request("secrets", &json!({}));
        let values = response["secrets"].as_array().expect("a list");
        values
            .iter()
            .map(|value| value.as_str().expect("a string").to_owned())
            .collect()
    }
}

/// Returns a signing key for a new provider. The nth provider of every test thread gets the same
/// key, so the providers of one test have different keys. Keys are reused because generating an RSA
/// key takes a third of a provider's startup time.
fn signing_key() -> String {
    static KEYS: Mutex<Vec<String>> = Mutex::new(Vec::new());
    thread_local!(static STARTED_COUNT: Cell<usize> = const { Cell::new(0) });
    let number = STARTED_COUNT.replace(STARTED_COUNT.get() + 1);
    let mut keys = KEYS.lock().expect("the mutex is not poisoned");
    if keys.len() == number {
        keys.push(CsrKey::Rsa2048.generate().serialize_pem());
    }
    keys[number].clone()
}

fn idp_command(dir: &Path) -> Command {
    idp_command_with(&nodejs(), dir)
}

fn idp_command_with(nodejs: &Path, dir: &Path) -> Command {
    let mut command = Command::new(nodejs);
    // Disable V8's helper threads: on a busy machine, about one start in a hundred hung waiting for
    // one.
    command
        .arg("--single-threaded")
        // The provider needs neither the optimizing compiler nor the host's CAs, and starts faster
        // without them.
        .arg("--no-opt")
        .env_remove("NODE_EXTRA_CA_CERTS")
        .arg(asset("idp/idp.mjs"))
        .env("UV_THREADPOOL_SIZE", "1")
        .env("IDP_MODULES", node_modules())
        .env("IDP_PKI", dir);
    command
}

/// Starts the provider and reads its ready line. If the line does not arrive, logs the reason and
/// returns `None`.
fn try_start(command: &Command, log: &Path, timeout: Duration) -> Option<(ManagedProcess, Value)> {
    let mut process = ManagedProcess::spawn(
        "the identity provider",
        command,
        log,
        Some(Stdio::piped()),
        StopSignal::Kill,
    );
    let stdout = process.take_stdout().expect("the stream is piped");
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        let mut line = String::new();
        // If the provider prints nothing more, this thread blocks until the provider exits.
        let mut stdout = BufReader::new(stdout);
        while stdout.read_line(&mut line).is_ok_and(|count| count > 0) {
            if sender.send(std::mem::take(&mut line)).is_err() {
                break;
            }
        }
    });
    match receiver.recv_timeout(timeout) {
        Ok(line) => Some((
            process,
            serde_json::from_str(&line).expect("a ready line in JSON"),
        )),
        Err(error) => {
            let reason = format!(
                "the identity provider is not ready: {error}; its threads are blocked in:\n{}",
                process.wait_channels()
            );
            open_for_append(log)
                .write_all(reason.as_bytes())
                .expect("the log can be written");
            None
        }
    }
}

/// A snapshot of the provider's counters.
#[derive(Clone, Debug)]
pub struct IdpStats(Value);

impl IdpStats {
    /// The total number of connections.
    pub fn connections(&self) -> u64 {
        self.0["connections"].as_u64().expect("a number")
    }

    /// The number of requests to a path, or another named counter in idp.mjs.
    pub fn requests(&self, path: &str) -> u64 {
        self.0["counts"][path].as_u64().unwrap_or(0)
    }

    /// The number of logins.
    pub fn logins(&self) -> u64 {
        self.requests("login")
    }

    /// The number of refresh token grants.
    pub fn refreshes(&self) -> u64 {
        self.requests("grant refresh_token")
    }
}

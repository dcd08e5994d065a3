//! Runs `revoke` with every kind of target against every kind of credential at the gateway.

use std::fs;
use std::path::PathBuf;

use fakes::quorum::Quorum;
use gatepass_api::Marker;
use harness::client::dashboard;
use harness::client::machine::{Machine, kubeconfig};
use harness::issuer::Issuer;
use harness::net::http::{Http, HttpResponse, runtime, wait_until_closed};
use harness::operator::Operator;
use harness::system::clock::unix_time;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use rcgen::KeyPair;
use reqwest::Response;
use serde_json::{Value, json};

use crate::sessions::termination::{LEND, SUDO, ScopedCommand};

static DIRS: TestDirs = TestDirs::new("targets");
const USER: &str = "tara";
const GROUP: &str = "revocation-targets";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// A client that presents one credential.
struct Client {
    kind: &'static str,
    http: Http,
    /// The URL of the Kubernetes API.
    api: String,
    headers: Vec<(&'static str, String)>,
}

impl Client {
    /// The certificate and key, or the token, may be empty.
    fn new(kind: &'static str, issuer: &Issuer, [certificate, key, token]: [&str; 3]) -> Self {
        let http = if certificate.is_empty() {
            issuer.http.clone()
        } else {
            Http::with_client_cert(&issuer.serving_ca, certificate, key)
        };
        let authorization =
            (!token.is_empty()).then(|| ("authorization", format!("Bearer {}", token.trim())));
        Self {
            kind,
            http,
            api: issuer.url.clone(),
            headers: authorization.into_iter().collect(),
        }
    }

    fn headers(&self) -> Vec<(&str, &str)> {
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| (*name, value.as_str()));
        headers
            .chain([("content-type", "application/json")])
            .collect()
    }

    fn send(&self, method: &str, path: &str, body: Vec<u8>) -> HttpResponse {
        let url = format!("{}{path}", self.api);
        // Retry, because the gateway closes an idle connection together with the revoked watch.
        until("the gateway responds", || {
            self.http
                .send(method, &url, &self.headers(), body.clone())
                .ok()
        })
    }

    fn has_access(&self) -> bool {
        self.send("GET", PODS, Vec::new()).status == 200
    }

    fn watch(&self) -> Response {
        let url = format!("{}{PODS}?watch=true&resourceVersion=0", self.api);
        let watch = self.http.open(&url, &self.headers());
        assert!(watch.status().is_success(), "{}: {watch:?}", self.kind);
        watch
    }

    fn user_info(&self) -> Value {
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
        let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
        self.send("POST", path, review.to_string().into()).json()["status"]["userInfo"].take()
    }

    fn extra(&self, key: &str) -> String {
        let user = self.user_info();
        let value = user["extra"][key][0].as_str();
        value
            .unwrap_or_else(|| panic!("{}: {user}", self.kind))
            .into()
    }

    fn by_session(&self) -> String {
        let marker = self.extra("gatepass.dev/session");
        format!(
            "--session={}",
            Marker::parse(&marker).expect("a marker").session
        )
    }

    fn by_credential_id(&self) -> String {
        let id = self.extra("authentication.kubernetes.io/credential-id");
        format!("--credential-id={id}")
    }
}

fn start_world() -> World {
    let world = World::with_setup(&DIRS, "all", |setup| {
        setup.enable_gateway();
        dashboard::enable(setup);
        setup.edit(|config| {
            config["gateway"]["bearerTokens"] = "always".into();
            config["sudo"] = json!([{"role": "admin", "for": [GROUP], "login": {"maxAge": "off"}}]);
        });
    });
    let callback = format!("{}/v1/callback", world.issuer.url);
    world.idp.set(&json!({"webRedirect": callback}));
    world.idp.set_user(USER, &json!({"groups": [GROUP]}));
    world.cluster.allow_list_pods(GROUP);
    world
}

/// The certificate, key and token that the plugin returns in this form.
fn credential(machine: &Machine, issuer: &Issuer, form: &str) -> [String; 3] {
    let args = [
        "get-credential",
        "--issuer",
        &issuer.url,
        "--gateway",
        "--credential",
        form,
    ];
    let status = machine.gatepass(&args).expect_ok().json()["status"].take();
    ["clientCertificateData", "clientKeyData", "token"]
        .map(|field| status[field].as_str().unwrap_or_default().into())
}

fn scoped_client(
    kind: &'static str,
    command: &ScopedCommand<'_>,
    issuer: &Issuer,
) -> (Client, PathBuf) {
    let read =
        |file| fs::read_to_string(command.directory.join(file)).expect("the command is running");
    let client = Client::new(
        kind,
        issuer,
        [&read("tls.crt"), &read("tls.key"), &read("token")],
    );
    (client, command.directory.join("tls.crt"))
}

fn browser_client(world: &World) -> Client {
    let cookie = dashboard::log_in(world, USER);
    Client {
        kind: "cookie",
        http: world.issuer.http.clone(),
        api: format!("{}/ui/clusters/main", world.issuer.url),
        headers: vec![
            ("cookie", cookie),
            ("sec-fetch-site", "same-origin".into()),
            ("sec-fetch-dest", "empty".into()),
        ],
    }
}

/// Returns a client with a break-glass certificate, and that certificate.
fn emergency_client(issuer: &Issuer) -> (Client, String) {
    let quorum = Quorum::new(&issuer.url, None);
    fs::write(issuer.dir().join("a.kit"), quorum.kit.file_contents())
        .expect("the directory is writable");
    issuer.trust_kits(&json!([{"kit": "a.kit"}]));
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let certificate = quorum.sign(key.public_key_raw(), unix_time() + 3000).pem;
    let client = Client::new(
        "break-glass",
        issuer,
        [&certificate, &key.serialize_pem(), ""],
    );
    (client, certificate)
}

#[test]
fn successful_revoke_ends_exactly_the_described_credentials() {
    let world = start_world();
    let issuer = &world.issuer;
    let machine = world.machine_without_desktop(USER);
    machine.write_kubeconfig(&kubeconfig(vec![issuer.gateway_entry("here")]));
    machine.whoami();
    let from_plugin = |kind, form| {
        Client::new(
            kind,
            issuer,
            credential(&machine, issuer, form)
                .each_ref()
                .map(String::as_str),
        )
    };
    let lend_command = ScopedCommand::start(&machine, LEND);
    let sudo_command = ScopedCommand::start(&machine, SUDO);
    let (lend, lend_file) = scoped_client("lend", &lend_command, issuer);
    let (sudo, sudo_file) = scoped_client("sudo", &sudo_command, issuer);
    let (emergency, emergency_pem) = emergency_client(issuer);
    let certificate = from_plugin("certificate", "certificate");
    let token = from_plugin("token", "both");
    let bearer = from_plugin("bearer", "token");
    let cookie = browser_client(&world);
    let clients = [
        &certificate,
        &token,
        &bearer,
        &cookie,
        &lend,
        &sudo,
        &emergency,
    ];
    let by_file = |name: &str, pem: &str| {
        fs::write(world.dir.join(name), pem).expect("the directory is writable");
        format!("--certificate={}", world.dir.join(name).display())
    };
    let uid = certificate.user_info()["uid"].take();

    let user = "certificate token bearer cookie lend sudo";
    let login = "certificate token bearer lend sudo";
    let table = [
        (format!("--user={USER}"), user),
        (format!("--uid={}", uid.as_str().expect("a UID")), user),
        (format!("--group={GROUP}"), user),
        (
            format!("--subject={USER} --subject-issuer={}", world.idp.issuer),
            user,
        ),
        (certificate.by_session(), login),
        (cookie.by_session(), "cookie"),
        (lend.by_session(), "lend"),
        (sudo.by_session(), "sudo"),
        (certificate.by_credential_id(), "certificate token bearer"),
        (cookie.by_credential_id(), "cookie"),
        (lend.by_credential_id(), "lend"),
        (sudo.by_credential_id(), "sudo"),
        (emergency.by_credential_id(), "break-glass"),
        (
            by_file("login.crt", &credential(&machine, issuer, "certificate")[0]),
            login,
        ),
        (format!("--certificate={}", lend_file.display()), "lend"),
        (format!("--certificate={}", sudo_file.display()), "sudo"),
        (by_file("emergency.crt", &emergency_pem), "break-glass"),
    ];
    let operator = Operator::new(&world);
    let _runtime_guard = runtime().enter();
    for (flags, described) in table {
        let flags: Vec<_> = flags.split(' ').collect();
        until("all credentials work", || {
            clients.iter().all(|client| client.has_access())
        });
        let watches = clients.map(Client::watch);
        let revoked = operator.run(&[&["revoke", "--require-known"], &flags[..]].concat());
        let revoked = revoked.expect_ok().stdout;
        for (client, watch) in clients.into_iter().zip(watches) {
            let is_described = described.split(' ').any(|kind| kind == client.kind);
            assert_eq!(
                client.has_access(),
                !is_described,
                "{flags:?}: {}",
                client.kind
            );
            if is_described {
                wait_until_closed(watch);
            }
        }
        let undo = revoked
            .lines()
            .find_map(|line| line.split_once("To undo it: kubectl gatepass "));
        let undo: Vec<_> = undo.expect("a command").1.split(' ').collect();
        operator.run(&undo).expect_ok();
    }
    for flag in ["--user=break-glass:alice", "--group=gatepass:break-glass"] {
        operator
            .run(&["revoke", flag])
            .expect_refused(&["--credential-id"]);
    }
}

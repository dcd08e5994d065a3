//! A user whose current context is of one kind, and the servers behind that context.

use std::fs;
use std::path::Path;

use harness::break_glass::participant::{KeyKind, Participant};
use harness::client::machine::{CommandOutput, Machine, kubeconfig};
use harness::issuer::IssuerSetup;
use harness::net::addresses::PROXY_ONLY_HOST;
use harness::net::http::Http;
use harness::net::line::Line;
use harness::net::proxy::Proxy;
use harness::system::process::write_atomically;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("context_table");

pub(super) const CONTEXT: &str = "here";
const CLOSED_PORT: &str = "https://127.0.0.1:1";

const KUBERC: &str = r#"
apiVersion: kubectl.config.k8s.io/v1beta1
kind: Preference
defaults:
- {command: apply, options: [{name: server-side, default: "true"}]}
- {command: delete, options: [{name: interactive, default: "true"}]}
- {command: get, options: [{name: output, default: wide}]}
"#;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Plain,
    /// Only the `proxy-url` resolves the gateway's name.
    Proxy,
    /// The `server` is a local port, as with `ssh -L`, and the gateway's name does not resolve.
    Tunnel,
    /// The `tls-server-name` is an IP address at which nothing listens.
    ServerName,
    /// The `server` is a second load balancer, which only the proxy reaches.
    ServerNameAndProxy,
    Profile,
    DirectMode,
    /// The entries are in two files, and the first hides a cluster of the second.
    SeveralFiles,
    Kuberc,
}

pub(super) struct Fixture {
    pub(super) alice: Participant,
    pub(super) username: String,
    pub(super) world: World,
    kind: Kind,
    proxy: Proxy,
    tunnel: Line,
}

impl Fixture {
    pub(super) fn start(name: &'static str, kind: Kind) -> Self {
        let world = match kind {
            Kind::DirectMode => World::with_webhooks(&DIRS, name, |_| {}),
            _ => World::with_setup(&DIRS, name, |setup| configure_gateway(setup, name, kind)),
        };

        let username = format!("{name}-user");
        world.idp.set_user(&username, &json!({"groups": [name]}));
        world.cluster.admin_ok(&[
            "create",
            "clusterrolebinding",
            &username,
            "--clusterrole=gatepass-revoker",
            &format!("--user={username}"),
        ]);
        world.cluster.allow_list_pods(name);

        let machine = world.machine_without_desktop(&username);
        let mut fixture = Self {
            alice: Participant::on_machine(machine, "alice", KeyKind::X25519),
            username,
            kind,
            proxy: Proxy::start(),
            tunnel: Line::to(world.issuer.direct_port()),
            world,
        };
        fixture.write_kubeconfig();
        fixture
    }

    fn server(&self) -> String {
        match self.kind {
            Kind::Tunnel | Kind::ServerName => format!("https://127.0.0.1:{}", self.tunnel.port),
            Kind::ServerNameAndProxy => format!("https://internal.test:{}", self.tunnel.port),
            Kind::DirectMode => self.world.cluster.url.clone(),
            _ => self.world.issuer.url.clone(),
        }
    }

    fn cluster_entry(&self) -> Value {
        let issuer = &self.world.issuer;
        if self.kind == Kind::DirectMode {
            let cluster = &self.world.cluster;
            return cluster.entry(CONTEXT, &issuer.url, &issuer.serving_ca);
        }

        let mut entry = issuer.gateway_entry(CONTEXT);
        let cluster = &mut entry["cluster"];
        cluster["server"] = self.server().into();
        if self.server() != issuer.url {
            cluster["tls-server-name"] = gateway_host(self.kind).trim_matches(['[', ']']).into();
        }
        if matches!(self.kind, Kind::Proxy | Kind::ServerNameAndProxy) {
            cluster["proxy-url"] = format!("http://{}", self.proxy.address).into();
        }
        entry
    }

    /// The plugin's arguments, as `setup` writes them.
    fn exec_args(&self) -> Vec<&str> {
        let mut args = vec!["get-credential", "--issuer", &self.world.issuer.url];
        if self.kind != Kind::DirectMode {
            args.push("--gateway");
        }
        if self.kind == Kind::Profile {
            args.extend(["--profile", "work"]);
        }
        args
    }

    fn write_kubeconfig(&mut self) {
        let unreachable = |name| json!({"name": name, "cluster": {"server": CLOSED_PORT}});
        let mut config = kubeconfig(vec![self.cluster_entry(), unreachable("elsewhere")]);
        config["contexts"][1]["context"]["user"] = "".into();
        config["users"][0]["user"]["exec"]["args"] = json!(self.exec_args());

        let machine = &mut self.alice.machine;
        if self.kind == Kind::SeveralFiles {
            let users = config["users"].take();
            let second = json!({"users": users, "clusters": [unreachable(CONTEXT)]});
            write_atomically(&machine.dir.join("second"), &second.to_string());

            let dir = machine.dir.display();
            let files = format!("{dir}/kubeconfig:{dir}/missing:{dir}/second");
            machine.set_env("KUBECONFIG", &files);
        }
        if self.kind == Kind::Kuberc {
            let dir = machine.dir.join("home/.kube");
            fs::create_dir(&dir).expect("the home directory is new");
            write_atomically(&dir.join("kuberc"), KUBERC);
        }
        machine.write_kubeconfig(&config);
    }

    pub(super) fn machine(&self) -> &Machine {
        &self.alice.machine
    }

    /// Runs a command line in a terminal.
    pub(super) fn shell(&self, command: &str) -> CommandOutput {
        let machine = self.machine();
        machine.start("sh", &["-c", command]).finish(machine)
    }

    pub(super) fn gatepass(&self, arguments: &str) -> CommandOutput {
        self.shell(&format!("kubectl gatepass {arguments}"))
    }

    /// Returns the output of a command that needs the gateway. In direct mode, asserts that the
    /// command says so.
    pub(super) fn gateway_command(&self, arguments: &str) -> Option<String> {
        let output = self.gatepass(arguments);
        if self.kind == Kind::DirectMode {
            output.expect_refused(&["gateway"]);
            return None;
        }
        Some(output.expect_ok().stdout)
    }

    /// The identity of kubectl, which cannot log in without a terminal.
    pub(super) fn whoami(&self) -> Value {
        let whoami = ["auth", "whoami", "-o", "json"];
        let output = self.machine().kubectl_without_terminal(&whoami);
        output.expect_ok().json()["status"]["userInfo"].take()
    }

    pub(super) fn credential_id(&self) -> String {
        let id = &self.whoami()["extra"]["authentication.kubernetes.io/credential-id"][0];
        id.as_str().expect("a string").to_owned()
    }

    /// Returns a client that has the current certificate.
    pub(super) fn copy_credential(&self) -> Http {
        let args = [self.exec_args(), vec!["--credential=certificate"]].concat();
        let credential = self.machine().gatepass(&args).expect_ok().json();
        let [certificate, key] = ["clientCertificateData", "clientKeyData"]
            .map(|name| credential["status"][name].as_str().expect("a string"));

        let cas = self.world.issuer.serving_ca.clone() + &self.world.cluster.ca;
        let copy = Http::with_client_cert(&cas, certificate, key);
        assert_eq!(self.status_for(&copy), 200);
        copy
    }

    /// The status code with which the server responds when this client lists pods.
    pub(super) fn status_for(&self, client: &Http) -> u16 {
        let server = match self.kind {
            Kind::DirectMode => self.server(),
            _ => self.world.issuer.direct_url(),
        };
        let url = format!("{server}/api/v1/namespaces/default/pods");
        let response = client.send("GET", &url, &[], Vec::new());
        response.expect("the server responds").status
    }

    /// Makes the server respond to the cached credential with a 401. The session stays valid.
    pub(super) fn invalidate_credential(&mut self) {
        if self.kind != Kind::DirectMode {
            let spec = json!({"target": {"credentialId": self.credential_id()}});
            return self.world.cluster.revoke(&self.username, &spec);
        }

        // An API server responds to a revoked certificate with a 403, so replace the CA instead.
        let world = &mut self.world;
        let read = |file: &Path| fs::read_to_string(file).expect("the file exists");
        let old_ca = read(&world.issuer.dir().join("ca.crt"));
        let new = IssuerSetup::init(&world.dir.join("new-keys"), "new", &world.idp);
        for file in ["ca.crt", "ca.key"] {
            fs::copy(new.dir.join(file), world.issuer.dir().join(file)).expect("the file exists");
        }
        world.issuer.restart();

        world.cluster.trust_client_ca(&new.client_ca());
        let bundle = world.cluster.client_ca_file();
        write_atomically(&bundle, &read(&bundle).replace(&old_ca, ""));
    }

    pub(super) fn trust_kit(&self, kit: &Path) {
        if self.kind != Kind::DirectMode {
            return self.world.issuer.trust_kits(&json!([{"kit": kit}]));
        }

        let ca = self.alice.run(&["verify", "--ca"]).expect_ok().stdout;
        self.world.cluster.trust_client_ca(&ca);
    }

    /// Changes the current context until the result is dropped.
    pub(super) fn switch_to_unreachable_context(&self) -> ContextGuard<'_> {
        use_context(self.machine(), "elsewhere");
        ContextGuard(self.machine())
    }

    /// The proxy ignores host names, so a request for the wrong one would succeed.
    pub(super) fn assert_proxy_saw_only_the_server(&self) {
        for target in self.proxy.take_targets() {
            assert_eq!(format!("https://{target}"), self.server());
        }
    }
}

pub(super) struct ContextGuard<'a>(&'a Machine);

impl Drop for ContextGuard<'_> {
    fn drop(&mut self) {
        use_context(self.0, CONTEXT);
    }
}

fn use_context(machine: &Machine, name: &str) {
    let mut config = machine.read_kubeconfig();
    config["current-context"] = name.into();
    machine.write_kubeconfig(&config);
}

/// The host in the issuer's URL. The issuer listens only on 127.0.0.1.
fn gateway_host(kind: Kind) -> &'static str {
    match kind {
        Kind::Proxy | Kind::Tunnel | Kind::ServerNameAndProxy => PROXY_ONLY_HOST,
        Kind::ServerName => "[::1]",
        _ => "localhost",
    }
}

fn configure_gateway(setup: &IssuerSetup, group: &str, kind: Kind) {
    setup.enable_gateway();
    setup.edit(|config| {
        config["cluster"]["url"] = setup.url().replace("localhost", gateway_host(kind)).into();
        config["sudo"] = json!([{"role": "cluster-admin", "for": [group], "longest": "30m"}]);
    });
}

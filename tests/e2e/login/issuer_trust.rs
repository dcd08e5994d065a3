//! The plugin pins a trusted issuer's identity, and keeps that pin until the user explicitly
//! replaces it.

use harness::client::machine::Machine;
use harness::idp::Idp;
use harness::issuer::{Issuer, IssuerSetup, client_config};
use harness::net::load_balancer::LoadBalancer;
use harness::system::terminal::{Input, Terminal};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};
use url::Url;

static DIRS: TestDirs = TestDirs::new("issuer_trust");

struct Fixture {
    idp: Idp,
    issuer: Issuer,
    alice: Machine,
}

impl Fixture {
    /// An issuer that Alice has pinned by running `login` with its URL.
    fn new(name: &'static str) -> Self {
        let World {
            idp, issuer, dir, ..
        } = World::new(&DIRS, name);
        let alice = Machine::new(&dir.join("alice"), "alice", &idp);
        login(&alice, &issuer, &[]).expect_ok();
        Self { idp, issuer, alice }
    }

    fn pins(&self) -> Value {
        let text = std::fs::read_to_string(self.alice.dir.join("state/gatepass/accepted.json"));
        serde_json::from_str(&text.expect("an issuer is pinned")).expect("the pins are JSON")
    }
}

fn login(
    alice: &Machine,
    issuer: &Issuer,
    extra_args: &[&str],
) -> harness::client::machine::CommandOutput {
    let ca = issuer.serving_ca_file().display().to_string();
    alice.gatepass(&[&["login", &issuer.url, "--issuer-ca", &ca], extra_args].concat())
}

#[test]
fn changed_cluster_id_requires_interactive_setup() {
    let mut fixture = Fixture::new("cluster-id");
    let (pinned, logins) = (fixture.pins(), fixture.idp.stats().logins());
    fixture.issuer = fixture.issuer.restart_with(|config| {
        config["cluster"]["id"] = json!("another-cluster");
        config["cluster"]["apiServer"] = json!({"url": "https://api.example.com"});
    });

    let idp_ca = fixture.idp.ca_file.display().to_string();
    for extra_args in [
        &[][..],
        &["--idp-ca", &idp_ca],
        &["--profile", "work"],
        &["--replaces", "https://localhost:1"],
    ] {
        login(&fixture.alice, &fixture.issuer, extra_args)
            .expect_refused(&["another-cluster", "kubectl gatepass setup …"]);
        assert_eq!(
            (fixture.pins(), fixture.idp.stats().logins()),
            (pinned.clone(), logins),
            "{extra_args:?}"
        );
    }

    let mut setup = fixture.alice.command("kubectl-gatepass");
    setup.args(["setup", &fixture.issuer.url]);
    let mut unattended_setup = fixture.alice.command("kubectl-gatepass");
    unattended_setup.args(["setup", &fixture.issuer.url, "--yes"]);
    fixture
        .alice
        .run(&mut unattended_setup)
        .expect_refused(&["another-cluster"]);
    assert_eq!(fixture.pins(), pinned);

    let finished =
        Terminal::start(&setup).answer_prompts(&[("Trust this issuer", Input::Line("yes"))]);
    assert!(finished.expect_ok().output.contains("WARNING"));
    assert_eq!(fixture.pins()["issuers"][0]["clusterId"], "another-cluster");
}

#[test]
fn reports_changed_scopes_once() {
    let mut fixture = Fixture::new("scopes");
    for scopes in [
        json!(["openid", "profile", "groups", "email"]),
        json!(["openid", "profile", "groups"]),
    ] {
        fixture.issuer = fixture
            .issuer
            .restart_with(|config| client_config(config)["scopes"] = scopes.clone());

        let doctor = fixture.alice.gatepass(&["doctor"]).stdout;
        let is_reported =
            doctor.contains("did not request: email; next: log in again: kubectl gatepass login");
        assert_eq!(
            is_reported,
            scopes.to_string().contains("email"),
            "{doctor}"
        );

        let first = login(&fixture.alice, &fixture.issuer, &[]).expect_ok();
        assert!(
            first.stderr.contains("scopes have changed"),
            "{}",
            first.stderr
        );

        let second = login(&fixture.alice, &fixture.issuer, &[]).expect_ok();
        assert!(
            !second.stderr.contains("scopes have changed"),
            "{}",
            second.stderr
        );

        let login_url = Url::parse(
            &fixture
                .alice
                .opened_urls()
                .pop()
                .expect("a browser was opened"),
        )
        .expect("a URL");
        let requested = login_url
            .query_pairs()
            .find(|(name, _)| name == "scope")
            .expect("scopes")
            .1;
        assert_eq!(json!(requested.split(' ').collect::<Vec<_>>()), scopes);
    }
}

#[test]
fn moved_issuer_requires_replaces_flag() {
    let fixture = Fixture::new("moved");
    let setup = IssuerSetup::init(&fixture.alice.dir.join("moved"), "moved", &fixture.idp)
        .for_cluster(DIRS.shared_cluster());
    setup.edit(|config| config["cluster"]["id"] = json!(fixture.issuer.cluster_id));
    let moved = setup.serve();
    for extra_args in [&[][..], &["--replaces", "https://localhost:1"]] {
        login(&fixture.alice, &moved, extra_args).expect_refused(&["--replaces"]);
    }
    login(&fixture.alice, &moved, &["--replaces", &fixture.issuer.url]).expect_ok();
    let issuers = fixture.pins()["issuers"]
        .as_array()
        .cloned()
        .expect("a list");
    assert_eq!(issuers.len(), 1);
    assert_eq!(issuers[0]["url"], moved.url);
}

#[test]
fn configured_pins_override_kubeconfig() {
    let world = World::new(&DIRS, "file");
    let untrusted = world.another_issuer("untrusted", &world.cluster);
    let alice = world.machine("alice");
    let issuer = &world.issuer;
    // The kubeconfig names another CA for the issuer, as in a man-in-the-middle attack.
    let mut command = alice.command("kubectl-gatepass");
    command
        .args(["get-credential", "--issuer", &issuer.url, "--issuer-ca"])
        .arg(untrusted.serving_ca_file());
    alice.run(&mut command).expect_refused(&["its CA"]);
    assert_eq!((issuer.connections(), alice.opened_urls().len()), (0, 0));

    alice.get_credential(issuer).expect_ok();
    alice.configure(|config| config["issuers"][0]["clusterId"] = json!("expected"));
    alice
        .gatepass(&["login", &issuer.url])
        .expect_refused(&["expected"]);
}

#[test]
fn kubeconfig_can_only_run_get_credential() {
    let fixture = Fixture::new("commands");
    let untrusted = LoadBalancer::start(fixture.issuer.direct_port());
    let url = format!("https://localhost:{}", untrusted.port);
    let before = (fixture.pins(), fixture.idp.stats().connections());
    for args in [
        &["login", &url, "--browser-command", "/bin/true"][..],
        &["setup", &url, "--yes"],
        &["logout", "--all"],
        &["status"],
        &["doctor"],
    ] {
        let mut command = fixture.alice.command("kubectl-gatepass");
        command.args(args);
        let info = concat!(
            r#"{"kind":"ExecCredential","apiVersion":"client.authentication.k8s.io/v1","#,
            r#""spec":{"interactive":false}}"#
        );
        command.env("KUBERNETES_EXEC_INFO", info);
        let refused = fixture
            .alice
            .run(&mut command)
            .expect_refused(&["may run only get-credential"]);
        assert!(refused.stdout.is_empty(), "{args:?}");
    }
    assert_eq!(untrusted.connections(), 0);
    assert_eq!((fixture.pins(), fixture.idp.stats().connections()), before);
    fixture.alice.get_credential(&fixture.issuer).expect_ok();
    assert_eq!(
        fixture.alice.opened_urls().len(),
        1,
        "the session was not deleted"
    );
}

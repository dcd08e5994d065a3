//! A kubeconfig is untrusted input. A malicious one cannot make the plugin send secrets or run
//! programs, and the resulting error suggests a safe command.

use std::path::Path;

use harness::client::machine::{CommandOutput, Machine};
use harness::idp::Idp;
use harness::issuer::{Issuer, IssuerSetup};
use harness::kubernetes::cluster::base64;
use harness::net::load_balancer::LoadBalancer;
use harness::system::process::install_script;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("hostile_kubeconfig");

struct Fixture {
    idp: Idp,
    issuer: Issuer,
    alice: Machine,
}

impl Fixture {
    /// Alice trusts the issuer but has never logged in.
    fn new(name: &'static str) -> Self {
        let world = World::new(&DIRS, name);
        let alice = world.machine("alice");
        let World { idp, issuer, .. } = world;
        Self { idp, issuer, alice }
    }

    /// Runs kubectl with a kubeconfig whose exec stanza and cluster extension an attacker has
    /// changed.
    fn kubectl_with(&self, tamper: impl FnOnce(&mut Value, &mut Value)) -> CommandOutput {
        self.write_kubeconfig(tamper);
        self.alice.kubectl(&["get", "--raw=/version"])
    }

    fn write_kubeconfig(&self, tamper: impl FnOnce(&mut Value, &mut Value)) {
        let mut exec = Machine::exec_stanza();
        let mut extension = json!({
            "issuer": self.issuer.url,
            "certificateAuthorityData": base64(&self.issuer.serving_ca),
        });
        tamper(&mut exec, &mut extension);
        self.alice.write_kubeconfig(&json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "hostile",
            "contexts": [{"name": "hostile", "context": {"cluster": "hostile", "user": "hostile"}}],
            "users": [{"name": "hostile", "user": {"exec": exec}}],
            "clusters": [{
                "name": "hostile",
                "cluster": {
                    "server": "https://127.0.0.1:1",
                    "insecure-skip-tls-verify": true,
                    "extensions": [{
                        "name": "client.authentication.k8s.io/exec",
                        "extension": extension,
                    }],
                },
            }],
        }));
    }

    /// The number of connections to the issuer and the identity provider.
    fn connections(&self) -> u64 {
        self.issuer.connections() + self.idp.stats().connections()
    }
}

#[test]
fn sends_no_credentials_to_untrusted_issuer() {
    let fixture = Fixture::new("unknown-issuer");
    let before = fixture.connections();
    // An untrusted issuer that would respond if contacted.
    let untrusted = LoadBalancer::start(fixture.issuer.direct_port());
    let url = format!("https://localhost:{}", untrusted.port);
    fixture.write_kubeconfig(|_, extension| extension["issuer"] = json!(url));

    // Without a terminal, the plugin contacts no one.
    fixture
        .alice
        .kubectl_without_terminal(&["get", "--raw=/version"])
        .expect_refused(&[
            "is not trusted on this machine",
            "from your platform team: kubectl gatepass setup …",
        ]);
    assert_eq!(
        (untrusted.connections(), fixture.connections()),
        (0, before)
    );
    assert!(fixture.alice.opened_urls().is_empty());

    // In a terminal, the plugin fetches the issuer's identity to show it, as ssh does for a host.
    // Without confirmation, no login starts.
    fixture
        .alice
        .kubectl(&["get", "--raw=/version"])
        .expect_refused(&["did not respond like a Gatepass issuer"]);
    assert_eq!(
        (untrusted.connections(), fixture.connections()),
        (1, before),
        "only the untrusted issuer was contacted, once"
    );
    assert!(fixture.alice.opened_urls().is_empty());
    assert_eq!(
        (fixture.idp.stats().logins(), fixture.issuer.issued_count()),
        (0, 0)
    );
}

#[test]
fn rejects_unsafe_settings_in_kubeconfig() {
    let fixture = Fixture::new("settings");
    let before = fixture.connections();
    let payload = fixture.alice.dir.join("payload");
    install_script(&payload, "#!/bin/sh\ntouch \"$0-was-run\"\n");
    let payload = payload.display().to_string();

    let assert_refused = |setting: &str, run: CommandOutput, next_step: &str| {
        run.expect_refused(&[setting, next_step]);
        assert_eq!(fixture.connections(), before, "{setting}: nothing is sent");
        assert!(
            fixture.alice.opened_urls().is_empty(),
            "{setting}: no browser opens"
        );
        assert!(
            !Path::new(&format!("{payload}-was-run")).exists(),
            "{setting}: nothing runs"
        );
    };
    for name in [
        "BROWSER_COMMAND",
        "TOKEN_FILE",
        "STORE",
        "IDP_CA",
        "FLOW",
        "LOG",
        "ANYTHING",
    ] {
        let variable = format!("GATEPASS_{name}");
        let run = fixture
            .kubectl_with(|exec, _| exec["env"] = json!([{"name": variable, "value": payload}]));
        assert_refused(&variable, run, "kubectl gatepass login");
    }
    for key in [
        "browserCommand",
        "tokenFile",
        "store",
        "identityProviders",
        "idpCertificateAuthority",
        "anything",
    ] {
        let run = fixture.kubectl_with(|_, extension| extension[key] = json!(payload));
        assert_refused(key, run, "kubectl gatepass login");
    }
    for argument in [
        "--browser-command",
        "--idp-ca",
        "--idp",
        "--store",
        "--token-file",
        "--config",
    ] {
        let run = fixture
            .kubectl_with(|exec, _| exec["args"] = json!(["get-credential", argument, payload]));
        assert_refused(argument, run, "");
    }

    // The permitted settings work.
    let allowed = fixture.kubectl_with(|exec, extension| {
        exec["env"] = json!([
            {"name": "GATEPASS_ISSUER", "value": fixture.issuer.url},
            {"name": "GATEPASS_PROFILE", "value": "work"},
        ]);
        extension["profile"] = json!("work");
    });
    assert_eq!(fixture.issuer.issued_count(), 1, "{}", allowed.stderr);
}

#[test]
fn cluster_tls_settings_do_not_apply_to_issuer() {
    let fixture = Fixture::new("tls");
    // The issuer is pinned without its CA, and the kubeconfig disables TLS verification.
    fixture
        .alice
        .configure(|config| config["issuers"] = json!([{"url": fixture.issuer.url}]));
    let before = fixture.idp.stats().connections();
    let refused = fixture.kubectl_with(|_, extension| {
        extension
            .as_object_mut()
            .expect("an object")
            .remove("certificateAuthorityData");
    });
    refused.expect_refused(&["certificate"]);
    assert_eq!(
        (
            fixture.idp.stats().connections(),
            fixture.issuer.issued_count()
        ),
        (before, 0),
        "the identity provider was not contacted"
    );
    assert!(fixture.alice.opened_urls().is_empty());
}

// Issuers that claim another issuer's identity.

#[test]
fn rejects_issuer_claiming_another_url() {
    let fixture = Fixture::new("claims-url");
    let setup = IssuerSetup::init(&fixture.alice.dir.join("hostile"), "hostile", &fixture.idp)
        .for_cluster(DIRS.shared_cluster());
    let real_url = setup.url();
    setup.edit(|config| config["cluster"]["url"] = json!(fixture.issuer.url));
    let hostile = setup.serve();
    let ca = hostile.serving_ca_file().display().to_string();
    fixture
        .alice
        .gatepass(&["login", &real_url, "--issuer-ca", &ca])
        .expect_refused(&[&fixture.issuer.url]);
    assert!(fixture.alice.opened_urls().is_empty());
    assert_eq!(
        (fixture.idp.stats().logins(), hostile.issued_count()),
        (0, 0)
    );
}

#[test]
fn rejects_issuer_claiming_another_cluster_id() {
    let fixture = Fixture::new("claims-id");
    fixture.alice.get_credential(&fixture.issuer).expect_ok();
    let setup = IssuerSetup::init(&fixture.alice.dir.join("hostile"), "hostile", &fixture.idp)
        .for_cluster(DIRS.shared_cluster());
    setup.edit(|config| config["cluster"]["id"] = json!(fixture.issuer.cluster_id));
    let hostile = setup.serve();
    let ca = hostile.serving_ca_file().display().to_string();
    fixture
        .alice
        .gatepass(&["login", &hostile.url, "--issuer-ca", &ca])
        .expect_refused(&[&fixture.issuer.cluster_id]);
    assert_eq!(
        (
            fixture.alice.opened_urls().len(),
            fixture.idp.stats().logins(),
            hostile.issued_count()
        ),
        (1, 1, 0)
    );
}

//! Each signer deployed with the chart, and what an attacker gains by stealing the issuer's Secret.

use std::path::Path;

use data_encoding::BASE64;
use harness::client::client_go::GoClient;
use harness::issuer::IssuerSetup;
use harness::issuer::exchange::ManualLogin;
use harness::kubernetes::helm::Release;
use harness::net::addresses::{host_address, node_address};
use harness::net::http::Http;
use harness::signers::pkcs11::{PIN, Pkcs11Token, SOFTHSM};
use harness::signers::{Aws, KeyService, Vault};
use harness::system::clock::unix_time;
use harness::system::process::{until, write_atomically, write_secret};
use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};

use super::DIRS;
use crate::deploy::helm::{install, prepare, set_up_user};

const CHECK: &str =
    "exec deploy/gatepass -c issuer -- /gatepass-issuer check --config /etc/gatepass/issuer.yaml";

/// Runs an attacker's issuer with a copy of the Secret. Returns the real gateway's status codes for
/// two forged gateway tokens: an ordinary one, made with `marker.key`, and a scoped one, made with
/// `ca.key`.
fn attacker_statuses(release: &Release<'_>, name: &'static str) -> [u16; 2] {
    let keys = release.keys();
    let stolen_file = |file: &str| {
        String::from_utf8(
            BASE64
                .decode(keys[file].as_str().expect("a file").as_bytes())
                .expect("base64"),
        )
        .expect("text")
    };
    let (url, ca) = (
        format!("https://{}:{}", node_address(), release.port),
        stolen_file("serving-ca.crt"),
    );
    let cluster_info = Http::trusting(&ca).send(
        "GET",
        &format!("{url}{}", gatepass_api::path::CLUSTER),
        &[],
        Vec::new(),
    );
    let attacker = IssuerSetup::init(&DIRS.dir(name), name, release.idp).for_cluster(release.node);
    attacker.enable_gateway();
    attacker.edit(|config| {
        config["cluster"]["id"] = cluster_info.expect("a response").json()["clusterId"].take()
    });
    for file in ["ca.crt", "ca.key", "marker.key"] {
        write_secret(&attacker.dir.join(file), &stolen_file(file));
    }
    let (attacker, login, key) = (
        attacker.serve(),
        ManualLogin::new(release.idp, "alice"),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key"),
    );
    let csr = CertificateParams::default()
        .serialize_request(&key)
        .and_then(|csr| csr.pem())
        .expect("a request");
    let request = || login.request(&attacker).with_member("csr", &*csr);
    [
        request(),
        request().with_member(
            "purpose",
            json!({"by": "attacker", "until": unix_time() + 600}),
        ),
    ]
    .map(|request| {
        let response = request.send(&login.keys.key, &attacker);
        let [certificate, token] = ["certificate", "pass"]
            .map(|name| response.expect_issued()[name].as_str().expect("a string"));
        let http = Http::with_client_cert(&ca, certificate, &key.serialize_pem());
        http.open(
            &format!("{url}/api"),
            &[("authorization", &format!("Bearer {token}"))],
        )
        .status()
        .as_u16()
    })
}

/// Writes `signer` to a values file, and returns the Helm flag for that file. File paths are left
/// out, because the chart provides them.
fn signer_values_flag(name: &'static str, mut signer: Value) -> String {
    for section in signer.as_object_mut().expect("a section").values_mut() {
        section
            .as_object_mut()
            .expect("a section")
            .retain(|key, _| key != "certificate" && key != "tokenFile");
    }
    let file = DIRS.dir(name).join("values.yaml");
    write_atomically(&file, &json!({"signer": signer}).to_string());
    format!("--values {}", file.display())
}

#[track_caller]
fn wait_for_new_pods(release: &Release<'_>) {
    release.kubectl("rollout status deployment gatepass --timeout=180s");
    until("the old replicas are gone", || {
        release.kubectl("get pods -o name").lines().count() == 2
    });
}

#[test]
#[ignore = "node: needs a node and Helm"]
fn external_signer_makes_stolen_secret_useless() {
    let (release, _) = install("moving", 30_463, "--wait");
    release.idp.set_user("kim", &json!({"groups": ["moving"]}));
    release.kubectl("create clusterrolebinding kim --clusterrole=view --user=kim");
    let kim = set_up_user(&release, "kim", &release.kubectl(CHECK));
    kim.whoami();
    assert_eq!(attacker_statuses(&release, "attacker-file"), [200; 2]);

    let vault = Vault::start(
        &DIRS.dir("vault-for-pods"),
        &host_address(),
        release.node,
        "moving",
    );
    let flags = signer_values_flag("vault-values", vault.config_section());
    let clients = GoClient::start(&kim, &["10"]);
    release.helm(
        "upgrade",
        &format!("{flags} --set signer.switchedAt=$(date -u +%FT%TZ)"),
    );
    // During the rollout, newly issued gateway tokens must be valid at both old and new replicas.
    until("the rollout completes", || {
        kim.forget_credential();
        kim.whoami();
        release
            .kubectl("rollout status deployment gatepass --watch=false")
            .contains("successfully")
    });
    wait_for_new_pods(&release);
    clients.expect_no_failure();

    let upgrade = |flags: &str, attacker_name| {
        release.helm("upgrade", flags);
        wait_for_new_pods(&release);
        assert_eq!(attacker_statuses(&release, attacker_name), [401; 2]);
        kim.forget_credential();
        assert_eq!(kim.whoami()["username"], "kim");
    };
    // Backdate the switch, because tokens made with the previous key stay valid for
    // `certificate.ttl` plus five minutes.
    let switched_long_ago = "--set signer.switchedAt=$(date -u -d '16 minutes ago' +%FT%TZ)";
    upgrade(&format!("{flags} {switched_long_ago}"), "attacker-vault");
    let aws = Aws::start(
        &DIRS.dir("aws-for-pods"),
        &host_address(),
        release.node,
        "moving",
    );
    upgrade(
        &signer_values_flag("aws-values", aws.config_section()),
        "attacker-aws",
    );
    assert_eq!(kim.opened_urls().len(), 1);
}

#[test]
#[ignore = "node: needs a node and Helm"]
fn agent_sidecar_recovers_without_restart() {
    let release = prepare("sidecar", 30_464);
    release.kubectl("label namespace sidecar pod-security.kubernetes.io/enforce=restricted");
    let programs = [
        "/usr/bin/ssh-agent",
        "/usr/bin/ssh-add",
        "/usr/lib/openssh/ssh-pkcs11-helper",
        SOFTHSM,
    ];
    release
        .node
        .load_programs("hsm-agent:1", &programs.map(Path::new));
    // A host path volume stands in for the HSM.
    let hsm = Pkcs11Token::softhsm(&release.node.ca_file().with_file_name("hsm"));
    hsm.shell("echo 'directories.tokendir = /hsm/tokens' >pod.conf; chmod -R a+rwX .");
    let (size, modes) = (json!({"storage": "1Mi"}), ["ReadWriteMany"]);
    for (kind, spec) in [
        (
            "PersistentVolume",
            json!({"accessModes": modes, "capacity": size, "hostPath": {"path": "/run/node/hsm"}}),
        ),
        (
            "PersistentVolumeClaim",
            json!({"accessModes": modes, "resources": {"requests": size}}),
        ),
    ] {
        release.node.apply(&json!({
            "apiVersion": "v1",
            "kind": kind,
            "metadata": {"name": "hsm", "namespace": "sidecar"},
            "spec": spec,
        }));
    }
    let agent = json!({
        "image": "hsm-agent:1",
        "module": SOFTHSM,
        "pinSecret": "hsm-pin",
        "env": [{"name": "SOFTHSM2_CONF", "value": "/hsm/pod.conf"}],
        "volumes": [{"name": "hsm", "persistentVolumeClaim": {"claimName": "hsm"}}],
        "volumeMounts": [{"name": "hsm", "mountPath": "/hsm"}],
    });
    release.kubectl("create secret generic hsm-pin --from-literal=pin=000000");
    release.helm(
        "install",
        &signer_values_flag("agent-values", json!({"agent": agent})),
    );
    let log = until("the agent fails to unlock the PKCS#11 token", || {
        Some(release.kubectl("logs deploy/gatepass -c agent || true"))
            .filter(|log| log.contains("Failed to unlock the PKCS#11 token"))
    });
    assert_eq!(log.matches("Could not add card").count(), 1, "{log}");
    release.kubectl(&format!(
        "patch secret hsm-pin --patch '{}'",
        json!({"stringData": {"pin": PIN}})
    ));
    release.kubectl("delete pods --all --now");
    wait_for_new_pods(&release);

    release.idp.set_user("lee", &json!({"groups": ["sidecar"]}));
    let lee = set_up_user(&release, "lee", &release.kubectl(CHECK));
    assert_eq!(lee.whoami()["username"], "lee");
    assert_eq!(attacker_statuses(&release, "attacker-agent"), [401; 2]);

    hsm.shell("mv tokens away");
    lee.whoami();
    lee.forget_credential();
    lee.kubectl(&["get", "--raw=/api"])
        .expect_refused(&["the issuer's SSH agent failed to sign"]);
    hsm.shell("mv away tokens");
    until("a new agent signs", || {
        lee.kubectl(&["get", "--raw=/api"]).ok
    });
    assert_eq!(
        release.kubectl("get pods -o jsonpath={..restartCount}"),
        "0 0 0 0"
    );
}

//! Notifications with the Helm chart on a Kubernetes node.

use std::fs;

use data_encoding::BASE64;
use fakes::quorum::Quorum;
use harness::net::addresses::{host_address, node_address};
use harness::net::http::Http;
use harness::net::receiver::{Receiver, URL_SECRET};
use harness::system::clock::unix_time;
use harness::system::markdown::code_blocks;
use harness::system::process::{combined_output, until};
use harness::system::test_dirs::TestDirs;
use rcgen::KeyPair;
use serde_json::json;

use crate::deploy::helm::{install, prepare, set_up_user};

static DIRS: TestDirs = TestDirs::new("pod_notifications");

#[test]
#[ignore = "node: needs a node and Helm"]
fn network_policy_allows_notification_delivery() {
    let (dir, receiver) = (
        DIRS.dir("files"),
        Receiver::at(host_address().parse().expect("an address")),
    );
    let values = json!({
        "replicas": 1,
        "sudo": [{"role": "debug", "for": ["dev"]}],
        "notifications": {
            "secret": "gatepass-notifications",
            "format": "json",
            "port": receiver.address.port(),
            "ca": receiver.ca.pem(),
        },
    });
    for (name, text) in [("url", receiver.url()), ("values.yaml", values.to_string())] {
        fs::write(dir.join(name), text).expect("the test directory is writable");
    }
    let dir = dir.display();
    // The pod becomes ready although the Secret does not exist yet.
    let (release, _) = install(
        "notified",
        30_478,
        &format!("--wait --values {dir}/values.yaml"),
    );
    let (values, url) = (release.values(), receiver.url());
    let render_with_url =
        format!("helm template deploy/chart {values} --set-string 'notifications.secret={url}'");
    let error = combined_output(&release.try_shell(&render_with_url));
    assert!(
        error.contains("must be the name of a Secret") && !error.contains(URL_SECRET),
        "{error}"
    );
    receiver.start();
    let check =
        "exec deploy/gatepass -- /gatepass-issuer check --config /etc/gatepass/issuer.yaml || true";
    let check_output = release.kubectl(check);
    assert!(
        check_output.contains("FAILED   notifications.urlFile"),
        "{check_output}"
    );

    let create_secret = code_blocks("docs/notifications.md", "sh")
        .pop()
        .expect("a code block");
    let create_secret = create_secret.replace("--namespace gatepass", "--namespace notified");
    release.shell(&format!("cd {dir}\n{create_secret}"));
    // Any change to a pod makes the kubelet update its volumes at once.
    release.kubectl("annotate pods --all secret=created");
    release.idp.set_user("nora", &json!({"groups": ["dev"]}));
    let nora = set_up_user(&release, "nora", &check_output);
    nora.gatepass(&["sudo", "--reason=INC-1", "--", "true"])
        .expect_ok();

    let received = receiver.wait_for_request(0);
    let message = received.json();
    assert_eq!(
        (&message["type"], &message["data"]["user"]),
        (&json!("sudo.granted"), &json!("nora"))
    );
    assert!(received.headers.contains_key("webhook-signature"));
    let manifests_and_logs = release.kubectl("get configmap,deployment -o yaml")
        + &release.kubectl("logs deploy/gatepass");
    assert!(!manifests_and_logs.contains(URL_SECRET));
}

#[test]
#[ignore = "node: needs a node and Helm"]
fn two_replicas_send_one_break_glass_notification() {
    let receiver = Receiver::at(host_address().parse().expect("an address"));
    receiver.start();
    let release = prepare("emergency", 30_479);
    let url = format!("https://{}:{}", node_address(), release.port);
    let quorum = Quorum::new(&url, None);

    let values = json!({
        "preStopSeconds": 1,
        "breakGlass": [{"kit": quorum.kit.file_contents()}],
        "notifications": {
            "secret": "webhook",
            "format": "slack",
            "port": receiver.address.port(),
            "ca": receiver.ca.pem(),
        },
    });
    let values_file = DIRS.dir("emergency").join("values.yaml");
    fs::write(&values_file, values.to_string()).expect("the test directory is writable");
    release.kubectl(&format!(
        "create secret generic webhook '--from-literal=url={}'",
        receiver.url()
    ));
    release.helm(
        "install",
        &format!("--wait --values {}", values_file.display()),
    );

    let keys = release.keys();
    let ca = keys["serving-ca.crt"].as_str().expect("a CA");
    let ca = String::from_utf8(BASE64.decode(ca.as_bytes()).expect("base64")).expect("PEM");
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let certificate = quorum.sign(key.public_key_raw(), unix_time() + 3000);

    let pods = release.kubectl("get pods -o name");
    assert_eq!(pods.lines().count(), 2, "{pods}");
    for pod in pods.lines() {
        // The Service chooses a replica for each new connection.
        until("the replica has seen the certificate", || {
            let client = Http::with_client_cert(&ca, &certificate.pem, &key.serialize_pem());
            client.responds_ok(&format!("{url}/version"))
                && release
                    .kubectl(&format!("logs {pod}"))
                    .contains("break-glass-used")
        });
    }
    receiver.wait_for_request(0);

    // A replica sends its queued notifications when it shuts down.
    release.kubectl("scale deployment gatepass --replicas=0");
    release.wait_for_pods(0);
    assert_eq!(receiver.received().len(), 1);

    // The binding of the break-glass group would outlast the namespace.
    release.shell("helm uninstall gatepass --namespace emergency");
}

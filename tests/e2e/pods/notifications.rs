//! Notifications with the Helm chart on a Kubernetes node.

use std::fs;

use harness::net::addresses::host_address;
use harness::net::receiver::{Receiver, URL_SECRET};
use harness::system::paths::code_blocks;
use harness::system::process::combined_output;
use harness::system::test_dirs::TestDirs;
use serde_json::json;

use crate::deploy::helm::{install, set_up_user};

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

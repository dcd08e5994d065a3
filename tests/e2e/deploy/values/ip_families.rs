//! The chart in IPv6 and dual-stack clusters.

use std::fs;
use std::process::Command;

use harness::system::paths::{helm4, root};
use harness::system::process::combined_output;
use serde_json::{Value, json};

use super::{Rendered, expect_rejected, run_helm};

/// The `ipFamilyPolicy` and the `ipFamilies` of a Service.
fn families(rendered: &Rendered, name: &str) -> Value {
    let is_service =
        |object: &&Value| object["kind"] == "Service" && object["metadata"]["name"] == name;
    let spec = &rendered.0.iter().find(is_service).expect(name)["spec"];
    json!([spec["ipFamilyPolicy"], spec["ipFamilies"]])
}

#[test]
#[ignore = "chart: needs Helm"]
fn services_that_users_reach_can_have_both_families() {
    let kit = fakes::quorum::Quorum::new("https://gatepass.example.com", None).kit;
    let rendered = Rendered::new(&json!({
        "service": {"ipFamilyPolicy": "PreferDualStack", "ipFamilies": ["IPv6", "IPv4"]},
        "breakGlass": [{"kit": kit.file_contents()}],
        "breakGlassService": {
            "enabled": true,
            "loadBalancerSourceRanges": ["2001:db8::/32"],
            "ipFamilyPolicy": "SingleStack",
            "ipFamilies": ["IPv6"],
        },
    }));

    for (name, expected) in [
        ("gatepass", json!(["PreferDualStack", ["IPv6", "IPv4"]])),
        ("gatepass-break-glass", json!(["SingleStack", ["IPv6"]])),
        ("gatepass-replicas", json!([null, null])),
    ] {
        assert_eq!(families(&rendered, name), expected, "{name}");
    }
    assert_eq!(
        families(&Rendered::new(&json!({})), "gatepass"),
        json!([null, null])
    );
    expect_rejected(&json!({"service": {"ipFamilies": ["ipv6"]}}), "ipFamilies");
}

#[test]
#[ignore = "chart: needs Helm"]
fn notes_put_an_ipv6_address_of_the_webhooks_in_brackets() {
    // Responds with the Service's address, or with a file that has the issuer's placeholder.
    const KUBECTL: &str = r#"kubectl() {
        case $* in *clusterIP*) echo "$CLUSTER_IP" ;; *) echo https://ADDRESS/v1/authorize ;; esac
    }"#;
    let install = ["install", "gatepass", "--dry-run=client"];
    let values = json!({"apiServer": "https://api.example.com"});
    let output = run_helm(
        &helm4(),
        &install,
        &root().join("deploy/chart"),
        &values,
        &[],
    );
    let output = combined_output(&output);
    let (_, commands) = output
        .split_once("\n  (\n")
        .expect("the notes have a subshell");
    let (commands, _) = commands.split_once("\n  )\n").expect("the subshell ends");

    for (address, host) in [("10.96.0.7", "10.96.0.7"), ("fd00::a7", "[fd00::a7]")] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        fs::create_dir(dir.path().join("pki")).expect("the directory is writable");
        fs::write(dir.path().join("pki/ca.crt"), "").expect("the directory is writable");
        let commands = commands.replace("/etc/kubernetes", &dir.path().to_string_lossy());

        let mut shell = Command::new("sh");
        shell
            .args(["-c", &format!("{KUBECTL}\n{commands}")])
            .env("CLUSTER_IP", address);
        let output = shell.output().expect("sh runs");

        assert!(output.status.success(), "{}", combined_output(&output));
        for file in ["gatepass/authorize.kubeconfig", "gatepass/audit.kubeconfig"] {
            let text = fs::read_to_string(dir.path().join(file)).expect(file);
            assert_eq!(text, format!("https://{host}/v1/authorize\n"));
        }
    }
}

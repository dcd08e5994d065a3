//! The chart as a dependency of a team's own chart, whose nulls Helm 4.2 drops.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use harness::system::paths::{helm_versions, root};
use harness::system::process::combined_output;
use serde_json::json;

use super::Rendered;

/// Renders a parent chart whose `values.yaml` has this line in `idp`.
fn render_parent(helm: &Path, line: &str) -> Result<Rendered, String> {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let dir = dir.path();
    fs::create_dir(dir.join("charts")).expect("the directory is writable");
    symlink(root().join("deploy/chart"), dir.join("charts/gatepass")).expect("a link");

    let chart = json!({
        "apiVersion": "v2",
        "name": "team",
        "version": "1.0.0",
        "dependencies": [{"name": "gatepass", "version": "*"}],
    });
    let values = format!(
        "gatepass:
  url: https://gatepass.example.com
  service: {{type: ClusterIP}}
  idp:
    issuer: https://idp.example.com
    clientId: gatepass
    {line}
"
    );
    fs::write(dir.join("Chart.yaml"), chart.to_string()).expect("the directory is writable");
    fs::write(dir.join("values.yaml"), values).expect("the directory is writable");

    let mut command = Command::new(helm);
    command.args(["template", "gatepass", "--kube-version=1.36.0"]);
    let output = command.arg(dir).output().expect("helm runs");
    if !output.status.success() {
        return Err(combined_output(&output));
    }
    let text = String::from_utf8(output.stdout).expect("text");
    Ok(Rendered::parse(&text))
}

#[test]
#[ignore = "chart: needs Helm"]
fn required_claims_are_optional_and_reach_the_configuration() {
    let rule = json!([{"claim": "hd", "requiredValue": "example.com"}]);
    for helm in helm_versions() {
        let rules = |line| {
            let config = render_parent(&helm, line).expect("valid values").config();
            config["authentication"]["jwt"][0]["claimValidationRules"].clone()
        };

        assert_eq!(rules("requiredClaims: {hd: example.com}"), rule);
        assert!(rules("").is_null());
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn mistyped_required_claim_is_refused() {
    for helm in helm_versions() {
        for typed in ["{hd:example.com}", "{hd=example.com}", "{hd: }"] {
            let rendered = render_parent(&helm, &format!("requiredClaims: {typed}"));

            let error = rendered.expect_err("the chart refuses the values");
            assert!(error.contains("requiredClaims"), "{typed}: {error}");
        }
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn empty_required_claims_are_refused_only_where_helm_may_have_dropped_one() {
    let [helm3, helm4] = helm_versions();

    let error = render_parent(&helm4, "requiredClaims: {}").expect_err("an error");
    assert!(error.contains("{hd: example.com}"), "{error}");

    render_parent(&helm3, "requiredClaims: {}").expect("Helm 3 drops no key");
    Rendered::new(&json!({"idp": {"requiredClaims": {}}}));
}

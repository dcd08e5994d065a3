//! The chart's values that become the issuer's configuration: each one takes effect, is rejected,
//! or causes a warning.

use std::fs;
use std::process::Command;

use harness::system::markdown::code_blocks;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::{binary, helm4, root};
use harness::system::process::combined_output;
use harness::system::test_dirs::TestDirs;
use serde_json::{Value, json};

use super::values::{Rendered, expect_rejected, run_helm};

static DIRS: TestDirs = TestDirs::new("config_values");

/// The providers of the page "CI".
fn ci_providers() -> Value {
    serde_saphyr::from_str(&code_blocks("docs/ci.md", "yaml")[0]).expect("YAML")
}

/// What `helm install` prints, which ends with the chart's notes.
fn install_output(values: &Value) -> String {
    let install = ["install", "gatepass", "--dry-run=client"];
    let output = run_helm(
        &helm4(),
        &install,
        &root().join("deploy/chart"),
        values,
        &[],
    );
    let text = combined_output(&output);
    assert!(output.status.success(), "{values}: {text}");
    text
}

/// The warnings in the notes that `helm install` prints.
fn warnings(values: &Value) -> Vec<String> {
    let text = install_output(values);
    let warnings = text
        .lines()
        .filter_map(|line| line.strip_prefix("WARNING: "));
    warnings.map(str::to_owned).collect()
}

#[test]
#[ignore = "chart: needs Helm"]
fn notes_name_the_readiness_label_of_the_load_balancer_class() {
    let annotations = json!({"service.beta.kubernetes.io/aws-load-balancer-nlb-target-type": "ip"});

    for (class, expected) in [
        ("service.k8s.aws/nlb", vec!["elbv2.k8s.aws"]),
        ("eks.amazonaws.com/nlb", vec!["eks.amazonaws.com"]),
        ("", vec!["elbv2.k8s.aws", "eks.amazonaws.com"]),
    ] {
        let service = json!({"loadBalancerClass": class, "annotations": annotations});
        let output = install_output(&json!({"service": service}));

        let prefixes: Vec<_> = output
            .split_whitespace()
            .filter_map(|word| word.strip_suffix("/pod-readiness-gate-inject=enabled"))
            .collect();
        assert_eq!(prefixes, expected, "{class}");
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn max_token_age_reaches_the_provider() {
    for age in ["1m", "90s", "1h30m", "24h"] {
        let config = Rendered::new(&json!({"idp": {"maxTokenAge": age}})).config();
        assert_eq!(config["authentication"]["jwt"][0]["maxTokenAge"], age);
    }
    for age in ["30s", "60", "25h"] {
        expect_rejected(&json!({"idp": {"maxTokenAge": age}}), "from 1m to 24h");
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn extra_providers_follow_the_first() {
    let config = Rendered::new(&json!({"extraIdentityProviders": ci_providers()})).config();
    let providers = config["authentication"]["jwt"].as_array().expect("a list");
    assert_eq!(
        providers[0],
        Rendered::new(&json!({})).config()["authentication"]["jwt"][0]
    );
    assert_eq!(json!(providers[1..]), ci_providers());

    let dir = DIRS.dir("providers");
    let claims = json!({
        "iss": "https://token.actions.githubusercontent.com",
        "aud": "https://gatepass.example.com",
        "sub": "job",
        "repository": "example/shop",
        "repository_owner": "example",
        "ref": "refs/heads/main",
        "event_name": "push",
    });
    for (name, contents) in [("issuer.yaml", config), ("claims.json", claims)] {
        fs::write(dir.join(name), contents.to_string()).expect("the test directory is writable");
    }
    let mut whois = Command::new(binary("gatepass-issuer"));
    whois.args(["whois", "--config=issuer.yaml", "claims.json"]);
    let report = combined_output(&whois.current_dir(dir).checked_output());
    assert!(report.contains("github:example/shop"), "{report}");
}

#[test]
#[ignore = "chart: needs Helm"]
fn extra_provider_gets_its_port_and_permissions() {
    let provider = json!({
        "issuer": {"url": "https://ci.example.com:9443", "audiences": ["gatepass"]},
        "claimMappings": {
            "username": {"claim": "sub", "prefix": "ci:"},
            "extra": [{"key": "example.com/job", "valueExpression": "claims.job"}],
        },
    });
    let rendered = Rendered::new(&json!({"extraIdentityProviders": [provider]}));
    assert!(
        rendered
            .get("NetworkPolicy")
            .to_string()
            .contains(r#""port":9443"#)
    );
    assert!(
        rendered
            .get("ClusterRole")
            .to_string()
            .contains("userextras/example.com/job")
    );
}

#[test]
#[ignore = "chart: needs Helm"]
fn partial_provider_names_the_values_to_use() {
    for jwt in [
        json!([{"maxTokenAge": "1m"}]),
        json!([null, ci_providers()[0]]),
    ] {
        let values = json!({"config": {"authentication": {"jwt": jwt}}});
        expect_rejected(
            &values,
            "idp.maxTokenAge instead. To add a provider, use extraIdentityProviders",
        );
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn misspelled_keys_are_rejected() {
    let mut providers = ci_providers();
    providers[1]["clients"][0]["tll"] = json!("5m");
    for values in [
        json!({"config": {"tll": "5m"}}),
        json!({"config": {"certificate": {"tll": "5m"}}}),
        json!({"config": {"gateway": {"streams": {"tll": "5m"}}}}),
        json!({"config": {"authentication": {"jwt": providers}}}),
        json!({"extraIdentityProviders": providers}),
    ] {
        expect_rejected(&values, "'tll' not allowed");
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn discarded_values_cause_a_warning() {
    let role = json!({"role": "admin", "for": ["dev"]});
    for (values, expected) in [
        (
            json!({"idp": {"usernameExpression": "claims.sub", "usernameClaim": "email"}}),
            "idp.usernameClaim has no effect",
        ),
        (
            json!({"idp": {"groupsExpression": "claims.roles", "groupsPrefix": "idp:"}}),
            "idp.groupsPrefix has no effect",
        ),
        (
            json!({"apiServer": "https://api", "gateway": {"streams": {"renewalGrace": "30s"}}}),
            "gateway.streams.renewalGrace has no effect",
        ),
        (
            json!({"gateway": {"streams": {"requireRenewal": false, "renewalGrace": "30s"}}}),
            "gateway.streams.renewalGrace has no effect",
        ),
        (
            json!({"tls": {"secret": "tls", "issuerRef": {"name": "ca"}}}),
            "tls.secret has no effect",
        ),
        (
            json!({"hostAliases": [{"ip": "10.96.0.20", "hostname": "idp.example.com"}]}),
            "hostAliases[0] has no effect",
        ),
        (
            json!({"ingress": {"className": "nginx"}}),
            "ingress.className has no effect",
        ),
        (
            json!({"networkPolicy": {"enabled": false, "egress": [{}]}}),
            "networkPolicy.egress has no effect",
        ),
        (
            json!({"config": {"authentication": {"jwt": ci_providers()}}}),
            "config.authentication.jwt overrides what you set in idp",
        ),
        (
            json!({"sudo": [role], "config": {"sudo": [{"role": "other", "for": ["dev"]}]}}),
            "config.sudo overrides",
        ),
        (
            json!({
                "gateway": {"bearerTokens": "always"},
                "config": {"gateway": {"bearerTokens": "off"}},
            }),
            "config.gateway overrides",
        ),
    ] {
        let warnings = warnings(&values);
        assert!(
            matches!(&warnings[..], [warning] if warning.starts_with(expected)),
            "{values}: {warnings:?}"
        );
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn effective_values_cause_no_warning() {
    for values in [
        json!({}),
        json!({
            "apiServer": "https://api",
            "idp": {"usernameExpression": "claims.sub", "groupsExpression": "claims.roles"},
        }),
        json!({
            "gateway": {"bearerTokens": "always"},
            "config": {"gateway": {"maxConnections": 5}, "cluster": {"name": "prod"}},
        }),
        json!({
            "tls": {"secret": "tls"},
            "config": {"listen": {"tls": {"authority": "/run/tls/ca.crt"}}},
        }),
        json!({"extraIdentityProviders": ci_providers(), "networkPolicy": {"egress": [{}]}}),
        json!({"hostAliases": [{"ip": "10.96.0.20", "hostnames": ["idp.example.com"]}]}),
    ] {
        assert_eq!(warnings(&values), [""; 0], "{values}");
    }
}

/// The issuer accepts these types although its schema does not, so stored values may have them.
#[test]
#[ignore = "chart: needs Helm"]
fn renders_numbers_and_nulls_that_the_issuer_accepts() {
    let rendered = Rendered::new(&json!({"config": {
        "cluster": {"name": 7},
        "listen": {"tls": {"minVersion": 1.2}},
        "web": null,
    }}));

    let config = rendered.config();
    assert_eq!(config["cluster"]["name"], 7);
    assert_eq!(config["listen"]["tls"]["minVersion"], 1.2);
    assert_eq!(config["web"], Value::Null);
}

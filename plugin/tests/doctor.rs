//! Command-line tests of `doctor`, with a fake kubectl in PATH.
#![cfg(unix)]
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::{
    fs,
    process::{Command, Output},
};

use serde_json::{Value, json};

/// Runs `doctor` in a temporary home directory, where the fake kubectl returns `kubeconfig`.
fn run_doctor(kubeconfig: &str, args: &[&str]) -> Output {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    fs::create_dir_all(home.join(".config/gatepass")).unwrap();
    fs::write(home.join(".config/gatepass/config.yaml"), "store: file").unwrap();
    fs::write(home.join("kubeconfig"), kubeconfig).unwrap();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fake:/usr/bin:/bin");
    let mut command = Command::new(env!("CARGO_BIN_EXE_kubectl-gatepass"));
    command
        .arg("doctor")
        .args(args)
        .env_clear()
        .env("PATH", path)
        .env("FAKE_KUBECTL", home)
        .env("HOME", home);
    command.output().unwrap()
}

fn kubeconfig(user: Value) -> String {
    let issuer = json!({"issuer": "https://issuer.example.com"});
    let extensions = json!([{"name": "client.authentication.k8s.io/exec", "extension": issuer}]);
    json!({
        "kind": "Config", "users": [{"name": "g", "user": user}],
        "clusters": [{"name": "c", "cluster": {"server": "https://api.example.com", "extensions": extensions}}],
        "contexts": [{"name": "prod", "context": {"cluster": "c", "user": "g"}}],
    })
    .to_string()
}

fn valid_user() -> Value {
    json!({"exec": {
        "apiVersion": "client.authentication.k8s.io/v1", "command": "kubectl-gatepass", "args": ["get-credential"],
        "interactiveMode": "IfAvailable", "provideClusterInfo": true,
    }})
}

fn check_states(output: &Output) -> Vec<(String, String)> {
    let results: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
    let field = |result: &Value, name: &str| result[name].as_str().unwrap().to_owned();
    results
        .iter()
        .map(|result| (field(result, "check"), field(result, "state")))
        .collect()
}

#[test]
fn succeeds_with_only_warnings() {
    let output = run_doctor(&kubeconfig(valid_user()), &["-o", "json"]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let expected = [
        ("keyring", "ok"),
        ("issuer", "warning"),
        ("kubeconfig", "warning"),
    ];
    assert_eq!(
        check_states(&output),
        expected.map(|(check, state)| (check.to_owned(), state.to_owned()))
    );
    assert!(output.stderr.is_empty(), "{output:?}");
}

#[test]
fn failed_check_exits_nonzero_with_remedy() {
    let mut user = valid_user();
    user["token"] = "REDACTED".into();
    let output = run_doctor(&kubeconfig(user), &[]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let line = text.lines().find(|line| line.starts_with("FAILED")).unwrap();
    assert!(
        line.contains("context prod: its user also has a token") && line.contains("; next: remove it"),
        "{text}"
    );
    assert!(
        String::from_utf8(output.stderr)
            .unwrap()
            .contains("1 of the checks failed")
    );
}

#[test]
fn reports_kubectl_connection_error() {
    let mut user = valid_user();
    // Without cluster info the context has no issuer, so `doctor` runs `kubectl auth whoami` even though the user is not logged in.
    user["exec"]["provideClusterInfo"] = false.into();
    let output = run_doctor(&kubeconfig(user), &[]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(
        text.contains(
            "context prod: Unable to connect to the server: dial tcp: lookup prod: no such host; next: "
        ),
        "{text}"
    );
}

#[test]
fn unparsable_kubeconfig_is_reported_as_unknown() {
    let output = run_doctor("nonsense", &["-o", "json"]);
    assert!(
        check_states(&output).contains(&("kubeconfig".into(), "unknown".into())),
        "{output:?}"
    );
}

//! Command-line tests of `doctor`, with a fake kubectl in PATH.
#![cfg(unix)]
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::DirBuilderExt as _;
use std::process::{Command, Output};
use std::{fs, thread};

use serde_json::{Value, json};

/// Runs `doctor` in a temporary home directory, with this kubeconfig.
fn run_doctor(kubeconfig: &str, args: &[&str]) -> Output {
    run_doctor_with_issuers(kubeconfig, &[], args)
}

/// Also trusts `issuers`. As on macOS, the process may open 256 files.
fn run_doctor_with_issuers(kubeconfig: &str, issuers: &[Value], args: &[&str]) -> Output {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    fs::create_dir_all(home.join(".config/gatepass")).unwrap();
    fs::write(home.join(".config/gatepass/config.yaml"), "store: file").unwrap();
    fs::write(home.join("kubeconfig"), kubeconfig).unwrap();
    let state_dir = home.join(".local/state/gatepass");
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&state_dir)
        .unwrap();
    fs::write(
        state_dir.join("accepted.json"),
        json!({"issuers": issuers}).to_string(),
    )
    .unwrap();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fake");
    let mut command = Command::new("/bin/sh");
    command
        .args([
            "-c",
            r#"ulimit -n 256 && exec "$0" "$@""#,
            env!("CARGO_BIN_EXE_kubectl-gatepass"),
        ])
        .arg("doctor")
        .args(args)
        .env_clear()
        .env("PATH", path)
        .env("FAKE_KUBECTL", home)
        .env("KUBECONFIG", home.join("kubeconfig"))
        .env("HOME", home);
    command.output().unwrap()
}

fn kubeconfig(user: Value) -> String {
    let issuer = json!({"issuer": "https://issuer.example.com"});
    let extensions = json!([{"name": "client.authentication.k8s.io/exec", "extension": issuer}]);
    json!({
        "kind": "Config",
        "users": [{"name": "g", "user": user}],
        "clusters": [{
            "name": "c",
            "cluster": {"server": "https://api.example.com", "extensions": extensions},
        }],
        "contexts": [{"name": "prod", "context": {"cluster": "c", "user": "g"}}],
    })
    .to_string()
}

fn valid_user() -> Value {
    json!({"exec": {
        "apiVersion": "client.authentication.k8s.io/v1",
        "command": "kubectl-gatepass",
        "args": ["get-credential"],
        "interactiveMode": "IfAvailable",
        "provideClusterInfo": true,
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
    let line = text
        .lines()
        .find(|line| line.starts_with("FAILED"))
        .unwrap();
    assert!(
        line.contains("context prod: its user also has a token")
            && line.contains("; next: remove `token`"),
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
    // Without cluster info the context has no issuer, so `doctor` runs `kubectl auth whoami` even
    // though the user is not logged in.
    user["exec"]["provideClusterInfo"] = false.into();
    let output = run_doctor(&kubeconfig(user), &[]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(
        text.contains(
            "context prod: Unable to connect to the server: dial tcp: lookup prod: no such host; \
             next: "
        ),
        "{text}"
    );
}

fn issuer(url: &str) -> Value {
    json!({
        "url": url,
        "clusterId": url,
        "clusterName": "c",
        "identityProvider": {
            "issuer": url,
            "clientId": "k",
            "scopes": [],
            "maxTokenAgeSeconds": 600,
        },
    })
}

#[test]
fn unreachable_issuer_fails_only_if_a_context_uses_it() {
    let url = "https://127.0.0.1:1";
    let unused = kubeconfig(valid_user());
    let used = unused.replace("https://issuer.example.com", url);

    for (config, state, exit_code) in [(unused, "warning", 0), (used, "failed", 1)] {
        let output = run_doctor_with_issuers(&config, &[issuer(url)], &["-o", "json"]);
        assert_eq!(output.status.code(), Some(exit_code), "{output:?}");
        for check in ["issuer", "idp"] {
            assert!(
                check_states(&output).contains(&(check.into(), state.into())),
                "{output:?}"
            );
        }
    }
}

#[test]
fn checks_only_the_given_context() {
    let prod = "https://127.0.0.1:1/prod";
    let issuers = [issuer(prod), issuer("https://127.0.0.1:1/staging")];
    let config = kubeconfig(valid_user()).replace("https://issuer.example.com", prod);
    let mut config: Value = serde_json::from_str(&config).unwrap();
    let context = |name| json!({"name": name, "context": {"cluster": "c", "user": "g"}});
    config["contexts"] = json!([context("staging"), context("prod")]);
    let output = run_doctor_with_issuers(&config.to_string(), &issuers, &["--context", "prod"]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(
        text.contains("context prod") && text.contains(prod),
        "{text}"
    );
    assert!(!text.contains("staging"), "{text}");
}

#[test]
fn fails_for_unknown_context() {
    let output = run_doctor(&kubeconfig(valid_user()), &["--context", "prud"]);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(
        String::from_utf8(output.stdout)
            .unwrap()
            .contains("no context named prud")
    );
}

#[test]
fn unparsable_kubeconfig_fails() {
    let output = run_doctor("nonsense", &["-o", "json"]);
    assert!(
        check_states(&output).contains(&("kubeconfig".into(), "failed".into())),
        "{output:?}"
    );
}

#[test]
fn large_fleet_stays_within_file_limit() {
    const CLUSTERS: usize = 300;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    // The plugin does not retry after a response without TLS.
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read(&mut [0; 4096]);
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
        }
    });
    let issuer = |number| {
        json!({
            "url": format!("{url}/{number}"),
            "clusterId": format!("{number}"),
            "clusterName": "c",
            "identityProvider": {
                "issuer": url,
                "clientId": "k",
                "scopes": [],
                "maxTokenAgeSeconds": 600,
            },
        })
    };
    let issuers: Vec<_> = (0..CLUSTERS).map(issuer).collect();
    let mut user = valid_user();
    user["exec"]["provideClusterInfo"] = false.into();
    let mut config: Value = serde_json::from_str(&kubeconfig(user)).unwrap();
    let context =
        |number| json!({"name": format!("c{number}"), "context": {"cluster": "c", "user": "g"}});
    config["contexts"] = (0..CLUSTERS).map(context).collect();

    let output = run_doctor_with_issuers(&config.to_string(), &issuers, &[]);
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(text.matches("FAILED   issuer").count(), CLUSTERS, "{text}");
    assert_eq!(
        text.matches("FAILED   kubeconfig").count(),
        CLUSTERS,
        "{text}"
    );
    assert!(!text.contains("open files"), "{text}");
}

use std::env::join_paths;
use std::fs;

use serde_json::json;

use super::*;

pub(crate) fn context(cluster: &Value, exec: &Value) -> Context {
    let config = json!({
        "contexts": [{"name": "prod", "context": {"cluster": "prod", "user": "me"}}],
        "clusters": [{"name": "prod", "cluster": cluster}],
        "users": [{"name": "me", "user": {"exec": exec}}],
    });
    Config::parse(&config.to_string())
        .unwrap()
        .contexts
        .remove(0)
}

fn exec(line: &str) -> Value {
    let words: Vec<_> = line.split(' ').collect();
    json!({"command": words[0], "args": words[1..]})
}

#[test]
fn first_file_wins_and_paths_are_relative_to_their_file() {
    let dir = tempfile::tempdir().unwrap();
    let first = "{current-context: '', users: null, clusters: [{name: c, cluster: \
                 {server: first, proxy-url: '', certificate-authority: ca.crt}}, \
                 {name: c, cluster: {server: repeated}}]}";
    let second = "{current-context: prod, clusters: [{name: c, cluster: {server: second}}], \
                  contexts: [{name: prod, context: {cluster: c}}]}";
    for (name, text) in [
        ("empty", ""),
        ("first", first),
        ("second", second),
        ("ca.crt", "PEM"),
    ] {
        fs::write(dir.path().join(name), text).unwrap();
    }
    let files = ["missing", "empty", "first", "second"].map(|name| dir.path().join(name));
    let env = Environment::new([("KUBECONFIG".into(), join_paths(files).unwrap())]);

    let config = Config::read(None, &env).unwrap();

    let cluster = config.context(None).unwrap().exec_cluster().unwrap();
    assert_eq!(
        json!(cluster),
        json!({"server": "first", "certificate-authority-data": "UEVN"})
    );
}

#[test]
fn ignores_misplaced_members() {
    let config = Config::parse("contexts: [{name: a, context: {cluster: c}, user: stray}]");

    assert_eq!(config.unwrap().contexts[0].cluster_name, "c");
}

#[test]
fn error_does_not_quote_a_secret() {
    let error = Config::parse("users: [{name: me, user: secret}]")
        .err()
        .unwrap();

    assert_eq!(error, "the value at `users[0].user` has the wrong type");
}

#[test]
fn recognizes_any_spelling_of_the_plugin() {
    for (line, expected) in [
        ("kubectl-gatepass get-credential", true),
        ("kubectl gatepass get-credential", true),
        (r"C:\Tools\Kubectl-Gatepass.EXE get-credential", true),
        ("env TZ=UTC kubectl-gatepass get-credential", true),
        ("gp get-credential --issuer https://a.test", true),
        (
            "kubectl oidc-login get-token --oidc-client-id=gatepass",
            false,
        ),
        ("login.sh --issuer https://gate.test", true),
        ("pinniped login oidc --issuer=https://idp.test", false),
        ("aws eks get-token --cluster-name gatepass", false),
    ] {
        assert_eq!(
            context(&json!({"server": "https://gate.test"}), &exec(line)).uses_plugin(),
            expected,
            "{line}"
        );
    }
}

#[test]
fn script_counts_unless_it_may_select_another_account() {
    let cluster =
        json!({"extensions": [{"name": EXTENSION, "extension": {"issuer": "https://a"}}]});
    for (line, expected) in [
        ("login.sh", true),
        ("powershell -NoProfile login.ps1", true),
        ("/home/u/.nix-profile/bin/login", true),
        ("login.sh --profile=work", true),
        ("env GATEPASS_PROFILE=work login.sh", true),
        ("login.sh --profile-name=work", false),
        ("sh -c login.sh\t--profile=work", false),
        ("sh -c GATEPASS_PROFILE=work\tlogin.sh", false),
    ] {
        let mut exec = exec(line);
        exec["provideClusterInfo"] = true.into();

        assert_eq!(context(&cluster, &exec).uses_plugin(), expected, "{line}");
    }
}

#[test]
fn only_the_installed_plugin_is_this_program() {
    for (command, expected) in [
        ("kubectl-gatepass", true),
        ("/shims/kubectl-gatepass", cfg!(unix)),
        ("/shims/env ./kubectl-gatepass", false),
        ("./kubectl-gatepass", false),
        ("/nowhere/kubectl-gatepass", false),
        (r"\\.\C:\shims\kubectl-gatepass", false),
    ] {
        let user = context(&json!({}), &exec(&format!("{command} get-credential"))).user;
        let search_path = if cfg!(unix) {
            "/shims"
        } else {
            r"\\.\C:\shims"
        };

        assert_eq!(
            user.exec.runs_this_program(search_path),
            expected,
            "{command}"
        );
    }
}

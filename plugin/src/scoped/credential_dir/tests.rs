use std::fs;

use gatepass_client::testing::fixtures::issuer_response;

use super::*;

fn response(token: &str) -> CertificateResponse {
    CertificateResponse {
        pass: Some(token.into()),
        ..issuer_response("alice")
    }
}

fn populated_dir(original_context: &str, response: &CertificateResponse) -> CredentialDir {
    let spec = KubeconfigSpec {
        kind: AccessKind::Delegation,
        source: &Context {
            name: original_context.into(),
            ..Context::default()
        },
        cluster: &ExecCluster::default(),
        name: "lent",
        namespace: None,
        is_for_container: false,
    };
    let dir = CredentialDir(tempfile::tempdir().unwrap());
    dir.write_all(&spec, &CredentialKey::generate().unwrap(), response)
        .unwrap();
    dir
}

fn read(dir: &CredentialDir, name: &str) -> String {
    fs::read_to_string(dir.path().join(name)).unwrap()
}

fn kubeconfig(dir: &CredentialDir) -> Value {
    serde_json::from_str(&read(dir, "config")).unwrap()
}

#[test]
fn keeps_original_context_name() {
    for (original, expected) in [("prod", &["lent", "prod"][..]), ("lent", &["lent"])] {
        let config = kubeconfig(&populated_dir(original, &response("first")));
        let contexts = config["contexts"].as_array().unwrap().iter();
        assert_eq!(
            contexts.map(|context| &context["name"]).collect::<Vec<_>>(),
            expected
        );
        assert_eq!(config["current-context"], "lent");
    }
}

#[test]
fn renewal_replaces_tokens_but_keeps_edits() {
    let dir = populated_dir("prod", &response("first-token"));
    let mut config = kubeconfig(&dir);
    assert_eq!(config["users"][0]["user"]["token"], "first-token");
    config["current-context"] = "prod".into();
    fs::write(dir.kubeconfig(), config.to_string()).unwrap();

    dir.renew(&response("first-token"), &response("second-token"))
        .unwrap();
    config["users"][0]["user"]["token"] = "second-token".into();
    assert_eq!(kubeconfig(&dir), config);
    assert_eq!(read(&dir, TOKEN_FILE), "second-token");
}

#[cfg(unix)]
#[test]
fn renewal_does_not_copy_symlink_target() {
    let dir = populated_dir("prod", &response("first-token"));
    let private_file = tempfile::NamedTempFile::new().unwrap();
    fs::remove_file(dir.kubeconfig()).unwrap();
    std::os::unix::fs::symlink(private_file.path(), dir.kubeconfig()).unwrap();

    dir.renew(&response("first-token"), &response("second-token"))
        .unwrap();
    assert!(dir.kubeconfig().is_symlink());
    assert_eq!(read(&dir, TOKEN_FILE), "second-token");
}

#[test]
fn writes_key_as_sec1() {
    let key = read(&populated_dir("prod", &response("token")), "tls.key");
    assert_eq!(pem::parse(key).unwrap().tag(), "EC PRIVATE KEY");
}

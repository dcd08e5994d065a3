//! The keys, certificates and kubeconfig that the configuration names.

use super::*;

#[test]
fn explains_unusable_key_files() {
    let fixture = Fixture::new();
    let world_readable = std::fs::Permissions::from_mode(0o644);
    std::fs::set_permissions(fixture.dir.path().join("ca.crt"), world_readable).unwrap();

    for (old, new, expected) in [
        (
            "key: ca.key",
            "key: serving-ca.key",
            "signer.file: the key does not match the certificate: the key file must contain the \
             first certificate's key, and no other key",
        ),
        (
            "certificate: ca.crt",
            "certificate: marker.key",
            "signer.file: the certificate is not a PEM-encoded X.509 certificate or chain",
        ),
        (
            "{certificate: ca.crt, key: ca.key}",
            "{certificate: serving-ca.crt, key: serving-ca.key}",
            "signer.file: the certificate cannot sign client certificates: it needs CA:TRUE, and \
             any key usage extensions must allow keyCertSign and clientAuth",
        ),
        (
            "[marker.key]",
            "[ca.crt]",
            "marker.keys: the file is world-accessible: run `chmod o=` on it",
        ),
        (
            "[marker.key]",
            "[ca.key]",
            "marker.keys: must list one or more files, each with one line of base64 that encodes \
             at least 32 bytes: `openssl rand -base64 32` generates one",
        ),
        (
            "[marker.key]",
            "[marker.key, none]",
            "marker.keys: the file cannot be read: No such file or directory (os error 2)",
        ),
        (
            "[marker.key]",
            "[]",
            "marker.keys: must list one or more files, each with one line of base64 that encodes \
             at least 32 bytes: `openssl rand -base64 32` generates one",
        ),
    ] {
        assert_eq!(fixture.problem(old, new), expected);
    }
}

#[test]
fn missing_file_error_omits_secret_path() {
    let fixture = Fixture::new();
    let not_found = "cannot be read: No such file or directory (os error 2)";
    let path = fixture.dir.path().join("none.crt");
    assert_eq!(
        fixture.problem("serving-ca.crt", "none.crt"),
        format!("listen.tls.authority: {} {not_found}", path.display())
    );
    let problem = fixture.problem("[marker.key]", "[c2VjcmV0]");
    assert_eq!(problem, format!("marker.keys: the file {not_found}"));
}

#[test]
fn rejects_expired_certificates() {
    let fixture = Fixture::new();
    let years_from_now = |n: i64| NOW.add_seconds(n * 365 * 24 * 3600);
    let older_fixture = Fixture::created_at(years_from_now(-5));
    for name in ["serving-ca.crt", "serving-ca.key"] {
        std::fs::copy(
            older_fixture.dir.path().join(name),
            fixture.dir.path().join(name),
        )
        .unwrap();
    }
    for (now, expected) in [
        (
            years_from_now(6),
            "listen.tls.certificate: the certificate expired at ",
        ),
        (
            years_from_now(11),
            "signer.file: the certificate has expired",
        ),
    ] {
        let problem = fixture.parse_at(&fixture.yaml, now).unwrap_err();
        assert!(problem.starts_with(expected), "{problem}");
    }
}

#[test]
fn rejects_world_readable_secrets() {
    use std::os::unix::fs::PermissionsExt;
    let fixture = Fixture::new();
    for name in ["ca.key", "marker.key", "serving-ca.key", "webhooks.key"] {
        let path = fixture.dir.path().join(name);
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o604)).unwrap();
        let problem = fixture.parse(&fixture.yaml).unwrap_err();
        assert!(problem.contains("is world-accessible"), "{problem}");
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o640)).unwrap();
        fixture.parse(&fixture.yaml).unwrap();
    }
}

#[test]
fn validates_webhook_tls_settings() {
    let fixture = Fixture::new();
    for (old, new, expected) in [
        (
            "ca: webhook-ca.crt",
            "ca: ca.crt",
            "webhooks.clients.ca: this CA also signs user certificates: use a separate CA for API \
             servers",
        ),
        (
            "ca: webhook-ca.crt",
            "ca: marker.key",
            "webhooks.clients.ca: invalid certificate: expected at least one PEM-encoded X.509 \
             certificate",
        ),
        (
            "names: [kube-apiserver]",
            "names: []",
            "webhooks.clients.names: must be a list of one or more unique, non-empty strings",
        ),
    ] {
        assert_eq!(fixture.problem(old, new), expected);
    }
    assert_eq!(
        fixture.invalid_key("key: webhooks.key", "key: ca.key"),
        "webhooks.tls"
    );
}

#[test]
fn validates_revocation_kubeconfig() {
    let fixture = Fixture::new();
    let placeholder = "  # kubeconfig: FILE";
    assert_eq!(
        fixture.read(&fixture.yaml).unwrap().revocation.kubeconfig,
        None
    );
    let write_file = |name: &str, text: &str, mode| {
        let file = fixture.dir.path().join(name);
        std::fs::write(&file, text).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).unwrap();
        file
    };
    let file = write_file(
        "api.kubeconfig",
        "apiVersion: v1\nkind: Config\nclusters: []\n",
        0o640,
    );
    let yaml = "  kubeconfig: api.kubeconfig #";
    let configuration = fixture
        .read(&fixture.yaml.replacen(placeholder, yaml, 1))
        .unwrap();
    assert_eq!(configuration.revocation.kubeconfig.unwrap().path, file);
    write_file("secret.txt", "a: [secret", 0o640);
    write_file(
        "open.kubeconfig",
        "apiVersion: v1\nkind: Config\nclusters: []\n",
        0o644,
    );
    for (new, expected) in [
        (
            "  kubeconfig: none #",
            "revocation.kubeconfig: the file cannot be read: No such file or directory (os error \
             2)",
        ),
        (
            "  kubeconfig: secret.txt #",
            "revocation.kubeconfig: not a valid kubeconfig",
        ),
        (
            "  kubeconfig: open.kubeconfig #",
            "revocation.kubeconfig: the file is world-accessible: run `chmod o=` on it",
        ),
        (
            "  directory: revocations #",
            "revocation.directory: unknown field `directory`, expected `mode` or `kubeconfig`",
        ),
    ] {
        assert_eq!(fixture.problem(placeholder, new), expected);
    }
}

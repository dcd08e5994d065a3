use std::fs;
use std::os::unix::fs::PermissionsExt;

use gatepass_core::cluster::JwtAuthenticator;
use serde_json::{Value, json};

use super::*;
use crate::cli::{Cli, Command};

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);

fn parse_args(dir: &Path, flags: &[&str]) -> InitArgs {
    let arguments = ["gatepass-issuer", "init", "--dir", dir.to_str().unwrap()];
    let arguments = arguments.into_iter().chain(flags.iter().copied());
    let Command::Init(options) = <Cli as clap::Parser>::try_parse_from(arguments)
        .unwrap()
        .command
    else {
        panic!()
    };
    *options
}

fn run_init(dir: &Path, flags: &[&str]) -> Result<String, InitError> {
    init(&parse_args(dir, flags), NOW)
}

fn read_yaml(dir: &Path, name: &str) -> Value {
    serde_saphyr::from_str(&fs::read_to_string(dir.join(name)).unwrap()).unwrap()
}

#[test]
fn restricts_secret_files_to_owner() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("new/issuer");
    run_init(&dir, &[]).unwrap();

    // A new file shows which permissions the umask allows.
    let new_file = fs::File::create(dir.join("new")).unwrap();
    let public = new_file.metadata().unwrap().permissions().mode() & 0o644;

    for (name, mode) in [
        ("issuer.yaml", public),
        ("ca.crt", public),
        ("ca.key", 0o600),
        ("marker.key", 0o600),
        ("serving-ca.key", 0o600),
        ("webhooks.key", 0o600),
        ("apiserver/authorize.kubeconfig", 0o600),
        ("apiserver/audit.kubeconfig", 0o600),
    ] {
        let permissions = fs::metadata(dir.join(name)).unwrap().permissions();
        assert_eq!(permissions.mode() & 0o777, mode, "{name}");
    }
}

#[test]
fn url_option_sets_addresses_and_setup_command() {
    let dir = tempfile::tempdir().unwrap();
    for (name, url, webhooks) in [
        ("name", "https://gatepass.example.com/", "0.0.0.0:8444"),
        ("address", "https://[2001:db8::1]:9443", "[::]:8444"),
    ] {
        let dir = dir.path().join(name);
        let next_steps = run_init(&dir, &["--url", url]).unwrap();
        let config = read_yaml(&dir, "issuer.yaml");
        assert_eq!(config["cluster"]["url"], url.trim_end_matches('/'));
        assert_eq!(config["webhooks"]["address"], webhooks);

        let cluster = &read_yaml(&dir, "apiserver/authorize.kubeconfig")["clusters"][0]["cluster"];
        let origin = url.trim_end_matches('/').trim_end_matches(":9443");
        assert_eq!(cluster["server"], format!("{origin}:8444/v1/authorize"));
        let authorization = fs::read_to_string(dir.join("apiserver/authorization.yaml")).unwrap();
        assert!(
            authorization
                .contains("kubeConfigFile: /etc/kubernetes/gatepass/authorize.kubeconfig\n")
        );

        let runtime_cluster = RuntimeConfig::load(&dir.join("issuer.yaml"), NOW)
            .unwrap()
            .cluster;
        let line = setup_line(&runtime_cluster.url, runtime_cluster.issuer_ca.as_deref());
        assert!(
            line.contains(" --ca-hash sha256:") && next_steps.ends_with(&format!("{line}\n")),
            "{next_steps}"
        );
    }
}

#[test]
fn serves_metrics_on_no_more_addresses_than_clients() {
    let health = |flags: &[&str]| {
        Addresses::new(&parse_args(Path::new("d"), flags))
            .health
            .to_string()
    };
    assert_eq!(health(&["--url", "https://h"]), "0.0.0.0:8081");
    assert_eq!(
        health(&["--url", "https://h", "--listen", "127.0.0.1:8443"]),
        "127.0.0.1:8081"
    );
    assert_eq!(health(&["--listen", "0.0.0.0:8443"]), "127.0.0.1:8081");
}

#[test]
fn listens_on_ipv6_only_if_the_url_has_an_ipv6_address() {
    for (url, ip) in [
        ("https://[2001:db8::1]", "::"),
        ("https://192.0.2.1", "0.0.0.0"),
        ("https://gatepass.example.com", "0.0.0.0"),
    ] {
        let addresses = Addresses::new(&parse_args(Path::new("d"), &["--url", url]));

        for address in [addresses.listen, addresses.webhooks, addresses.health] {
            assert_eq!(address.ip().to_string(), ip, "{url}");
        }
    }
}

#[test]
fn listens_on_url_port() {
    let listen = |flags: &[&str]| {
        Addresses::new(&parse_args(Path::new("d"), flags))
            .listen
            .to_string()
    };
    assert_eq!(listen(&["--url", "https://h:9443"]), "0.0.0.0:9443");
    assert_eq!(listen(&["--url", "https://h"]), "0.0.0.0:443");
    let explicit_listen = ["--url", "https://h", "--listen", "192.0.2.1:8443"];
    assert_eq!(listen(&explicit_listen), "192.0.2.1:8443");
    assert_eq!(listen(&[]), "127.0.0.1:8443");
}

#[test]
fn webhook_fails_closed_only_for_gatepass_certificates() {
    let dir = tempfile::tempdir().unwrap();
    for (name, flags, mode, policy) in [
        ("default", &[][..], "best-effort", "Deny"),
        ("strict", &["--strict"], "strict", "Deny"),
    ] {
        let dir = dir.path().join(name);
        run_init(&dir, flags).unwrap();
        assert_eq!(read_yaml(&dir, "issuer.yaml")["revocation"]["mode"], mode);
        for file in ["authorization.yaml", "authorization-1.32.yaml"] {
            let authorizers = read_yaml(&dir.join("apiserver"), file)["authorizers"].take();
            let policies = [0, 1].map(|n| authorizers[n]["webhook"]["failurePolicy"].clone());
            assert_eq!(policies, [policy, "NoOpinion"], "{name}");
        }
    }
}

#[test]
fn api_server_option_needs_no_ca() {
    let dir = tempfile::tempdir().unwrap();
    let url = "https://api.example.com:6443";
    run_init(dir.path(), &["--api-server", url]).unwrap();
    let server = RuntimeConfig::load(&dir.path().join("issuer.yaml"), NOW)
        .unwrap()
        .cluster
        .api_server;
    assert_eq!(server.unwrap().url, url);
}

#[test]
fn writes_nothing_if_cluster_setup_fails() {
    drop(tokio_rustls::rustls::crypto::aws_lc_rs::default_provider().install_default());
    let dir = tempfile::tempdir().unwrap();
    let output_dir = dir.path().join("new");
    let kubeconfig = dir.path().join("admin");
    let error_for = |text: &str| {
        fs::write(&kubeconfig, text).unwrap();
        let error =
            run_init(&output_dir, &["--kubeconfig", kubeconfig.to_str().unwrap()]).unwrap_err();
        assert!(error.to_string().starts_with("--kubeconfig: "), "{error}");
        assert!(!output_dir.exists());
        error
    };
    let error = error_for("apiVersion: v1\nkind: Config\n");
    assert!(
        matches!(error, InitError::Cluster(ClusterError::NoCluster)),
        "{error}"
    );
    let error = error_for(": [");
    assert!(
        matches!(error, InitError::Cluster(ClusterError::Kubeconfig(_))),
        "{error}"
    );
    let error = error_for(
        "{current-context: x, contexts: [{name: x, context: {cluster: c, user: u}}], clusters: \
         [{name: c, cluster: {server: \"https://c.test\", insecure-skip-tls-verify: true}}]}",
    );
    assert!(
        matches!(error, InitError::Cluster(ClusterError::InsecureTls)),
        "{error}"
    );
}

#[test]
fn never_overwrites_files() {
    let dir = tempfile::tempdir().unwrap();
    run_init(dir.path(), &[]).unwrap();
    let before = fs::read(dir.path().join("ca.key")).unwrap();
    assert!(matches!(
        run_init(dir.path(), &[]),
        Err(InitError::NotEmpty(_))
    ));
    assert_eq!(fs::read(dir.path().join("ca.key")).unwrap(), before);
}

#[test]
fn removes_only_own_files_on_invalid_options() {
    let dir = tempfile::tempdir().unwrap();
    let (target, link) = (dir.path().join("target"), dir.path().join("link"));
    fs::create_dir(&target).unwrap();
    std::os::unix::fs::symlink(&target, &link).unwrap();
    let error = run_init(&link, &["--url", "http://x"]).unwrap_err();
    assert!(
        matches!(
            &error,
            InitError::Options(setting) if setting.key.as_deref() == Some("cluster.url")
        ),
        "{error}"
    );
    assert_eq!(fs::read_dir(&link).unwrap().count(), 0);
}

#[test]
fn failed_write_keeps_another_programs_file() {
    let dir = tempfile::tempdir().unwrap();
    let mut directory = OutputDirectory::new(dir.path()).unwrap();
    let file = |name| OutputFile::public(name, "ours".to_owned());
    directory.write(&file("apiserver/first")).unwrap();
    fs::write(dir.path().join("second"), "theirs").unwrap();

    directory.write(&file("second")).unwrap_err();
    drop(directory);

    assert!(!dir.path().join("apiserver").exists());
    assert_eq!(fs::read(dir.path().join("second")).unwrap(), b"theirs");
}

#[test]
fn recognizes_an_interrupted_run() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join(UNFINISHED_CONFIG), "").unwrap();

    let error = run_init(dir.path(), &[]).unwrap_err();

    assert!(matches!(error, InitError::Interrupted(_)), "{error}");
}

#[test]
fn escapes_provider_options_in_yaml() {
    let dir = tempfile::tempdir().unwrap();
    run_init(&dir.path().join("a"), &[]).unwrap();
    let ca = dir.path().join("a/serving-ca.crt");
    let id = "x\"}\n- clientId: y # '";
    let flags = [
        "--idp",
        "https://idp.test/realms/a",
        "--client-id",
        id,
        "--idp-ca",
        ca.to_str().unwrap(),
        "--username-claim",
        "email",
        "--username-prefix",
        "a\"b:",
    ];
    run_init(&dir.path().join("b"), &flags).unwrap();
    let config = RuntimeConfig::load(&dir.path().join("b/issuer.yaml"), NOW).unwrap();
    let JwtAuthenticator { idp, mapping, .. } = &config.cluster.authenticators[0];
    assert_eq!(idp.clients.len(), 1);
    assert_eq!(idp.clients[0].id, id);
    assert_eq!(mapping.username.prefix(), Some("a\"b:"));
    assert_eq!(
        idp.certificate_authority.as_deref().map(str::trim),
        Some(fs::read_to_string(ca).unwrap().trim())
    );
}

#[test]
fn generates_unique_cluster_ids() {
    let dir = tempfile::tempdir().unwrap();
    let generate_id = |name: &str| {
        run_init(&dir.path().join(name), &["--cluster", "prod"]).unwrap();
        RuntimeConfig::load(&dir.path().join(name).join("issuer.yaml"), NOW)
            .unwrap()
            .cluster
            .id
    };
    let (first, second) = (generate_id("one"), generate_id("two"));
    assert!(first.starts_with("prod-") && second.starts_with("prod-"));
    assert_ne!(first, second);
}

#[test]
fn rejects_incomplete_provider_options() {
    for flags in [
        &["--client-id", "x"][..],
        &["--idp", "https://i"],
        &["--idp-ca", "f"],
        &["--groups-claim", "g"],
    ] {
        let arguments = ["gatepass-issuer", "init", "--dir", "d"]
            .into_iter()
            .chain(flags.iter().copied());
        let kind = <Cli as clap::Parser>::try_parse_from(arguments)
            .err()
            .map(|error| error.kind());
        assert_eq!(
            kind,
            Some(clap::error::ErrorKind::MissingRequiredArgument),
            "{flags:?}"
        );
    }
}

#[test]
fn audit_policy_exempts_no_user_or_group() {
    let dir = tempfile::tempdir().unwrap();
    run_init(dir.path(), &[]).unwrap();
    let policy = read_yaml(dir.path(), "apiserver/audit-policy.yaml");
    for rule in policy["rules"].as_array().unwrap() {
        assert!(
            rule["users"].is_null() && rule["userGroups"].is_null(),
            "{rule}"
        );
    }
    assert_eq!(policy["omitStages"], json!(["RequestReceived"]));
}

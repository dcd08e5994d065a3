use data_encoding::BASE64;
use gatepass_api::kubeconfig::EXTENSION;
use gatepass_client::testing::fake_home::FakeHome;
use serde_json::{Value, json};

use super::*;
use crate::kubernetes::kubeconfig::tests::context;

const ISSUER: &str = "https://gate.test";

/// Calls `test` on a machine without settings, variables or pins.
pub(crate) fn with_resolver<T>(test: impl FnOnce(Resolver<'_>) -> T) -> T {
    let home = FakeHome::for_target(&TargetOptions::default());
    test(Resolver {
        env: &Environment::default(),
        file: &home.settings.file,
        paths: &home.paths,
    })
}

fn bundle(names: &[&str]) -> String {
    let encode = |name: &&str| pem::encode(&pem::Pem::new("CERTIFICATE", *name));
    names.iter().map(encode).collect()
}

/// The kind of a server behind a proxy, and whether requests to the issuer take its route.
fn classify(server: &str, name: Option<&str>, cas: &[&str], flags: &[&str]) -> (ServerKind, bool) {
    let home = FakeHome::new(ISSUER, true);
    home.trusted(|pins| pins.certificate_authority = Some(bundle(&["old", "new"])));
    let proxy_ca = home.paths.state_dir().join("proxy.crt");
    std::fs::write(&proxy_ca, bundle(&["proxy"])).unwrap();
    let mut file = home.settings.file.clone();
    file.proxy_certificate_authority = Some(proxy_ca);

    // A PEM file may contain comments in any encoding.
    let ca = [b"\xef\xbb\xbf# Beh\xf6rde\r\n", bundle(cas).as_bytes()].concat();
    let cluster = json!({
        "server": server, "tls-server-name": name, "proxy-url": "socks5://bastion.test",
        "certificate-authority-data": BASE64.encode(&ca),
    });
    let args = [&["get-credential", "--issuer", ISSUER], flags].concat();

    let resolver = Resolver {
        env: &Environment::default(),
        file: &file,
        paths: &home.paths,
    };
    let target = resolver
        .resolve_context(&context(&cluster, &json!({"args": args})))
        .unwrap();
    (target.server, target.route.is_some())
}

#[test]
fn gateway_has_the_url_of_its_issuer() {
    assert_eq!(
        classify("https://GATE.test:443/", None, &[], &[]),
        (ServerKind::Gateway, true)
    );
}

#[test]
fn tunnel_has_the_name_and_cas_of_its_issuer() {
    for cas in [&["old", "new"][..], &["new", "proxy", "old"]] {
        assert_eq!(
            classify("https://lb.test", Some("gate.test"), cas, &[]),
            (ServerKind::Gateway, true)
        );
    }
}

#[test]
fn tunnel_with_a_further_ca_is_a_route_but_gets_no_token() {
    let cas = ["new", "company"];

    assert_eq!(
        classify("https://lb.test", Some("gate.test"), &cas, &["--gateway"]),
        (ServerKind::Api, true)
    );
}

#[test]
fn api_server_on_the_issuers_host_is_no_tunnel() {
    for name in [None, Some("gate.test")] {
        assert_eq!(
            classify("https://gate.test:6443", name, &["cluster"], &["--gateway"]),
            (ServerKind::Api, false)
        );
    }
}

#[test]
fn local_port_is_a_route_only_with_the_gateway_flag() {
    let with_flags = |flags| classify("https://127.0.0.1:8443", None, &["old", "new"], flags);

    assert_eq!(with_flags(&["--gateway"]), (ServerKind::Unknown, true));
    assert_eq!(with_flags(&[]), (ServerKind::Api, false));
}

#[test]
fn arguments_and_variables_override_the_extension() {
    let settings = json!({"issuer": ISSUER, "profile": "cluster"});
    let cluster = json!({"extensions": [{"name": EXTENSION, "extension": settings}]});
    let profile = |key: &str, value: Value| {
        let mut exec = json!({"args": ["get-credential"], "provideClusterInfo": true});
        exec[key] = value;
        let target = with_resolver(|resolver| resolver.resolve_context(&context(&cluster, &exec)));
        target.unwrap().settings.profile
    };

    assert_eq!(profile("env", Value::Null), "cluster");
    assert_eq!(profile("provideClusterInfo", json!(false)), "default");
    assert_eq!(
        profile("args", json!(["get-credential", "--profile=flag"])),
        "flag"
    );
    assert_eq!(
        profile(
            "args",
            json!(["GATEPASS_PROFILE=wrapper", "gp", "get-credential"])
        ),
        "wrapper"
    );
    assert_eq!(
        profile(
            "env",
            json!([{"name": "GATEPASS_PROFILE", "value": "variable"}])
        ),
        "variable"
    );
}

#[test]
fn script_passes_on_the_issuer_and_profile() {
    let exec = json!({"args": ["--verbose", "--issuer", ISSUER, "--profile=ops"]});

    let target = with_resolver(|resolver| resolver.resolve_context(&context(&json!({}), &exec)));

    let options = target.unwrap().options();
    assert_eq!(options.issuer.as_deref(), Some(ISSUER));
    assert_eq!(options.profile.as_deref(), Some("ops"));
}

#[test]
fn only_the_kubeconfigs_variables_are_restricted() {
    let env = &Environment::new([("GATEPASS_VERSION".into(), "1".into())]);
    let is_accepted = |exec: Value| {
        let context = context(&json!({}), &exec);
        with_resolver(|resolver| {
            Resolver { env, ..resolver }
                .resolve_issuer(&context)
                .is_ok()
        })
    };

    assert!(is_accepted(json!({})));
    assert!(!is_accepted(
        json!({"env": [{"name": "GATEPASS_VERSION", "value": "1"}]})
    ));
}

#[test]
fn issuer_is_known_without_any_of_the_ca_files() {
    let settings = json!({"issuer": ISSUER, "certificateAuthority": "/gone.crt"});
    let cluster = json!({
        "certificate-authority": "/gone.crt",
        "extensions": [{"name": EXTENSION, "extension": settings}],
    });
    let exec = json!({
        "args": ["get-credential", "--issuer-ca=/gone.crt"], "provideClusterInfo": true,
        "env": [{"name": "GATEPASS_ISSUER_CA", "value": "/gone.crt"}],
    });

    let target = with_resolver(|resolver| resolver.resolve_issuer(&context(&cluster, &exec)));

    assert_eq!(target.unwrap().issuer(), Some(ISSUER));
}

#[test]
fn only_a_script_may_have_flags_of_its_own() {
    let profile = |command: &str, flag: &str| {
        let exec = json!({"command": command, "args": ["get-credential", "--profile=ops", flag]});
        let context = context(&json!({}), &exec);
        let target = with_resolver(|resolver| resolver.resolve_context(&context));
        target.ok().map(|target| target.settings.profile)
    };

    assert_eq!(profile("login.sh", "--vpn").as_deref(), Some("ops"));
    assert_eq!(profile("login.sh", "--profile-name=work"), None);
    assert_eq!(profile("kubectl-gatepass", "--vpn"), None);
}

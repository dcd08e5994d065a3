//! The issuer's key in an HSM, in OpenBao and in AWS KMS.

mod chart;

use std::process::Command;
use std::time::Instant;

use axum::http::HeaderMap;
use data_encoding::BASE64;
use harness::issuer::exchange::ManualLogin;
use harness::issuer::{Issuer, IssuerSetup};
use harness::net::http::runtime;
use harness::net::pki::openssl;
use harness::signers::pkcs11::Pkcs11Token;
use harness::signers::{Aws, Fault, KeyService, Vault};
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::binary;
use harness::system::process::{combined_output, until, write_atomically, write_secret};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::Value;

static DIRS: TestDirs = TestDirs::new("signers");
const LOCALHOST: &str = "127.0.0.1";

fn issuer_command(arguments: &[&str], dir: &std::path::Path) -> Command {
    let mut command = Command::new(binary("gatepass-issuer"));
    command
        .env_clear()
        .args(arguments)
        .args(["--config", "issuer.yaml"])
        .current_dir(dir);
    command
}

/// A gateway whose CA key is in `service`. The API server trusts no other key of this issuer.
fn world_with_signer(name: &'static str, service: &dyn KeyService) -> World {
    World::with_setup(&DIRS, name, |setup: &IssuerSetup| {
        setup.enable_gateway();
        setup.edit(|config| config["signer"] = service.config_section());
        for file in ["ca.crt", "ca.key"] {
            std::fs::remove_file(setup.dir.join(file)).expect("`init` wrote the file");
        }
        // Retry if the command times out, because moto, the AWS mock, is slow while it loads its
        // code during the first requests.
        let ca_pem = until("`ca` prints a certificate", || {
            let out = issuer_command(&["ca"], &setup.dir).checked_output();
            assert!(
                out.status.success() || combined_output(&out).contains("timed out after"),
                "{}",
                combined_output(&out)
            );
            out.status.success().then(|| combined_output(&out))
        });
        assert!(ca_pem.starts_with("-----BEGIN") && setup.client_ca().contains(&ca_pem));
    })
}

fn replace_vault_key(vault: &Vault, kind: &str) {
    vault.shell(&format!(
        "vault write transit/keys/gatepass/config deletion_allowed=true
         vault delete transit/keys/gatepass
         vault write transit/keys/gatepass type={kind}"
    ));
}

/// Asserts that OpenSSL verifies the CA and a new certificate, which has this signature algorithm.
fn assert_signs_with(world: &World, algorithm: &str) {
    let login = ManualLogin::new(&world.idp, "alice");
    let response = login
        .request(&world.issuer)
        .send(&login.keys.key, &world.issuer);
    let certificate = response.expect_issued()["certificate"]
        .as_str()
        .expect("PEM");

    let ca = world.issuer.dir().join("ca.crt").display().to_string();
    openssl(&["verify", "-check_ss_sig", "-CAfile", &ca], certificate);
    let text = openssl(&["x509", "-noout", "-text"], certificate);
    assert!(text.contains(algorithm), "{text}");
}

/// Asserts that certificates signed by `service` work at the API server and the gateway. Then
/// injects each fault into the service. Existing credentials must keep working, and issuance must
/// recover afterwards.
fn assert_recovers_from_faults(world: &World, service: &dyn KeyService, service_name: &str) {
    assert_signs_with(world, "ecdsa-with-SHA384");

    world.cluster.allow_list_pods("dev");
    let (alice, bob) = (world.machine_via_gateway("alice"), world.machine("bob"));
    assert_eq!(alice.whoami()["username"], "alice");
    assert_eq!(bob.whoami()["username"], "bob");
    let mut watch = alice.start_kubectl(&["get", "pods", "--watch"]);
    let check = || {
        combined_output(
            &issuer_command(&["check", "--online"], world.issuer.dir()).checked_output(),
        )
    };
    let failure = format!("{service_name} failed to sign");
    for fault in [Fault::Slow, Fault::Down, Fault::Refusing] {
        service.set_fault(fault, true);
        bob.forget_credential();
        bob.get_credential(&world.issuer)
            .expect_refused(&[&failure]);
        assert!(check().contains(&failure), "{fault:?}");
        alice.kubectl(&["get", "pods"]).expect_ok();
        assert_eq!(world.issuer.readiness().status, 200);
        service.set_fault(fault, false);
        bob.get_credential(&world.issuer).expect_ok();
    }
    assert!(check().contains(&format!("{service_name} returned a valid signature")));
    assert!(watch.exit_status().is_none(), "{}", watch.stderr());
    watch.press("\x03");
    assert_eq!(bob.opened_urls().len(), 1);
}

#[test]
#[ignore = "tools: needs external signers"]
fn hsm_signer_recovers_from_faults() {
    let hsm = Pkcs11Token::softhsm_p384(&DIRS.dir("hsm"));
    assert_recovers_from_faults(
        &world_with_signer("with-hsm", &hsm),
        &hsm,
        "the issuer's SSH agent",
    );
}

#[test]
#[ignore = "tools: needs external signers"]
fn new_marker_key_ends_the_signers_credentials() {
    let hsm = Pkcs11Token::softhsm(&DIRS.dir("theft-hsm"));
    let world = world_with_signer("theft", &hsm);
    let alice = world.machine_via_gateway("alice");
    let request = || alice.kubectl(&["get", "--raw=/api"]);
    request().expect_ok();

    write_secret(
        &world.issuer.dir().join("marker.key"),
        &BASE64.encode(&[7; 32]),
    );
    world.issuer.send_sighup();
    until("the issuer has reloaded", || {
        world.issuer.log().contains("reloaded")
    });
    request().expect_refused(&["logged in"]);

    alice.forget_credential();
    request().expect_ok();
}

#[test]
#[ignore = "tools: needs external signers"]
fn openbao_signer_recovers_but_rejects_other_key() {
    let vault = Vault::start(
        &DIRS.dir("vault"),
        LOCALHOST,
        DIRS.shared_cluster(),
        "with-vault",
    );
    let world = world_with_signer("with-vault", &vault);
    assert_recovers_from_faults(&world, &vault, "Vault");
    let alice = world.machine_named("later", "alice");
    // The issuer must keep signing after Vault rotates the key and revokes the issuer's token.
    vault.shell(
        "vault write -f transit/keys/gatepass/rotate; vault lease revoke -sync -prefix \
         auth/kubernetes",
    );
    assert_eq!(alice.whoami()["username"], "alice");

    // Replace the key with a different one of the same name.
    replace_vault_key(&vault, "ecdsa-p384");
    alice.forget_credential();
    alice
        .get_credential(&world.issuer)
        .expect_refused(&["Vault failed to sign"]);
    until("the issuer has logged the cause", || {
        let log = world.issuer.log();
        log.contains("signing key does not match the CA certificate")
    });
    let serve_output = issuer_command(&["serve"], world.issuer.dir()).checked_output();
    assert!(
        combined_output(&serve_output).contains("no longer matches its CA certificate"),
        "{serve_output:?}"
    );
}

#[test]
#[ignore = "tools: needs external signers"]
fn aws_kms_signer_works_with_each_credential_source() {
    let aws = Aws::start(
        &DIRS.dir("aws"),
        LOCALHOST,
        DIRS.shared_cluster(),
        "with-aws",
    );
    let world = world_with_signer("with-aws", &aws);
    assert_recovers_from_faults(&world, &aws, "AWS KMS");

    world
        .issuer
        .edit(|config| config["signer"]["aws"]["role"] = Value::Null);
    let assert_check_prints = |variables: &[(&str, &str)], expected: &str| {
        let out = issuer_command(&["check", "--online"], world.issuer.dir())
            .envs(variables.to_vec())
            .checked_output();
        let output = combined_output(&out);
        assert!(output.contains(expected), "{output}");
    };
    let credentials = &aws.account["credentials"];
    let [id, secret, token] = ["AccessKeyId", "SecretAccessKey", "Token"]
        .map(|name| credentials[name].as_str().expect("a string"));
    for (secret, expected) in [
        (secret, "AWS KMS returned a valid signature"),
        ("wrong", "SignatureDoesNotMatch"),
    ] {
        assert_check_prints(
            &[
                ("AWS_ACCESS_KEY_ID", id),
                ("AWS_SECRET_ACCESS_KEY", secret),
                ("AWS_SESSION_TOKEN", token),
            ],
            expected,
        );
    }
    assert_check_prints(&[], "signer.aws has no `role`");

    // A mock of the EKS Pod Identity Agent.
    let listener = runtime()
        .block_on(tokio::net::TcpListener::bind((LOCALHOST, 0)))
        .expect("a port");
    let (url, response) = (
        format!("http://{}", listener.local_addr().expect("an address")),
        credentials.to_string(),
    );
    let agent = axum::Router::new().fallback(async |headers: HeaderMap| {
        assert_eq!(headers["authorization"], "pod-token");
        response
    });
    runtime().spawn(axum::serve(listener, agent).into_future());
    write_atomically(&world.issuer.dir().join("token"), "pod-token\n");
    assert_check_prints(
        &[
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &url),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "token"),
        ],
        "AWS KMS returned a valid signature",
    );
}

#[test]
fn file_signer_signs_with_either_curve() {
    assert_signs_with(&World::new(&DIRS, "p384-file"), "ecdsa-with-SHA384");

    let world = World::with_setup(&DIRS, "p256-file", IssuerSetup::use_p256_client_ca);
    assert_signs_with(&world, "ecdsa-with-SHA256");
}

#[test]
#[ignore = "tools: needs external signers"]
fn key_services_sign_with_p256() {
    let cluster = DIRS.shared_cluster();
    let hsm = Pkcs11Token::softhsm(&DIRS.dir("p256-hsm"));
    let vault = Vault::start(&DIRS.dir("p256-vault"), LOCALHOST, cluster, "p256-signers");
    replace_vault_key(&vault, "ecdsa-p256");
    let mut aws = Aws::start(&DIRS.dir("p256-aws"), LOCALHOST, cluster, "p256-signers");
    aws.account["key"] = aws.account["p256Key"].take();

    let services: [(_, &dyn KeyService); 3] = [
        ("p256-by-agent", &hsm),
        ("p256-by-vault", &vault),
        ("p256-by-aws", &aws),
    ];
    for (name, service) in services {
        assert_signs_with(&world_with_signer(name, service), "ecdsa-with-SHA256");
    }
}

/// Prints throughput measurements for docs/performance.md.
#[test]
#[ignore = "tools: needs external signers"]
fn signers_handle_concurrent_requests() {
    const REQUESTS_PER_CLIENT: u32 = 25;
    let hsm = Pkcs11Token::softhsm(&DIRS.dir("busy-hsm"));
    let vault = Vault::start(
        &DIRS.dir("busy-vault"),
        LOCALHOST,
        DIRS.shared_cluster(),
        "busy-signers",
    );
    let aws = Aws::start(
        &DIRS.dir("busy-aws"),
        LOCALHOST,
        DIRS.shared_cluster(),
        "busy-signers",
    );
    let worlds = [
        World::behind_gateway(&DIRS, "by-file"),
        world_with_signer("by-agent", &hsm),
        world_with_signer("by-vault", &vault),
        world_with_signer("by-aws", &aws),
    ];

    let send_requests = |login: &ManualLogin, issuer: &Issuer| {
        for _ in 0..REQUESTS_PER_CLIENT {
            login
                .request(issuer)
                .send(&login.keys.key, issuer)
                .expect_issued();
        }
    };

    for World {
        issuer, idp, dir, ..
    } in worlds
    {
        let (login, start) = (ManualLogin::new(&idp, "alice"), Instant::now());
        std::thread::scope(|scope| {
            (0..8).for_each(|_| drop(scope.spawn(|| send_requests(&login, &issuer))))
        });
        println!(
            "{}: {:.0} certificates a second",
            dir.display(),
            f64::from(8 * REQUESTS_PER_CLIENT) / start.elapsed().as_secs_f64()
        );
    }
}

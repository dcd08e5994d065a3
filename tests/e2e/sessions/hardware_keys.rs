//! Session keys held in a smart card or a TPM.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

use harness::client::machine::{CommandOutput, Machine};
use harness::issuer::interceptor::Interceptor;
use harness::signers::pkcs11::Pkcs11Token;
use harness::system::process::until;
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("hardware_keys");

fn renew(machine: &Machine) -> CommandOutput {
    machine.forget_credential();
    machine.kubectl(&["get", "--raw=/api"])
}

fn assert_one_signature_per_operation(name: &'static str, new_token: fn(&Path) -> Pkcs11Token) {
    let world = World::behind_gateway(&DIRS, name);
    let (alice, token) = (
        world.machine_via_gateway("alice"),
        new_token(&world.dir.join("token")),
    );
    token.use_as_session_key(&alice);
    for signatures in [1, 2] {
        renew(&alice).expect_ok();
        assert_eq!(alice.whoami()["username"], "alice");
        assert_eq!(
            (
                token.sign_request_count(),
                world.issuer.issued_count(),
                alice.opened_urls().len()
            ),
            (signatures, signatures, 1)
        );
    }
    let (http, authorization) = alice.credential_at_gateway(&world.issuer);
    let status = || {
        let url = format!("{}/api", world.issuer.url);
        let response = http.send(
            "GET",
            &url,
            &[("authorization", &authorization)],
            Vec::new(),
        );
        response.expect("the gateway responds").status
    };
    assert_eq!(status(), 200);
    alice.gatepass(&["logout"]).expect_ok();
    until("the session is revoked", || status() == 401);
    assert_eq!(token.sign_request_count(), 3);
}

#[test]
#[ignore = "tools: needs a PKCS#11 token"]
fn card_signs_once_per_login_renewal_and_logout() {
    assert_one_signature_per_operation("card", Pkcs11Token::softhsm_p384);
}

#[test]
#[ignore = "tools: needs a PKCS#11 token"]
fn tpm_signs_once_per_login_renewal_and_logout() {
    assert_one_signature_per_operation("tpm", Pkcs11Token::tpm);
}

#[test]
#[ignore = "tools: needs a PKCS#11 token"]
fn copied_files_cannot_renew_without_the_card() {
    let world = World::with_clock(&DIRS, "copied", -3600);
    let [alice_card, mallory_card] =
        ["alices", "mallorys"].map(|name| Pkcs11Token::softhsm(&world.dir.join(name)));
    // The names of stored secrets depend on the home directory's path, so put the attacker's copy
    // at the same path.
    let steal_files = |victim: Machine| {
        victim.get_credential(&world.issuer).expect_ok();
        victim
            .run(
                Command::new("sh")
                    .args(["-ec", r#"mv "$0" "$0.original"; cp -a "$0.original" "$0""#])
                    .arg(&victim.dir),
            )
            .expect_ok();
        victim.configure(|config| config["sshAgent"] = json!(mallory_card.socket()));
        victim
    };
    let [alice, bob] = ["alice", "bob"].map(|name| world.machine_without_desktop(name));
    alice_card.use_as_session_key(&alice);
    let (card_user_copy, software_key_copy) = (steal_files(alice), steal_files(bob));
    let get_credential =
        |attacker: &Machine| attacker.get_credential_without_terminal(&world.issuer);
    get_credential(&card_user_copy).expect_ok();

    world
        .clock
        .as_ref()
        .expect("the test has a fake clock")
        .set(0);
    get_credential(&software_key_copy).expect_ok();
    get_credential(&card_user_copy).expect_refused(&["did not sign"]);
    mallory_card.use_as_session_key(&card_user_copy);
    get_credential(&card_user_copy).expect_refused(&["login"]);
    assert_eq!(world.issuer.issued_count(), 3);
}

#[test]
#[ignore = "tools: needs a PKCS#11 token"]
fn reports_missing_card_or_wrong_pin_without_login() {
    let world = World::new(&DIRS, "no-card");
    let (alice, card) = (
        world.machine("alice"),
        Pkcs11Token::softhsm(&world.dir.join("card")),
    );
    let fingerprint = card.fingerprint();
    card.use_as_session_key(&alice);
    card.shell("ssh-add -e $MODULE; ! PIN=000000 ssh-add -s $MODULE");
    renew(&alice).expect_refused(&[&fingerprint, "unplugged"]);
    assert_eq!(alice.opened_urls().len(), 0);
    card.shell("ssh-add -s $MODULE");
    renew(&alice).expect_ok();

    card.shell("mv tokens away");
    alice.forget_credential();
    // For this command kubectl runs the plugin several times, but the card must be asked to sign
    // only once.
    alice
        .kubectl(&["get", "pods"])
        .expect_refused(&[&fingerprint, "unplugged", "ssh-add -e"]);
    assert_eq!(card.sign_request_count(), 2);
    card.shell("mv away tokens; ssh-add -e $MODULE; ssh-add -s $MODULE");
    renew(&alice).expect_ok();
    assert_eq!(alice.opened_urls().len(), 1);
}

#[test]
#[ignore = "tools: needs a PKCS#11 token"]
fn logout_stops_signing_after_a_failure() {
    let world = World::new(&DIRS, "failed-logout");
    let (alice, card) = (
        world.machine("alice"),
        Pkcs11Token::softhsm(&world.dir.join("card")),
    );
    card.use_as_session_key(&alice);
    let other = world.another_issuer("other", &world.cluster);
    alice.trust_issuer(&other);
    for issuer in [&world.issuer, &other] {
        alice.get_credential(issuer).expect_ok();
    }
    assert_eq!(card.sign_request_count(), 2);

    card.shell("mv tokens away");
    alice
        .gatepass(&["logout"])
        .expect_refused(&["did not sign", "this cluster was skipped"]);
    assert_eq!(card.sign_request_count(), 3);
}

#[test]
#[ignore = "tools: needs a PKCS#11 token"]
fn hanging_agent_times_out_after_a_minute() {
    let world = World::new(&DIRS, "hung");
    let (alice, card) = (
        world.machine("alice"),
        Pkcs11Token::softhsm(&world.dir.join("card")),
    );
    card.use_as_session_key(&alice);
    renew(&alice).expect_ok();
    card.agent().signal("STOP");
    alice.forget_credential();
    alice
        .get_credential(&world.issuer)
        .expect_refused(&["you may need to enter a PIN", "did not respond within 60 s"]);
    card.agent().signal("CONT");
    renew(&alice).expect_ok();
    assert_eq!(alice.opened_urls().len(), 1);
}

#[test]
#[ignore = "tools: needs a PKCS#11 token"]
fn request_for_touch_is_visible_while_stderr_is_captured() {
    let world = World::new(&DIRS, "captured");
    let alice = world.machine("alice");
    let card = Pkcs11Token::softhsm(&world.dir.join("card"));
    card.use_as_session_key(&alice);
    renew(&alice).expect_ok();
    alice.forget_credential();

    card.agent().signal("STOP");
    let script = "kubectl get --raw=/api 2>/dev/null";
    let mut terminal = Terminal::start(alice.command("sh").args(["-c", script]));
    terminal.wait_for("touch your hardware token");

    card.agent().signal("CONT");
    terminal.finish().expect_ok();
}

#[test]
#[ignore = "tools: needs a PKCS#11 token"]
fn retried_request_reuses_its_signature() {
    let mut interceptor = None;
    let world = World::with_setup(&DIRS, "retry", |setup| {
        let interceptor = interceptor.insert(Interceptor::start(setup));
        setup.edit(|config| config["cluster"]["url"] = json!(interceptor.url()));
    });
    let (interceptor, attempts) = (
        interceptor.expect("the setup callback has run"),
        AtomicUsize::new(0),
    );
    interceptor.rewrite_responses(move |line, status, body| {
        let should_fail =
            line.contains("certificates") && attempts.fetch_add(1, Ordering::SeqCst) < 2;
        Some(if should_fail {
            (503, json!({}))
        } else {
            (status, body)
        })
    });
    let (alice, card) = (
        world.machine("alice"),
        Pkcs11Token::softhsm(&world.dir.join("card")),
    );
    card.use_as_session_key(&alice);
    renew(&alice).expect_ok();
    assert_eq!(
        (world.issuer.issued_count(), card.sign_request_count()),
        (3, 1)
    );
}

#[test]
#[ignore = "tools: needs a PKCS#11 token"]
fn key_suggested_by_doctor_replaces_the_session() {
    let world = World::new(&DIRS, "doctor");
    let (alice, card) = (
        world.machine("alice"),
        Pkcs11Token::softhsm(&world.dir.join("card")),
    );
    renew(&alice).expect_ok();

    card.shell("ssh-keygen -q -t ed25519 -N '' -C laptop -f other; ssh-add other");
    let doctor = || {
        alice.run(
            alice
                .command("kubectl-gatepass")
                .arg("doctor")
                .env("SSH_AUTH_SOCK", card.socket()),
        )
    };

    let report = doctor().expect_ok().stdout;
    assert!(
        report.contains("laptop in your SSH agent is not supported: its type is ssh-ed25519"),
        "{report}"
    );

    let suggested_key = report
        .lines()
        .find_map(|line| line.split_once("sessionKey: "))
        .expect("doctor suggests a sessionKey setting")
        .1;
    alice.configure(|config| config["sessionKey"] = suggested_key.into());
    assert!(doctor().stdout.contains("found in your SSH agent: work"));

    // Like a program started from the desktop, this command has no `SSH_AUTH_SOCK`.
    renew(&alice).expect_refused(&["SSH_AUTH_SOCK is not set", "`sshAgent`"]);

    alice.configure(|config| config["sshAgent"] = json!(card.socket()));
    renew(&alice).expect_ok();
    assert_eq!(
        (alice.opened_urls().len(), card.sign_request_count()),
        (2, 1)
    );
}

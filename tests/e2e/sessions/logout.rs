//! Logout revokes the refresh token at the identity provider, then deletes the local secrets, and
//! reports if either step fails.

use std::process::Stdio;
use std::time::{Duration, Instant};

use harness::client::machine::{CommandOutput, Machine};
use harness::idp::{NanoIdp, Provider};
use harness::issuer::IssuerSetup;
use harness::issuer::exchange::refresh;
use harness::system::kernel_keyring::require_kernel_keyring;
use harness::system::optional::require_linux;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

use crate::assertions::assert_contains;

static DIRS: TestDirs = TestDirs::new("logout");
/// The path of the identity provider's token revocation endpoint.
const REVOCATION_PATH: &str = "/token/revocation";

/// Logs Alice in, and returns the test environment, her machine and her refresh token.
fn logged_in(name: &'static str) -> (World, Machine, String) {
    let world = World::new(&DIRS, name);
    let alice = world.machine("alice");
    assert_eq!(alice.whoami()["username"], "alice");
    let token = refresh_token(&alice);
    (world, alice, token)
}

/// The refresh token of the only session.
fn refresh_token(machine: &Machine) -> String {
    let sessions = machine.stored_sessions();
    assert_eq!(sessions.len(), 1, "exactly one session is stored");
    sessions[0]["refreshToken"]
        .as_str()
        .expect("a refresh token")
        .to_owned()
}

#[track_caller]
fn assert_nothing_stored(machine: &Machine) {
    assert!(
        machine.keyring_secrets().is_empty(),
        "the desktop keyring is empty"
    );
    assert_eq!(
        machine.kernel_credential_count(),
        0,
        "the kernel keyring is empty"
    );
}

#[track_caller]
fn assert_refresh_fails(idp: &Provider, token: &str) {
    assert_eq!(refresh(idp, token)["error"], "invalid_grant");
}

/// Asserts that the command failed, printed all of `expected` and a next step, and did not print
/// the token.
#[track_caller]
fn assert_logout_incomplete(run: CommandOutput, token: &str, expected: &[&str]) {
    let run = run.expect_refused(&[expected, &["next: "]].concat());
    assert!(!run.stderr.contains(token));
}

#[test]
fn logout_leaves_no_usable_secrets() {
    let (world, alice, token) = logged_in("everything");

    let logout = alice.gatepass(&["logout"]).expect_ok();

    assert!(
        logout.stderr.contains(&world.idp.issuer)
            && logout.stderr.contains("its refresh token was revoked"),
        "{}",
        logout.stderr
    );
    assert_nothing_stored(&alice);
    assert_refresh_fails(&world.idp, &token);
    alice
        .kubectl_without_terminal(&["auth", "whoami"])
        .expect_refused(&["kubectl gatepass login"]);

    // A second logout is harmless and does not contact the provider.
    let requests = world.idp.stats().requests(REVOCATION_PATH);
    let second_logout = alice.gatepass(&["logout"]).expect_ok();
    assert!(
        second_logout.stderr.contains("there was no session"),
        "{}",
        second_logout.stderr
    );
    assert_eq!(world.idp.stats().requests(REVOCATION_PATH), requests);
}

#[test]
fn deletes_local_secrets_if_provider_is_down() {
    let (world, alice, token) = logged_in("offline");
    let World { idp, .. } = world;
    let url = idp.issuer.clone();
    drop(idp);
    let run = alice.gatepass(&["logout"]);
    let expected = [
        url.as_str(),
        "cannot be reached",
        "was not revoked",
        "logged out of",
    ];
    assert_logout_incomplete(run, &token, &expected);
    assert_nothing_stored(&alice);
}

#[test]
fn logout_times_out_if_provider_hangs() {
    let (world, alice, token) = logged_in("hung-idp");
    world.idp.set(&json!({"fail": {REVOCATION_PATH: "hang"}}));
    let start = Instant::now();
    let run = alice.gatepass(&["logout"]);
    assert!(
        start.elapsed() < Duration::from_secs(30),
        "{:?}",
        start.elapsed()
    );
    assert_logout_incomplete(
        run,
        &token,
        &[
            "did not respond to the revocation request",
            "was not revoked",
        ],
    );
    assert_nothing_stored(&alice);
}

#[test]
fn revocation_result_depends_only_on_status_code() {
    let (world, alice, _) = logged_in("status-codes");
    for status in [503, 500, 404, 302] {
        let token = refresh_token(&alice);
        world.idp.set(&json!({"fail": {REVOCATION_PATH: status}}));
        let run = alice.gatepass(&["logout"]);
        assert_logout_incomplete(run, &token, &[&status.to_string(), "was not revoked"]);
        assert_nothing_stored(&alice);
        assert_eq!(alice.whoami()["username"], "alice", "a new login succeeds");
    }
    // RFC 7009 section 2.2: a success status means that the token is no longer valid, and the
    // client ignores the body.
    for status in [200, 204] {
        let token = refresh_token(&alice);
        world.idp.set(&json!({"fail": {REVOCATION_PATH: status}}));
        let logout = alice.gatepass(&["logout"]).expect_ok();
        assert!(
            logout.stderr.contains("its refresh token was revoked"),
            "{}",
            logout.stderr
        );
        assert!(!logout.stderr.contains(&token));
        assert_nothing_stored(&alice);
        assert_eq!(alice.whoami()["username"], "alice", "a new login succeeds");
    }
}

#[test]
fn succeeds_without_revocation_endpoint() {
    let world = World::new(&DIRS, "not-offered");
    world.idp.set(&json!({"revocation": false}));
    let alice = world.machine("alice");
    alice.whoami();
    let logout = alice.gatepass(&["logout"]).expect_ok();
    let notice = "has no usable revocation_endpoint";
    assert_eq!(
        logout.stderr.matches(notice).count(),
        1,
        "{}",
        logout.stderr
    );
    assert_nothing_stored(&alice);
    assert_eq!(
        world.idp.stats().requests(REVOCATION_PATH),
        0,
        "the plugin does not guess a revocation endpoint"
    );
}

#[test]
fn killed_logout_can_be_repeated() {
    let (world, alice, token) = logged_in("killed");
    world.idp.set(&json!({"fail": {REVOCATION_PATH: "hang"}}));
    let mut logout = alice
        .command("kubectl-gatepass")
        .arg("logout")
        .stderr(alice.background_log())
        .spawn()
        .expect("the program runs");
    until("the provider has received the revocation request", || {
        world.idp.stats().requests(REVOCATION_PATH) == 1
    });
    logout.kill().expect("the child process can be killed");
    logout.wait().expect("the killed process exits");
    world.idp.set(&json!({"fail": {}}));
    alice.gatepass(&["logout"]).expect_ok();
    assert_nothing_stored(&alice);
    assert_refresh_fails(&world.idp, &token);
}

#[test]
fn revokes_token_rotated_by_concurrent_renewal() {
    let world = World::with_clock(&DIRS, "renewing", -3600);
    let alice = world.machine("alice");
    alice.get_credential(&world.issuer).expect_ok();
    world
        .clock
        .as_ref()
        .expect("the test has a fake clock")
        .set(0);
    world.idp.set(&json!({"latencyMs": {"/token": 2000}}));
    let before = world.idp.stats().requests("/token");
    // Run without a terminal, so that no login starts if the logout deletes the session first.
    let mut renewal = alice
        .command("kubectl")
        .args(["auth", "whoami"])
        .stdout(Stdio::null())
        .stderr(alice.background_log())
        .spawn()
        .expect("the program runs");
    until("the renewal has begun", || {
        world.idp.stats().requests("/token") > before
    });
    alice.gatepass(&["logout"]).expect_ok();
    // The renewal may have succeeded or failed.
    renewal.wait().expect("waitpid succeeds");
    assert_nothing_stored(&alice);
    assert_eq!(world.idp.stats().refreshes(), 1);
    world.idp.set(&json!({"latencyMs": {}}));
    for secret in world.idp.secrets() {
        assert_refresh_fails(&world.idp, &secret);
    }
}

#[test]
fn deletes_kernel_credential_if_keyring_hangs() {
    require_kernel_keyring();
    let (_world, alice, token) = logged_in("hung-keyring");
    assert_eq!(alice.kernel_credential_count(), 1);
    alice.signal_keyring("STOP");
    let start = Instant::now();
    let run = alice.gatepass(&["logout"]);
    assert!(
        start.elapsed() < Duration::from_secs(40),
        "{:?}",
        start.elapsed()
    );
    let expected = ["did not respond", "still on this machine", "log out again"];
    assert_logout_incomplete(run, &token, &expected);
    assert_eq!(alice.kernel_credential_count(), 0);
    alice.signal_keyring("CONT");
    alice.gatepass(&["logout"]).expect_ok();
    assert_nothing_stored(&alice);
}

#[test]
fn reports_session_left_in_unreachable_keyring() {
    let (world, alice, token) = logged_in("su");
    let logout_without_dbus = || {
        let mut logout = alice.command("kubectl-gatepass");
        logout
            .arg("logout")
            .env_remove("DBUS_SESSION_BUS_ADDRESS")
            .env_remove("XDG_RUNTIME_DIR");
        alice.run(&mut logout)
    };
    let expected = [
        "failed to log out of the session at",
        "no D-Bus session bus",
        "terminal on the desktop",
    ];
    assert_logout_incomplete(logout_without_dbus(), &token, &expected);
    assert_eq!(refresh_token(&alice), token);
    alice.gatepass(&["logout"]).expect_ok();
    assert_refresh_fails(&world.idp, &token);
    let second_logout = logout_without_dbus().expect_ok();
    assert!(
        second_logout.stderr.contains("there was no session"),
        "{}",
        second_logout.stderr
    );
}

#[test]
fn warns_of_a_session_left_in_files_until_the_advised_steps_end_it() {
    const WARNING: &str = "gatepass/secrets has unencrypted sessions";
    // On macOS, the default store is the keychain of the user who runs the tests.
    require_linux();
    let world = World::new(&DIRS, "left-in-files");
    let alice = world.machine("alice");
    let use_store = |store: &str| alice.configure(|config| config["store"] = store.into());
    let logout = || alice.gatepass(&["logout", "--all"]).expect_ok().stderr;
    let doctor = || alice.gatepass(&["doctor"]).expect_ok().stdout;
    use_store("file");
    alice.whoami();
    let token = alice.stored_file("session:")["refreshToken"].take();
    use_store("keyring");
    alice.whoami();

    assert_contains(&doctor(), WARNING);
    assert_contains(&logout(), WARNING);

    use_store("file");
    assert_contains(&logout(), "the session is revoked in these clusters");
    assert_refresh_fails(&world.idp, token.as_str().expect("a refresh token"));

    use_store("keyring");
    let output = doctor() + &logout();
    assert!(!output.contains(WARNING), "{output}");
}

#[test]
fn deletes_unreadable_session_with_warning() {
    let world = World::new(&DIRS, "unreadable");
    let alice = world.machine("alice");
    alice.configure(|config| config["store"] = json!("file"));
    alice.whoami();
    let files = || -> Vec<_> {
        let files = std::fs::read_dir(alice.dir.join("state/gatepass/secrets"))
            .expect("the plugin created the directory");
        files.map(|file| file.expect("a file").path()).collect()
    };
    // Simulate a session written by a later release.
    let session = files()
        .into_iter()
        .map(|file| {
            (
                std::fs::read_to_string(&file).expect("the test owns the file"),
                file,
            )
        })
        .find(|(text, _)| text.contains("loginToken"));
    let (text, file) = session.expect("a session");
    std::fs::write(file, text.replace("\"version\":1", "\"version\":9"))
        .expect("the test owns the file");
    let logout = alice.gatepass(&["logout"]).expect_ok();
    assert!(
        logout.stderr.contains("its refresh token was not revoked"),
        "{}",
        logout.stderr
    );
    assert!(files().is_empty());
    assert_eq!(world.idp.stats().requests(REVOCATION_PATH), 0);
}

#[test]
fn new_login_does_not_revoke_old_token() {
    // Some providers keep one grant per user and client, so revoking the old refresh token would
    // also revoke the new one.
    let (world, alice, old_token) = logged_in("new-login");
    alice.gatepass(&["login", &world.issuer.url]).expect_ok();
    assert_ne!(refresh_token(&alice), old_token);
    assert_eq!(world.idp.stats().requests(REVOCATION_PATH), 0);
}

#[test]
fn logout_does_not_affect_other_machines() {
    let world = World::with_clock(&DIRS, "two-machines", -3600);
    let (first_machine, second_machine) = (
        world.machine("alice"),
        world.machine_named("second", "alice"),
    );
    for machine in [&first_machine, &second_machine] {
        machine.get_credential(&world.issuer).expect_ok();
    }
    world
        .clock
        .as_ref()
        .expect("the test has a fake clock")
        .set(0);
    first_machine.whoami();
    let before = second_machine.whoami();
    let (first_token, second_token) = (
        refresh_token(&first_machine),
        refresh_token(&second_machine),
    );
    first_machine.gatepass(&["logout", "--all"]).expect_ok();
    assert_nothing_stored(&first_machine);
    assert_refresh_fails(&world.idp, &first_token);
    assert_eq!(
        second_machine.whoami()["extra"],
        before["extra"],
        "the second machine's credential is unchanged"
    );
    assert_eq!(second_machine.opened_urls().len(), 1);
    assert!(
        refresh(&world.idp, &second_token)["id_token"].is_string(),
        "the second machine's refresh token is still valid"
    );
}

#[test]
#[ignore = "tools: needs the second identity provider"]
fn logout_all_continues_if_one_provider_is_down() {
    let (world, alice, first_token) = logged_in("all");
    let nano = NanoIdp::start(&world.dir.join("nano"));
    let setup = IssuerSetup::init(&world.dir.join("nano-issuer"), "nano", &nano)
        .for_cluster(&world.cluster);
    setup.edit(|config| {
        config["authentication"]["jwt"][0]["claimMappings"] =
            json!({"username": {"claim": "sub", "prefix": ""}});
    });
    let issuer = setup.serve();
    alice.trust_idp(&nano);
    alice.trust_issuer(&issuer);
    alice.get_credential(&issuer).expect_ok();
    let nano_token = alice
        .stored_sessions()
        .iter()
        .filter_map(|session| session["refreshToken"].as_str().map(str::to_owned))
        .find(|token| *token != first_token)
        .expect("a second session");
    let World { idp, .. } = world;
    let stopped_url = idp.issuer.clone();
    drop(idp);

    // Without a current context, nothing selects one of the sessions.
    alice.write_kubeconfig(&json!({"apiVersion": "v1", "kind": "Config"}));
    alice
        .gatepass(&["logout"])
        .expect_refused(&["several issuers"]);
    let run = alice.gatepass(&["logout", "--all"]);
    let revoked_message = format!(
        "logged out of the Gatepass session from {} (profile default)\n  its refresh token was \
         revoked",
        nano.issuer
    );
    assert_logout_incomplete(
        run,
        &first_token,
        &[&stopped_url, "cannot be reached", &revoked_message],
    );
    assert_nothing_stored(&alice);
    assert_refresh_fails(&nano, &nano_token);
}

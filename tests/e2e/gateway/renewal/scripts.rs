//! The background processes that scripts and client libraries share.

use std::fs;
use std::process::Command;

use harness::client::library::Library;
use harness::client::machine::{Browser, Keyring, Machine, kubeconfig};
use harness::net::addresses::PROXY_ONLY_HOST;
use harness::net::proxy::Proxy;
use harness::signers::pkcs11::Pkcs11Token;
use harness::system::clock::unix_time;
use harness::system::process::until;
use harness::world::World;
use serde_json::json;

use super::{
    DIRS, DUE, WATCH, allow_watches, background_process, credential_id, is_running, processes_for,
    require_renewal, user_with_clock, wait_for_renewal, wait_for_streams,
};

#[test]
fn scripts_with_one_environment_share_a_process_until_logout() {
    let world = World::behind_gateway(&DIRS, "scripts");
    let mut alice = world.machine_via_gateway("alice");
    alice.whoami();

    // The plugin leads the terminal's session, so its exit sends SIGHUP to every process that has
    // not left its process group yet.
    let get_credential = |user: &Machine| {
        let args = ["get-credential", "--issuer", &world.issuer.url];
        user.start("kubectl-gatepass", &args)
            .finish(user)
            .expect_ok();
        processes_for(&world.issuer).len()
    };
    assert_eq!([get_credential(&alice), get_credential(&alice)], [1, 1]);

    alice.set_env("NO_PROXY", "*");
    assert_eq!(get_credential(&alice), 2);

    alice.gatepass(&["logout"]).expect_ok();
    until("no process runs", || {
        processes_for(&world.issuer).is_empty()
    });
    assert!(alice.stored_sessions().is_empty());
}

#[test]
fn process_that_outlives_a_script_does_not_have_its_secrets() {
    let world = World::behind_gateway(&DIRS, "secrets");
    let alice = world.machine_via_gateway("alice");

    let mut script = alice.get_credential_command_at_gateway(&world.issuer);
    script.envs([("VAULT_TOKEN", "secret"), ("NO_PROXY", "*")]);
    alice.run(&mut script).expect_ok();

    let path = format!("/proc/{}/environ", background_process(&alice));
    let variables = fs::read_to_string(path).expect("the process runs");
    assert!(variables.contains("NO_PROXY=*"), "{variables}");
    assert!(!variables.contains("VAULT_TOKEN"), "{variables}");
}

#[test]
fn finished_scripts_leave_few_processes_and_a_running_program_keeps_its_own() {
    assert_running_program_keeps_its_process("many-scripts", |_, _| {});
}

#[test]
fn running_program_keeps_the_process_of_a_finished_script() {
    assert_running_program_keeps_its_process("shared-process", |user, url| {
        user.run(&mut script(user, url)).expect_ok();
    });
}

/// A script that asks for a credential, and exits.
fn script(user: &Machine, issuer_url: &str) -> Command {
    let mut script = user.command("sh");
    let text = "kubectl-gatepass get-credential --issuer $0; exit $?";
    script.args(["-c", text, issuer_url]);
    script
}

fn assert_running_program_keeps_its_process(name: &'static str, before: fn(&Machine, &str)) {
    let world = World::behind_gateway(&DIRS, name);
    let issuer = &world.issuer;
    let (user, clock) = user_with_clock(&world, name);
    before(&user, &issuer.url);

    // The test itself is the program that keeps running.
    user.get_credential(issuer).expect_ok();
    let of_running_program = background_process(&user);

    // The scripts' credential expires later, so their processes would otherwise rank higher.
    let later = 60;
    user.forget_credential();
    clock.set(later);

    for number in 0..7 {
        let mut script = script(&user, &issuer.url);
        script.env("SSH_AUTH_SOCK", user.dir.join(format!("agent.{number}")));
        user.run(&mut script).expect_ok();
    }
    let mut watch = user.start_kubectl(&WATCH);
    wait_for_streams(issuer, 1);
    assert_eq!(processes_for(issuer).len(), 1 + 7 + 1);

    // The first credentials have expired, but the grace period has not.
    let expired = credential_id(&user);
    clock.set(later + DUE + 100);
    wait_for_renewal(&user, &expired);
    clock.set(later + DUE + 100 + DUE);

    until("four processes remain beside kubectl's", || {
        processes_for(issuer).len() == 4 + 1
    });
    assert!(is_running(of_running_program));
    assert!(watch.exit_status().is_none());
}

/// With a fake clock, which is a preloaded library, the process would keep all of its variables.
#[test]
#[ignore = "tools: needs client libraries, a PKCS#11 token and three minutes of real time"]
fn python_watch_outlasts_three_certificates_with_a_keyring_a_proxy_and_an_agent() {
    let world = World::with_setup(&DIRS, "python", |setup| {
        require_renewal(setup);
        let url = setup.url().replace("localhost", PROXY_ONLY_HOST);
        setup.edit(|config| config["cluster"]["url"] = url.into());
    });
    // Every renewal needs a refresh, whose token is in the keyring.
    world.idp.set(&json!({"ttl": {"IdToken": 60}}));
    let (proxy, card) = (
        Proxy::start(),
        Pkcs11Token::softhsm(&world.dir.join("card")),
    );

    let [kim, pat] = ["kim", "pat"].map(|name| {
        world.idp.set_user(name, &json!({}));
        allow_watches(&world.cluster, name);
        let (dir, idp) = (world.dir.join(name), &world.idp);
        let mut user =
            Machine::with_keyring(&dir, name, idp, Browser::Fast, None, Keyring::Unlocked);
        user.trust_issuer(&world.issuer);
        user.write_kubeconfig(&kubeconfig(vec![world.issuer.gateway_entry("here")]));
        user.set_env("KUBECTL_GATEPASS_GATEWAY", "true");
        user.set_env("HTTPS_PROXY", &format!("http://{}", proxy.address));
        user.set_env("SSH_AUTH_SOCK", &card.socket().display().to_string());
        user
    });
    pat.configure(|config| config["sessionKey"] = card.fingerprint().into());

    let programs = [&kim, &pat].map(|user| {
        user.gatepass(&["login", &world.issuer.url]).expect_ok();
        let mut python = Library::Python.start(user);
        python.watch();
        python
    });
    wait_for_streams(&world.issuer, 2);

    let issued_to = |name: &str| {
        let mut records = world.issuer.audit();
        records.retain(|record| record["event"] == "certificate.issued");
        records.retain(|record| record["username"] == name);
        records.len()
    };
    until("each user has a third certificate", || {
        issued_to("kim") >= 3 && issued_to("pat") >= 3
    });
    let end_of_grace = unix_time() + 60 + 30;
    until("the third certificate keeps nothing open", || {
        unix_time() > end_of_grace + 5
    });

    world.cluster.admin_ok(&["create", "configmap", "late"]);
    for mut python in programs {
        python.expect_event("late");
    }
    assert!(card.sign_request_count() > 3);
}

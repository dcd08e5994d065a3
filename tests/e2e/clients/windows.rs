//! kubectl on Windows, run under Wine. `tests/scripts/other-systems` builds the binaries.

use std::fs;
use std::time::Duration;

use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{OPEN_ARGS, Quorum, verification_words};
use harness::kubernetes::cluster::base64;
use harness::net::pki::TestCa;
use harness::system::clock::unix_time;
use harness::system::process::{until, within};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

use crate::gateway::renewal::{allow_watches, require_renewal};

static DIRS: TestDirs = TestDirs::new("windows");

/// The Enter key sends a carriage return. Only Unix terminals convert it to a line feed.
const ENTER: &str = "\r";

#[test]
#[ignore = "platforms: needs Wine"]
fn session_works_from_login_to_logout() {
    let world = World::new(&DIRS, "session");
    world.idp.set(&json!({"ttl": {"IdToken": 2}}));
    let alice = world.machine("alice");
    alice.switch_to_windows();
    assert_eq!(alice.whoami()["username"], "alice");
    let (logged_in_at, refreshes_before) = (unix_time(), world.idp.stats().refreshes());
    // Wait ten extra seconds, because on a busy machine the plugin's estimate of the issuer's clock
    // can be off by several seconds.
    until("the ID token has expired", || {
        unix_time() > logged_in_at + 12
    });

    // Add a second CA for the API server. Alice's cached credential is tied to the old CA bundle,
    // so she needs a new one.
    let mut kubeconfig = alice.read_kubeconfig();
    let ca_bundle = format!("{}{}", world.cluster.ca, TestCa::new("next").pem());
    kubeconfig["clusters"][0]["cluster"]["certificate-authority-data"] = base64(&ca_bundle).into();
    alice.write_kubeconfig(&kubeconfig);
    assert_eq!(alice.whoami()["username"], "alice");
    assert_eq!(alice.opened_urls().len(), 1);
    assert_eq!(world.idp.stats().refreshes(), refreshes_before + 1);

    alice.gatepass(&["logout"]).expect_ok();
    // Each kubectl command runs the plugin several times, but prints the message once.
    for _ in 0..2 {
        let output = alice.kubectl_without_terminal(&["get", "pods"]);
        let stderr = output.expect_refused(&["kubectl gatepass login"]).stderr;
        assert_eq!(
            stderr.matches("kubectl gatepass login").count(),
            1,
            "{stderr}"
        );
    }
}

#[test]
#[ignore = "platforms: needs Wine"]
fn watch_outlasts_its_certificate_and_the_process_ends_with_kubectl() {
    let world = World::with_setup(&DIRS, "renewal", require_renewal);
    world.idp.set_user("wilma", &json!({}));
    allow_watches(&world.cluster, "wilma");
    let wilma = world.machine_via_gateway("wilma");
    wilma.switch_to_windows();
    let is_running = || {
        let status = wilma.gatepass(&["status"]).stdout;
        status.contains("in the background")
    };
    wilma.whoami();
    assert!(!is_running());

    // The watch ends by itself half a minute after its first certificate could have kept it open.
    let start = unix_time();
    let path = "/api/v1/namespaces/kube-public/configmaps?watch=true&timeoutSeconds=120";
    let watch = wilma.start_kubectl(&["get", "--raw", path]);
    until("the process runs", is_running);
    watch.finish(&wilma).expect_ok();
    assert!(unix_time() >= start + 120);

    // A process that waited for its token to expire would take longer.
    within(Duration::from_secs(20), "the process exits", || {
        !is_running()
    });
}

#[test]
#[ignore = "platforms: needs Wine"]
fn kubectl_does_not_wait_for_browser_to_exit() {
    let world = World::new(&DIRS, "browser");
    let alice = world.machine("alice");
    alice.switch_to_windows();
    let (browser, exit_file) = (alice.dir.join("browser.bat"), alice.dir.join("closed"));
    let script = format!(
        "@ping -n 30 127.0.0.1 >nul\r\n@echo closed >Z:{}\r\n",
        exit_file.display()
    );
    fs::write(&browser, script).expect("the test directory is writable");
    alice.configure(|config| {
        config["browserCommand"] = json!(["cmd", "/c", format!("Z:{}", browser.display())])
    });

    let kubectl = alice.start_kubectl(&["auth", "whoami"]);
    let login_url = until("kubectl prints the login URL", || {
        let stderr = kubectl.stderr();
        let (_, rest) = stderr.split_once("use this URL:\n  ")?;
        Some(rest.split_once('\n')?.0.trim().to_owned())
    });
    alice.finish_login(&login_url);
    let run = kubectl.finish(&alice);
    assert!(!exit_file.exists(), "kubectl waited for the browser");
    run.expect_ok();
}

#[test]
#[ignore = "platforms: needs Wine"]
fn pasted_trailing_text_does_not_answer_prompts() {
    let dir = DIRS.dir("pasted");
    let participants = ["alice", "bob"].map(|name| Participant::new(&dir, name, KeyKind::X25519));
    participants[1].machine.switch_to_windows();
    let quorum = Quorum::with_participants(&dir, participants.into());
    let request = quorum.start_with_share("alice", &OPEN_ARGS).next_message();
    let mut bob = quorum.approve_in_terminal("bob");
    bob.wait_for("Paste the request, from its BEGIN line to its END line.");
    // Bob pastes a whole chat message, including what an attacker appended to the request.
    let pasted = format!("{request}{}\nyes\n", verification_words(&request));
    bob.press(&pasted.replace('\n', ENTER));
    bob.wait_for("Type the six words");
    // If the prompt had kept the pasted words, this Enter would submit them.
    bob.press(ENTER);
    bob.wait_for("Type the six words");
    bob.press(&format!("no{ENTER}"));
    let result = bob.finish().expect_refused("declined");
    assert!(
        !result.output.contains("BEGIN GATEPASS ANSWER"),
        "{}",
        result.output
    );
}

#[test]
#[ignore = "platforms: needs Wine"]
fn sudo_runs_command_with_role() {
    let world = World::with_setup(&DIRS, "sudo", |setup| {
        setup.enable_gateway();
        setup.edit(|config| config["sudo"] = json!([{"role": "cluster-admin", "for": ["dev"]}]));
    });
    let alice = world.machine_via_gateway("alice");
    alice.switch_to_windows();
    alice
        .kubectl(&["get", "secrets"])
        .expect_refused(&["Forbidden"]);
    alice
        .gatepass(&[
            "sudo", "--reason", "INC-42", "--", "kubectl", "get", "secrets",
        ])
        .expect_ok();
}

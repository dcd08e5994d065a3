//! Colors, notices and layout at a terminal, and their absence everywhere else.

use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;

use harness::client::machine::Machine;
use harness::idp::Idp;
use harness::issuer::IssuerSetup;
use harness::system::paths::binary;
use harness::system::process::install_script;
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::assertions::assert_contains;

static DIRS: TestDirs = TestDirs::new("screens");

fn start(machine: &Machine, line: &str) -> Terminal {
    machine.configure(|config| config["log"] = "off".into());
    Terminal::start(machine.command("sh").args(["-c", line]))
}

#[test]
fn colors_appear_only_for_a_user_at_a_terminal() {
    let alice = Machine::without_idp(&DIRS.dir("colors"), None, None);

    for (line, has_color) in [
        ("kubectl-gatepass doctor", true),
        ("kubectl-gatepass logout https://localhost:1", true),
        ("NO_COLOR=1 kubectl-gatepass doctor", false),
        ("TERM=dumb kubectl-gatepass doctor", false),
        ("CLICOLOR_FORCE=1 kubectl-gatepass doctor 2>&1 | cat", false),
        ("CLICOLOR_FORCE=1 kubectl-gatepass doctor | cat", false),
        (
            "CLICOLOR_FORCE=1 kubectl-gatepass logout https://localhost:1 2>&1 >/dev/tty | cat",
            false,
        ),
        ("kubectl-gatepass doctor -o text", false),
        ("kubectl-gatepass get-credential", false),
    ] {
        let output = start(&alice, &format!("unset CLICOLOR; {line}"))
            .finish()
            .output;

        assert_contains(&output, "next:");
        assert_eq!(output.contains('\x1b'), has_color, "{line}: {output}");
    }
}

#[test]
fn setup_names_a_silent_server() {
    let alice = Machine::without_idp(&DIRS.dir("silent"), None, None);
    let server = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let port = server.local_addr().expect("the socket is bound").port();
    let url = format!("https://localhost:{port}");

    let mut setup = start(&alice, &format!("exec kubectl-gatepass setup {url}"));
    setup.wait_for(&format!("Waiting for {url}"));
    setup.press("\x03");

    assert_eq!(setup.finish().status.signal(), Some(Signal::INT.as_raw()));
}

#[test]
fn output_format_turns_notices_off() {
    let alice = Machine::without_idp(&DIRS.dir("slow-kubectl"), None, None);
    // A notice appears after two seconds.
    let users = json!({"sessions": [], "refused": [], "missing": []});
    let slow_kubectl = format!("#!/bin/sh\nsleep 4; echo '{users}'\n");
    install_script(&alice.dir.join("bin/kubectl"), &slow_kubectl);

    let json = start(&alice, "kubectl-gatepass who -o json");
    start(&alice, "exec kubectl-gatepass who").wait_for("Waiting for kubectl");

    let output = json.finish().expect_ok().output;
    assert!(serde_json::from_str::<Value>(&output).is_ok(), "{output}");
}

#[test]
fn whois_names_a_frozen_provider() {
    let dir = DIRS.dir("whois");
    let idp = Idp::start(&dir.join("idp"));
    let setup = IssuerSetup::init(&dir.join("issuer"), "whois", &idp);
    idp.freeze();

    let mut whois = Command::new(binary("gatepass-issuer"));
    whois.args(["whois", "--config"]).arg(setup.config_file());
    Terminal::start(whois.env("TERM", "xterm")).wait_for("Waiting for https://");
    idp.thaw();
}

#[test]
fn logout_names_a_pending_login() {
    let world = World::behind_gateway(&DIRS, "pending");
    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    let mut login = start(&alice, "exec kubectl-gatepass login --flow=paste");
    login.wait_for("press Enter");

    let mut logout = start(&alice, "exec kubectl-gatepass logout");
    logout.wait_for("Waiting for another command's login");
}

#[test]
fn commands_explain_a_frozen_issuer() {
    let world = World::behind_gateway(&DIRS, "frozen");
    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    start(&alice, "kubectl-gatepass login").finish().expect_ok();
    alice.whoami();
    world.issuer.signal("STOP");

    for command in ["lend --read -- true", "requests"] {
        start(&alice, &format!("exec kubectl-gatepass {command}")).wait_for("Waiting for https://");
    }
    let revoke = start(&alice, "kubectl-gatepass revoke --user=nobody").finish();
    let logout = start(&alice, "kubectl-gatepass logout").finish();
    world.issuer.signal("CONT");

    assert_contains(&revoke.output, "Waiting for kubectl");
    assert_contains(&revoke.output, "may still have access");
    assert!(!revoke.output.contains("--validate"), "{}", revoke.output);
    assert_contains(&logout.output, "revoke --user=alice");
}

#[test]
fn ctrl_c_ends_lend_on_a_new_line() {
    let world = World::behind_gateway(&DIRS, "interrupted");
    let alice = world.machine_via_gateway("alice");
    alice.whoami();

    let mut lend = start(&alice, "exec kubectl-gatepass lend --read");
    lend.wait_for("/k8s/config …\r\n");
    lend.press("\x03");
    lend.wait_for("\n");
}

#[test]
fn lend_ends_the_line_after_an_interrupt_but_not_after_a_closed_pipe() {
    let world = World::behind_gateway(&DIRS, "killed");
    let alice = world.machine_via_gateway("alice");
    alice.whoami();

    for (signal, expected) in [("INT", "output\n"), ("PIPE", "output")] {
        let program = format!("sh -c 'printf output; kill -{signal} $$'");
        let line = format!("kubectl-gatepass lend --read -- {program}; echo PROMPT");

        let output = start(&alice, &line).finish().output;

        assert_contains(&output, &format!("{expected}PROMPT"));
    }
}

#[test]
fn terminal_gets_summaries_that_a_pipe_does_not() {
    let world = World::behind_gateway(&DIRS, "summaries");
    let alice = world.machine_via_gateway("alice");
    let shown = |line: &str| start(&alice, line).finish().expect_ok().output;
    let admin = format!(
        "--kubeconfig='{}'",
        world.cluster.admin_kubeconfig().display()
    );

    assert_contains(
        &shown("kubectl-gatepass status"),
        "not logged in to https://",
    );
    assert_contains(
        &shown(&format!("kubectl-gatepass status {admin} | cat")),
        "kubectl get pods --kubeconfig=",
    );
    let login = shown("kubectl get --raw /api");
    assert_contains(&login, "log in to cluster summaries with your browser\n");
    assert_contains(&login, "logged in as alice\n");
    assert_contains(
        &shown("kubectl-gatepass logout"),
        "\n  the session is revoked",
    );

    let revoked = shown(&format!(
        "kubectl-gatepass revoke {admin} --user=departed --block --allow-unknown"
    ));
    assert_contains(&revoked, "To undo it:");

    let list = format!("kubectl-gatepass revocations {admin}");
    assert_contains(&shown(&list), "  user departed  ");
    assert_contains(&shown(&format!("{list} | cat")), r#"{"user":"departed"}"#);
}

#[test]
fn messages_fit_a_terminal_and_keep_their_commands_whole() {
    let world = World::behind_gateway(&DIRS, "wrapped");
    let alice = world.machine_via_gateway("alice");
    let admin = world.cluster.admin_kubeconfig();
    let revoke = format!(
        "kubectl-gatepass revoke --kubeconfig='{}' --user=nobody",
        admin.display()
    );

    for (line, command) in [
        (revoke.as_str(), "kubectl gatepass unrevoke user-"),
        (
            "kubectl-gatepass logout https://localhost:1",
            "kubectl gatepass logout --all",
        ),
        ("kubectl-gatepass get-credential", "kubectl gatepass status"),
    ] {
        let output = start(&alice, &format!("stty cols 60; {line}"))
            .finish()
            .output;

        let (commands, prose): (Vec<_>, Vec<_>) = output
            .lines()
            .partition(|line| line.trim_start().starts_with("kubectl gatepass "));
        assert_contains(&commands.join("\n"), command);
        assert!(prose.iter().all(|line| line.len() <= 60), "{output}");
    }
}

#[test]
fn login_beneath_our_own_command_is_laid_out_like_that_command() {
    let world = World::behind_gateway(&DIRS, "relayed");

    for (name, suffix, is_laid_out) in [
        ("terminal", "", true),
        ("no-input", "</dev/null", true),
        ("pipe", "2>&1 | cat", false),
        ("json", "-o json", false),
    ] {
        world.idp.set_user(name, &json!({"groups": ["dev"]}));
        let user = world.machine_via_gateway(name);
        user.configure(|config| config["browserWithoutTerminal"] = true.into());

        let line = format!("stty cols 50; kubectl-gatepass who {suffix}");
        let output = start(&user, &line).finish().output;

        let expected = if is_laid_out {
            "log in to cluster relayed with\nyour browser\n"
        } else {
            "log in to cluster relayed (you are not logged in) with your browser. If"
        };
        assert_contains(&output, expected);
    }
}

#[test]
fn pipes_and_output_formats_get_unwrapped_messages() {
    let alice = Machine::without_idp(&DIRS.dir("unwrapped"), None, None);

    for line in [
        "status --context=gone -o json",
        "logout https://localhost:1",
    ] {
        let line = format!("kubectl-gatepass {line}");
        let shown = |line: &str| start(&alice, line).finish().output;
        let piped = shown(&format!("stty cols 20; {line} 2>&1 | cat"));

        assert_eq!(piped, shown(&format!("stty cols 500; {line}")));
        if line.ends_with("json") {
            assert_eq!(piped, shown(&format!("stty cols 20; {line}")));
        }
    }
}

//! Scripts and programs such as Terraform leave the terminal on stdin, but capture stderr.

use std::fs;
use std::time::{Duration, Instant};

use harness::client::machine::Machine;
use harness::system::terminal::Terminal;
use harness::world::World;
use serde_json::json;

use super::{
    DIRS, URL_PROMPT, headless_machine, line_after, log_in_on_other_device, world_with_device_flow,
};

/// How long a login in a browser may take before its URL appears on the terminal.
const QUIET_PERIOD: Duration = Duration::from_secs(10);

fn start_script(machine: &Machine, script: &str) -> Terminal {
    let mut shell = machine.command("sh");
    Terminal::start(shell.args(["-c", script]).current_dir(&machine.dir))
}

#[test]
fn login_url_reaches_terminal_and_stderr() {
    let world = World::new(&DIRS, "captured-url");
    let alice = headless_machine(&world, "alice");

    let mut script = start_script(&alice, "kubectl auth whoami 2>errors");
    let url = line_after(&mut script, URL_PROMPT);
    let mut waiting = start_script(&alice, "kubectl auth whoami </dev/tty 2>/dev/null");
    waiting.wait_for(&url);

    script.type_line("a slip");
    script.wait_for("Paste the correct URL");
    script.type_line(&log_in_on_other_device(&alice, &url));
    waiting.finish().expect_ok();

    let screen = script.finish().expect_ok().output;
    let errors = fs::read_to_string(alice.dir.join("errors")).unwrap();
    assert!(
        errors.contains("new issuer") && errors.contains(&url),
        "{errors}"
    );
    assert!(!screen.contains("new issuer"), "{screen}");
}

#[test]
fn login_url_reaches_terminal_if_the_launcher_opens_no_page() {
    let world = World::new(&DIRS, "captured-launcher");
    let alice = headless_machine(&world, "alice");
    alice.configure(|config| config["browserCommand"] = json!(["true"]));

    // One command starts the login, and the other waits for it.
    let mut scripts = [(); 2].map(|()| start_script(&alice, "kubectl auth whoami 2>/dev/null"));

    for script in &mut scripts {
        script.wait_for("code_challenge=");
    }
}

#[test]
fn device_code_reaches_terminal() {
    let world = world_with_device_flow("captured-code");
    let alice = headless_machine(&world, "alice");

    let mut script = start_script(&alice, "kubectl auth whoami 2>errors");
    let code = line_after(&mut script, "and type");

    let mut waiting = start_script(&alice, "kubectl auth whoami 2>/dev/null");
    waiting.wait_for(&code);
}

#[test]
fn question_comes_with_its_subject_and_nothing_follows() {
    let world = World::new(&DIRS, "captured-question");
    let alice = world.machine("alice");
    alice.configure(|config| config["issuers"] = json!([]));

    let mut script = start_script(&alice, "kubectl auth whoami >output 2>&1");
    let question = script.wait_for("[yes/no]");
    assert!(question.contains(&world.idp.issuer), "{question}");
    let start = Instant::now();
    script.type_line("yes");

    // A browser opens the login page.
    let screen = script.finish().expect_ok().output;
    let may_show_url = start.elapsed() >= QUIET_PERIOD;
    assert!(
        may_show_url || screen.ends_with("[yes/no] yes\n"),
        "{screen}"
    );
}

#[test]
fn relayed_prompt_appears_once() {
    let world = World::new(&DIRS, "relayed-prompt");

    for (user, redirection) in [("alice", ""), ("bob", "2>errors")] {
        let machine = headless_machine(&world, user);
        let command = format!("kubectl-gatepass revocations {redirection}");

        let mut script = start_script(&machine, &command);
        let url = line_after(&mut script, URL_PROMPT);
        script.type_line(&log_in_on_other_device(&machine, &url));

        let screen = script.finish().output;
        let unwrapped = Vec::from_iter(screen.split_whitespace()).join(" ");
        assert_eq!(unwrapped.matches(URL_PROMPT).count(), 1, "{screen}");
    }
}

#[test]
fn leaves_terminal_of_another_program_alone() {
    let world = world_with_device_flow("busy-terminal");
    let alice = headless_machine(&world, "alice");
    let short_code = json!({"interval": 1, "expires_in": 1});
    world
        .idp
        .set(&json!({"patch": {"device_authorization": short_code}}));
    let login = format!("kubectl-gatepass login {} 2>errors", world.issuer.url);

    for script in [
        format!("stty raw -echo; {login}"),
        format!("set -m; {login} & wait"),
        format!("sh -c '{login}; exit' __complete"),
    ] {
        let screen = start_script(&alice, &script).finish().output;

        let errors = fs::read_to_string(alice.dir.join("errors")).unwrap();
        assert!(errors.contains("and type"), "{script}: {errors}");
        assert!(!screen.contains("and type"), "{script}: {screen}");
    }
}

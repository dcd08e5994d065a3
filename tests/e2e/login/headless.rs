//! Logging in on a machine without a browser, by pasting the redirect URL or with the device flow.

mod captured_stderr;

use std::fs;
use std::net::TcpListener;

use harness::break_glass::participant::PROMPT;
use harness::client::machine::{Browser, Machine};
use harness::issuer::client_config;
use harness::net::http::free_port;
use harness::system::process::until;
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use crate::assertions::unwrap_lines;

static DIRS: TestDirs = TestDirs::new("headless");
/// The text that precedes the login page's URL.
const URL_PROMPT: &str = "with a browser on any device:";

/// A machine for `user` that has no browser.
fn headless_machine(world: &World, user: &'static str) -> Machine {
    let machine = world.machine(user);
    machine.configure(|config| {
        config["browserCommand"] = Value::Null;
        config["log"] = json!("warn");
    });
    machine
}

fn start_login(world: &World, machine: &Machine) -> Terminal {
    Terminal::start(
        machine
            .command("kubectl-gatepass")
            .args(["login", &world.issuer.url]),
    )
}

/// The next non-empty line of output after `expected`.
fn line_after(terminal: &mut Terminal, expected: &str) -> String {
    terminal.wait_for(expected);
    loop {
        let line = terminal.wait_for("\n");
        if !line.trim().is_empty() {
            return line.trim().to_owned();
        }
    }
}

/// Logs in with a browser on another device, and returns the redirect URL. That browser cannot
/// reach the plugin's loopback port.
fn log_in_on_other_device(machine: &Machine, login_url: &str) -> String {
    let mut browser_command = machine.command("simulated-user");
    machine
        .run(browser_command.args(["--no-deliver", login_url]))
        .expect_ok();
    let report =
        fs::read_to_string(machine.dir.join("browser.out")).expect("the browser wrote its report");
    let last_page: Value =
        serde_json::from_str(report.lines().last().expect("a line")).expect("JSON");
    last_page["final"].as_str().expect("a URL").to_owned()
}

#[test]
fn accepts_only_redirect_url_of_own_login() {
    let world = World::new(&DIRS, "paste");
    let (alice, bob) = (
        headless_machine(&world, "alice"),
        headless_machine(&world, "bob"),
    );
    let mut bobs_login = start_login(&world, &bob);
    let bobs_url = log_in_on_other_device(&bob, &line_after(&mut bobs_login, URL_PROMPT));
    let mut login = start_login(&world, &alice);
    let own_url = log_in_on_other_device(&alice, &line_after(&mut login, URL_PROMPT));
    for (pasted, problem) in [
        ("yes", "not the redirect URL of this login"),
        (&bobs_url, "belongs to another login"),
        (
            &own_url.replace("state=", "state=x"),
            "belongs to another login",
        ),
    ] {
        login.type_line(pasted);
        login.wait_for(problem);
    }
    assert_eq!(
        world.idp.stats().requests("/token"),
        0,
        "no authorization code from a rejected URL was redeemed"
    );
    // Paste the URL with angle brackets and a line break, as an email client would format it.
    login.type_line(&format!("<{}>", own_url.replace("&state", "\n  &state")));
    let output = login.finish().expect_ok().output;
    assert!(output.contains("logged in as alice"), "{output}");
    assert!(
        output.contains("renews automatically for up to "),
        "{output}"
    );
    assert_eq!(alice.whoami()["username"], "alice");

    let mut device_login = alice.command("kubectl-gatepass");
    let device_login = device_login.args(["login", &world.issuer.url, "--flow", "device"]);
    alice
        .run(device_login)
        .expect_refused(&["does not offer this login flow", "idp.flows"]);
}

/// Starts a login in a shell that survives Ctrl-C and then prints the terminal's modes.
fn start_login_then_stty(world: &World, machine: &Machine) -> Terminal {
    let script = r#"trap : INT; kubectl-gatepass login "$0"; echo "exit code $?"; stty -a"#;
    Terminal::start(
        machine
            .command("sh")
            .args(["-c", script, &world.issuer.url]),
    )
}

#[track_caller]
fn assert_terminal_is_restored(mut login: Terminal, exit_code: u8) {
    login.wait_for(&format!("exit code {exit_code}"));
    let output = login.finish().output;
    assert!(output.contains("\nisig icanon "), "{output}");
}

#[test]
fn accepts_url_longer_than_a_terminal_line() {
    let world = World::new(&DIRS, "long-paste");
    let alice = headless_machine(&world, "alice");
    let mut login = start_login_then_stty(&world, &alice);
    let url = log_in_on_other_device(&alice, &line_after(&mut login, URL_PROMPT));
    let long_url = url.replace('?', &format!("?session_state={}&", "x".repeat(5000)));
    // Backspace still corrects a slip.
    login.type_line(&long_url.replace("code=", "code=x\x7f"));
    assert_terminal_is_restored(login, 0);
}

#[test]
fn interrupted_paste_restores_terminal() {
    let world = World::new(&DIRS, "interrupted-paste");
    let alice = headless_machine(&world, "alice");
    let mut login = start_login_then_stty(&world, &alice);
    login.wait_for(URL_PROMPT);
    login.press("http://\x03");
    assert_terminal_is_restored(login, 130);
}

#[test]
fn paste_works_if_browser_is_idle_or_port_is_taken() {
    let port = free_port();
    let world = World::with_setup(&DIRS, "paste-fallback", |setup| {
        setup.edit(|config| client_config(config)["redirectPort"] = json!(port));
    });
    let alice = world.machine_with("alice", Browser::Idle);
    let finish_by_pasting = |mut login: Terminal, expected: &str| {
        let redirect_url = log_in_on_other_device(&alice, &line_after(&mut login, expected));
        login.type_line(&redirect_url);
        login.finish().expect_ok();
    };
    let kubectl = Terminal::start(alice.command("kubectl").args(["auth", "whoami"]));
    finish_by_pasting(kubectl, "If no page opens, use this URL:");
    assert_eq!(alice.opened_urls().len(), 1);

    let _other_program =
        TcpListener::bind(("127.0.0.1", port)).expect("the finished login released the port");
    let mut login = start_login(&world, &alice);
    login.wait_for(&format!("redirect on 127.0.0.1:{port}"));
    finish_by_pasting(login, URL_PROMPT);
    assert_eq!(
        alice.opened_urls().len(),
        1,
        "no browser opens, so the program on the port cannot receive the authorization code"
    );
    let without_paste = alice.gatepass(&["login", &world.issuer.url]);
    without_paste.expect_refused(&["cannot listen for the browser's redirect", "redirectPort"]);
}

#[test]
fn login_in_a_browser_starts_with_one_line_and_accepts_a_pasted_url() {
    let world = World::new(&DIRS, "one-line");
    let alice = world.machine_with("alice", Browser::Idle);
    alice.configure(|config| config["log"] = json!("warn"));

    let mut login = start_login(&world, &alice);
    login.wait_for("with your browser\r\n");
    let url = until("the browser has opened", || alice.opened_urls().pop());
    login.type_line(&log_in_on_other_device(&alice, &url));

    login.finish().expect_ok();
}

#[test]
fn shell_completion_never_starts_login() {
    let world = World::new(&DIRS, "completion");
    let alice = headless_machine(&world, "alice");
    alice.configure(|config| config["browserWithoutTerminal"] = Value::Null);
    let browser = format!(
        "/nonexistent %s:{}",
        alice.dir.join("bin/browser").display()
    );
    let without_terminal = |args: &[&str]| {
        let mut kubectl = alice.command("kubectl");
        alice.run(kubectl.args(args).env("BROWSER", &browser))
    };
    for subcommand in ["__complete", "__completeNoDesc"] {
        let completion_args = [subcommand, "get", "pods", ""];
        without_terminal(&completion_args);
        let mut kubectl = alice.command("kubectl");
        let output = Terminal::start(kubectl.args(completion_args).env("BROWSER", &browser))
            .finish()
            .output;
        assert!(!output.contains(&world.idp.issuer), "{output}");
    }
    assert!(alice.opened_urls().is_empty());
    without_terminal(&["auth", "whoami"]).expect_ok();
    assert_eq!(alice.opened_urls().len(), 1);
}

/// Starts an interactive shell on the machine.
fn start_shell(machine: &Machine) -> Terminal {
    let mut shell = machine.command("sh");
    Terminal::start(shell.env("PS1", PROMPT).env("ENV", ""))
}

#[test]
fn pasted_trailing_lines_do_not_reach_shell() {
    let world = World::new(&DIRS, "trailing-lines");
    let alice = headless_machine(&world, "alice");
    let mut shell = start_shell(&alice);
    shell.wait_for(PROMPT);
    shell.type_line(&format!("kubectl-gatepass login {}", world.issuer.url));
    let redirect_url = log_in_on_other_device(&alice, &line_after(&mut shell, URL_PROMPT));
    let commands: String = (0..9)
        .map(|number| format!("touch stolen-{number}\n"))
        .collect();
    shell.press(&format!("{redirect_url}\n{commands}"));
    shell.wait_for("logged in as alice");
    shell.wait_for(PROMPT);
    // The empty quotes keep the echo of the typed line from matching.
    shell.type_line("ls; echo li''sted");
    let files = shell.wait_for("listed");
    assert!(!files.contains("stolen"), "{files}");
}

#[test]
fn background_kubectl_does_not_prompt() {
    let world = World::new(&DIRS, "background");
    let alice = headless_machine(&world, "alice");
    alice.trust_issuer(&world.issuer);
    let mut shell = start_shell(&alice);
    shell.wait_for(PROMPT);
    shell.type_line("set -m; kubectl auth whoami & wait; echo ov''er");
    let output = shell.wait_for("over");
    assert!(
        output.contains("kubectl gatepass login") && !output.contains(URL_PROMPT),
        "{output}"
    );
}

#[test]
fn login_completes_through_forwarded_port() {
    let world = World::new(&DIRS, "forwarded");
    let alice = headless_machine(&world, "alice");
    let kubectl = alice.start_kubectl(&["auth", "whoami"]);
    let login_url = until("the login URL is printed", || {
        let stderr = kubectl.stderr();
        let (_, login_url) = stderr.split_once(URL_PROMPT)?;
        Some(login_url.trim().split_once('\n')?.0.to_owned())
    });
    alice.finish_login(&login_url);
    kubectl.finish(&alice).expect_ok();
}

/// A world whose issuer also offers the device flow.
fn world_with_device_flow(name: &'static str) -> World {
    let world = World::with_setup(&DIRS, name, |setup| {
        setup.edit(|config| client_config(config)["flows"] = json!(["browser", "device"]));
    });
    world
        .idp
        .set(&json!({"patch": {"device_authorization": {"interval": 1}}}));
    world
}

/// Starts a device flow login and enters the user code in a browser. `user_options` are options for
/// the simulated user.
fn enter_user_code(world: &World, machine: &Machine, user_options: &[&str]) -> Terminal {
    approve_device(start_login(world, machine), machine, user_options)
}

/// Enters the user code that a running `login` shows.
pub(crate) fn approve_device(
    mut login: Terminal,
    machine: &Machine,
    user_options: &[&str],
) -> Terminal {
    let (login_url, code) = (
        line_after(&mut login, "  open "),
        line_after(&mut login, "  and type "),
    );
    let mut browser_command = machine.command("simulated-user");
    machine.run(
        browser_command
            .args(user_options)
            .arg(format!("{login_url}?user_code={code}")),
    );
    login
}

#[test]
fn device_flow_creates_renewable_session() {
    let world = world_with_device_flow("device");
    let slow_down = json!({
        "status": 400,
        "headers": {"content-type": "application/json"},
        "body": r#"{"error": "slow_down"}"#,
    });
    world
        .idp
        .set(&json!({"fail": {"/token": slow_down}, "failTimes": {"/token": 1}}));

    let alice = headless_machine(&world, "alice");
    let output = enter_user_code(&world, &alice, &[])
        .finish()
        .expect_ok()
        .output;
    assert!(
        output.contains("logged in as alice") && output.contains('█'),
        "{output}"
    );
    assert!(
        output.matches(" s left").count() > 3,
        "the remaining time is updated: {output}"
    );
    let polls = world.idp.stats().requests("/token");
    assert!(polls >= 2, "polling continues after slow_down");

    // The session renews without another login.
    alice.forget_credential();
    assert_eq!(alice.whoami()["username"], "alice");
    assert_eq!(world.idp.stats().logins(), 1);

    let bob = world.machine("bob");
    assert_eq!(bob.whoami()["username"], "bob");
    assert_eq!(
        bob.opened_urls().len(),
        1,
        "a machine with a browser uses the browser flow"
    );
}

#[test]
fn device_flow_rejects_denied_or_unsafe_login() {
    let world = world_with_device_flow("refused");
    let alice = headless_machine(&world, "alice");

    let refused = enter_user_code(&world, &alice, &["--deny"]).finish();
    assert!(
        refused.output.contains("refused: access_denied"),
        "{}",
        refused.output
    );

    // `verification_uri_complete` must be checked too, because the QR code sends the user's phone
    // to it.
    let complete_uri = "Log in: https://other.example.com/device?user_code=X";
    for patch in [
        json!({"verification_uri": "https://other.example.com/device"}),
        json!({"verification_uri_complete": complete_uri}),
    ] {
        world
            .idp
            .set(&json!({"patch": {"device_authorization": patch}}));
        let rejected = start_login(&world, &alice).finish();
        assert!(
            rejected.output.contains("not an https URL on its own host")
                && !rejected.output.contains("and type"),
            "{}",
            rejected.output
        );
    }

    world
        .idp
        .set(&json!({"deviceNonce": false, "patch": {"device_authorization": {"interval": 1}}}));
    let unbound = enter_user_code(&world, &alice, &[]).finish();
    for expected in [
        "no usable device flow",
        "lacks the nonce",
        "kubectl gatepass login --flow paste",
    ] {
        assert!(
            unbound.output.contains(expected),
            "{expected}: {}",
            unbound.output
        );
    }

    assert!(!refused.status.success() && !unbound.status.success());
    assert!(alice.stored_sessions().is_empty() && world.issuer.issued_count() == 0);
}

#[test]
fn device_flow_reports_timeout_or_invalid_scope() {
    let world = world_with_device_flow("timeout");
    let alice = headless_machine(&world, "alice");
    // The login also times out if the user declines and the provider does not report the denial.
    world
        .idp
        .set(&json!({"patch": {"device_authorization": {"interval": 1, "expires_in": 2}}}));
    let timed_out = start_login(&world, &alice).finish();
    let expected = "the login timed out after 2 s";
    assert!(timed_out.output.contains(expected), "{}", timed_out.output);

    world
        .idp
        .set(&json!({"scopes": "openid offline_access profile"}));
    let refused = start_login(&world, &alice).finish();
    for expected in [
        "refused the scopes openid offline_access profile groups: invalid_scope",
        "authentication.jwt[].clients[].scopes",
    ] {
        assert!(
            unwrap_lines(&refused.output).contains(expected),
            "{expected}: {}",
            refused.output
        );
    }
    assert!(!timed_out.status.success() && !refused.status.success());
}

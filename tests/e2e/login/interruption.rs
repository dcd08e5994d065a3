//! The plugin can be interrupted with Ctrl-C or SIGKILL at any point, and the next command still
//! works.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use harness::client::machine::{Browser, Context, Machine, RunningCommand};
use harness::issuer::client_config;
use harness::system::process::{until, within};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("interruption");
/// The time that a command has to exit after Ctrl-C, or to complete after an interrupted one. It is
/// shorter than the timeout of the refresh lock, so a command that waits for that timeout
/// fails the test.
const TIME_LIMIT: Duration = Duration::from_secs(30);
const WHOAMI: [&str; 2] = ["auth", "whoami"];

/// Presses Ctrl-C, and asserts that the command exits because of the signal and not because of a
/// timeout.
fn interrupt(machine: &Machine, mut command: RunningCommand) {
    assert!(
        command.exit_status().is_none(),
        "the command exited before Ctrl-C: {}",
        command.stderr()
    );
    command.press("\x03");
    let status = within(TIME_LIMIT, "the command exits after Ctrl-C", || {
        command.exit_status()
    });
    let run = command.finish(machine);
    assert_eq!(status.code(), Some(130), "{run:?}");
    within(TIME_LIMIT, "the plugin has exited", || {
        plugin_pids(machine).is_empty()
    });
}

/// The IDs of the plugin's processes on this machine.
fn plugin_pids(machine: &Machine) -> Vec<String> {
    let home = format!("HOME={}\0", machine.dir.join("home").display());
    let read =
        |process: &str, file: &str| fs::read(format!("/proc/{process}/{file}")).unwrap_or_default();
    let processes = fs::read_dir("/proc").expect("/proc is mounted").flatten();
    processes
        .filter_map(|entry| entry.file_name().into_string().ok())
        // Linux truncates process names to 15 bytes.
        .filter(|process| read(process, "comm") == b"kubectl-gatepas\n")
        .filter(|process| String::from_utf8_lossy(&read(process, "environ")).contains(&home))
        .collect()
}

/// Waits until a plugin process has a thread with this name. The plugin runs each blocking call in
/// a named thread.
#[track_caller]
fn wait_for_thread(machine: &Machine, name: &str) {
    until(&format!("the plugin has a thread named {name}"), || {
        plugin_pids(machine).iter().find_map(|process| {
            let threads = fs::read_dir(format!("/proc/{process}/task"))
                .ok()?
                .flatten();
            threads
                .filter_map(|thread| fs::read_to_string(thread.path().join("comm")).ok())
                .find(|comm| comm.trim() == name)
        })
    });
}

/// Asserts that the next command acquires the lock promptly and succeeds.
fn assert_next_command_works(machine: &Machine, browser_launches: usize) {
    let started_at = Instant::now();
    assert_eq!(machine.whoami()["username"], "alice");
    assert!(
        started_at.elapsed() < TIME_LIMIT,
        "{:?}",
        started_at.elapsed()
    );
    assert_eq!(machine.opened_urls().len(), browser_launches);
}

#[test]
fn ctrl_c_cancels_wait_for_browser_or_other_login() {
    let world = World::new(&DIRS, "browser");
    let alice = world.machine_with("alice", Browser::Idle);
    let wait_for_browser_launches = |count| {
        until("the browser is opened", || {
            alice.opened_urls().len() == count
        })
    };

    let mut first = alice.start_kubectl(&WHOAMI);
    wait_for_browser_launches(1);
    let second = alice.start_kubectl(&WHOAMI);
    until("the second kubectl waits for the first login", || {
        second.stderr().contains("waiting for the login")
    });
    let status = {
        let mut second = second;
        second.press("\x03");
        within(TIME_LIMIT, "the command exits after Ctrl-C", || {
            second.exit_status()
        })
    };
    assert_eq!(status.code(), Some(130));
    assert!(
        first.exit_status().is_none(),
        "the login must continue: {}",
        first.stderr()
    );
    interrupt(&alice, first);

    // The lock was released, so both explicit and implicit logins start immediately and can
    // complete.
    let explicit_login = alice.start("kubectl-gatepass", &["login", &world.issuer.url]);
    wait_for_browser_launches(2);
    interrupt(&alice, explicit_login);
    let third = alice.start_kubectl(&WHOAMI);
    wait_for_browser_launches(3);
    alice.finish_login(&alice.opened_urls()[2]);
    third.finish(&alice).expect_ok();
    assert_next_command_works(&alice, 3);
}

#[test]
fn ctrl_c_cancels_paste_and_device_flows() {
    let world = World::with_setup(&DIRS, "no-browser", |setup| {
        setup.edit(|config| client_config(config)["flows"] = json!(["browser", "device"]));
    });
    let alice = world.machine("alice");
    for (flow, prompt) in [("paste", "press Enter"), ("device", "waiting for you")] {
        let args = ["login", &world.issuer.url, "--flow", flow];
        let login = alice.start("kubectl-gatepass", &args);
        until("the login waits for the user", || {
            login.stderr().contains(prompt)
        });
        interrupt(&alice, login);
    }
    assert_next_command_works(&alice, 1);
}

#[test]
fn browser_survives_ctrl_c() {
    let world = World::new(&DIRS, "own-browser");
    let alice = world.machine_with("alice", Browser::Idle);
    let pid_file = alice.dir.join("browser.pid");
    let script = format!(
        "#!/bin/sh\necho $$ >'{}'\nexec sleep 60\n",
        pid_file.display()
    );
    fs::write(alice.dir.join("bin/browser"), script).expect("the test owns the file");
    let kubectl = alice.start_kubectl(&WHOAMI);
    let pid = until("the browser is opened", || {
        fs::read_to_string(&pid_file)
            .ok()
            .filter(|pid| pid.ends_with('\n'))
    });
    interrupt(&alice, kubectl);
    // Check the command line, because a killed browser could still be listed in /proc as a zombie,
    // with an empty command line.
    let browser = fs::read(format!("/proc/{}/cmdline", pid.trim())).unwrap_or_default();
    assert_eq!(String::from_utf8_lossy(&browser), "sleep\x0060\0");
    alice.run(alice.command("kill").arg(pid.trim())).expect_ok();
}

#[test]
fn ctrl_c_cancels_request_to_hanging_provider() {
    let world = World::new(&DIRS, "hung-idp");
    let alice = world.machine("alice");
    for path in ["/.well-known/openid-configuration", "/token"] {
        world.idp.set(&json!({"fail": {path: "hang"}}));
        let before = world.idp.stats().requests(path);
        let kubectl = alice.start_kubectl(&WHOAMI);
        until("the request has arrived", || {
            world.idp.stats().requests(path) > before
        });
        interrupt(&alice, kubectl);
        world.idp.set(&json!({"fail": {}}));
    }
    // The first attempt opened no browser. The second received an authorization code but never
    // redeemed it.
    assert_next_command_works(&alice, 2);
}

#[test]
fn ctrl_c_cancels_hanging_refresh_and_lock_wait() {
    let world = World::with_clock(&DIRS, "hung-refresh", -3600);
    let alice = world.machine("alice");
    alice.get_credential(&world.issuer).expect_ok();
    world
        .clock
        .as_ref()
        .expect("the test has a fake clock")
        .set(0);
    world.idp.set(&json!({"fail": {"/token": "hang"}}));
    let before = world.idp.stats().requests("/token");
    let mut first = alice.start_kubectl(&WHOAMI);
    until("the request has arrived", || {
        world.idp.stats().requests("/token") > before
    });
    let mut second = alice.start_kubectl(&WHOAMI);
    wait_for_thread(&alice, "lock");
    second.press("\x03");
    let status = within(TIME_LIMIT, "the command exits after Ctrl-C", || {
        second.exit_status()
    });
    assert_eq!(status.code(), Some(130), "{}", second.stderr());
    assert!(
        first.exit_status().is_none(),
        "the refresh must continue: {}",
        first.stderr()
    );
    interrupt(&alice, first);
    world.idp.set(&json!({"fail": {}}));
    assert_next_command_works(&alice, 1);
}

#[test]
fn ctrl_c_cancels_request_to_hanging_issuer() {
    let world = World::new(&DIRS, "hung-issuer");
    let alice = world.machine_with("alice", Browser::Idle);
    // An unexpected login would never complete, so make it time out early.
    alice.configure(|config| config["loginTimeout"] = json!("30s"));
    let interrupt_while_hung = |start_command: &dyn Fn() -> RunningCommand| {
        let before = world.issuer.connections();
        world.issuer.signal("STOP");
        let command = start_command();
        until("the request has arrived", || {
            world.issuer.connections() > before
        });
        interrupt(&alice, command);
        world.issuer.signal("CONT");
    };
    interrupt_while_hung(&|| alice.start_kubectl(&WHOAMI));
    assert!(
        alice.opened_urls().is_empty(),
        "the issuer is contacted before a login starts"
    );

    // The issuer hangs on the certificate request. The session is already stored.
    let kubectl = alice.start_kubectl(&WHOAMI);
    let login_url = until("the browser is opened", || alice.opened_urls().pop());
    let before = world.issuer.connections();
    world.issuer.signal("STOP");
    let mut browser = alice.command("simulated-user");
    let mut browser = browser.arg(&login_url).spawn().expect("the browser starts");
    until("the request has arrived", || {
        world.issuer.connections() > before
    });
    interrupt(&alice, kubectl);
    world.issuer.signal("CONT");
    browser
        .wait()
        .expect("the browser exits when its connection closes");
    assert_next_command_works(&alice, 1);
    // The issuer hangs during a renewal.
    alice.forget_credential();
    interrupt_while_hung(&|| alice.start_kubectl(&WHOAMI));
    assert_next_command_works(&alice, 1);
}

#[test]
fn ctrl_c_cancels_call_to_hanging_keyring() {
    let world = World::new(&DIRS, "hung-keyring");
    let alice = world.machine("alice");
    alice.kubectl(&WHOAMI).expect_ok();
    alice.forget_credential();
    alice.signal_keyring("STOP");
    let kubectl = alice.start_kubectl(&WHOAMI);
    wait_for_thread(&alice, "keyring");
    interrupt(&alice, kubectl);
    alice.signal_keyring("CONT");
    assert_next_command_works(&alice, 1);
}

#[test]
fn ctrl_c_at_trust_prompt_pins_nothing() {
    let world = World::new(&DIRS, "trust-prompt");
    let alice = Machine::new(&world.dir.join("alice"), "alice", &world.idp);
    alice.write_contexts(&[Context {
        name: "here",
        cluster: &world.cluster,
        issuer: &world.issuer,
    }]);
    let start_until_prompt = || {
        let kubectl = alice.start_kubectl(&WHOAMI);
        until("the prompt is shown", || {
            kubectl.stderr().contains("Trust this issuer?")
        });
        kubectl
    };
    interrupt(&alice, start_until_prompt());
    assert!(!alice.dir.join("state/gatepass/accepted.json").exists());
    assert!(alice.opened_urls().is_empty());
    let mut kubectl = start_until_prompt();
    kubectl.press("yes\n");
    kubectl.finish(&alice).expect_ok();
    assert_next_command_works(&alice, 1);
}

/// Starts the plugin as kubectl does, so that the test can kill it.
fn start_plugin(machine: &Machine, world: &World) -> Child {
    let mut command: Command = machine.get_credential_command(&world.issuer);
    let command = command
        .stdout(Stdio::null())
        .stderr(machine.background_log());
    command.spawn().expect("the plugin starts")
}

fn kill(mut child: Child) {
    child.kill().expect("the child process can be killed");
    child.wait().expect("waitpid succeeds");
}

/// Kills the plugin at evenly spaced points of a renewal, which refreshes the ID token, requests a
/// certificate and stores both. Returns the number of browser launches.
fn kill_during_renewals(name: &'static str, store: &str, rotate_refresh_tokens: bool) -> usize {
    const KILLS: u32 = 12;
    let world = World::with_clock(&DIRS, name, -6 * 3600);
    let clock = world.clock.as_ref().expect("the test has a fake clock");
    world.idp.set(&json!({"rotate": rotate_refresh_tokens}));
    let alice = world.machine("alice");
    alice.configure(|config| config["store"] = json!(store));
    alice.get_credential(&world.issuer).expect_ok();
    // Each step expires both the credential and the ID token, so a renewal needs a token refresh
    // and a certificate request.
    let mut offset = -6 * 3600;
    let mut make_renewal_due = || {
        offset += 700;
        clock.set(offset);
    };
    make_renewal_due();
    let started_at = Instant::now();
    alice.get_credential(&world.issuer).expect_ok();
    let duration = started_at.elapsed();
    assert_eq!(
        (alice.opened_urls().len(), world.idp.stats().refreshes()),
        (1, 1),
        "the timed call was a renewal, not a login"
    );
    for step in 1..=KILLS {
        make_renewal_due();
        let mut child = start_plugin(&alice, &world);
        let started_at = Instant::now();
        until("it is time to kill the plugin", || {
            let exited = child.try_wait().expect("waitpid succeeds").is_some();
            exited || started_at.elapsed() >= duration * step / KILLS
        });
        kill(child);
        let next_started_at = Instant::now();
        alice.get_credential(&world.issuer).expect_ok();
        assert!(
            next_started_at.elapsed() < TIME_LIMIT,
            "{:?}",
            next_started_at.elapsed()
        );
        // The new credential is cached, so the next call does not contact the issuer.
        let connections = world.issuer.connections();
        alice.get_credential(&world.issuer).expect_ok();
        assert_eq!(world.issuer.connections(), connections);
    }
    alice.opened_urls().len()
}

#[test]
fn sigkill_during_renewal_keeps_session() {
    for (name, store) in [
        ("killed-keyring", "keyring"),
        ("killed-file", "file"),
        ("killed-kernel", "kernel"),
    ] {
        assert_eq!(
            kill_during_renewals(name, store, false),
            1,
            "{store}: no second login"
        );
    }
}

/// A provider that rotates refresh tokens treats reuse of the old one as theft. If the plugin is
/// killed before it stores the new token, the session is lost and the next command logs in again.
#[test]
fn sigkill_during_token_rotation_costs_at_most_one_login() {
    let browser_launches = kill_during_renewals("killed-rotating", "keyring", true);
    assert!(
        browser_launches <= 13,
        "each kill causes at most one login: {browser_launches}"
    );
}

#[test]
fn next_command_works_after_sigkill_during_login() {
    let world = World::new(&DIRS, "killed-login");
    let alice = world.machine_with("alice", Browser::Idle);
    // An unexpected login would never complete, so make it time out early.
    alice.configure(|config| config["loginTimeout"] = json!("30s"));
    let wait_for_login_url = |index| {
        until("the browser is opened", || {
            alice.opened_urls().get(index).cloned()
        })
    };

    // Kill the plugin while it waits for the browser.
    let login = start_plugin(&alice, &world);
    wait_for_login_url(0);
    kill(login);
    // Kill the plugin while it redeems the authorization code.
    world.idp.set(&json!({"fail": {"/token": "hang"}}));
    let login = start_plugin(&alice, &world);
    let login_url = wait_for_login_url(1);
    let mut browser = alice
        .command("simulated-user")
        .arg(&login_url)
        .spawn()
        .expect("the browser starts");
    until("the request has arrived", || {
        world.idp.stats().requests("/token") == 1
    });
    kill(login);
    browser
        .wait()
        .expect("the browser exits when its connection closes");
    world.idp.set(&json!({"fail": {}}));
    // Kill the plugin while it requests the certificate.
    let login = start_plugin(&alice, &world);
    let login_url = wait_for_login_url(2);
    let before = world.issuer.connections();
    world.issuer.signal("STOP");
    let mut browser = alice
        .command("simulated-user")
        .arg(&login_url)
        .spawn()
        .expect("the browser starts");
    until("the request has arrived", || {
        world.issuer.connections() > before
    });
    kill(login);
    browser
        .wait()
        .expect("the browser exits when its connection closes");
    world.issuer.signal("CONT");
    // The third login stored its session before the plugin was killed, so the next command needs no
    // login.
    assert_next_command_works(&alice, 3);
}

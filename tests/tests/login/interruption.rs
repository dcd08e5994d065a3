//! The plugin can be interrupted with Ctrl-C or SIGKILL at any point, and the next command still works.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use e2e::client::machine::{Browser, Context, Machine, RunningCommand};
use e2e::issuer::client_config;
use e2e::system::process::{until, within};
use e2e::system::test_dirs::TestDirs;
use e2e::world::World;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("interruption");
/// Shorter than the plugin's timeouts that would end a wait without Ctrl-C, such as 45 s for the refresh lock.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
const WHOAMI: [&str; 2] = ["auth", "whoami"];

/// Presses Ctrl-C, and asserts that the command exits because of the signal and not because of a timeout.
fn interrupt(machine: &Machine, mut started: RunningCommand) {
    assert!(
        started.exit_status().is_none(),
        "the command exited before Ctrl-C: {}",
        started.stderr()
    );
    started.press("\x03");
    let status = within(EXIT_TIMEOUT, "the command exits after Ctrl-C", || {
        started.exit_status()
    });
    let run = started.finish(machine);
    assert_eq!(status.code(), Some(130), "{run:?}");
    within(EXIT_TIMEOUT, "the plugin has exited", || {
        plugins(machine).is_empty().then_some(())
    });
}

/// The IDs of the plugin's processes on this machine.
fn plugins(machine: &Machine) -> Vec<String> {
    let home = format!("HOME={}\0", machine.dir.join("home").display());
    let read = |process: &str, file: &str| fs::read(format!("/proc/{process}/{file}")).unwrap_or_default();
    let processes = fs::read_dir("/proc").expect("/proc is mounted").flatten();
    processes
        .filter_map(|entry| entry.file_name().into_string().ok())
        .filter(|process| read(process, "comm") == b"kubectl-gatepas\n")
        .filter(|process| String::from_utf8_lossy(&read(process, "environ")).contains(&home))
        .collect()
}

/// Waits until a plugin process has a thread with this name. The plugin runs each blocking call in a named thread.
fn until_thread(machine: &Machine, name: &str) {
    until(&format!("the plugin has a thread named {name}"), || {
        plugins(machine).iter().find_map(|process| {
            let threads = fs::read_dir(format!("/proc/{process}/task")).ok()?.flatten();
            threads
                .filter_map(|thread| fs::read_to_string(thread.path().join("comm")).ok())
                .find(|comm| comm.trim() == name)
        })
    });
}

/// Asserts that the next command acquires the lock promptly and succeeds.
fn next_call_works(machine: &Machine, browsers: usize) {
    let began = Instant::now();
    assert_eq!(machine.whoami()["username"], "alice");
    assert!(began.elapsed() < EXIT_TIMEOUT, "{:?}", began.elapsed());
    assert_eq!(machine.opened_urls().len(), browsers);
}

#[test]
fn ctrl_c_cancels_wait_for_browser_or_other_login() {
    let world = World::new(&DIRS, "browser");
    let alice = world.machine_with("alice", Browser::Idle);
    let browsers = |count| {
        until("the browser is opened", || {
            (alice.opened_urls().len() == count).then_some(())
        })
    };

    let mut first = alice.start_kubectl(&WHOAMI);
    browsers(1);
    let second = alice.start_kubectl(&WHOAMI);
    until("the second kubectl waits for the first login", || {
        second.stderr().contains("waiting for the login").then_some(())
    });
    let pressed = {
        let mut second = second;
        second.press("\x03");
        within(EXIT_TIMEOUT, "the command exits after Ctrl-C", || {
            second.exit_status()
        })
    };
    assert_eq!(pressed.code(), Some(130));
    assert!(
        first.exit_status().is_none(),
        "the login must continue: {}",
        first.stderr()
    );
    interrupt(&alice, first);

    // The lock was released, so both explicit and implicit logins start immediately and can complete.
    let typed = alice.start("kubectl-gatepass", &["login", &world.issuer.url]);
    browsers(2);
    interrupt(&alice, typed);
    let third = alice.start_kubectl(&WHOAMI);
    browsers(3);
    alice.finish_login(&alice.opened_urls()[2]);
    third.finish(&alice).expect_ok();
    next_call_works(&alice, 3);
}

#[test]
fn ctrl_c_cancels_paste_and_device_flows() {
    let world = World::with_setup(&DIRS, "no-browser", |prepared| {
        prepared.edit(|config| client_config(config)["flows"] = json!(["browser", "device"]));
    });
    let alice = world.machine("alice");
    for (flow, prompt) in [("paste", "press Enter"), ("device", "waiting for you")] {
        let args = ["login", &world.issuer.url, "--flow", flow];
        let login = alice.start("kubectl-gatepass", &args);
        until("the login waits for the user", || {
            login.stderr().contains(prompt).then_some(())
        });
        interrupt(&alice, login);
    }
    next_call_works(&alice, 1);
}

#[test]
fn browser_survives_ctrl_c() {
    let world = World::new(&DIRS, "own-browser");
    let alice = world.machine_with("alice", Browser::Idle);
    let pid_file = alice.dir.join("browser.pid");
    let script = format!("#!/bin/sh\necho $$ >'{}'\nexec sleep 60\n", pid_file.display());
    fs::write(alice.dir.join("bin/browser"), script).expect("the test owns the file");
    let kubectl = alice.start_kubectl(&WHOAMI);
    let pid = until("the browser is opened", || {
        fs::read_to_string(&pid_file)
            .ok()
            .filter(|pid| pid.ends_with('\n'))
    });
    interrupt(&alice, kubectl);
    // Check the command line, because a killed browser could still be listed in /proc as a zombie, with an empty command line.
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
            (world.idp.stats().requests(path) > before).then_some(())
        });
        interrupt(&alice, kubectl);
        world.idp.set(&json!({"fail": {}}));
    }
    // The first attempt opened no browser. The second received an authorization code but never redeemed it.
    next_call_works(&alice, 2);
}

#[test]
fn ctrl_c_cancels_hanging_refresh_and_lock_wait() {
    let world = World::at(&DIRS, "hung-refresh", -3600);
    let alice = world.machine("alice");
    alice.get_credential(&world.issuer).expect_ok();
    world.clock.as_ref().expect("the test has a fake clock").set(0);
    world.idp.set(&json!({"fail": {"/token": "hang"}}));
    let before = world.idp.stats().requests("/token");
    let mut first = alice.start_kubectl(&WHOAMI);
    until("the request has arrived", || {
        (world.idp.stats().requests("/token") > before).then_some(())
    });
    let mut second = alice.start_kubectl(&WHOAMI);
    until_thread(&alice, "lock");
    second.press("\x03");
    let status = within(EXIT_TIMEOUT, "the command exits after Ctrl-C", || {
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
    next_call_works(&alice, 1);
}

#[test]
fn ctrl_c_cancels_request_to_hanging_issuer() {
    let world = World::new(&DIRS, "hung-issuer");
    let alice = world.machine_with("alice", Browser::Idle);
    // An unexpected login would never complete, so make it time out early.
    alice.configure(|config| config["loginTimeout"] = json!("30s"));
    let interrupt_while_hung = |start: &dyn Fn() -> RunningCommand| {
        let before = world.issuer.connections();
        world.issuer.signal("STOP");
        let started = start();
        until("the request has arrived", || {
            (world.issuer.connections() > before).then_some(())
        });
        interrupt(&alice, started);
        world.issuer.signal("CONT");
    };
    interrupt_while_hung(&|| alice.start_kubectl(&WHOAMI));
    assert!(
        alice.opened_urls().is_empty(),
        "the issuer is contacted before a login starts"
    );

    // The issuer hangs on the certificate request. The session is already stored.
    let kubectl = alice.start_kubectl(&WHOAMI);
    let page = until("the browser is opened", || alice.opened_urls().pop());
    let before = world.issuer.connections();
    world.issuer.signal("STOP");
    let mut browser = alice.command("simulated-user");
    let mut browser = browser.arg(&page).spawn().expect("the browser starts");
    until("the request has arrived", || {
        (world.issuer.connections() > before).then_some(())
    });
    interrupt(&alice, kubectl);
    world.issuer.signal("CONT");
    browser
        .wait()
        .expect("the browser exits when its connection closes");
    next_call_works(&alice, 1);
    // The issuer hangs during a renewal.
    alice.forget_credential();
    interrupt_while_hung(&|| alice.start_kubectl(&WHOAMI));
    next_call_works(&alice, 1);
}

#[test]
fn ctrl_c_cancels_call_to_hanging_keyring() {
    let world = World::new(&DIRS, "hung-keyring");
    let alice = world.machine("alice");
    alice.kubectl(&WHOAMI).expect_ok();
    alice.forget_credential();
    alice.signal_keyring("STOP");
    let kubectl = alice.start_kubectl(&WHOAMI);
    until_thread(&alice, "keyring");
    interrupt(&alice, kubectl);
    alice.signal_keyring("CONT");
    next_call_works(&alice, 1);
}

#[test]
fn ctrl_c_at_trust_prompt_pins_nothing() {
    let world = World::new(&DIRS, "trust-prompt");
    let alice = Machine::new(&world.dir.join("alice"), "alice", &world.idp);
    alice.kubeconfig(&[Context {
        name: "here",
        cluster: &world.cluster,
        issuer: &world.issuer,
    }]);
    let start_until_prompt = || {
        let kubectl = alice.start_kubectl(&WHOAMI);
        until("the prompt is shown", || {
            kubectl.stderr().contains("Trust this issuer?").then_some(())
        });
        kubectl
    };
    interrupt(&alice, start_until_prompt());
    assert!(!alice.dir.join("state/gatepass/accepted.json").exists());
    assert!(alice.opened_urls().is_empty());
    let mut kubectl = start_until_prompt();
    kubectl.press("yes\n");
    kubectl.finish(&alice).expect_ok();
    next_call_works(&alice, 1);
}

/// Starts the plugin as kubectl does, so that the test can kill it.
fn start(machine: &Machine, world: &World) -> Child {
    let mut command: Command = machine.get_credential_command(&world.issuer);
    let command = command.stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().expect("the plugin starts")
}

fn kill(mut child: Child) {
    child.kill().expect("the child process can be killed");
    child.wait().expect("waitpid succeeds");
}

/// Kills the plugin at evenly spaced points of a renewal, which refreshes the ID token, requests a certificate and stores both.
/// Returns the number of browser launches.
fn killed_while_renewing(name: &'static str, store: &str, rotate: bool) -> usize {
    const KILLS: u32 = 12;
    let world = World::at(&DIRS, name, -6 * 3600);
    let clock = world.clock.as_ref().expect("the test has a fake clock");
    world.idp.set(&json!({"rotate": rotate}));
    let alice = world.machine("alice");
    alice.configure(|config| config["store"] = json!(store));
    alice.get_credential(&world.issuer).expect_ok();
    // Each step expires both the credential and the ID token, so a renewal needs a token refresh and a certificate request.
    let mut ago = -6 * 3600;
    let mut renewal_is_due = || {
        ago += 700;
        clock.set(ago);
    };
    renewal_is_due();
    let began = Instant::now();
    alice.get_credential(&world.issuer).expect_ok();
    let duration = began.elapsed();
    assert_eq!(
        (alice.opened_urls().len(), world.idp.stats().refreshes()),
        (1, 1),
        "the timed call was a renewal, not a login"
    );
    for moment in 1..=KILLS {
        renewal_is_due();
        let mut child = start(&alice, &world);
        let began = Instant::now();
        until("it is time to kill the plugin", || {
            let exited = child.try_wait().expect("waitpid succeeds").is_some();
            (exited || began.elapsed() >= duration * moment / KILLS).then_some(())
        });
        kill(child);
        let next = Instant::now();
        alice.get_credential(&world.issuer).expect_ok();
        assert!(next.elapsed() < EXIT_TIMEOUT, "{:?}", next.elapsed());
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
            killed_while_renewing(name, store, false),
            1,
            "{store}: no second login"
        );
    }
}

/// A provider that rotates refresh tokens treats reuse of the old one as theft. If the plugin is killed before it stores the new
/// token, the session is lost and the next command logs in again.
#[test]
fn sigkill_during_token_rotation_costs_at_most_one_login() {
    let browsers = killed_while_renewing("killed-rotating", "keyring", true);
    assert!(browsers <= 13, "each kill causes at most one login: {browsers}");
}

#[test]
fn sigkill_during_login_loses_only_the_current_step() {
    let world = World::new(&DIRS, "killed-login");
    let alice = world.machine_with("alice", Browser::Idle);
    // An unexpected login would never complete, so make it time out early.
    alice.configure(|config| config["loginTimeout"] = json!("30s"));
    let opened = |count| {
        until("the browser is opened", || {
            alice.opened_urls().get(count).cloned()
        })
    };

    let login = start(&alice, &world);
    opened(0);
    kill(login);
    // Kill the plugin while it redeems the authorization code.
    world.idp.set(&json!({"fail": {"/token": "hang"}}));
    let login = start(&alice, &world);
    let page = opened(1);
    let mut browser = alice
        .command("simulated-user")
        .arg(&page)
        .spawn()
        .expect("the browser starts");
    until("the request has arrived", || {
        (world.idp.stats().requests("/token") == 1).then_some(())
    });
    kill(login);
    browser
        .wait()
        .expect("the browser exits when its connection closes");
    world.idp.set(&json!({"fail": {}}));
    // Kill the plugin while it requests the certificate.
    let login = start(&alice, &world);
    let page = opened(2);
    let before = world.issuer.connections();
    world.issuer.signal("STOP");
    let mut browser = alice
        .command("simulated-user")
        .arg(&page)
        .spawn()
        .expect("the browser starts");
    until("the request has arrived", || {
        (world.issuer.connections() > before).then_some(())
    });
    kill(login);
    browser
        .wait()
        .expect("the browser exits when its connection closes");
    world.issuer.signal("CONT");
    // The third login stored its session before the plugin was killed, so the next command needs no login.
    next_call_works(&alice, 3);
}

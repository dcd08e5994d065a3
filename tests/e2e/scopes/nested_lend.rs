//! A `lend` under another one, as when an agent starts an MCP server.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::process::Stdio;

use harness::client::machine::{CommandOutput, Machine};
use harness::system::clock::Clock;
use harness::system::netns::require_namespaces;
use harness::system::process::{open_for_append, until, write_atomically};
use harness::system::test_dirs::TestDirs;
use harness::world::World;

static DIRS: TestDirs = TestDirs::new("nested-lend");

fn logged_in(name: &'static str) -> (World, Machine) {
    let world = World::behind_gateway(&DIRS, name);
    world.cluster.allow_list_pods("dev");
    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    (world, alice)
}

/// Runs a script that has lost the kubeconfig from `lend`, which is limited to the namespace
/// `default` and five minutes.
fn under_lend(machine: &Machine, script: &str) -> CommandOutput {
    let kubeconfig = format!("KUBECONFIG={}/kubeconfig", machine.dir.display());
    let outer = ["lend", "--read", "--namespace=default", "--for=5m", "--"];
    machine.gatepass(&[outer, ["env", &kubeconfig, "sh", "-c", script]].concat())
}

#[test]
fn inner_lend_stays_within_the_outer_limits() {
    let (_world, alice) = logged_in("limits");
    let inner = |args| under_lend(&alice, &format!("kubectl gatepass lend --read {args}"));

    let messages = inner("-- kubectl get pods -n default").expect_ok().stderr;
    let limits: Vec<_> = messages
        .lines()
        .filter_map(|line| Some(line.split_once("has read-only access")?.1))
        .collect();
    assert_eq!(limits[0], limits[1]);

    inner("-- kubectl get pods -n payroll").expect_refused(&["was lent to"]);
    inner("-n payroll -- true").expect_refused(&["runs under another", "--namespace default"]);
}

#[test]
fn inner_lend_finds_the_outer_limits_despite_a_private_dev_shm() {
    require_namespaces();
    let (_world, alice) = logged_in("private-shm");
    let sandbox = "unshare --map-root-user --mount sh -ec";
    let inner = "mount -t tmpfs shm /dev/shm; kubectl gatepass lend --read -n payroll true";

    under_lend(&alice, &format!("{sandbox} '{inner}'"))
        .expect_refused(&["is limited to --namespace default"]);
}

#[test]
fn inner_access_ends_when_the_outer_program_exits() {
    let (_world, alice) = logged_in("exit");
    let home = alice.dir.join("home");
    let server = "while kubectl get pods; do touch started; sleep 0.2; done; touch refused";
    let agent = format!(
        "kubectl gatepass lend --read -- sh -c '{server}' >server.log 2>&1 &
         until [ -e started ] || ! kill -0 $!; do sleep 0.05; done; [ -e started ]"
    );

    under_lend(&alice, &agent).expect_ok();

    until("the server is refused", || home.join("refused").exists());
    let log = fs::read_to_string(home.join("server.log")).expect("the server has a log");
    assert!(log.contains("Gatepass: "), "{log}");
}

#[test]
fn repeating_the_outer_command_does_not_extend_expired_access() {
    let (world, alice) = logged_in("expired");
    let kubeconfig = format!("KUBECONFIG={}/kubeconfig", alice.dir.display());
    // The refusal must last beyond the second in which the outer command notices its expiry.
    let agent = format!(
        r#"[ -z "$IS_INNER" ] || exit 0
        echo +400 >later && mv later "$FAKETIME_TIMESTAMP_FILE" && sleep 2
        env IS_INNER=1 '{kubeconfig}' kubectl-gatepass lend --read --for=5m sh agent"#
    );
    write_atomically(&alice.dir.join("home/agent"), &agent);

    let mut outer = alice.command("kubectl-gatepass");
    outer.args(["lend", "--read", "--for=5m", "sh", "agent"]);
    Clock::new(&world.dir, 0).apply_to(&mut outer);

    alice
        .run(&mut outer)
        .expect_refused(&["whose access has expired"]);
}

#[test]
fn repeating_the_outer_command_does_not_restore_access_that_ended_early() {
    let (_world, alice) = logged_in("ended");
    let home = alice.dir.join("home");
    let kubeconfig = format!("KUBECONFIG={}/kubeconfig", alice.dir.display());
    let lend = "kubectl-gatepass lend --read sh server";
    // The cluster refuses the token a moment before `lend` withdraws its limits.
    let server = format!(
        r#"[ -z "$IS_INNER" ] || exit 0
        while kubectl get pods; do touch started; sleep 0.2; done
        for attempt in $(seq 20); do env IS_INNER=1 '{kubeconfig}' {lend} 2>last || break; done
        mv last result"#
    );
    write_atomically(&home.join("server"), &server);
    let agent = format!(
        "{lend} >server.log 2>&1 &
         until [ -e started ] || ! kill -0 $!; do sleep 0.05; done; [ -e started ]"
    );

    under_lend(&alice, &agent).expect_ok();

    let result = until("the server has repeated its command", || {
        fs::read_to_string(home.join("result")).ok()
    });
    assert!(result.contains("whose access has ended"), "{result}");
}

#[test]
fn repeating_the_outer_command_does_not_restore_access_after_a_logout() {
    let (world, alice) = logged_in("logout");
    let home = alice.dir.join("home");
    let kubeconfig = format!("KUBECONFIG={}/kubeconfig", alice.dir.display());
    // `lend` reports the failed renewal a moment before it withdraws its limits.
    let agent = format!(
        r#"[ -z "$IS_INNER" ] || exit 0
        echo agent has started >&2; cat
        for attempt in $(seq 20); do
            env IS_INNER=1 '{kubeconfig}' kubectl-gatepass lend --read sh agent || break
        done"#
    );
    write_atomically(&home.join("agent"), &agent);
    let log_path = home.join("agent.log");
    let log = || fs::read_to_string(&log_path).expect("the log exists");
    let wait_for = |message| until(message, || log().find(message));

    let clock = Clock::new(&world.dir, 0);
    let mut outer = alice.command("kubectl-gatepass");
    outer.args(["lend", "--read", "sh", "agent"]);
    outer.stdin(Stdio::piped());
    outer.stderr(open_for_append(&log_path));
    clock.apply_to(&mut outer);
    let mut outer = outer.spawn().expect("the plugin starts");
    wait_for("agent has started");

    alice.gatepass(&["logout"]).expect_ok();
    alice.gatepass(&["login"]).expect_ok();
    clock.set(400);
    wait_for("can no longer be renewed");

    // `wait` closes the agent's input, so that it continues.
    outer.wait().expect("the plugin exits");
    assert!(log().contains("whose access has ended"), "{}", log());
}

/// The plugin recognizes `lend` by its arguments, so `sh lend --read` can stand in for it.
#[test]
fn ancestor_with_unknown_limits_is_accepted_only_as_a_wrapper() {
    let (_world, alice) = logged_in("unknown");
    let script = "kubectl-gatepass lend --read true || exit";
    write_atomically(&alice.dir.join("home/lend"), script);
    let run = |name: &str, program: &str| {
        let mut ancestor = alice.command("sh");
        alice.run(ancestor.arg0(name).args(["lend", "--read", program]))
    };

    run("just", "agent").expect_ok();
    run("kubectl-gatepass", "true").expect_ok();
    run("kubectl-gatepass", "agent").expect_refused(&["limits cannot be read"]);
}

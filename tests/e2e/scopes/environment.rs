//! A program under `lend` or `sudo` must not fall back to the user's own kubeconfig, whether a
//! background job or a shell's startup file selects it.

use std::fs;

use harness::client::machine::{CommandOutput, Machine};
use harness::system::process::{until, write_atomically};
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

use crate::assertions::assert_contains;

static DIRS: TestDirs = TestDirs::new("scoped-environment");

/// Logs in Alice, whose own kubeconfig is also in `$OWN`.
pub(super) fn logged_in(name: &'static str) -> (World, Machine) {
    let world = World::with_setup(&DIRS, name, |setup| {
        setup.enable_gateway();
        let role = json!({"role": "admin", "for": ["dev"], "login": {"maxAge": "off"}});
        setup.edit(|config| config["sudo"] = json!([role]));
    });

    let mut alice = world.machine_via_gateway("alice");
    let kubeconfig = alice.dir.join("kubeconfig").display().to_string();
    alice.set_env("OWN", &kubeconfig);
    alice.whoami();

    // Otherwise, fish parses every manual page in the background, and keeps the terminal open.
    alice.set_env("FISH_UNIT_TESTS_RUNNING", "1");
    (world, alice)
}

/// Runs a command that has the variables of `lend` but is not its descendant, as in tmux.
fn run_detached(machine: &Machine, command: &str) -> CommandOutput {
    let script = format!(r#". ./environment; export KUBECONFIG="$OWN"; {command}"#);
    machine.run(machine.command("sh").args(["-c", &script]))
}

#[test]
fn detached_job_gets_no_own_credential_while_lend_runs() {
    let (_world, alice) = logged_in("detached");
    let agent = "export -p >new; mv new environment; read line";
    let mut lend = alice.start(
        "kubectl-gatepass",
        &["lend", "--read", "-n=shop", "sh", "-c", agent],
    );
    let environment = alice.dir.join("home/environment");
    until("the agent has started", || environment.exists());
    let commands = [
        "kubectl auth whoami",
        "kubectl gatepass sudo --reason=test -- true",
    ];

    for command in commands {
        run_detached(&alice, command).expect_refused(&["was started under", "restart tmux"]);
    }
    run_detached(&alice, "kubectl gatepass lend --read kubectl auth whoami").expect_ok();
    run_detached(&alice, "kubectl gatepass lend --read -n payroll true").expect_refused(&["shop"]);
    alice.whoami();

    lend.press("\n");
    lend.finish(&alice).expect_ok();
    for command in commands {
        run_detached(&alice, command).expect_ok();
    }
}

/// Types a command in the shell that `gatepass_args` open, after `startup_file` has selected the
/// user's own kubeconfig. Returns the current context and the variables that the shell has.
fn shell_state(machine: &Machine, gatepass_args: &str, startup_file: &str) -> String {
    let home = machine.dir.join("home");
    let startup_file = home.join(startup_file);
    let parent = startup_file.parent().expect("a directory");
    fs::create_dir_all(parent).expect("the home directory is writable");
    let exports = r#"export KUBECONFIG="$OWN" KUBE_CONFIG_PATH="$OWN" STARTUP=read"#;
    write_atomically(&startup_file, &format!("{exports}\n"));
    let report =
        "kubectl config current-context; env; KUBECONFIG=$OWN kubectl config current-context";
    write_atomically(&home.join("report"), report);

    let mut command = machine.command("kubectl-gatepass");
    command
        .args(gatepass_args.split(' '))
        .env("KUBE_CONFIG_PATH", machine.dir.join("kubeconfig"));
    let mut shell = Terminal::start(&command);
    shell.wait_for("exits");
    shell.type_line("source ./report >state; exit");
    shell.finish().expect_ok();

    fs::remove_file(startup_file).expect("the file exists");
    fs::read_to_string(home.join("state")).expect("the shell has run the command")
}

#[track_caller]
fn assert_scoped(state: &str, context: &str) {
    assert!(state.starts_with(context), "{state}");
    assert_contains(state, "\nSTARTUP=read\n");

    let mut lines = state.lines();
    let terraform = lines.find(|line| line.starts_with("KUBE_CONFIG_PATH="));
    assert_contains(terraform.expect("the variable is set"), "gatepass-scoped");

    // The user can still name their own kubeconfig on purpose.
    assert!(state.ends_with("\nhere\n"), "{state}");
}

#[test]
fn bash_keeps_the_access_despite_its_startup_file() {
    let (_world, mut alice) = logged_in("bash");
    alice.set_env("SHELL", "bash");

    for (args, context) in [
        ("sudo --reason=test", "sudo-"),
        ("lend --read bash", "lent"),
    ] {
        assert_scoped(&shell_state(&alice, args, ".bashrc"), context);
    }
}

#[test]
#[ignore = "tools: needs zsh and fish"]
fn zsh_and_fish_keep_the_access_despite_their_startup_files() {
    let (_world, mut alice) = logged_in("other-shells");
    let sudo = |machine: &Machine, shell: &str, startup_file| {
        let args = format!("sudo --reason=test -- {shell}");
        let state = shell_state(machine, &args, startup_file);
        assert_scoped(&state, "sudo-");
        state
    };

    sudo(&alice, "fish", "../config/fish/config.fish");
    for startup_file in [".zshenv", ".zshrc"] {
        sudo(&alice, "zsh", startup_file);
    }

    let own_dir = alice.dir.join("home/own zsh").display().to_string();
    alice.set_env("ZDOTDIR", &own_dir);
    sudo(&alice, "zsh", "own zsh/.zshrc");
}

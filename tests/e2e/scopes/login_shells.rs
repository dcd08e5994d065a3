//! Agents run each command in a new login shell, whose startup files may set `KUBECONFIG`.

use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use harness::client::machine::{CommandOutput, Machine};
use harness::system::netns::require_namespaces;
use harness::system::process::write_atomically;

use super::environment::logged_in;
use crate::assertions::assert_contains;

pub(super) const LEND: &str = "lend --read";
pub(super) const SUDO: &str = "sudo --reason=test";
pub(super) const CONTEXT: &str = "kubectl config current-context";

/// Writes a startup file that selects the user's own kubeconfig, and prints its own name.
pub(super) fn write_startup_file(machine: &Machine, name: &str) {
    let path = machine.command("true");
    let path = path.get_envs().find(|(name, _)| *name == "PATH");
    let path = path.and_then(|(_, value)| value).expect("a PATH").display();

    let text = format!("export KUBECONFIG=\"$OWN\" PATH='{path}'; echo {name}\n");
    write_atomically(&machine.dir.join("home").join(name), &text);
}

/// Runs `script` in a program that is neither bash nor zsh.
fn run_under(machine: &Machine, gatepass_args: &str, script: &str) -> CommandOutput {
    let mut args = Vec::from_iter(gatepass_args.split(' '));
    args.extend(["--", "sh", "-c", script]);
    machine.gatepass(&args)
}

/// The script's output, with the role's context shortened to `sudo`.
pub(super) fn words_under(machine: &Machine, gatepass_args: &str, script: &str) -> String {
    let output = run_under(machine, gatepass_args, script).expect_ok().stdout;
    let words = output.split_whitespace();
    let words = words.map(|word| word.split_once('-').map_or(word, |(first, _)| first));
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn bash_keeps_the_access_at_any_depth() {
    let (_world, alice) = logged_in("login-bash");
    write_startup_file(&alice, ".profile");

    let script = format!("bash -lc '{CONTEXT}'");
    assert_eq!(words_under(&alice, LEND, &script), ".profile lent");
    assert_eq!(words_under(&alice, SUDO, &script), ".profile sudo");

    let nested = format!("bash -lc \"{script}\"");
    assert_eq!(words_under(&alice, LEND, &nested), ".profile .profile lent");
}

#[test]
fn bash_keeps_a_kubeconfig_that_its_caller_chose() {
    let (_world, alice) = logged_in("chosen");

    for flags in ["-c", "-lc"] {
        let script = format!("KUBECONFIG=chosen bash {flags} 'echo $KUBECONFIG'");
        assert_eq!(words_under(&alice, SUDO, &script), "chosen");
    }
}

#[test]
fn bash_reads_the_users_own_bash_env_once() {
    let (_world, mut alice) = logged_in("bash-env");
    write_startup_file(&alice, "own");
    let script = format!("bash -c '{CONTEXT}'");

    for value in ["$HOME/own", "~/own", "own"] {
        alice.set_env("BASH_ENV", value);
        assert_eq!(words_under(&alice, SUDO, &script), "own sudo");
    }

    let nested = format!("KUBECONFIG=$OWN kubectl gatepass {LEND} -- {script}");
    assert_eq!(words_under(&alice, LEND, &nested), "own lent");
}

#[test]
fn bash_survives_a_strict_bash_env_that_reads_the_previous_one() {
    let (_world, alice) = logged_in("strict-bash-env");
    let own = "set -eu; . \"$PREVIOUS\"; echo own; test -e missing && . missing\n";
    write_atomically(&alice.dir.join("home/own"), own);

    let script = format!(
        "export PREVIOUS=$BASH_ENV BASH_ENV=own KUBECONFIG=$OWN; \
         kubectl gatepass {LEND} -- bash -c '{CONTEXT}'"
    );
    assert_eq!(words_under(&alice, LEND, &script), "own lent");
}

#[test]
fn bash_script_does_not_notice_the_hook() {
    let (_world, alice) = logged_in("strict");
    write_atomically(&alice.dir.join("home/script"), "echo \"$_ $? $1\"\n");

    let script = "bash -eux script argument 2>&1";
    let without_hook = alice.run(alice.command("sh").args(["-c", script]));

    let with_hook = run_under(&alice, LEND, script);
    assert_eq!(with_hook.stdout, without_hook.expect_ok().stdout);
}

/// Node.js gives its children a socket as input, and agents start their servers without `SHLVL`.
#[test]
fn bash_does_not_take_its_caller_for_an_ssh_server() {
    let (_world, alice) = logged_in("socket");
    write_startup_file(&alice, ".exports");
    write_atomically(&alice.dir.join("home/.bashrc"), ". ~/.exports\n");

    for level in [None, Some("0")] {
        let (input, _peer) = UnixStream::pair().expect("a pair of sockets");
        let mut command = alice.command("kubectl-gatepass");
        command
            .args(["lend", "--read", "--", "env", "bash", "-c", CONTEXT])
            .envs(level.map(|level| ("SHLVL", level)))
            .stdin(OwnedFd::from(input));

        assert_eq!(alice.run(&mut command).expect_ok().stdout, "lent\n");
    }
}

#[test]
fn bash_finds_the_hook_in_a_directory_with_special_characters() {
    let (_world, mut alice) = logged_in("special-characters");
    write_startup_file(&alice, ".profile");
    let state = alice.dir.join(r#"$state `of` "alice\"#);
    alice.set_env("XDG_STATE_HOME", &state.display().to_string());
    alice.whoami();

    let script = format!("bash -lc '{CONTEXT}'");
    assert_eq!(words_under(&alice, LEND, &script), ".profile lent");
}

/// macOS has no `/proc`, from which bash could read the value that it was started with.
#[test]
fn bash_does_not_guess_the_cluster_for_a_role() {
    require_namespaces();
    let (_world, alice) = logged_in("without-proc");
    write_startup_file(&alice, ".profile");
    let script = format!(
        "unshare --map-root-user --mount sh -ec \"mount -t tmpfs none /proc; bash -lc '{CONTEXT}'\""
    );

    assert_eq!(words_under(&alice, LEND, &script), ".profile lent");
    run_under(&alice, SUDO, &script).expect_refused(&["may lead to another cluster"]);
}

#[test]
fn hooks_avoid_a_directory_that_others_can_write() {
    let (_world, alice) = logged_in("shared-directory");
    let shared = "mkdir -m 777 \"$XDG_STATE_HOME/gatepass/shell\"";
    alice
        .run(alice.command("sh").args(["-c", shared]))
        .expect_ok();

    let script = r#"test "${BASH_ENV%/*}" = "${KUBECONFIG%/*}""#;
    run_under(&alice, LEND, script).expect_ok();
}

#[test]
#[ignore = "tools: needs zsh"]
fn zsh_keeps_the_access_at_any_depth() {
    let (_world, alice) = logged_in("login-zsh");
    for name in [".zshenv", ".zprofile", ".zshrc", ".zlogin", ".zlogout"] {
        write_startup_file(&alice, name);
    }

    for (flags, expected) in [
        ("-c", ".zshenv lent"),
        ("-lc", ".zshenv .zprofile .zlogin lent"),
        ("-ic", ".zshenv .zshrc lent"),
        ("-lic", ".zshenv .zprofile .zshrc .zlogin lent .zlogout"),
    ] {
        let script = format!("zsh {flags} '{CONTEXT}; exit'");
        assert_eq!(words_under(&alice, LEND, &script), expected);
    }

    // This shell is interactive, but never shows a prompt.
    let script = format!("echo '{CONTEXT}' >script; zsh -i script");
    assert_eq!(words_under(&alice, LEND, &script), ".zshenv .zshrc lent");

    let nested = format!("zsh -lc \"zsh -c '{CONTEXT}'\"");
    let words = words_under(&alice, SUDO, &nested);
    assert_eq!(words, ".zshenv .zprofile .zlogin .zshenv sudo");
}

#[test]
#[ignore = "tools: needs zsh"]
fn zsh_keeps_a_kubeconfig_that_its_caller_chose() {
    let (_world, alice) = logged_in("zsh-chosen");

    for flags in ["-c", "-lc"] {
        let script = format!("KUBECONFIG=chosen zsh {flags} 'echo $KUBECONFIG'");
        assert_eq!(words_under(&alice, SUDO, &script), "chosen");
    }

    let reload = "zsh -c 'KUBECONFIG=chosen; . $ZDOTDIR/.zshrc; echo $KUBECONFIG'";
    assert_eq!(words_under(&alice, SUDO, reload), "chosen");
}

/// Codex reads `$ZDOTDIR/.zshrc` itself, and keeps the resulting variables for all later commands.
#[test]
#[ignore = "tools: needs zsh"]
fn zsh_finds_the_users_files_through_zdotdir() {
    let (_world, alice) = logged_in("zsh-snapshot");
    let home = alice.dir.join("home");
    fs::create_dir(home.join("zsh")).expect("the home directory is writable");
    write_atomically(&home.join(".zprofile"), "export ZDOTDIR=~/zsh\n");
    write_startup_file(&alice, "zsh/.zshrc");

    for command in [
        format!(". $ZDOTDIR/.zshrc; {CONTEXT}"),
        format!("zsh -ic \"{CONTEXT}\""),
    ] {
        let script = format!("zsh -lc '{command}'");
        assert_eq!(words_under(&alice, LEND, &script), "zsh/.zshrc lent");
    }
}

/// An editor points `ZDOTDIR` at files of its own, which read the user's from the previous value.
#[test]
#[ignore = "tools: needs zsh"]
fn zsh_keeps_the_access_under_an_editors_wrapper() {
    let (_world, alice) = logged_in("zsh-editor");
    let editor = alice.dir.join("home/editor");
    fs::create_dir(&editor).expect("the home directory is writable");
    let zshenv = "own=$ZDOTDIR ZDOTDIR=$USERS; . $USERS/.zshenv; USERS=$ZDOTDIR ZDOTDIR=$own\n";
    write_atomically(&editor.join(".zshenv"), zshenv);
    write_atomically(&editor.join(".zshrc"), "ZDOTDIR=$USERS; . $USERS/.zshrc\n");
    write_startup_file(&alice, ".zshrc");

    for shell in ["zsh -i <typed", "zsh -ic '. ./typed'"] {
        let script =
            format!("echo '{CONTEXT}' >typed; USERS=$ZDOTDIR ZDOTDIR=~/editor setsid {shell}");
        assert_eq!(words_under(&alice, LEND, &script), ".zshrc lent");
    }
}

#[test]
#[ignore = "tools: needs zsh"]
fn zsh_survives_reading_the_hooks_out_of_order() {
    let (_world, alice) = logged_in("zsh-order");
    write_atomically(
        &alice.dir.join("home/.zshenv"),
        "echo own; . $HOOKS/.zshenv\n",
    );

    let leads_back = format!("HOOKS=$ZDOTDIR zsh -c '{CONTEXT}' 2>&1");
    assert_eq!(words_under(&alice, LEND, &leads_back), "own lent");

    let skips_zshenv = format!("zsh -fc '. $ZDOTDIR/.zshrc; {CONTEXT}' 2>&1");
    assert_eq!(words_under(&alice, LEND, &skips_zshenv), "lent");
}

/// A signal for the shell must reach its command, as when an agent's timeout ends it.
#[test]
#[ignore = "tools: needs zsh"]
fn zsh_is_replaced_by_its_last_command() {
    let (_world, alice) = logged_in("zsh-exec");

    let pids = words_under(&alice, LEND, r#"zsh -lc 'echo $$; sh -c "echo \$\$"'"#);

    let (shell, command) = pids.split_once(' ').expect("two process IDs");
    assert_eq!(shell, command);
}

/// A tmux server keeps the variables of `lend`, and gives them to each new window.
#[test]
#[ignore = "tools: needs zsh"]
fn later_shells_read_only_the_users_startup_files() {
    let (_world, mut alice) = logged_in("afterwards");
    fs::create_dir(alice.dir.join("home/zsh")).expect("the home directory is writable");
    for name in [".profile", "zsh/.zprofile"] {
        write_startup_file(&alice, name);
    }
    alice.set_env("ZDOTDIR", &alice.dir.join("home/zsh").display().to_string());
    run_under(&alice, LEND, "export -p >environment").expect_ok();

    for shell in ["bash", "zsh"] {
        let script = format!(". ./environment; {shell} -lc '{CONTEXT}'");
        let output = alice.run(alice.command("sh").args(["-c", &script]));
        assert_contains(&output.expect_ok().stdout, "profile\nhere\n");
    }
}

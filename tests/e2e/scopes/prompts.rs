//! The shell of `sudo` works with the user's dotfiles, and never changes cluster in silence.

use std::fs;

use harness::client::machine::Machine;
use harness::system::netns::require_namespaces;
use harness::system::paths::program;
use harness::system::terminal::Terminal;

use super::dotfiles::{without_kubeconfig, write_dotfile};
use super::environment::logged_in;
use super::login_shells::{CONTEXT, SUDO, write_startup_file};
use crate::assertions::assert_contains;

const CHANGE: &str = "export KUBECONFIG=$OWN";
/// The command that the warning suggests.
const UNDO: &str = r#"export KUBECONFIG="$KUBECTL_GATEPASS_SHELL_KUBECONFIG""#;

/// Types the lines and `exit` in the shell of `sudo`, and returns what the terminal displayed.
fn type_in(machine: &Machine, shell: &str, lines: &[&str]) -> String {
    let mut command = machine.command("kubectl-gatepass");
    command
        .args(SUDO.split(' '))
        .arg("--")
        .args(shell.split(' '));
    let mut terminal = Terminal::start(&command);
    terminal.wait_for("exits");

    for line in lines {
        terminal.type_line(line);
    }
    terminal.type_line("exit 0");
    terminal.finish().expect_ok().output
}

fn count_warnings(screen: &str) -> usize {
    screen.matches("KUBECONFIG has changed").count()
}

/// Checks that the shell has the role after these lines, and has not warned.
#[track_caller]
fn assert_has_role(machine: &Machine, shell: &str, lines: &[&str]) {
    let report = format!("{CONTEXT} >context");
    let screen = type_in(machine, shell, &[lines, &[&report]].concat());

    let context = fs::read_to_string(machine.dir.join("home/context"));
    assert_contains(&context.expect("the shell has run the command"), "sudo-");
    assert_eq!(count_warnings(&screen), 0, "{screen}");
}

#[track_caller]
fn assert_warns_once_for_each_change(machine: &Machine, shell: &str) {
    assert_has_role(machine, shell, &["KUBECONFIG=$OWN true"]);

    let screen = type_in(machine, shell, &[CHANGE, "true", CHANGE]);
    assert_eq!(count_warnings(&screen), 1, "{screen}");
    assert_contains(&screen, UNDO);

    let screen = type_in(machine, shell, &[CHANGE, UNDO, "export KUBECONFIG="]);
    assert_eq!(count_warnings(&screen), 2, "{screen}");
}

#[test]
fn bash_warns_when_the_kubeconfig_changes() {
    let (_world, alice) = logged_in("bash-warning");
    assert_warns_once_for_each_change(&alice, "bash");

    write_startup_file(&alice, ".bashrc");
    let screen = type_in(&alice, "bash", &["bash", "exit"]);
    assert_eq!(count_warnings(&screen), 1, "{screen}");
}

#[test]
#[ignore = "tools: needs zsh and fish"]
fn zsh_and_fish_warn_when_the_kubeconfig_changes() {
    let (_world, alice) = without_kubeconfig("other-warnings");

    assert_warns_once_for_each_change(&alice, "zsh");
    assert_warns_once_for_each_change(&alice, "fish");
}

/// direnv changes the variable just before a prompt, and the warning must precede that prompt.
#[test]
#[ignore = "tools: needs zsh"]
fn warning_follows_the_users_own_prompt_hooks() {
    let (_world, alice) = logged_in("prompt-hooks");
    let hook = format!("hook() {{ if [[ -n $entered ]]; then {CHANGE}; fi; }}");

    for (shell, registration) in [
        ("bash", "PROMPT_COMMAND='hook;'"),
        ("bash", "PROMPT_COMMAND=(true hook)"),
        ("zsh", "precmd_functions+=(hook)"),
        ("zsh", "precmd_functions=(hook)"),
    ] {
        write_dotfile(
            &alice,
            &format!(".{shell}rc"),
            &format!("{hook}; {registration}"),
        );

        let screen = type_in(&alice, shell, &["entered=true"]);
        assert_eq!(count_warnings(&screen), 1, "{registration}: {screen}");
    }
}

#[test]
fn bash_leaves_the_users_prompt_command_working() {
    let (_world, alice) = logged_in("prompt-command");
    let own = r#"set -u; own() { echo "status=$?"; }; PROMPT_COMMAND="own;${PROMPT_COMMAND-}""#;

    for bashrc in [own, &format!("{own}; readonly PROMPT_COMMAND; set -e")] {
        write_dotfile(&alice, ".bashrc", bashrc);

        let screen = type_in(
            &alice,
            "bash",
            &["set +e", "(exit 7)", "bash --norc", "exit"],
        );
        assert_contains(&screen, "status=7");
        assert!(!screen.contains("bash: "), "{screen}");
    }
}

/// A tmux server keeps the variables of the shell that started it.
#[test]
fn bash_does_not_warn_after_the_access_has_ended() {
    let (_world, alice) = logged_in("warning-afterwards");
    type_in(&alice, "bash", &["export -p >environment"]);

    let script = format!(". ./environment; {CHANGE}; exec bash");
    let mut window = Terminal::start(alice.command("bash").args(["-c", &script]));
    window.type_line("exit");

    assert_eq!(count_warnings(&window.finish().expect_ok().output), 0);
}

#[test]
#[ignore = "tools: needs zsh"]
fn zsh_has_the_role_if_bashrc_hands_over_to_it() {
    let (_world, alice) = without_kubeconfig("exec-from-bash");
    write_dotfile(&alice, ".zshrc", "");

    write_dotfile(&alice, ".bashrc", &format!("{CHANGE}; exec zsh"));
    assert_has_role(&alice, "bash", &[]);

    // Once bash has read that file, another value is the user's choice.
    write_dotfile(&alice, ".bashrc", CHANGE);
    let chosen = "KUBECONFIG=chosen zsh -c 'echo value=$KUBECONFIG'";
    assert_contains(&type_in(&alice, "bash", &[chosen]), "value=chosen");

    // That also holds under a program that replaces bash, and so inherits its variables.
    write_dotfile(&alice, ".bashrc", &format!("{CHANGE}; exec sh"));
    assert_contains(&type_in(&alice, "bash", &[chosen]), "value=chosen");
}

#[test]
#[ignore = "tools: needs zsh"]
fn zsh_warns_before_its_first_prompt_if_it_lacks_the_role() {
    let (_world, alice) = without_kubeconfig("child-of-bashrc");
    write_dotfile(&alice, ".zshrc", "");
    write_dotfile(&alice, ".bashrc", &format!("{CHANGE}; zsh; exit"));

    assert_eq!(count_warnings(&type_in(&alice, "bash", &[])), 1);
}

#[test]
#[ignore = "tools: needs zsh"]
fn login_zsh_has_the_role_when_zshrc_hands_over_to_another_shell() {
    let (_world, alice) = without_kubeconfig("exec-from-zsh");
    write_startup_file(&alice, ".zprofile");
    write_dotfile(&alice, ".zshrc", "exec sh");
    assert_has_role(&alice, "zsh -l", &[]);

    // Reading that file again leaves the hooks in place for the next shell.
    write_dotfile(&alice, ".zshrc", "");
    let reload = [". $ZDOTDIR/.zprofile", "exec zsh -l"];
    assert_has_role(&alice, "zsh -l", &reload);
}

#[test]
#[ignore = "tools: needs zsh"]
fn zsh_keeps_the_role_when_it_restarts() {
    let (_world, alice) = without_kubeconfig("exec-zsh");
    write_startup_file(&alice, ".exports");
    let hidden = "file=~/.exports; . $file";

    for zshrc in [CHANGE, hidden, &format!("{hidden}; precmd_functions=()")] {
        write_dotfile(&alice, ".zshrc", zshrc);
        assert_has_role(&alice, "zsh", &["exec zsh"]);
    }
}

/// A theme computes the prompt, which often shows the context, in such a hook.
#[test]
#[ignore = "tools: needs zsh"]
fn zsh_has_the_role_before_the_users_prompt_hooks_run() {
    let (_world, alice) = logged_in("first-prompt");
    let theme = format!("theme() {{ echo context=$({CONTEXT}) }}; precmd_functions+=(theme)");
    write_dotfile(&alice, ".zshrc", &format!("{CHANGE}; {theme}"));

    assert_contains(&type_in(&alice, "zsh", &[]), "context=sudo-");
}

#[test]
#[ignore = "tools: needs zsh"]
fn zsh_reloads_a_zshrc_that_has_its_own_default_directory() {
    let (_world, alice) = without_kubeconfig("zsh-reload");
    write_dotfile(&alice, ".zshrc", "echo parts=${ZDOTDIR:-default}");

    let screen = type_in(&alice, "zsh", &["source ~/.zshrc"]);
    assert_eq!(screen.matches("parts=default").count(), 2, "{screen}");
}

/// macOS's `/etc/zshrc` derives the paths of the history and of Terminal's sessions from `ZDOTDIR`.
#[test]
#[ignore = "tools: needs zsh"]
fn zsh_keeps_the_history_in_the_home_directory_on_macos() {
    require_namespaces();
    let (_world, mut alice) = without_kubeconfig("macos-history");
    let home = alice.dir.join("home");
    fs::create_dir(home.join("etc")).expect("the home directory is writable");
    let system_zshrc = "HISTFILE=${ZDOTDIR:-$HOME}/.zsh_history HISTSIZE=2000 SAVEHIST=1000
                        mkdir ${ZDOTDIR:-$HOME}/.zsh_sessions";
    write_dotfile(&alice, "etc/zshrc", system_zshrc);

    // This `zsh` sees that directory in place of the system's, in a mount namespace of its own.
    let zsh = program("zsh");
    let start = format!("mount --bind etc /etc/zsh; exec {} \"$@\"", zsh.display());
    let script =
        format!("#!/bin/sh\nexec unshare --map-root-user --mount sh -ec '{start}' sh \"$@\"");
    write_dotfile(&alice, "zsh", &script);
    alice
        .run(alice.command("chmod").args(["+x", "zsh"]))
        .expect_ok();

    for (kubeconfig, shell) in [
        ("", "./zsh"),
        ("", "./zsh -l"),
        (".kube/config", "./zsh"),
        (".kube/config", "./zsh -l"),
    ] {
        alice.set_env("KUBECONFIG", kubeconfig);
        assert_has_role(&alice, shell, &[]);

        let history = fs::read_to_string(home.join(".zsh_history"));
        assert_contains(&history.expect("the history is at home"), CONTEXT);
        fs::remove_file(home.join(".zsh_history")).expect("the file exists");
        fs::remove_dir(home.join(".zsh_sessions")).expect("the sessions are at home");
    }
}

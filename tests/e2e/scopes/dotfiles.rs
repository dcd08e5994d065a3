//! Dotfiles and installers use `ZDOTDIR`, so `lend` and `sudo` leave it alone if zsh's startup
//! files plainly do not set `KUBECONFIG`.

use std::fs;

use harness::client::machine::Machine;
use harness::system::netns::require_namespaces;
use harness::system::process::write_atomically;
use harness::world::World;

use super::environment::logged_in;
use super::login_shells::{CONTEXT, LEND, words_under, write_startup_file};

const STARTUP_FILES: [&str; 4] = [".zshenv", ".zprofile", ".zshrc", ".zlogin"];

/// Logs in Alice at a terminal. She has no `KUBECONFIG`, and uses `~/.kube/config`.
pub(super) fn without_kubeconfig(name: &'static str) -> (World, Machine) {
    let (world, mut alice) = logged_in(name);
    let kube_dir = alice.dir.join("home/.kube");
    fs::create_dir_all(&kube_dir).expect("the home directory is writable");
    fs::copy(alice.dir.join("kubeconfig"), kube_dir.join("config")).expect("the file exists");

    alice.set_env("KUBECONFIG", "");
    alice.set_env("SHLVL", "1");
    alice.set_env("TERM", "xterm");
    (world, alice)
}

pub(super) fn write_dotfile(machine: &Machine, name: &str, text: &str) {
    write_atomically(&machine.dir.join("home").join(name), &format!("{text}\n"));
}

/// The words that zsh prints if it is the program of `lend`.
fn words_of_zsh(machine: &Machine, flags: &str, script: &str) -> String {
    let output = machine.gatepass(&["lend", "--read", "--", "zsh", flags, script]);
    Vec::from_iter(output.expect_ok().stdout.split_whitespace()).join(" ")
}

#[test]
fn installer_appends_to_the_users_own_zshrc() {
    let (_world, mut alice) = without_kubeconfig("installer");
    alice.set_env("SHELL", "/bin/zsh");
    write_dotfile(&alice, ".zshenv", r#". "$HOME/.cargo/env""#);
    write_dotfile(&alice, ".zprofile", r#"eval "$(brew shellenv)""#);
    write_dotfile(&alice, ".zshrc", "source $framework");

    let installer = r#"echo added >>"${ZDOTDIR:-$HOME}/.zshrc"; cat ~/.zshrc"#;
    let zshrc = words_under(&alice, LEND, installer);
    assert_eq!(zshrc, "source $framework added");
}

#[test]
#[ignore = "tools: needs zsh"]
fn zsh_shows_no_zdotdir_to_a_user_without_kubeconfig() {
    let (_world, alice) = without_kubeconfig("zsh-plain");
    for name in STARTUP_FILES {
        write_dotfile(&alice, name, &format!("echo {name} ${{ZDOTDIR+set}}"));
    }
    let script = format!("echo ${{ZDOTDIR+set}}; {CONTEXT}");

    for (flags, expected) in [
        ("-c", ".zshenv lent"),
        ("-lc", ".zshenv .zprofile .zlogin lent"),
        ("-ic", ".zshenv .zshrc lent"),
        ("-lic", ".zshenv .zprofile .zshrc .zlogin lent"),
    ] {
        assert_eq!(words_of_zsh(&alice, flags, &script), expected);

        let agent = format!("zsh {flags} '{script}'");
        assert_eq!(words_under(&alice, LEND, &agent), expected);
    }
}

#[test]
#[ignore = "tools: needs zsh"]
fn zsh_gives_the_users_own_zdotdir_back() {
    let (_world, mut alice) = without_kubeconfig("zsh-own-directory");
    let script = "echo $ZDOTDIR; printenv ZDOTDIR";

    alice.set_env("ZDOTDIR", "/inherited");
    assert_eq!(words_of_zsh(&alice, "-lc", script), "/inherited /inherited");
}

/// The first zsh reads no file that sets the variable, but must pass the hooks on.
#[test]
#[ignore = "tools: needs zsh"]
fn agent_behind_a_zsh_script_keeps_the_access_after_unsetting() {
    let (_world, mut alice) = without_kubeconfig("zsh-unset");
    let agent = format!("zsh -lic '{CONTEXT}'");

    for name in STARTUP_FILES {
        write_startup_file(&alice, name);
        let words = words_of_zsh(&alice, "-c", &agent);
        assert!(words.ends_with(&format!("{name} lent")), "{words}");
        write_dotfile(&alice, name, "");
    }

    let own_dir = alice.dir.join("home/zsh");
    fs::create_dir(&own_dir).expect("the home directory is writable");
    alice.set_env("ZDOTDIR", &own_dir.display().to_string());
    write_startup_file(&alice, "zsh/.zshrc");
    assert_eq!(words_under(&alice, LEND, &agent), "zsh/.zshrc lent");
}

/// The terminal has not run these files: it is no login shell, or it is older than the export.
#[test]
#[ignore = "tools: needs zsh"]
fn zsh_keeps_the_access_despite_a_sourced_export() {
    let (_world, alice) = without_kubeconfig("zsh-sourced");
    write_startup_file(&alice, ".exports");
    write_dotfile(&alice, ".profile", ". ~/.exports");

    for (name, text, flags) in [
        (".zprofile", "source ~/.profile", "-lc"),
        (".zprofile", "emulate sh -c '. ~/.profile'", "-lc"),
        (".zshenv", r#". "$HOME/.exports""#, "-c"),
        (".zlogin", "for file in ~/.exp*; do . $file; done", "-lc"),
        (".zshrc", "[[ -f ~/.exports ]] && . ~/.exports", "-ic"),
    ] {
        write_dotfile(&alice, name, text);
        let agent = format!("zsh {flags} '{CONTEXT}'");

        assert_eq!(words_under(&alice, LEND, &agent), ".exports lent", "{text}");
        let words = words_of_zsh(&alice, "-c", &agent);
        assert!(words.ends_with(".exports lent"), "{text}: {words}");
        write_dotfile(&alice, name, "");
    }
}

/// The wrapper supplies `SHLVL`, so its caller looks like a terminal.
#[test]
#[ignore = "tools: needs zsh"]
fn zsh_keeps_the_access_if_a_bash_script_starts_lend() {
    let (_world, mut alice) = without_kubeconfig("zsh-wrapper");
    alice.set_env("SHLVL", "");
    write_startup_file(&alice, ".exports");
    write_dotfile(&alice, ".zshenv", ". ~/.exports");
    let wrapper = format!("kubectl gatepass {LEND} -- env zsh -c '{CONTEXT}'; exit");

    let output = alice.run(alice.command("bash").args(["-c", &wrapper]));

    assert_eq!(output.expect_ok().stdout, ".exports\nlent\n");
}

#[test]
#[ignore = "tools: needs zsh"]
fn zsh_keeps_the_access_despite_direnv_in_zshenv() {
    let (_world, alice) = without_kubeconfig("zsh-direnv");
    write_startup_file(&alice, ".envrc");
    let zshenv = r#"direnv() { cat .envrc }; eval "$(direnv export zsh)""#;
    write_dotfile(&alice, ".zshenv", zshenv);

    let agent = format!("zsh -c '{CONTEXT}'");
    assert_eq!(words_under(&alice, LEND, &agent), ".envrc lent");
}

#[test]
#[ignore = "tools: needs zsh"]
fn zsh_keeps_the_access_if_zshenv_selects_another_directory() {
    let (_world, alice) = without_kubeconfig("zsh-other-directory");
    fs::create_dir(alice.dir.join("home/zsh")).expect("the home directory is writable");
    write_startup_file(&alice, "zsh/.zprofile");
    let agent = format!("zsh -lc '{CONTEXT}'");

    for zshenv in ["export ZDOTDIR=~/zsh", "ZDOTDIR=~/zsh"] {
        write_dotfile(&alice, ".zshenv", zshenv);
        assert_eq!(words_under(&alice, LEND, &agent), "zsh/.zprofile lent");
    }
}

/// The text of `.zshrc` does not reveal this export.
#[test]
#[ignore = "tools: needs zsh"]
fn zsh_keeps_the_access_despite_a_hidden_export_in_zshrc() {
    let (_world, alice) = without_kubeconfig("zsh-hidden");
    write_startup_file(&alice, ".exports");
    write_dotfile(&alice, ".zshrc", "file=~/.exports; . $file");
    let agent = format!("zsh -ic '{CONTEXT}'");

    // The first zsh sees the change itself.
    let words = words_of_zsh(&alice, "-ic", &agent);
    assert_eq!(words, ".exports .exports lent");

    // The user has the variable, or the caller is not a zsh at a terminal.
    for change in ["KUBECONFIG=$OWN", "SHELL=bash", "-u SHLVL", "-u TERM"] {
        let script = format!("env {change} kubectl gatepass {LEND} -- zsh -c \"{agent}\"");
        let output = alice.run(alice.command("sh").args(["-c", &script]));
        assert_eq!(output.expect_ok().stdout, ".exports\nlent\n", "{change}");
    }
}

#[test]
#[ignore = "tools: needs zsh"]
fn zsh_keeps_the_access_despite_the_systems_startup_files() {
    require_namespaces();
    let (_world, alice) = without_kubeconfig("zsh-system");
    fs::create_dir(alice.dir.join("home/etc")).expect("the home directory is writable");

    for (file, program) in [("etc/zprofile", "env zsh"), ("etc/zshenv", "zsh")] {
        write_startup_file(&alice, file);
        let script = format!(
            "mount --bind etc /etc/zsh; kubectl gatepass {LEND} -- {program} -lc '{CONTEXT}'"
        );
        let mut command = alice.command("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-ec", &script]);

        let output = alice.run(&mut command).expect_ok().stdout;
        assert!(output.ends_with("etc/zprofile\nlent\n"), "{output}");
    }
}

#[test]
#[ignore = "tools: needs zsh"]
fn startup_files_of_macos_are_harmless() {
    require_namespaces();
    let (_world, alice) = without_kubeconfig("macos-files");
    fs::create_dir(alice.dir.join("home/etc")).expect("the home directory is writable");
    let zshrc = r#"HISTFILE=${ZDOTDIR:-$HOME}/.zsh_history
                   source ${ZDOTDIR:-$HOME}/.zkbd/${TERM}-${VENDOR}
                   [ -r "/etc/zshrc_$TERM_PROGRAM" ] && . "/etc/zshrc_$TERM_PROGRAM""#;
    write_dotfile(&alice, "etc/zshrc", zshrc);
    write_dotfile(&alice, "etc/zprofile", "eval `/usr/libexec/path_helper -s`");

    let script = format!("mount --bind etc /etc/zsh; kubectl gatepass {LEND} -- env");
    let mut command = alice.command("unshare");
    command.args(["--map-root-user", "--mount", "sh", "-ec", &script]);

    let variables = alice.run(&mut command).expect_ok().stdout;
    assert!(!variables.contains("ZDOTDIR"), "{variables}");
}

use tempfile::TempDir;

use super::*;

const NAMES: [&str; 1] = ["KUBECONFIG"];

/// A user at a terminal, whose `~/.exports` and `~/zsh/exports` set `KUBECONFIG`.
fn user() -> (TempDir, Environment) {
    let home = tempfile::tempdir().unwrap();
    fs::create_dir(home.path().join("zsh")).unwrap();
    for (name, text) in [
        (".exports", "export KUBECONFIG=~/.kube/admin"),
        ("zsh/exports", "export KUBECONFIG=~/.kube/admin"),
        (".profile", ". ~/.exports"),
        (".paths", "export PATH=~/bin:$PATH; . ~/.paths"),
    ] {
        fs::write(home.path().join(name), text).unwrap();
    }

    let home_dir = home.path().to_str().unwrap();
    let variables = [("HOME", home_dir), ("SHLVL", "1"), ("TERM", "xterm")];
    let env = Environment::default().with(variables.into_iter());
    (home, env)
}

/// Whether a file with this text may change the variable, in a strict and in a lenient search.
fn verdicts(text: &str, env: &Environment) -> [bool; 2] {
    let file = Path::new(env.var("HOME").unwrap()).join("file");
    fs::write(&file, text).unwrap();

    [HiddenCode::MayChange, HiddenCode::Ignore].map(|hidden| {
        let mut search = Search::new(&NAMES, env).unwrap();
        search.file_may_change(&file, hidden)
    })
}

#[test]
fn common_lines_are_harmless() {
    let (_home, env) = user();
    for text in [
        r#". "$HOME/.paths""#,
        "source ~/.missing 2>/dev/null || :",
        r#"eval "$(/opt/homebrew/bin/brew shellenv)""#,
        r#"eval "$(pyenv init -)""#,
        "if [ -x /usr/libexec/path_helper ]; then\n\teval `/usr/libexec/path_helper -s`\nfi",
        r#"source "${ZDOTDIR:-$HOME}/.paths""#,
        "ZIM_HOME=${ZDOTDIR:-${HOME}}/.zim",
        r#"export PATH="$(brew --prefix)/bin:$PATH" LDFLAGS="-L/opt $LDFLAGS""#,
        "typeset -gU cdpath fpath mailpath path",
        "  # export KUBECONFIG=~/.kube/old",
    ] {
        assert_eq!(verdicts(text, &env), [false, false], "{text}");
    }
}

#[test]
fn finds_a_change_in_a_file_and_in_those_that_it_sources() {
    let (home, env) = user();
    for text in [
        "KUBECONFIG=~/.kube/admin",
        "export ZDOTDIR=~/zsh",
        ": ${ZDOTDIR:=~/zsh}",
        r#"eval "$(direnv export zsh)""#,
        r#"eval "$(mise activate zsh)""#,
        "plugins=(git mise)",
        ". ~/.profile",
        r#"[[ -f ~/.exports ]]&&\. "$HOME"/.exports"#,
        "if true; then\tsource ${HOME}/.exports; fi",
        "case $- in *l*) builtin source ${ZDOTDIR:-${HOME}}/.exports;; esac",
        "load() {source ~/.exports }",
        &format!("source '{}/.exports'", home.path().display()),
        // This is not a regular file.
        ". ~/zsh",
    ] {
        assert_eq!(verdicts(text, &env), [true, true], "{text}");
    }

    let own_dir = home.path().join("zsh");
    let env = env.with([("ZDOTDIR", own_dir.to_str().unwrap())].into_iter());
    assert_eq!(verdicts(". ${ZDOTDIR:-$HOME}/exports", &env), [true, true]);
}

#[test]
fn hidden_code_counts_only_in_a_strict_search() {
    let (_home, env) = user();
    for text in [
        "source $ZSH/oh-my-zsh.sh",
        "for file in ~/zsh/*; do . $file; done",
        ". ~/zsh/$HOST",
        ". ~/zsh/*",
        ". zsh/exports",
        r#". "$HOME/My Files/exports""#,
        r". ~/My\ Files/exports",
        ". \\\n  ~/.exports",
        "source <(tool env)",
        r#"eval "$(direnv hook zsh)""#,
        r#"eval "$(brew env)""#,
        r#"emulate zsh -c "$(tool env)""#,
        "autoload -Uz exports && exports",
        "export $(xargs <~/.env)",
        "export EDITOR=vi $(xargs <~/.env)",
        r#"while read name value; do typeset -x "$name=$value"; done <~/.env"#,
    ] {
        assert_eq!(verdicts(text, &env), [true, false], "{text}");
    }
}

#[test]
fn searches_every_startup_file() {
    for (name, text, shell) in [
        (".zshenv", ". $file", "/bin/zsh"),
        (".zprofile", ". $file", "/bin/zsh"),
        (".zlogin", ". $file", "/bin/zsh"),
        (".zshrc", ". $file", "/bin/bash"),
        (".zshrc", ". ~/.exports", "/bin/zsh"),
        (".bashrc", ". ~/.exports", "/bin/bash"),
    ] {
        let (home, env) = user();
        fs::write(home.path().join(name), text).unwrap();
        let env = env.with([("SHELL", shell)].into_iter());

        assert!(zsh_may_change(&NAMES, "bash".as_ref(), &env), "{name}");
    }
}

#[test]
fn trusts_only_a_terminal_that_lacks_the_variables() {
    let (_home, env) = user();
    for change in [
        ("KUBECONFIG", "own"),
        ("SHLVL", ""),
        ("SHLVL", "0"),
        ("TERM", ""),
        ("HOME", ""),
    ] {
        let env = env.with([change].into_iter());
        assert!(zsh_may_change(&NAMES, "sh".as_ref(), &env), "{change:?}");
    }
}

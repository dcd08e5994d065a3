//! Keeps a shell on the scoped access, although its startup files may set `KUBECONFIG`.
//!
//! The shell sets each variable again after it has read those files. It takes the value from a
//! second variable, so that nothing needs quoting. The user can still change a variable later.
//! A shell with a prompt then prints a [`WARNING`].
//!
//! Agents run each command in a new login shell, so bash and zsh read our [`HOOKS`] at any depth,
//! through `BASH_ENV` and `ZDOTDIR`. Dotfiles and installers use `ZDOTDIR` too, so a program gets
//! it only if it [may be needed](zsh_may_change). Fish and an interactive bash have no such
//! variable, and get an argument if they are the program itself.
//!
//! The hooks guard against mistakes. A further habit of a shell belongs in the manual's limits, and
//! gets no special case here.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::{fs, io};

use gatepass_client::config::settings::Environment;
use gatepass_client::os::files::{parent_dir, rename, write_temporary};
use gatepass_client::os::paths::{Paths, create_private_dir};
use tokio::process::Command;

use super::credential_dir::{CredentialDir, CredentialDirError};
use super::startup_files::{has_parent_shell, zsh_may_change};

/// The prefix of the second variables, and of the others that the hooks read.
const PREFIX: &str = "KUBECTL_GATEPASS_SHELL_";

/// What a shell prints when `KUBECONFIG` no longer has its scoped value. The command also works in
/// fish.
const WARNING: &str = "kubectl-gatepass: KUBECONFIG has changed, so commands in this shell may use \
                       another cluster or other permissions\n\
                       hint: to undo the change, run: \
                       export KUBECONFIG=\"$KUBECTL_GATEPASS_SHELL_KUBECONFIG\"";

const BASH_HOOK: &str = "bash_env";
const INTERACTIVE_BASH_HOOK: &str = "bashrc";
const FISH_HOOK: &str = "init.fish";
const ZSH_FORWARD: &str = include_str!("shell/zsh_forward");
/// The name and the text of each file in the hooks' directory.
const HOOKS: [(&str, &str); 8] = [
    (BASH_HOOK, include_str!("shell/bash_env")),
    (INTERACTIVE_BASH_HOOK, include_str!("shell/bashrc")),
    (FISH_HOOK, include_str!("shell/init.fish")),
    (".zshenv", include_str!("shell/zshenv")),
    (".zprofile", ZSH_FORWARD),
    (".zshrc", ZSH_FORWARD),
    (".zlogin", ZSH_FORWARD),
    (".zlogout", ZSH_FORWARD),
];

/// Makes the program, and the shells that it starts, restore `variables`. Call this before adding
/// the user's arguments.
pub(super) fn restore_after_startup(
    command: &mut Command,
    program_name: &OsStr,
    variables: &[(&str, OsString)],
    dir: &CredentialDir,
    paths: &Paths,
    env: &Environment,
) -> Result<(), CredentialDirError> {
    // On Windows, `bash` may start a shell in WSL, which sees neither the files nor the variables.
    if cfg!(windows) {
        return Ok(());
    }

    let names: Vec<_> = variables.iter().map(|(name, _)| *name).collect();
    command.env(format!("{PREFIX}VARIABLES"), names.join(" "));
    for (name, value) in variables {
        command.env(format!("{PREFIX}{name}"), value);
    }
    command.env(format!("{PREFIX}WARNING"), WARNING);

    // A top-level bash whose input is a socket, as Node.js gives it, takes its caller for an SSH
    // server. It then reads `~/.bashrc` and skips `BASH_ENV`.
    if !has_parent_shell(env) {
        command.env("SHLVL", "1");
    }

    let hooks = install_hooks(paths, dir)?;
    take_over(command, "BASH_ENV", &escape(&hooks.join(BASH_HOOK)), env);
    let needs_zsh_hooks = zsh_may_change(&names, program_name, env);
    if needs_zsh_hooks || program_name == "zsh" {
        take_over(command, "ZDOTDIR", hooks.as_os_str(), env);
    }

    match program_name.to_str() {
        Some("bash") => {
            let hook = hooks.join(INTERACTIVE_BASH_HOOK);
            command.arg("--rcfile").arg(hook);
        }
        Some("zsh") => {
            command.env(format!("{PREFIX}IS_FIRST"), "true");
            if !needs_zsh_hooks {
                // The hooks give `ZDOTDIR` back, unless a startup file does change a variable.
                command.env(format!("{PREFIX}IS_TEMPORARY"), "true");
            }
        }
        Some("fish") => {
            command.env(format!("{PREFIX}FISH_HOOK"), hooks.join(FISH_HOOK));
            command.arg(format!("--init-command=source ${PREFIX}FISH_HOOK"));
        }
        _ => {}
    }
    Ok(())
}

/// Sets a variable, and passes the user's own value to the hook, which reads that file too. Inside
/// another `lend` or `sudo`, the user's value has already been passed on.
fn take_over(command: &mut Command, name: &str, value: &OsStr, env: &Environment) {
    let marker = format!("{PREFIX}HOOK_{name}");
    let current = env.var(name).unwrap_or_default();
    let is_taken = current == value || env.var(&marker) == Some(current);
    if !is_taken {
        command.env(format!("{PREFIX}{name}"), current);
    }

    command.env(name, value).env(marker, value);
}

/// Bash expands `BASH_ENV` as if it stood in double quotes.
fn escape(path: &Path) -> OsString {
    let Some(text) = path.to_str() else {
        return path.into();
    };
    let escape_one = |text: String, special| text.replace(special, &format!("\\{special}"));
    ['\\', '"', '$', '`']
        .into_iter()
        .fold(text.to_owned(), escape_one)
        .into()
}

/// Returns the hooks' directory. It stays after the program exits, because a tmux server keeps
/// both variables, and its shells find the user's own startup files only through the hooks. The
/// credential directory stands in if the state directory is read-only.
fn install_hooks(paths: &Paths, fallback: &CredentialDir) -> io::Result<PathBuf> {
    let dir = paths.state_dir().join("shell");
    match write_hooks(&dir) {
        Ok(()) => Ok(dir),
        Err(error) => match write_hooks(fallback.path()) {
            Ok(()) => Ok(fallback.path().into()),
            Err(_) => Err(error),
        },
    }
}

fn write_hooks(dir: &Path) -> io::Result<()> {
    // Shells run whatever they find at this path, so another user must not be able to create the
    // directory again after it has been deleted.
    create_private_dir(parent_dir(dir)).map_err(io::Error::other)?;
    create_private_dir(dir).map_err(io::Error::other)?;

    for (name, text) in HOOKS {
        let path = dir.join(name);
        if fs::read(&path).is_ok_and(|stored| stored == text.as_bytes()) {
            continue;
        }

        // Unless it runs as root, a script that appends to `$BASH_ENV` or `$ZDOTDIR/.zshrc` gets an
        // error, and does not lose its text unnoticed.
        let file = write_temporary(&path, text.as_bytes())?;
        let mut permissions = file.as_file().metadata()?.permissions();
        permissions.set_readonly(true);
        file.as_file().set_permissions(permissions)?;
        rename(file, &path)?;
    }
    Ok(())
}

//! Keeps a shell on the scoped access, although its startup files may set `KUBECONFIG`.
//!
//! The shell sets each variable again after it has read those files. It takes the value from a
//! second variable, so that nothing needs quoting. The user can still change a variable later.

use std::ffi::{OsStr, OsString};

use gatepass_client::config::settings::Environment;
use tokio::process::Command;

use super::credential_dir::{CredentialDir, CredentialDirError};

/// The prefix of the second variables.
const PREFIX: &str = "KUBECTL_GATEPASS_SHELL_";

/// Makes bash, zsh or fish restore `variables`, and leaves any other program alone. Call this
/// before adding the user's arguments.
pub(super) fn restore_after_startup(
    command: &mut Command,
    program_name: &OsStr,
    variables: &[(&str, OsString)],
    dir: &CredentialDir,
    env: &Environment,
) -> Result<(), CredentialDirError> {
    let script = |line: fn(&str) -> String| -> String {
        variables.iter().map(|(name, _)| line(name)).collect()
    };
    let exports = script(|name| format!("export {name}=\"${PREFIX}{name}\"\n"));

    // On Windows, `bash` may start a shell in WSL, which sees neither the files nor the variables.
    match program_name.to_str().filter(|_| cfg!(unix)) {
        Some("bash") => {
            let own_file = "if [ -e ~/.bashrc ]; then . ~/.bashrc; fi";
            dir.write("bashrc", &format!("{own_file}\n{exports}"))?;
            command.arg("--rcfile").arg(dir.path().join("bashrc"));
        }
        Some("zsh") => {
            dir.write(".zshenv", &zshenv(&exports))?;
            let own_dir = env.var("ZDOTDIR").unwrap_or_default();
            command.env(format!("{PREFIX}ZDOTDIR"), own_dir);
            command.env("ZDOTDIR", dir.path());
        }
        Some("fish") => {
            let exports = script(|name| format!("set -gx {name} \"${PREFIX}{name}\"\n"));
            command.arg("--init-command").arg(exports);
        }
        _ => return Ok(()),
    }

    for (name, value) in variables {
        command.env(format!("{PREFIX}{name}"), value);
    }
    Ok(())
}

/// zsh reads this file first, and the remaining ones from the user's own directory. An interactive
/// shell runs the hook once, before its first prompt.
fn zshenv(exports: &str) -> String {
    format!(
        r#"if [ -n "${PREFIX}ZDOTDIR" ]; then ZDOTDIR=${PREFIX}ZDOTDIR; else unset ZDOTDIR; fi
if [ -e "${{ZDOTDIR:-$HOME}}/.zshenv" ]; then . "${{ZDOTDIR:-$HOME}}/.zshenv"; fi
{exports}
_gatepass_restore() {{
{exports}
precmd_functions=(${{precmd_functions:#_gatepass_restore}})
}}
precmd_functions+=(_gatepass_restore)
"#
    )
}

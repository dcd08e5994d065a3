//! Shell completion for `kubectl gatepass`.
//!
//! kubectl runs `kubectl_complete-gatepass`, a link to this program or a copy of it, with the
//! arguments that follow `gatepass`. Each output line is a candidate, followed by a tab and its
//! description. If there are no candidates, the shell completes file names.

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::path::Path;

use clap::{Command, CommandFactory as _, ValueHint};
use clap_complete::engine::{ArgValueCandidates, CompletionCandidate, complete};
use gatepass_client::config::settings::Environment;
use gatepass_client::os::runtime::block_on;

use crate::cli::Cli;
use crate::kubernetes::kubeconfig::Config;

/// Whether the program was started under the name that kubectl uses for completion.
pub fn is_completer(program: &OsStr) -> bool {
    Path::new(program).file_stem() == Some("kubectl_complete-gatepass".as_ref())
}

pub fn print_candidates(
    args: Vec<OsString>,
    env: &Environment,
    out: &mut impl Write,
) -> io::Result<()> {
    let last_index = args.len() - 1;
    let is_option = args[last_index].to_string_lossy().starts_with('-');

    let mut command = with_candidates(Cli::command(), env);
    for candidate in complete(&mut command, args, last_index, None)? {
        let value = candidate.get_value().to_string_lossy();
        if is_option || !value.starts_with('-') {
            // After `--option=`, kubectl's shell scripts expect the value alone.
            let value = value.rsplit('=').next().unwrap_or_default();
            let help = candidate.get_help().map(|help| format!("\t{help}"));
            writeln!(out, "{value}{}", help.unwrap_or_default())?;
        }
    }
    Ok(())
}

/// Adds completion of context names to the options that take a context, and turns off completion of
/// paths, which the shell provides.
fn with_candidates(command: Command, env: &Environment) -> Command {
    command
        // If values may start with a hyphen, clap_complete panics on `ssh --profile -x`.
        .mut_args(|arg| arg.allow_hyphen_values(false))
        .mut_args(|arg| match arg.get_long() {
            Some("context" | "from-kubelogin") => {
                let env = env.clone();
                let candidates = move || {
                    context_names(&env)
                        .into_iter()
                        .map(CompletionCandidate::new)
                        .collect()
                };
                arg.add(ArgValueCandidates::new(candidates))
            }
            _ if arg.get_value_hint() == ValueHint::AnyPath => arg.value_hint(ValueHint::Other),
            _ => arg,
        })
        .mut_subcommands(|command| with_candidates(command, env))
}

/// The kubeconfig's context names. A kubeconfig may be untrusted, so names that a shell or terminal
/// would interpret are omitted.
fn context_names(env: &Environment) -> Vec<String> {
    let Ok(Ok(config)) = block_on(Config::load(None, env)) else {
        return Vec::new();
    };

    let is_safe = |name: &String| {
        name.chars()
            .all(|c| c.is_alphanumeric() || "/._-+:@".contains(c))
    };
    let names = config.contexts.into_iter().map(|entry| entry.name);
    names.filter(is_safe).collect()
}

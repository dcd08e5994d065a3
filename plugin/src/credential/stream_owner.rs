//! Decides whether the program that gets a credential needs a renewal process, and for how long.
//!
//! When in doubt, a process starts and outlives the program, because a closed shell costs more than
//! an idle process.

use std::ffi::OsString;
use std::path::Path;

use gatepass_client::auth::context::AuthContext;
use gatepass_client::auth::credential::Credential;
use gatepass_client::auth::renewal_process::Job;
use gatepass_client::config::settings::Environment;
use gatepass_client::exec_credential::ExecInfo;
use gatepass_client::os::process::{Process, leaves_zombies};

use super::kubectl_command::subcommand;

/// The subcommands of kubectl that keep no request open, unless a flag asks for that. A kuberc
/// alias cannot have one of these names. A kuberc that makes `--watch` a default of `get` is not
/// noticed.
const BRIEF_SUBCOMMANDS: [&str; 25] = [
    "__complete",
    "__completeNoDesc",
    "annotate",
    "api-resources",
    "api-versions",
    "apply",
    "auth",
    "autoscale",
    "certificate",
    "completion",
    "config",
    "cordon",
    "create",
    "describe",
    "diff",
    "edit",
    "explain",
    "expose",
    "get",
    "label",
    "patch",
    "taint",
    "top",
    "uncordon",
    "version",
];

const SHELLS: [&str; 12] = [
    "ash",
    "bash",
    "busybox",
    "cmd",
    "csh",
    "dash",
    "fish",
    "ksh",
    "powershell",
    "pwsh",
    "sh",
    "zsh",
];

/// Makes sure that a process keeps open the streams that the caller opens with this credential.
pub fn keep_streams_open(
    ctx: &AuthContext<'_>,
    env: &Environment,
    info: &ExecInfo,
    credential: &Credential,
) {
    if !credential.requires_renewal() {
        return;
    }

    // A Go program cannot fork, so its streams end with it. Any other program may leave them to a
    // child, as a daemon does.
    let caller = match info.is_client_go.then(Process::parent).flatten() {
        Some((_, command_line)) if is_brief(&command_line) => return,
        Some((mut parent, command_line)) => {
            let is_client = is_client(&command_line, &parent.environment());
            // A process for each command would leave a zombie for each command.
            (is_client && !leaves_zombies()).then_some(parent)
        }
        None => None,
    };

    if let Some(job) = Job::new(ctx, credential, caller.as_ref()) {
        job.start(ctx, env, caller.as_ref());
    }
}

fn is_brief(command_line: &[OsString]) -> bool {
    let may_stream = |argument: &OsString| {
        let argument = argument.to_string_lossy();
        match argument.strip_prefix("--") {
            // This covers `--wait` and `--watch-only`.
            Some(flag) => flag.starts_with("wa") || flag.starts_with("raw"),
            None => argument.starts_with('-') && argument.contains('w'),
        }
    };

    subcommand(command_line).is_some_and(|(name, _)| BRIEF_SUBCOMMANDS.contains(&name))
        && !command_line.iter().any(may_stream)
}

/// Whether this parent has made the request itself. A wrapper has inherited the request, and a
/// shell script may imitate one. An environment without `PATH` proves nothing: it is unreadable, or
/// the program has overwritten it with a title.
fn is_client(command_line: &[OsString], environment: &[OsString]) -> bool {
    let has_variable = |name: &str| {
        environment.iter().any(|variable| {
            let variable = variable.to_string_lossy();
            let found = variable.split_once('=');
            found.is_some_and(|(found, _)| found.eq_ignore_ascii_case(name))
        })
    };

    // The name of a login shell begins with a hyphen.
    let program = command_line.first().map(Path::new);
    let name = program.and_then(|program| program.file_stem()?.to_str());
    let is_shell = name.is_none_or(|name| SHELLS.contains(&name.trim_start_matches('-')));

    !is_shell && has_variable("PATH") && !has_variable("KUBERNETES_EXEC_INFO")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<OsString> {
        text.split_whitespace().map(OsString::from).collect()
    }

    #[test]
    fn only_kubectl_commands_without_streams_are_brief() {
        for (command_line, expected) in [
            ("kubectl get pods -o wide", true),
            (
                "/usr/bin/kubectl -n web --context=prod describe pod a",
                true,
            ),
            ("kubectl.exe apply -f web.yaml", true),
            ("kubectl1.34.1 get pods", true),
            ("kubectl1.34.1.exe get pods", true),
            ("/sdk/bin/kubectl.1.34 get pods", true),
            ("kubectl.1.34 get pods --watch", false),
            ("kubectl-1.34-tool get pods", false),
            ("kubectl __complete get pods", true),
            ("kubectl get pods --watch", false),
            ("kubectl get pods --watch-only=true", false),
            ("kubectl get pods -Aw", false),
            ("kubectl --watch=true get pods", false),
            ("kubectl get --raw /api/v1/watch/pods", false),
            ("kubectl apply --prune --wait -f .", false),
            ("kubectl delete pod a", false),
            ("kubectl logs -f a", false),
            ("kubectl exec a -- get", false),
            ("kubectl --user get exec a", false),
            ("kubectl my-alias", false),
            ("helm get values a", false),
            ("kubectl", false),
        ] {
            assert_eq!(is_brief(&words(command_line)), expected, "{command_line}");
        }
    }

    #[test]
    fn wrappers_and_scripts_are_not_the_client() {
        for (command_line, environment, expected) in [
            ("kubectl exec a", "PATH=/bin", true),
            ("k9s.exe", "Path=C:\\bin", true),
            (
                "timeout 9 plugin",
                "PATH=/bin KUBERNETES_EXEC_INFO={}",
                false,
            ),
            ("/bin/bash watch.sh", "PATH=/bin", false),
            ("-zsh", "PATH=/bin", false),
            ("sudo plugin", "", false),
            ("", "PATH=/bin", false),
        ] {
            let is_client = is_client(&words(command_line), &words(environment));
            assert_eq!(is_client, expected, "{command_line}");
        }
    }
}

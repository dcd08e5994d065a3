//! Recognizes the version probe of gcloud's kubectl, which asks the cluster for its version before
//! every command. Unlike kuberlr, it sets no variable, so the only sign is that kubectl requests a
//! credential for a command that needs none.
//!
//! Other plugins that need no cluster, such as `kubectl krew`, still start a login.

use std::ffi::OsString;

use gatepass_client::os::platform::process_ancestry;

use super::kubectl_command::subcommand;

/// Only the direct parent counts: on Windows, `kubectl gatepass who` stays an ancestor of the
/// kubectl that sends its request.
pub fn parent_needs_no_credential() -> bool {
    process_ancestry()
        .get(1)
        .is_some_and(|(_, command_line)| needs_no_credential(command_line))
}

fn needs_no_credential(command_line: &[OsString]) -> bool {
    match subcommand(command_line) {
        Some(("config" | "completion", _)) => true,
        Some(("gatepass", args)) => args.iter().all(|word| word != "get-credential"),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_only_kubectl_commands_that_need_no_credential() {
        for (command_line, expected) in [
            ("kubectl gatepass status", true),
            ("/sdk/bin/kubectl completion zsh", true),
            ("kubectl.exe config current-context", true),
            ("kubectl --context=prod config view", true),
            ("kubectl --kubeconfig file config view", true),
            ("kubectl gatepass get-credential", false),
            ("kubectl get config", false),
            ("kubectl -n gatepass get pods", false),
            ("kubectl --user config get pods", false),
            ("kubectl-net config view", false),
            ("kubectl", false),
        ] {
            let args: Vec<_> = command_line.split(' ').map(OsString::from).collect();
            assert_eq!(needs_no_credential(&args), expected, "{command_line}");
        }
    }
}

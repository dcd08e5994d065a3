//! Recognizes the version probe of gcloud's kubectl, which asks the cluster for its version before
//! every command. Unlike kuberlr, it sets no variable, so the only sign is that kubectl requests a
//! credential for a command that needs none.
//!
//! Other plugins that need no cluster, such as `kubectl krew`, still start a login.

use std::ffi::OsString;
use std::path::Path;

use gatepass_client::os::platform::process_ancestry;

/// Only the direct parent counts: on Windows, `kubectl gatepass who` stays an ancestor of the
/// kubectl that sends its request.
pub fn parent_needs_no_credential() -> bool {
    process_ancestry()
        .get(1)
        .is_some_and(|(_, command_line)| needs_no_credential(command_line))
}

fn needs_no_credential(command_line: &[OsString]) -> bool {
    let [program, args @ ..] = command_line else {
        return false;
    };
    if Path::new(program).file_stem() != Some("kubectl".as_ref()) {
        return false;
    }

    let mut words = args.iter().map(|arg| arg.to_string_lossy());
    while let Some(word) = words.next() {
        match &*word {
            "config" | "completion" => return true,
            "gatepass" => return words.all(|word| word != "get-credential"),
            "--context" | "--kubeconfig" | "--namespace" | "-n" => _ = words.next(),
            flag if flag.starts_with('-') && flag.contains('=') => {}
            // After an unknown flag, the next word may be its value.
            _ => return false,
        }
    }
    false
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

//! Tips for commands that users know from other tools. clap would suggest a command with a similar
//! name, such as `who` for `whoami`.

use clap::Error;
use clap::error::{ContextKind, ContextValue};

pub(super) fn with_tip(mut error: Error) -> Error {
    let Some(ContextValue::String(command)) = error.get(ContextKind::InvalidSubcommand) else {
        return error;
    };
    let tip = match command.as_str() {
        "whoami" => "run `kubectl auth whoami`, or `kubectl gatepass status` for all clusters",
        "get-token" => {
            "kubectl runs `get-credential`; to replace a kubelogin context, run `kubectl gatepass \
             setup URL --from-kubelogin CONTEXT --replace`"
        }
        "completion" | "completions" => {
            "`kubectl completion` covers this plugin if PATH has a link to it named \
             kubectl_complete-gatepass"
        }
        _ => return error,
    };

    error.remove(ContextKind::SuggestedSubcommand);
    error.insert(
        ContextKind::Suggested,
        ContextValue::StyledStrs(vec![tip.into()]),
    );
    error
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn unknown_command_gets_one_fitting_tip() {
        for (command, tip) in [
            ("whoami", "kubectl auth whoami"),
            ("get-token", "--from-kubelogin"),
            ("completion", "kubectl_complete-gatepass"),
            ("docter", "'doctor'"),
        ] {
            let error = with_tip(Cli::try_parse_from(["kubectl-gatepass", command]).unwrap_err());

            let message = error.to_string();
            assert!(message.contains(tip), "{message}");
            assert_eq!(message.matches("tip:").count(), 1, "{message}");
            assert_eq!(error.exit_code(), 2);
        }
    }
}

use gatepass_client::error::CommandError;
use gatepass_client::text::escape::Escaped;

#[derive(Debug, thiserror::Error)]
pub(super) enum FleetError {
    #[error("--fleet must be a path, or an https:// URL without a username or password")]
    InvalidSource,
    #[error("cannot read the fleet file {}: {problem}; nothing was written", Escaped(.file))]
    Unreadable { file: String, problem: String },
    #[error(
        "the fleet file {} is invalid: {}; nothing was written",
        Escaped(.file), Escaped(.problem)
    )]
    Invalid { file: String, problem: String },
    #[error("no cluster in the fleet file matches the selector; nothing was written")]
    NoMatch,
    /// `--yes` was given, but these clusters also need `--allow-new` or `--allow-changed`.
    #[error(
        "the fleet has new or changed clusters ({new} new, {changed} changed), and --yes alone \
         does not trust them; nothing was written"
    )]
    NeedsConsent { new: usize, changed: usize },
    #[error("{failed} of {total} clusters cannot be set up")]
    Incomplete { failed: usize, total: usize },
}

impl CommandError for FleetError {
    fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::InvalidSource => return None,
            Self::Unreadable { .. } => {
                "check the path or URL. If the server requires a login, download the file and pass \
                 its path"
            }
            Self::Invalid { .. } => "correct the file, or send this message to your platform team",
            Self::NoMatch => {
                "to list the clusters and their labels, run the command with --dry-run and without \
                 --selector"
            }
            Self::NeedsConsent { new, changed } => {
                let flags = [(new, " --allow-new"), (changed, " --allow-changed")];
                let flags = flags
                    .iter()
                    .filter(|(count, _)| **count > 0)
                    .map(|(_, flag)| *flag);
                return Some(format!(
                    "to review the changes, run the command in a terminal without --yes; or, if \
                     your platform team announced them, add{}",
                    flags.collect::<String>()
                ));
            }
            Self::Incomplete { .. } => "fix the errors above, then run the command again",
        };
        Some(hint.into())
    }

    fn is_usage_error(&self) -> bool {
        matches!(
            self,
            Self::InvalidSource | Self::Invalid { .. } | Self::NoMatch
        )
    }
}

/// Why one cluster cannot be set up.
#[derive(Debug, thiserror::Error)]
pub(super) enum ClusterError {
    #[error("the issuer's CA does not match caHash in the fleet file")]
    CaHashMismatch,
    #[error("the issuer's certificate is signed by a CA that this machine does not trust")]
    UnknownCa,
    #[error("the issuer does not publish the address of the cluster's API server")]
    NoApiServer,
}

impl CommandError for ClusterError {
    fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::CaHashMismatch => {
                "tell your platform team: either the fleet file is out of date, or an attacker is \
                 impersonating the issuer"
            }
            Self::UnknownCa => {
                "ask your platform team to add the cluster's caHash to the fleet file"
            }
            Self::NoApiServer => {
                "ask your platform team to set cluster.apiServer in the issuer's configuration"
            }
        };
        Some(hint.into())
    }
}

//! Errors of the commands that have no error type of their own.

use gatepass_client::config::settings::IssuerUrl;
use gatepass_client::error::CommandError;
use gatepass_client::text::escape::Escaped;

/// An error that the user can fix by changing the command line.
#[derive(Debug, thiserror::Error)]
pub enum UsageError {
    #[error(
        "the kubeconfig runs `{0}`, but a kubeconfig may run only get-credential; the command was \
         not run"
    )]
    ForbiddenInKubeconfig(&'static str),
    /// `logout` got an unknown URL. This is an error so that a typo does not look like a successful
    /// logout.
    #[error("{0} is not a trusted issuer on this machine, so nothing was logged out")]
    NotLoggedOut(IssuerUrl),
    #[error(
        "cannot choose where to log in, because this machine trusts several issuers: {}",
        .0.join(", ")
    )]
    AmbiguousIssuer(Vec<String>),
    #[error(
        "cannot choose which session to end, because you are logged in at several issuers: {}",
        .0.join(", ")
    )]
    AmbiguousSession(Vec<String>),
    #[error(
        "the context {} does not use Gatepass, hides the plugin's arguments in a script, or was \
         created by `lend` or `sudo`",
        Escaped(.0)
    )]
    NotGatepass(String),
    #[error("no issuer is configured, because get-credential does not read the kubeconfig")]
    BareGetCredential,
}

impl CommandError for UsageError {
    fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::ForbiddenInKubeconfig(_) => {
                "set the exec `args` in the kubeconfig to [get-credential], or run the command \
                 directly in a terminal"
            }
            Self::NotLoggedOut(_) => {
                "list your sessions: kubectl gatepass status; or log out of all of them: kubectl \
                 gatepass logout --all"
            }
            Self::NotGatepass(_) => {
                "select another context with --context; if this shell was started by `lend` or \
                 `sudo`, use another terminal"
            }
            Self::BareGetCredential => {
                "add --issuer URL to print a certificate and its private key; to list your \
                 issuers and certificates, run: kubectl gatepass status"
            }
            Self::AmbiguousIssuer(_) => {
                "specify one: kubectl gatepass login <issuer URL> [--profile NAME]"
            }
            Self::AmbiguousSession(_) => {
                "specify one: kubectl gatepass logout <issuer URL> [--profile NAME], or use --all"
            }
        };
        Some(hint.into())
    }

    fn is_usage_error(&self) -> bool {
        true
    }
}

#[derive(Debug, thiserror::Error)]
#[error("{0} of the checks failed")]
pub struct ChecksFailed(pub usize);

impl CommandError for ChecksFailed {
    fn hint(&self) -> Option<String> {
        None
    }
}

#[cfg(not(unix))]
#[derive(Debug, thiserror::Error)]
#[error("kubectl gatepass ssh works on Linux, macOS and other Unix systems only")]
pub struct NeedsUnix;

#[cfg(not(unix))]
impl CommandError for NeedsUnix {
    fn hint(&self) -> Option<String> {
        None
    }
}

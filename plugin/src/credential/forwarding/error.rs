use std::io;
use std::path::PathBuf;

use gatepass_client::error::CommandError;

/// Why `ssh` cannot connect, or why the host gets no certificate.
#[derive(Debug, thiserror::Error)]
pub enum SshError {
    #[error("cannot run ssh: {0}")]
    NoSsh(#[source] io::Error),
    #[error("the ssh arguments do not specify a host")]
    NoHost,
    #[error("--confirm requires an askpass program, but none was found")]
    NoAskpass,
    #[error("cannot use the forwarded socket: {0}")]
    Socket(#[source] io::Error),
    #[error("cannot write {path}: {source}", path = path.display())]
    Log { path: PathBuf, source: io::Error },
    #[error(
        "you have not allowed this host to use the cluster of the issuer {0} with your profile {1}"
    )]
    NotAllowed(String, String),
    #[error("you declined the request")]
    Declined,
    #[error("cannot get a credential from your local machine: {0}")]
    Refused(String),
    #[error(
        "several SSH clients are connected to this account, and the plugin cannot determine which \
         one is yours"
    )]
    AmbiguousClient,
    #[error("the local and remote versions of kubectl-gatepass are incompatible")]
    VersionMismatch,
}

impl CommandError for SshError {
    fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::NoSsh(_) => "install OpenSSH",
            Self::NoHost => "try the same arguments with plain ssh",
            Self::NoAskpass => "install ssh-askpass, or set SSH_ASKPASS to a similar program",
            Self::Socket(_) | Self::Log { .. } => {
                "make sure that you can write to the directory, and that the disk has free space"
            }
            Self::NotAllowed(..) => {
                "reconnect with kubectl gatepass ssh --ask … to choose the allowed clusters again; \
                 add --profile NAME to use another profile"
            }
            Self::VersionMismatch => {
                "install the same version of kubectl-gatepass as on the remote host"
            }
            Self::Refused(_) => {
                "if you trust this host with your session, log in on it directly: kubectl gatepass \
                 login"
            }
            Self::AmbiguousClient => {
                "run the command in the shell that `kubectl gatepass ssh` opened, outside of tmux \
                 and screen"
            }
            Self::Declined => return None,
        };
        Some(hint.into())
    }

    fn is_usage_error(&self) -> bool {
        matches!(self, Self::NoHost | Self::NoAskpass)
    }
}

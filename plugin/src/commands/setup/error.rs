use std::io;
use std::path::PathBuf;

use gatepass_client::config::settings::IssuerUrl;
use gatepass_client::config::trusted_issuers::TrustError;
use gatepass_client::error::CommandError;
use gatepass_client::text::escape::Escaped;

/// Why `setup` failed. Only [`SetupError::WriteFailed`] and [`SetupError::ConcurrentChange`] leave
/// changes behind.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// The issuer has a private CA, and `--ca-hash` is missing.
    #[error(
        "the certificate of {0} is signed by a CA that this machine does not trust; nothing was \
         written"
    )]
    UnknownCa(IssuerUrl),
    #[error(
        "the certificate of {0} is not signed by the CA that you trusted before; nothing was \
         written"
    )]
    CaChanged(IssuerUrl),
    #[error("the CA of {0} does not match --ca-hash; nothing was written")]
    CaHashMismatch(IssuerUrl),
    #[error("the new CA conflicts with the CA in your settings for {0}; nothing was written")]
    OtherCaConfigured(IssuerUrl),
    /// The issuer's configuration lacks the API server's address.
    #[error(
        "the issuer {0} does not publish the address of the cluster's API server; nothing was \
         written"
    )]
    NoApiServer(IssuerUrl),
    #[error("the kubeconfig has no {}; nothing was written", Escaped(.0))]
    NoEntry(String),
    /// A pin has changed, which `--yes` does not accept.
    #[error("{0}; nothing was written")]
    PinChanged(TrustError),
    /// There is no terminal, and `--yes` is missing.
    #[error("setup needs confirmation, but there is no terminal; nothing was written")]
    NoTerminal,
    #[error("setup was canceled; nothing was written")]
    Declined,
    /// The kubeconfig or kuberc cannot be used.
    #[error("cannot use {path}: {source}; nothing was written", path = path.display())]
    File { path: PathBuf, source: io::Error },
    #[error(
        "the issuer is now trusted, but {path} cannot be written: {source}",
        path = path.display()
    )]
    WriteFailed { path: PathBuf, source: io::Error },
    #[error(
        "the issuer is now trusted, but the kubeconfig was not written, because another program \
         changed it while setup was running"
    )]
    ConcurrentChange,
}

impl SetupError {
    /// Replaces an error that says that nothing was written.
    pub(super) fn after_trusting(self) -> Self {
        match self {
            Self::File { path, source } => Self::WriteFailed { path, source },
            Self::NoEntry(_) => Self::ConcurrentChange,
            other => other,
        }
    }
}

impl CommandError for SetupError {
    fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::UnknownCa(_) => {
                "ask your platform team for the complete setup command, including --ca-hash \
                 sha256:…"
            }
            Self::CaChanged(_) => {
                "ask your platform team whether the CA has changed; if so, pass --ca-hash with the \
                 new hash, or --system-ca for a public CA"
            }
            Self::CaHashMismatch(_) => {
                "ask your platform team for the current setup command; if it has the same \
                 --ca-hash, tell them that an attacker may be impersonating the issuer"
            }
            Self::OtherCaConfigured(_) => {
                "remove the issuer's certificateAuthority from the plugin's config.yaml, unset \
                 GATEPASS_ISSUER_CA, then run the command again"
            }
            Self::NoApiServer(_) => {
                "ask your platform team to set cluster.apiServer in the issuer's configuration; \
                 or, if your kubeconfig has the cluster already, add --cluster NAME or \
                 --from-kubelogin CONTEXT"
            }
            Self::PinChanged(_) => {
                "if your platform team announced this change, repeat the command in a terminal \
                 without --yes, and confirm it"
            }
            Self::NoEntry(_) => "list the entries: kubectl config view",
            Self::NoTerminal => "review the changes with --dry-run, then add --yes",
            Self::ConcurrentChange => "run the command again",
            Self::Declined => return None,
            Self::File { .. } => {
                "make sure that the file is valid YAML, and that you can write to it and its \
                 directory"
            }
            Self::WriteFailed { .. } => {
                "make sure that you can write to the file, then run the command again"
            }
        };
        Some(hint.into())
    }

    fn is_usage_error(&self) -> bool {
        matches!(self, Self::NoEntry(_) | Self::NoTerminal)
    }
}

//! Errors of the break-glass commands, with hints for the next step.

use std::io::{self, ErrorKind};
use std::path::PathBuf;

use gatepass_break_glass::issuers::IssuersError;
use gatepass_break_glass::kit::KitError;
use gatepass_break_glass::name::{Name, NameError};
use gatepass_break_glass::recipients::RecipientError;
use gatepass_ceremony::approver::ApprovalError;
use gatepass_ceremony::encryption::IdentityError;
use gatepass_ceremony::keygen::KeygenError;
use gatepass_ceremony::requester::CeremonyError;
use gatepass_ceremony::share_file::ShareError;
use gatepass_client::error::CommandError;
use gatepass_client::os::paths::PathsError;
use gatepass_client::text::escape;

pub const OPEN_COMMAND: &str = "kubectl gatepass break-glass open --reason 'YOUR REASON'";

#[derive(Debug, thiserror::Error)]
pub enum BreakGlassError {
    #[error("failed to read input: {0}")]
    Input(#[source] io::Error),
    #[error("the input ended before the expected answer or message; no further changes were made")]
    InputEnded,
    /// With `AGEDEBUG=plugin`, age prints its communication with age plugins, which includes keys.
    #[error(
        "refusing to run with AGEDEBUG=plugin, which makes age print the keys of share files to \
         the terminal"
    )]
    AgeDebugEnabled,
    #[error("cannot use {path}: {source}", path = escape::path(path))]
    File { path: PathBuf, source: io::Error },
    #[error("{path} already exists and was not overwritten", path = escape::path(.0))]
    Exists(PathBuf),
    #[error(transparent)]
    Directory(#[from] PathsError),
    #[error("no break-glass kit is stored on this machine, and --kit was not given")]
    NoKit,
    #[error(
        "your share file was not found: its path is not saved on this machine, or the file has \
         moved"
    )]
    NoShare,
    #[error("{path}: {source}", path = escape::path(path))]
    Kit { path: PathBuf, source: KitError },
    #[error(transparent)]
    InvalidKit(#[from] KitError),
    #[error(transparent)]
    Keygen(#[from] KeygenError),
    #[error("{path}: {source}", path = escape::path(path))]
    Share { path: PathBuf, source: ShareError },
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("failed to encrypt the share file of {name}: {source}")]
    Encrypt { name: Name, source: ShareError },
    #[error("--holder {name}: {source}")]
    Holder { name: Name, source: RecipientError },
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(transparent)]
    Issuers(#[from] IssuersError),
    /// Invalid user input.
    #[error("{0}")]
    Usage(String),
    #[error(transparent)]
    Approval(#[from] ApprovalError),
    #[error("failed to write to standard output: {0}")]
    Output(#[source] io::Error),
    #[error(transparent)]
    Ceremony(#[from] CeremonyError),
    #[error("the certificate expired before all responses arrived; start a new request")]
    CertificateExpired,
    #[error("the holders can sign, but the certificate would not grant access: {reason}")]
    NotReady { reason: String, remedy: String },
    #[error("the emergency session is open, but does not grant access now: {reason}")]
    NoAccess { reason: String, remedy: String },
    /// Each cluster's problem has already been reported.
    #[error(
        "the holders can sign, but the certificate would not grant access to {failed} of {total} \
         clusters; see above"
    )]
    FleetNotReady { failed: usize, total: usize },
    /// Each cluster's problem has already been reported.
    #[error(
        "the emergency session is open, but does not grant access to {failed} of {total} clusters \
         now; see above"
    )]
    FleetIncomplete { failed: usize, total: usize },
    /// Another error, whose hint now also suggests break-glass.
    #[error("{message}")]
    Outage { message: String, hint: String },
    /// kubectl requested a credential, but no emergency session is open.
    #[error(
        "no emergency session is open for {0}: it has expired, was closed, or was never opened"
    )]
    NoSessionForCluster(String),
    /// A holder declined the request, or the user answered no to a confirmation prompt.
    #[error("canceled because you or a holder declined to continue; nothing was signed")]
    Declined,
    #[error("no emergency session is open on this machine")]
    NoSession,
    /// Some emergency sessions or keys could not be removed. Each failure has already been
    /// reported.
    #[error("failed to remove some emergency sessions or keys; see the errors above")]
    NotClosed,
    /// The logs failed verification.
    #[error("the break-glass logs contain entries that need investigation; see above")]
    SuspiciousLog,
    #[error("failed to read the server from the kubeconfig context: {0}")]
    Context(String),
}

impl CommandError for BreakGlassError {
    fn hint(&self) -> Option<String> {
        Some(match self {
            Self::NoKit => "ask a holder for the kit (every share file contains it), then \
                 run: kubectl gatepass break-glass verify FILE --keep"
                .into(),
            Self::NotReady { remedy, .. } | Self::NoAccess { remedy, .. } => remedy.clone(),
            Self::NoSessionForCluster(_) => {
                format!("if you still cannot log in, run: {OPEN_COMMAND}")
            }
            Self::Outage { hint, .. } => hint.clone(),
            Self::NoShare => "specify it with --share FILE; the path is saved for next time".into(),
            Self::Exists(_) => "choose another directory with --out".into(),
            Self::AgeDebugEnabled => "unset AGEDEBUG".into(),
            Self::InputEnded => "run the command in a terminal, or keep the input pipe open until \
                it finishes"
                .into(),
            Self::File { source, .. } if source.kind() == ErrorKind::NotFound => {
                "check the path; a relative path starts at the current directory".into()
            }
            // These messages already say what to do.
            Self::File { source, .. }
                if matches!(
                    source.kind(),
                    ErrorKind::InvalidData | ErrorKind::FileTooLarge
                ) =>
            {
                return None;
            }
            Self::File { .. } | Self::Directory(_) => {
                "check free space and write permissions, or choose another directory: --out for \
                 the output of `init`, XDG_CONFIG_HOME for kits, XDG_STATE_HOME for emergency \
                 sessions and the log"
                    .into()
            }
            Self::Context(_) => "specify the server with --server URL --server-ca FILE --cluster \
                NAME"
                .into(),
            _ => return None,
        })
    }

    fn is_usage_error(&self) -> bool {
        matches!(
            self,
            Self::Usage(_)
                | Self::InvalidKit(_)
                | Self::Name(_)
                | Self::Issuers(_)
                | Self::Holder { .. }
                | Self::NoShare
                | Self::Context(_)
        )
    }
}

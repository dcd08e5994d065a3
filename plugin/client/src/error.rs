//! The top-level error type, with its hints and exit codes.

use std::fmt::Display;
use std::io;

use crate::config::settings::{IssuerUrl, SettingsError};
use crate::config::trusted_issuers::TrustError;
use crate::exec_credential::ExecInfoError;
use crate::issuer::IssuerError;
use crate::issuer::proxy::Interception;
use crate::keys::KeyError;
use crate::oidc::OidcError;
use crate::os::paths::{self, PathsError};
use crate::os::runtime::RuntimeError;
use crate::store::StoreError;
use crate::store::lock::LockError;
use crate::text::hints::login_command;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    ExecInfo(#[from] ExecInfoError),
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(transparent)]
    Paths(#[from] PathsError),
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error(transparent)]
    Issuer(#[from] IssuerError),
    #[error(transparent)]
    Oidc(#[from] OidcError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error("a login is needed: {why}")]
    LoginRequired {
        issuer: IssuerUrl,
        profile: String,
        why: String,
        /// How to reach a desktop keyring that may already hold a session.
        bus_hint: Option<String>,
    },
    /// The session that `lend`, `sudo` or `ssh --read` started with can no longer be used.
    #[error("the login session that this command was using is no longer valid: {0}")]
    SessionEnded(String),
    #[error("the login timed out after {0} s")]
    LoginTimeout(u64),
    /// Another process just failed at the same task. Retrying would open another browser tab or
    /// wait for the same timeout.
    #[error("{message} (another command just failed with this error, so this one did not retry)")]
    RecentFailure {
        message: String,
        hint: Option<String>,
    },
    /// kubectl runs the plugin several times for one command. The first run has printed the cause,
    /// so this error is not shown.
    #[error("no credential is available; see the previous error")]
    AlreadyReported,
    /// `ssh`, or the program run by `lend` or `sudo`, exited with this code and printed its own
    /// error.
    #[error("the program exited with code {0}")]
    ChildExited(u8),
    #[error(
        "you logged in as {account_name}, but your other clusters use another account; the login \
         was not saved"
    )]
    AccountMismatch {
        account_name: String,
        issuer: IssuerUrl,
        profile: String,
    },
    #[error("this command needs a gateway, and the issuer {0} is not its cluster's gateway")]
    NoGateway(IssuerUrl),
    #[error("the login succeeded, but the issuer still refuses access: {0}")]
    RejectedAfterLogin(String),
    #[error("the clock of {server} is {offset_text} {reference_clocks}; the login was not saved")]
    ClockSkew {
        /// The server whose clock is wrong: the issuer or the identity provider.
        server: String,
        /// For example, `90 s behind`.
        offset_text: String,
        /// The clocks that it was compared with.
        reference_clocks: &'static str,
    },
    /// The first field is the port suffix, such as `:8000`, or empty if the issuer specifies no
    /// redirect port.
    #[error("cannot listen for the browser's redirect on 127.0.0.1{0}: {1}")]
    Listen(String, #[source] io::Error),
    #[error("cannot write to standard output: {0}")]
    Output(#[source] io::Error),
    #[error("{0}")]
    Command(Box<dyn CommandError>),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
}

/// Separates a message from its hint.
pub const HINT_MARKER: &str = "\n  next: ";

/// Formats a message, followed by the hint on its own line if there is one.
pub fn with_hint(message: impl Display, hint: Option<String>) -> String {
    let hint = hint.map(|hint| format!("{HINT_MARKER}{hint}"));
    format!("{message}{}", hint.unwrap_or_default())
}

/// The error of one command, defined in that command's module together with its hint.
pub trait CommandError: std::error::Error {
    /// The suggested next step, if any.
    fn hint(&self) -> Option<String>;

    /// Whether the user can fix the error by changing the command line.
    fn is_usage_error(&self) -> bool {
        false
    }
}

impl CommandError for Interception {
    fn hint(&self) -> Option<String> {
        Some(Self::hint(self))
    }
}

impl<E: CommandError + 'static> From<E> for Error {
    fn from(error: E) -> Self {
        Self::Command(Box::new(error))
    }
}

impl Error {
    /// Whether the user needs no message.
    pub fn is_silent(&self) -> bool {
        match self {
            // A child process or an earlier run has printed the error.
            Self::AlreadyReported | Self::ChildExited(_) => true,
            // The reader has seen enough, as in `status | head`.
            Self::Output(error) => error.kind() == io::ErrorKind::BrokenPipe,
            _ => false,
        }
    }

    pub fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Settings(error) => return error.hint(),
            Self::Trust(error) => return error.hint(),
            Self::Issuer(error) => return error.hint(),
            Self::Store(error) => return Some(error.hint()),
            Self::Command(error) => return error.hint(),
            Self::RecentFailure { hint, .. } => return hint.clone(),
            Self::LoginRequired {
                issuer,
                profile,
                bus_hint,
                ..
            } => {
                let command = login_command(issuer.as_str(), profile);
                let login_hint = format!("in a terminal, run: {command}");
                return Some(with_hint(login_hint, bus_hint.clone()));
            }
            Self::AccountMismatch {
                issuer, profile, ..
            } => {
                return Some(format!(
                    "log in with the account that your other clusters use; or, to switch all of \
                     them to the new account, run: {}",
                    login_command(issuer.as_str(), profile)
                ));
            }
            Self::Oidc(error) => error.hint(),
            Self::Lock(LockError::Busy { .. }) => {
                "if another kubectl-gatepass process is hanging, stop it"
            }
            Self::Paths(PathsError::NoHome) | Self::Lock(_) => return None,
            Self::Paths(PathsError::Unusable { path, .. } | PathsError::Untrusted { path, .. }) => {
                return Some(paths::permission_hint(path));
            }
            Self::RejectedAfterLogin(_) => {
                "send this message to your platform team, because logging in again will not help. \
                 Once they have fixed the cause, run: kubectl gatepass login"
            }
            Self::SessionEnded(_) => "run the command again",
            Self::NoGateway(_) => "ask your platform team whether the cluster can use the gateway",
            Self::LoginTimeout(_) => {
                "check the browser, which may show why the login was refused, then try again. If \
                 no browser opened, run: kubectl gatepass login --flow paste"
            }
            Self::ClockSkew { .. } => "send this message to your platform team",
            Self::Listen(..) => {
                "stop the program that uses the port, or ask your platform team for a different \
                 port (clients[].redirectPort in the issuer's configuration)"
            }
            Self::ExecInfo(_)
            | Self::Key(_)
            | Self::Output(_)
            | Self::Runtime(_)
            | Self::AlreadyReported
            | Self::ChildExited(_) => return None,
        };
        Some(hint.into())
    }

    /// Returns 2 for an error in the command line or the configuration, the child's exit code if a
    /// child process failed, and 1 otherwise. kubectl displays the code but does not act on it.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Settings(_) | Self::ExecInfo(_) => 2,
            Self::Command(error) if error.is_usage_error() => 2,
            Self::ChildExited(code) => *code,
            _ => 1,
        }
    }
}

use std::path::PathBuf;
use std::{fmt, io};

use gatepass_client::config::settings::IssuerUrl;
use gatepass_client::error::CommandError;
use gatepass_client::text::escape::{self, Escaped, argument};

use crate::kubernetes::kubectl::{Failure, KubectlError};

/// The OAuth error codes for a client that is deleted or disabled. The last two are Google's.
/// `access_denied` is not among them, because it also means that the user canceled the login.
const CLIENT_ERRORS: [&str; 4] = [
    "invalid_client",
    "unauthorized_client",
    "deleted_client",
    "disabled_client",
];

/// The login that a request uses.
#[derive(Clone, Copy, Debug)]
pub(super) enum Side {
    Kubelogin,
    Gatepass,
}

/// Why `setup --replace` has left the kubeconfig as it was.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReplaceError {
    #[error("the context {} does not log in with int128/kubelogin; nothing was written", Escaped(.0))]
    NotKubelogin(String),
    #[error(
        "the user entry of the context {} impersonates with `{}`, which the new entry would not; \
         nothing was written",
        Escaped(.0),
        .1
    )]
    Impersonates(String, &'static str),
    #[error(
        "the {} in {} differs from the one with that name in an earlier file of KUBECONFIG; \
         nothing was written",
        Escaped(entry),
        escape::path(path)
    )]
    HiddenEntry { entry: String, path: PathBuf },
    #[error(
        "GATEPASS_PROFILE selects another profile, but setup compares only the default one; \
         nothing was written"
    )]
    OtherProfile,
    #[error("cannot write a temporary file: {0}; no context was changed")]
    TemporaryFile(#[source] io::Error),
    #[error("cannot run kubectl: {0}; no context was changed")]
    NoKubectl(#[source] io::Error),
    /// The user has already seen kubectl's messages.
    #[error("cannot find out who you are with {side}; no context was changed")]
    NoIdentity {
        side: Side,
        source: KubectlError,
        manual_steps: Option<String>,
    },
    #[error("cannot read a namespace with {0}, so no context was changed: {1}")]
    NoNamespace(Side, #[source] KubectlError),
    #[error("kubectl did not print a Kubernetes object with {0}; no context was changed")]
    Malformed(Side),
    #[error("your username or groups would change; no context was changed")]
    OtherIdentity {
        issuer: IssuerUrl,
        manual_steps: String,
    },
    #[error("the context is for another cluster than this issuer; no context was changed")]
    OtherCluster,
    #[error(
        "the context seems to be for another cluster than this issuer, because the two responses \
         differ; no context was changed"
    )]
    OtherAccess { manual_steps: String },
    #[error("setup was canceled; the issuer is now trusted, but no context was changed")]
    Declined,
}

impl ReplaceError {
    pub(super) fn no_identity(side: Side, source: KubectlError) -> Self {
        match source {
            KubectlError::Spawn(error) => Self::NoKubectl(error),
            source => Self::NoIdentity {
                side,
                source,
                manual_steps: None,
            },
        }
    }

    /// Returns a reason if the platform team seems to have turned off the old login. An outage is
    /// no such reason, because the comparison will be possible again.
    pub(super) fn why_old_login_is_retired(&self) -> Option<&'static str> {
        let Self::NoIdentity {
            source: source @ KubectlError::Failed(stderr),
            ..
        } = self
        else {
            return None;
        };

        let has_client_error = CLIENT_ERRORS.iter().any(|code| stderr.contains(code));
        match source.failure() {
            Failure::Unauthorized { .. } => {
                Some("the API server rejects kubelogin's token (401 Unauthorized)")
            }
            Failure::PluginFailed if has_client_error => {
                Some("the identity provider refuses kubelogin's client")
            }
            _ => None,
        }
    }

    pub(super) fn with_manual_steps(mut self, steps: String) -> Self {
        if let Self::NoIdentity { manual_steps, .. } = &mut self {
            *manual_steps = Some(steps);
        }
        self
    }
}

impl CommandError for ReplaceError {
    fn hint(&self) -> Option<String> {
        const CHECK_CONTEXT: &str =
            "check that you have named the right context, and used this cluster's setup command";

        Some(match self {
            Self::NotKubelogin(_) => {
                "name a context whose user runs `kubectl oidc-login get-token`, or omit --replace \
                 to add a second context"
                    .into()
            }
            Self::Impersonates(..) => {
                "omit --replace to add a second context, and pass --as to kubectl when you need it"
                    .into()
            }
            Self::HiddenEntry { .. } => "switch one file at a time, with --kubeconfig".into(),
            Self::OtherProfile => {
                "unset GATEPASS_PROFILE, or omit --replace to add a second context. Wherever that \
                 variable is set, the switched contexts use its profile"
                    .into()
            }
            Self::NoKubectl(_) => Failure::NotInstalled.hint()?.into(),
            Self::NoIdentity {
                manual_steps: Some(steps),
                ..
            } => format!(
                "fix the error above, and run the command again. If kubelogin or its server is \
                 gone for good, {steps}"
            ),
            Self::NoIdentity { source, .. } if source.failure().is_unauthorized() => {
                format!("{CHECK_CONTEXT}; if so, send these messages to your platform team")
            }
            Self::NoIdentity { source, .. } | Self::NoNamespace(_, source) => {
                let fallback = "fix the error above, and run the command again";
                source.failure().hint().unwrap_or(fallback).into()
            }
            Self::OtherIdentity {
                issuer,
                manual_steps,
            } => format!(
                "send this output to your platform team\
                 \n  once they have corrected it, or if you used the wrong account, log in again \
                 and then repeat the setup command:\
                 \n    kubectl gatepass login {}\
                 \n  if they intend the change, {manual_steps}",
                argument(issuer.as_str(), "<URL>")
            ),
            Self::OtherCluster => CHECK_CONTEXT.into(),
            Self::OtherAccess { manual_steps } => {
                format!("{CHECK_CONTEXT}. If you are sure, {manual_steps}")
            }
            Self::TemporaryFile(_) | Self::Malformed(_) | Self::Declined => return None,
        })
    }

    fn is_usage_error(&self) -> bool {
        matches!(
            self,
            Self::NotKubelogin(_)
                | Self::Impersonates(..)
                | Self::HiddenEntry { .. }
                | Self::OtherProfile
        )
    }
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kubelogin => "kubelogin",
            Self::Gatepass => "Gatepass",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refused_client_counts_among_kubelogins_errors() {
        for (message, is_retired) in [
            (
                r#"could not exchange the code and token: oauth2: "invalid_client""#,
                true,
            ),
            (
                "authorization error from server: unauthorized_client disabled",
                true,
            ),
            (
                "authorization error from server: access_denied canceled",
                false,
            ),
            ("oidc discovery error: 401 Unauthorized", false),
            ("authorization error: context deadline exceeded", false),
        ] {
            let stderr = format!(
                "error: get-token: {message}\nUnable to connect to the server: getting \
                 credentials: exec: executable kubectl failed with exit code 1"
            );
            let error = ReplaceError::no_identity(Side::Kubelogin, KubectlError::Failed(stderr));

            assert_eq!(
                error.why_old_login_is_retired().is_some(),
                is_retired,
                "{message}"
            );
        }
    }
}

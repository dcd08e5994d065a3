use std::io;
use std::path::PathBuf;

use crate::config::settings::IssuerUrl;
use crate::os::paths;
use crate::text::escape::{Escaped, argument};
use crate::text::hints::{SETUP_HINT, login_command};

#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    #[error("the issuer {0} is not trusted on this machine yet, so nothing was sent to it")]
    NotTrusted(IssuerUrl),
    #[error("you declined to trust the issuer {0}; nothing was stored")]
    Declined(IssuerUrl),
    #[error("the issuer {url} has changed since you trusted it: {what} was {was} and is now {now}")]
    PinChanged {
        url: IssuerUrl,
        /// The name of the pin, such as `the cluster ID`.
        what: &'static str,
        /// The pinned value, escaped.
        was: String,
        /// The new value, escaped.
        now: String,
    },
    #[error(
        "the issuer {url} claims the cluster ID {}, which belongs to the trusted issuer {other}",
        Escaped(.id)
    )]
    DuplicateClusterId {
        url: IssuerUrl,
        id: String,
        /// The URL of the trusted issuer that already has this cluster ID.
        other: String,
    },
    #[error(
        "the issuer {url} reports the cluster ID {}, but the plugin's configuration file expects \
         {expected}",
        Escaped(.reported)
    )]
    ClusterMismatch {
        url: IssuerUrl,
        expected: String,
        reported: String,
    },
    #[error("the issuer {url} offers several identity providers: {}", choices.join(", "))]
    AmbiguousIdp {
        url: IssuerUrl,
        /// The offered providers, escaped.
        choices: Vec<String>,
    },
    #[error("the issuer {url} offers no identity provider that this plugin can use: {problem}")]
    NoIdp { url: IssuerUrl, problem: String },
    #[error("the issuer {0} does not offer this login flow")]
    NoFlow(IssuerUrl),
    #[error("cannot use {path}: {source}", path = path.display())]
    File { path: PathBuf, source: io::Error },
}

impl TrustError {
    pub(crate) fn pin_changed(url: &IssuerUrl, what: &'static str, was: &str, now: &str) -> Self {
        Self::PinChanged {
            url: url.clone(),
            what,
            was: Escaped(was).to_string(),
            now: Escaped(now).to_string(),
        }
    }

    pub fn hint(&self) -> Option<String> {
        Some(match self {
            // Do not suggest a setup command with this URL, because the user could then trust a
            // mistyped one.
            Self::NotTrusted(_) | Self::Declined(_) => format!("in a terminal, {SETUP_HINT}"),
            Self::PinChanged { .. } => {
                "if your platform team announced this change, run their new setup command: kubectl \
                 gatepass setup …"
                    .into()
            }
            Self::DuplicateClusterId { url, other, .. } => format!(
                "if the issuer moved, run: {} --replaces {}; if not, tell your platform team: this \
                 may be an attack",
                login_command(url.as_str(), "default"),
                argument(other, "OLD")
            ),
            Self::ClusterMismatch { .. } => "correct this issuer's `url` or `clusterId` in \
                 ~/.config/gatepass/config.yaml"
                .into(),
            Self::AmbiguousIdp { .. } => {
                "run the command again with --idp <URL> to choose one".into()
            }
            Self::NoIdp { .. } => "send this message to your platform team".into(),
            Self::NoFlow(_) => "omit --flow, or ask your platform team to add the flow to \
                 authentication.jwt[].clients[].flows in the issuer's configuration (chart value \
                 idp.flows)"
                .into(),
            Self::File { path, source } => match source.kind() {
                io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => format!(
                    "the file is corrupt: rename or delete {}, then run `kubectl gatepass setup` \
                     again for each cluster",
                    path.display()
                ),
                _ => paths::permission_hint(path),
            },
        })
    }
}

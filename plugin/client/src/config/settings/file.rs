//! The configuration file, `$XDG_CONFIG_HOME/gatepass/config.yaml`.

use std::path::{Path, PathBuf, is_separator};
use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use tracing::level_filters::LevelFilter;

use super::{IssuerUrl, SettingsError};
use crate::store::StoreKind;
use crate::text::document::{self, expand_tilde, null_as_default};
use crate::text::duration;

/// The contents of the configuration file. All keys are optional, and a missing file is treated as
/// empty. A key without a value, such as a list whose items are all commented out, is generally
/// treated as absent, but an empty `sessionKey` is an error.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ConfigFile {
    pub issuer: Option<String>,
    /// Issuers that are trusted without confirmation.
    #[serde(deserialize_with = "null_as_default")]
    pub issuers: Vec<IssuerSettings>,
    /// This machine's settings for each identity provider.
    #[serde(deserialize_with = "null_as_default")]
    pub identity_providers: Vec<IdentityProviderSettings>,
    /// File with the CA of a proxy that inspects TLS on this machine's network. It is trusted for
    /// issuers and identity providers in addition to their own CAs.
    pub proxy_certificate_authority: Option<PathBuf>,
    /// The program and arguments that open a login page. The URL is appended as one argument.
    #[serde(deserialize_with = "command")]
    pub browser_command: Option<Vec<String>>,
    /// Whether a program without a terminal (Lens, VS Code, k9s) may open a browser for a login.
    /// Defaults to true.
    pub browser_without_terminal: Option<bool>,
    /// The program and arguments that print a workload's ID token. `{audience}` is replaced with
    /// the audience.
    #[serde(deserialize_with = "command")]
    pub id_token_command: Option<Vec<String>>,
    /// Whether a workload caches its credential, so that its watches through a gateway survive
    /// renewals. Enable this only in a pod that runs a single workload.
    pub keep_job_credential: bool,
    /// The backend that stores sessions and credentials.
    #[serde(deserialize_with = "null_as_default")]
    pub store: StoreKind,
    /// Whether the kernel keyring may be used. Defaults to true, except for root: the keyring is
    /// per UID, not per container, so root in one container would share it with root in another.
    pub kernel_keyring: Option<bool>,
    /// The fingerprint of an SSH agent key to use as the key for all sessions.
    #[serde(deserialize_with = "fingerprint")]
    pub session_key: Option<String>,
    pub ssh_agent: Option<PathBuf>,
    #[serde(deserialize_with = "log_level")]
    pub log: Option<LevelFilter>,
    #[serde(deserialize_with = "login_timeout")]
    pub login_timeout: Option<Duration>,
}

/// An issuer that is trusted through the configuration file.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct IssuerSettings {
    #[serde(deserialize_with = "issuer_url")]
    pub url: String,
    /// File with the CA that signed the issuer's serving certificate.
    pub certificate_authority: Option<PathBuf>,
    /// The cluster ID that the issuer must report.
    pub cluster_id: Option<String>,
    /// The identity provider to use, if the issuer has several.
    pub identity_provider: Option<String>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct IdentityProviderSettings {
    /// The provider's OIDC issuer URL, which must match exactly.
    pub issuer: String,
    pub certificate_authority: PathBuf,
}

/// Deserializes a program and its arguments, expanding `~/` because no shell is involved.
fn command<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<String>>, D::Error> {
    let args: Option<Vec<String>> = Option::deserialize(deserializer)?;
    let expand = |arg: String| expand_tilde(arg.as_ref()).to_string_lossy().into_owned();
    Ok(args.map(|args| args.into_iter().map(expand).collect()))
}

/// Deserializes an SSH key fingerprint, given alone or as a whole line of `ssh-add -l` output.
fn fingerprint<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let text = Option::<String>::deserialize(deserializer)?.unwrap_or_default();
    let mut words = text
        .split_whitespace()
        .map(|word| word.trim_end_matches('='));
    match words.find(|word| {
        word.strip_prefix("SHA256:")
            .is_some_and(|digest| digest.len() == 43)
    }) {
        Some(found) => Ok(Some(found.to_owned())),
        None => Err(D::Error::custom(
            "must be a complete fingerprint (SHA256:…), as shown by `ssh-add -l`",
        )),
    }
}

fn issuer_url<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let text = String::deserialize(deserializer)?;
    IssuerUrl::parse(&text).map_err(D::Error::custom)?;
    Ok(text)
}

fn log_level<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<LevelFilter>, D::Error> {
    let Some(text) = Option::<String>::deserialize(deserializer)? else {
        return Ok(None);
    };
    let invalid =
        |_| D::Error::custom(format!("{text:?}: must be off, warn, info, debug or trace"));
    text.parse().map(Some).map_err(invalid)
}

/// Deserializes a duration such as `90s` or `3m`, which must be between 10 seconds and 15 minutes.
fn login_timeout<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
    let Some(text) = Option::<String>::deserialize(deserializer)? else {
        return Ok(None);
    };
    match duration::parse(&text).map(|duration| duration.unsigned_abs()) {
        Ok(duration) if (10..=900).contains(&duration.as_secs()) => Ok(Some(duration)),
        _ => Err(D::Error::custom(format!(
            "{text:?}: must be between 10s and 15m, such as 90s or 3m"
        ))),
    }
}

impl ConfigFile {
    /// Reads the file. A missing file is treated as empty.
    pub fn read(path: &Path) -> Result<Self, SettingsError> {
        let text = document::read_if_exists(path).map_err(|source| SettingsError::Unreadable {
            path: path.into(),
            source,
        })?;
        let Some(text) = text else {
            return Ok(Self::default());
        };
        let parsed = document::from_yaml(&text).map_err(|problem| SettingsError::File {
            path: path.into(),
            problem,
        });
        let mut file: Self = parsed.map(Option::unwrap_or_default)?;
        file.resolve_paths(path.parent().unwrap_or(path));
        Ok(file)
    }

    /// Expands `~/`, and resolves relative paths against the file's directory, as kubectl does in a
    /// kubeconfig.
    fn resolve_paths(&mut self, directory: &Path) {
        let issuer_cas =
            (self.issuers.iter_mut()).filter_map(|issuer| issuer.certificate_authority.as_mut());
        let provider_cas =
            (self.identity_providers.iter_mut()).map(|idp| &mut idp.certificate_authority);
        let other_paths = [&mut self.proxy_certificate_authority, &mut self.ssh_agent];
        for path in issuer_cas
            .chain(provider_cas)
            .chain(other_paths.into_iter().flatten())
        {
            *path = directory.join(expand_tilde(path));
        }

        let commands = self
            .browser_command
            .iter_mut()
            .chain(&mut self.id_token_command);
        for program in commands.filter_map(|command| command.first_mut()) {
            // A bare name is looked up in PATH.
            if program.contains(is_separator) {
                *program = directory.join(&program).to_string_lossy().into_owned();
            }
        }
    }

    /// The file's entry for an issuer. An issuer with an entry is trusted.
    pub fn issuer_settings(&self, issuer: &IssuerUrl) -> Option<&IssuerSettings> {
        self.issuers
            .iter()
            .find(|entry| entry.url.trim_end_matches('/') == issuer.as_str())
    }

    /// The file's entry for the identity provider with this OIDC issuer URL.
    pub fn identity_provider(&self, issuer: &str) -> Option<&IdentityProviderSettings> {
        self.identity_providers
            .iter()
            .find(|entry| entry.issuer == issuer)
    }
}

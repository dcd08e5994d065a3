//! Settings, in order of precedence: flags, environment, the exec extension of the kubeconfig's
//! cluster, the configuration file.
//!
//! The kubeconfig is untrusted, yet it controls the arguments, environment and extension of
//! `get-credential`. It may set the issuer, its CA, a profile and a workload's ID token. If it sets
//! anything else, the command fails before sending any request. All other settings come from the
//! configuration file or from a command that the user runs directly.

mod file;
mod token_source;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, fs, io};

use data_encoding::BASE64;
pub use file::{ConfigFile, IssuerSettings};
use gatepass_text::Reader;
use serde::Deserialize;
use serde_json::Value;
pub use token_source::TokenSource;
use tracing::level_filters::LevelFilter;

use crate::http::Trust;
use crate::os::paths::{Paths, is_remote};
use crate::os::session_bus::BusVariables;
use crate::store::{self, Store, StoreError};
use crate::text::document::expand_tilde;
use crate::text::hints::SETUP_HINT;

/// The `GATEPASS_…` variables that a kubeconfig may set.
const KUBECONFIG_VARIABLES: [&str; 5] = [
    "GATEPASS_ISSUER",
    "GATEPASS_ISSUER_CA",
    "GATEPASS_PROFILE",
    // A CI job passes these two through kubectl's environment, and the plugin cannot tell inherited
    // variables from a kubeconfig's. They affect only the job's identity.
    "GATEPASS_ID_TOKEN",
    "GATEPASS_ID_TOKEN_FILE",
];

/// Whether Kubernetes may have injected this variable. A pod gets variables for each Service in its
/// namespace, and a Service's name may begin with `gatepass`.
fn is_service_variable(variable: &str) -> bool {
    variable.ends_with("_SERVICE_HOST") || variable.contains("_PORT")
}

fn is_forbidden_in_kubeconfig(variable: &str) -> bool {
    variable.starts_with("GATEPASS_")
        && !KUBECONFIG_VARIABLES.contains(&variable)
        && !is_service_variable(variable)
}

#[cfg(test)]
thread_local! {
    /// The names that this thread has passed to [`Environment::var`].
    pub(crate) static VARIABLES_READ: std::cell::RefCell<std::collections::BTreeSet<String>> =
        std::cell::RefCell::default();
}

/// A snapshot of the process's environment variables.
#[derive(Clone, Default)]
pub struct Environment {
    vars: BTreeMap<String, String>,
    /// The value of `--kubeconfig`. It is kept here so that it overrides `KUBECONFIG` wherever a
    /// command reads the kubeconfig.
    pub kubeconfig_flag: Option<String>,
}

impl Environment {
    /// Skips variables that are not UTF-8.
    pub fn new(vars: impl IntoIterator<Item = (std::ffi::OsString, std::ffi::OsString)>) -> Self {
        let to_utf8 = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            let mut name = name.into_string().ok()?;
            if cfg!(windows) {
                // Variable names are case-insensitive on Windows.
                name.make_ascii_uppercase();
            }
            Some((name, value.into_string().ok()?))
        };
        Self {
            vars: vars.into_iter().filter_map(to_utf8).collect(),
            kubeconfig_flag: None,
        }
    }

    /// A copy with these variables added or replaced.
    pub fn with<'a>(&self, vars: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let mut merged = self.clone();
        merged
            .vars
            .extend(vars.map(|(name, value)| (name.to_owned(), value.to_owned())));
        merged
    }

    /// A copy without the variables that [`Settings::for_kubectl`] refuses.
    pub fn without_forbidden(&self) -> Self {
        let mut allowed = self.clone();
        allowed
            .vars
            .retain(|name, _| !is_forbidden_in_kubeconfig(name));
        allowed
    }

    /// The value of a variable; `None` if it is missing or empty.
    pub fn var(&self, name: &str) -> Option<&str> {
        #[cfg(test)]
        VARIABLES_READ.with_borrow_mut(|names| names.insert(name.into()));

        self.vars
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }
}

#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// A kubeconfig contains a setting that it is not allowed to set.
    #[error(
        "{place} sets {name}, but a kubeconfig may set only the issuer's URL, its CA and the \
         profile; no request was sent"
    )]
    NotAllowed { place: &'static str, name: String },
    #[error("{name}: {problem}")]
    InvalidValue {
        name: String,
        /// Describes the problem and the allowed values.
        problem: String,
    },
    #[error("the issuer's URL {0}")]
    IssuerUrl(String),
    #[error("cannot read {path}: {source}", path = path.display())]
    Unreadable {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{path} is not a valid configuration file: {problem}", path = path.display())]
    File { path: PathBuf, problem: String },
    #[error("no issuer is configured for this cluster")]
    NoIssuer,
}

impl SettingsError {
    pub fn hint(&self) -> Option<String> {
        Some(match self {
            Self::NotAllowed { .. } => {
                "remove that setting. Put other settings in ~/.config/gatepass/config.yaml, or \
                 pass them as flags to `kubectl gatepass login`"
                    .into()
            }
            Self::NoIssuer => format!(
                "{SETUP_HINT}\n  if you write the kubeconfig by hand, add --issuer URL to the \
                 user's exec args"
            ),
            Self::InvalidValue { .. }
            | Self::IssuerUrl(_)
            | Self::Unreadable { .. }
            | Self::File { .. } => return None,
        })
    }
}

/// An issuer URL in the form that is pinned and signed: https, without trailing slash, query,
/// fragment or userinfo.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IssuerUrl(String);

impl IssuerUrl {
    /// Accepts only the canonical form, because the issuer compares the URL in each signed request
    /// (DPoP proof) byte for byte.
    pub fn parse(text: &str) -> Result<Self, SettingsError> {
        let invalid =
            |problem: String| Err(SettingsError::IssuerUrl(format!("{text:?} {problem}")));
        if !text.starts_with("https://") {
            return invalid("must begin with https://".into());
        }
        let url = match url::Url::parse(text) {
            Ok(url) => url,
            Err(error) => return invalid(format!("is not a URL: {error}")),
        };

        let has_userinfo = !url.username().is_empty() || url.password().is_some();
        if has_userinfo || url.query().is_some() || url.fragment().is_some() {
            return invalid("must not contain a username, a query or a fragment".into());
        }
        // Messages include this URL in commands that users paste into a shell.
        if !text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-._~:/%[]".contains(c))
        {
            return invalid("may contain only letters, digits and -._~:/%[]".into());
        }

        let canonical = url.as_str().trim_end_matches('/');
        if canonical != text.trim_end_matches('/') {
            return invalid(format!("must be written as {canonical:?}"));
        }
        Ok(Self(canonical.to_owned()))
    }

    /// The URL without trailing slash.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The path with its leading slash, or an empty string.
    pub fn path(&self) -> &str {
        let address = &self.0["https://".len()..];
        address.find('/').map_or("", |start| &address[start..])
    }
}

impl fmt::Display for IssuerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

pub const DEFAULT_PROFILE: &str = "default";

/// The issuer and profile that a command selects. These override all other sources of settings.
#[derive(Clone, Debug, Default)]
pub struct TargetOptions {
    pub issuer: Option<String>,
    /// A PEM file with the CA of the issuer's serving certificate.
    pub issuer_ca: Option<PathBuf>,
    pub profile: Option<String>,
}

impl TargetOptions {
    /// The issuer that a flag or a variable names.
    pub fn requested_issuer<'a>(&'a self, env: &'a Environment) -> Option<&'a str> {
        self.issuer.as_deref().or(env.var("GATEPASS_ISSUER"))
    }

    /// The profile that a flag or a variable names.
    pub fn requested_profile<'a>(&'a self, env: &'a Environment) -> Option<&'a str> {
        self.profile.as_deref().or(env.var("GATEPASS_PROFILE"))
    }
}

/// Set for a kubectl that the plugin runs for a check, whose messages the user does not see.
pub const NO_LOGIN_VARIABLE: &str = "KUBECTL_GATEPASS_NO_LOGIN";

/// The merged settings of one command. They do not change after they are built.
#[derive(Debug)]
pub struct Settings {
    pub issuer: Option<IssuerUrl>,
    /// The CA of the issuer's serving certificate, as PEM. If `None`, the pinned CA is used, or
    /// else the system's CAs.
    pub issuer_ca: Option<String>,
    /// The CA of a proxy that inspects TLS, as PEM. Only the configuration file can set it.
    pub proxy_ca: Option<String>,
    pub ssh_agent: Option<PathBuf>,
    /// The profile name, which selects one of the user's accounts.
    pub profile: String,
    /// The source of the ID token, if the plugin runs for a workload.
    pub workload: Option<TokenSource>,
    /// Whether credentials are cached. False by default for workloads, because the next job on the
    /// machine may belong to another user.
    pub caches_credentials: bool,
    /// Whether this is a CI job, where interactive login is impossible.
    pub in_ci: bool,
    /// Whether kuberlr, Rancher Desktop's kubectl, is asking for the cluster's version. It does so
    /// before every command, even `kubectl gatepass logout`.
    pub is_version_probe: bool,
    /// See [`NO_LOGIN_VARIABLE`].
    pub forbids_login: bool,
    /// Whether a browser can open on this machine.
    pub has_browser: bool,
    /// The `BROWSER` variable. Ignored on Windows.
    pub browser: Option<String>,
    pub bus_variables: BusVariables,
    /// The configuration file, which is the only source of the remaining settings.
    pub file: ConfigFile,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            issuer: None,
            issuer_ca: None,
            proxy_ca: None,

            ssh_agent: None,
            profile: DEFAULT_PROFILE.into(),
            workload: None,
            caches_credentials: true,
            in_ci: false,
            is_version_probe: false,
            forbids_login: false,
            has_browser: false,
            browser: None,
            bus_variables: BusVariables::default(),
            file: ConfigFile::default(),
        }
    }
}

impl Settings {
    /// Builds the settings for `get-credential`. Fails if the kubeconfig contains a disallowed
    /// setting.
    pub fn for_kubectl(
        target: &TargetOptions,
        env: &Environment,
        extension: Option<&Value>,
        file: ConfigFile,
    ) -> Result<Self, SettingsError> {
        if let Some(name) = env
            .vars
            .keys()
            .find(|name| is_forbidden_in_kubeconfig(name))
        {
            return Err(SettingsError::NotAllowed {
                place: "the environment (which a kubeconfig can control)",
                name: name.clone(),
            });
        }

        let extension = extension
            .map(Extension::read)
            .transpose()?
            .unwrap_or_default();
        Self::merge(target, env, extension, file)
    }

    /// Builds the settings for a command that the user runs directly, which gets no exec extension.
    pub fn for_user(
        target: &TargetOptions,
        env: &Environment,
        file: ConfigFile,
    ) -> Result<Self, SettingsError> {
        Self::merge(target, env, Extension::default(), file)
    }

    fn merge(
        target: &TargetOptions,
        env: &Environment,
        extension: Extension,
        file: ConfigFile,
    ) -> Result<Self, SettingsError> {
        let issuer = target
            .requested_issuer(env)
            .or(extension.issuer.as_deref())
            .or(file.issuer.as_deref());
        let issuer = issuer.map(IssuerUrl::parse).transpose()?;

        let ca_variable = env.var("GATEPASS_ISSUER_CA").map(PathBuf::from);
        let file_entry = issuer
            .as_ref()
            .and_then(|issuer| file.issuer_settings(issuer));
        let configured_ca = file_entry.and_then(|issuer| issuer.certificate_authority.clone());
        let issuer_ca = if let Some(path) = target.issuer_ca.clone().or(ca_variable) {
            Some(read_pem(path)?)
        } else if let Some(data) = extension.certificate_authority_data {
            Some(decode_pem(&data)?)
        } else if let Some(path) = extension.certificate_authority.or(configured_ca) {
            Some(read_pem(path)?)
        } else {
            None
        };

        let profile_name = target
            .requested_profile(env)
            .or(extension.profile.as_deref());
        let profile = parse_profile(profile_name.unwrap_or(DEFAULT_PROFILE))?;

        let workload = TokenSource::find(env, &file)?;
        // Most CI systems set this variable.
        let in_ci = env.var("CI").is_some();
        let may_cache = file.keep_job_credential && !in_ci;
        let job_profile = match &workload {
            Some(source) if may_cache => source.job_profile(),
            _ => None,
        };

        let (default_agent, browser) = if cfg!(windows) {
            (Some(r"\\.\pipe\openssh-ssh-agent"), None)
        } else {
            (env.var("SSH_AUTH_SOCK"), env.var("BROWSER"))
        };
        let ssh_agent = file.ssh_agent.as_deref().map(expand_tilde);
        let proxy_ca = file.proxy_certificate_authority.clone();

        Ok(Self {
            ssh_agent: ssh_agent.or(default_agent.map(PathBuf::from)),
            issuer,
            issuer_ca,
            proxy_ca: proxy_ca.map(read_pem).transpose()?,
            caches_credentials: workload.is_none() || job_profile.is_some(),
            // A separate profile keeps a job from getting the credential of a user or another job.
            profile: job_profile.unwrap_or(profile),
            workload,
            in_ci,
            is_version_probe: env.var("KUBERLR_RESOLVING_VERSION").is_some(),
            forbids_login: env.var(NO_LOGIN_VARIABLE).is_some(),
            has_browser: file.browser_command.is_some() || has_desktop(env),
            browser: browser.map(str::to_owned),
            bus_variables: BusVariables {
                has_address: env.var("DBUS_SESSION_BUS_ADDRESS").is_some(),
                runtime_dir: env.var("XDG_RUNTIME_DIR").map(PathBuf::from),
            },
            file,
        })
    }

    pub fn issuer(&self) -> Result<&IssuerUrl, SettingsError> {
        self.issuer.as_ref().ok_or(SettingsError::NoIssuer)
    }

    /// Returns the CAs to trust for a server: its private `ca` (the system's CAs if `None`), plus
    /// any configured proxy CA.
    pub fn trust<'a>(&'a self, ca: Option<&'a str>) -> Trust<'a> {
        let proxy_ca = self.proxy_ca.as_deref();
        Trust { ca, proxy_ca }
    }

    pub fn store(&self, paths: &Paths) -> Result<Store, StoreError> {
        // Workloads never use the kernel keyring, because other users' pods may share it.
        let kernel_allowed = match self.workload {
            Some(_) => Some(false),
            None => self.file.kernel_keyring,
        };
        Store::new(
            self.file.store,
            kernel_allowed,
            paths.state_dir(),
            store::KEYRING_TIMEOUT,
        )
    }

    pub fn allows_browser_without_terminal(&self) -> bool {
        self.file.browser_without_terminal.unwrap_or(true)
    }

    pub fn opens_browser_without_terminal(&self) -> bool {
        self.allows_browser_without_terminal() && self.has_browser
    }

    pub fn log_level(&self) -> LevelFilter {
        self.file.log.unwrap_or(LevelFilter::WARN)
    }

    pub(crate) fn login_timeout(&self) -> Duration {
        self.file.login_timeout.unwrap_or(Duration::from_secs(180))
    }
}

fn parse_profile(name: &str) -> Result<String, SettingsError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if (1..=64).contains(&name.len()) && name.chars().all(is_allowed) {
        return Ok(name.into());
    }
    Err(SettingsError::InvalidValue {
        name: format!("the profile {name:?}"),
        problem: "must be 1 to 64 characters from a–z, A–Z, 0–9, '-', '_' and '.'".into(),
    })
}

/// The object under `extensions[name=client.authentication.k8s.io/exec]` of a cluster entry.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Extension {
    issuer: Option<String>,
    certificate_authority: Option<PathBuf>,
    certificate_authority_data: Option<String>,
    profile: Option<String>,
}

impl Extension {
    fn read(value: &Value) -> Result<Self, SettingsError> {
        const KEYS: [&str; 4] = [
            "issuer",
            "certificateAuthority",
            "certificateAuthorityData",
            "profile",
        ];

        let place = "the cluster's exec extension in the kubeconfig";
        if let Some(name) = value
            .as_object()
            .and_then(|map| map.keys().find(|key| !KEYS.contains(&key.as_str())))
        {
            return Err(SettingsError::NotAllowed {
                place,
                name: name.clone(),
            });
        }

        serde_path_to_error::deserialize(value).map_err(|error| SettingsError::InvalidValue {
            name: place.into(),
            problem: error.to_string(),
        })
    }
}

/// Whether a browser can open on a screen that the user sees.
fn has_desktop(env: &Environment) -> bool {
    let is_set = |name: &&str| env.var(name).is_some();
    // Ignore displays forwarded by `ssh -X` (`localhost:10.0`). Few remote hosts have a browser,
    // and while the plugin waits for a browser, the user cannot log in by pasting a URL.
    let has_local_display = env
        .var("DISPLAY")
        .is_some_and(|display| display.starts_with(':'));
    if cfg!(any(windows, target_os = "macos")) {
        // Over SSH, the browser would open on a screen that the user cannot see.
        !is_set(&"SSH_CONNECTION") || (cfg!(unix) && is_set(&"BROWSER"))
    } else {
        // WSL opens the Windows browser. The VS Code terminal sets `BROWSER` to open the browser on
        // the client.
        has_local_display
            || ["WAYLAND_DISPLAY", "WSL_DISTRO_NAME", "BROWSER"]
                .iter()
                .any(is_set)
    }
}

/// Reads a text file whose path may come from an untrusted kubeconfig.
pub fn read_text(path: &Path) -> Result<String, SettingsError> {
    let read = || {
        if is_remote(path) {
            return Err(io::Error::other(
                "it is on another machine; copy it to a local disk",
            ));
        }
        let path = &expand_tilde(path);
        // Reading a pipe could block forever.
        if !fs::metadata(path)?.is_file() {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "it must be a regular file",
            ));
        }

        Ok(Reader::SMALL.lossy().read(path)?.to_string())
    };
    read().map_err(|source| SettingsError::Unreadable {
        path: path.to_owned(),
        source,
    })
}

/// Reads the certificates of a PEM file. Private keys and other blocks are dropped.
pub fn read_pem(path: PathBuf) -> Result<String, SettingsError> {
    normalize_certificates(&read_text(&path)?).ok_or_else(|| SettingsError::InvalidValue {
        name: path.display().to_string(),
        problem:
            "it contains no PEM certificate, or one that is damaged or has a blank line inside"
                .into(),
    })
}

fn decode_pem(data: &str) -> Result<String, SettingsError> {
    let pem = BASE64.decode(data.as_bytes()).unwrap_or_default();
    let pem = Reader::SMALL.lossy().decode(&pem).unwrap_or_default();
    normalize_certificates(&pem).ok_or_else(|| SettingsError::InvalidValue {
        name: "certificateAuthorityData in the kubeconfig's exec extension".into(),
        problem: "must be base64-encoded PEM certificates, as in a kubeconfig".into(),
    })
}

/// Removes the certificates of `unwanted` from a PEM bundle, and re-encodes the rest. Returns
/// `None` if none remain.
pub fn certificates_without(bundle: &str, unwanted: Option<&str>) -> Option<String> {
    let unwanted = pem::parse_many(unwanted.unwrap_or_default()).ok()?;
    let mut blocks = pem::parse_many(bundle).ok()?;
    blocks.retain(|block| !unwanted.contains(block));
    normalize_certificates(&pem::encode_many(&blocks))
}

/// Re-encodes the certificates in a PEM string canonically, so that pins can be compared. Returns
/// `None` if the PEM is invalid or contains no certificate.
pub fn normalize_certificates(text: &str) -> Option<String> {
    let blocks: Vec<_> = pem::parse_many(text)
        .ok()?
        .into_iter()
        .filter(|block| block.tag() == "CERTIFICATE")
        .collect();
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    (!blocks.is_empty()).then(|| pem::encode_many_config(&blocks, config))
}

#[cfg(test)]
mod tests;

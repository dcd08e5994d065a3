//! The command that a kubeconfig's user runs to get a credential.
//!
//! If the command is a script, a `--profile` in its arguments is taken for a Gatepass profile, even
//! if the script means something else by it, such as a cloud account.

use std::env::{current_exe, split_paths};
use std::ffi::OsString;
use std::fs;
use std::path::Path;

use gatepass_api::kubeconfig::{GATEWAY_FLAG, GATEWAY_VARIABLE};
use gatepass_client::os::paths::is_remote;
use serde::Deserialize;

use crate::cli::{GetCredentialArgs, TargetArgs, parse_get_credential};

const GET_CREDENTIAL: &str = "get-credential";

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Exec {
    pub command: String,
    args: Vec<String>,
    env: Vec<Variable>,
    pub provide_cluster_info: bool,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Variable {
    name: String,
    value: String,
}

impl Exec {
    /// The arguments from `get-credential` on, or `None` if they are hidden, such as in a script.
    pub fn plugin_args(&self) -> Option<&[String]> {
        let start = self.args.iter().position(|arg| arg == GET_CREDENTIAL)?;
        Some(&self.args[start..])
    }

    /// What the plugin receives, or `None` if that is invalid. A script is assumed to pass on the
    /// plugin's flags, and may have others of its own.
    pub fn plugin_command(&self) -> Option<GetCredentialArgs> {
        if let Some(args) = self.plugin_args() {
            let parsed = parse_get_credential(&args.iter().map(OsString::from).collect::<Vec<_>>());
            if parsed.is_some() || !self.may_be_script() || self.hides_profile() {
                return parsed;
            }
        }

        Some(GetCredentialArgs {
            target: TargetArgs {
                issuer: self.flag("issuer").map(str::to_owned),
                issuer_ca: None,
                profile: self.flag("profile").map(str::to_owned),
            },
            gateway: self.args.iter().any(|arg| arg == GATEWAY_FLAG),
            credential: None,
            scoped_dir: None,
        })
    }

    /// Whether `get-credential` goes to a program that has another name than the plugin.
    fn may_be_script(&self) -> bool {
        let name = Path::new(&self.command).file_stem();
        let is_plugin = name.is_none_or(|name| name.eq_ignore_ascii_case("kubectl-gatepass"));
        !is_plugin && self.args.first().is_some_and(|arg| arg == GET_CREDENTIAL)
    }

    /// The plugin's variables, including a wrapper's assignments, as in `env NAME=VALUE`.
    pub fn plugin_variables(&self) -> impl Iterator<Item = (&str, &str)> {
        let wrapper_args = self.args.iter().take_while(|arg| *arg != GET_CREDENTIAL);
        self.env
            .iter()
            .map(|variable| (variable.name.as_str(), variable.value.as_str()))
            .chain(wrapper_args.filter_map(|arg| arg.split_once('=')))
            .filter(|(name, _)| name.starts_with("GATEPASS_") || *name == GATEWAY_VARIABLE)
    }

    /// Whether an argument or a variable has this setting, such as `issuer`.
    pub fn sets(&self, setting: &str) -> bool {
        self.setting(setting).is_some()
    }

    pub(super) fn setting(&self, setting: &str) -> Option<&str> {
        let variable = format!("GATEPASS_{}", setting.to_uppercase());
        let assignments = self
            .plugin_variables()
            .filter(|(name, _)| *name == variable);
        self.flag(setting)
            .or(assignments.last().map(|(_, value)| value))
    }

    /// The value in `--NAME VALUE` or `--NAME=VALUE`.
    fn flag(&self, name: &str) -> Option<&str> {
        self.args.iter().enumerate().find_map(|(index, arg)| {
            match arg.strip_prefix("--")?.strip_prefix(name)? {
                "" => self.args.get(index + 1).map(String::as_str),
                rest => rest.strip_prefix('='),
            }
        })
    }

    /// Whether an argument selects a profile in a form that is not parsed here, such as within a
    /// shell's command line.
    pub(super) fn hides_profile(&self) -> bool {
        const NAMES: [&str; 2] = ["--profile", "GATEPASS_PROFILE"];

        self.args.iter().any(|arg| {
            let key = arg.split('=').next().unwrap_or_default();
            let is_parsed = NAMES.contains(&key) && !arg.contains(char::is_whitespace);
            !is_parsed && NAMES.iter().any(|name| arg.contains(name))
        })
    }

    pub fn mentions_plugin(&self) -> bool {
        self.mentions(GET_CREDENTIAL) && (self.mentions("gatepass") || self.mentions("--issuer"))
    }

    /// Whether the command, an argument or a variable contains this lowercase text.
    fn mentions(&self, text: &str) -> bool {
        let variables = self
            .env
            .iter()
            .flat_map(|variable| [&variable.name, &variable.value]);
        let mut words = self.args.iter().chain([&self.command]).chain(variables);
        words.any(|word| word.to_lowercase().contains(text))
    }

    /// Whether the command is the plugin's bare name, the running executable, or a program of that
    /// name in `search_path`, such as a version manager's shim. This excludes wrappers, and a
    /// program that an attacker placed next to a kubeconfig.
    pub fn runs_this_program(&self, search_path: &str) -> bool {
        let path = Path::new(&self.command);
        let args: Vec<_> = self.args.iter().map(String::as_str).collect();
        let is_unwrapped = match path.file_stem().and_then(|name| name.to_str()) {
            Some("kubectl-gatepass") => args.starts_with(&[GET_CREDENTIAL]),
            Some("kubectl") => args.starts_with(&["gatepass", GET_CREDENTIAL]),
            _ => false,
        };
        if !is_unwrapped {
            return false;
        }

        let is_installed = || {
            is_this_program(path) || split_paths(search_path).any(|dir| path.parent() == Some(&dir))
        };
        self.command == "kubectl-gatepass"
            || path.is_absolute() && !is_remote(path) && is_installed()
    }
}

/// Whether the path resolves to the running executable.
pub fn is_this_program(path: &Path) -> bool {
    let executable = current_exe().and_then(fs::canonicalize);
    executable.is_ok_and(|executable| fs::canonicalize(path).is_ok_and(|path| path == executable))
}

//! The kubeconfig's contexts that use Gatepass, and the one that the user has selected.

use gatepass_client::config::settings::{ConfigFile, Environment, SettingsError};
use gatepass_client::error::Error;
use gatepass_client::http::Route;
use gatepass_client::os::paths::Paths;

use crate::clients::kubeconfig::{Config, Context};
use crate::commands::error::UsageError;
use crate::target::{Resolver, Target};

#[derive(Default)]
pub struct Contexts {
    pub all: Vec<(Context, Result<Target, SettingsError>)>,
    /// The value of `--context`.
    pub named: Option<String>,
    pub current: Option<String>,
    /// False if the kubeconfig cannot be read.
    pub are_known: bool,
}

impl Contexts {
    /// Fails if the `named` context cannot be used. Without one, commands need no kubeconfig.
    pub fn read(named: Option<&str>, env: &Environment, paths: &Paths) -> Result<Self, Error> {
        let file = &ConfigFile::read(&paths.config_file())?;
        let resolver = Resolver { env, file, paths };
        let config = match Config::read(None, env) {
            Err(_) if named.is_none() => return Ok(Self::default()),
            config => config?,
        };

        if let Some(name) = named {
            let context = config.context(named)?;
            resolve(context, resolver)?;

            // A script may select any profile, so the command could act on another account.
            if context.user.exec.plugin_args().is_none() {
                return Err(UsageError::NotGatepass(name.into()).into());
            }
        }
        Ok(Self::new(config, named, resolver))
    }

    pub fn new(config: Config, named: Option<&str>, resolver: Resolver<'_>) -> Self {
        let mut all = Vec::new();
        for context in config.contexts.into_iter().filter(Context::uses_plugin) {
            let target = resolver.resolve_context(&context);
            all.push((context, target));
        }

        Self {
            all,
            named: named.map(str::to_owned),
            current: config.current_context,
            are_known: true,
        }
    }

    /// Whether this is the named context, or else the current one.
    pub fn is_selected(&self, name: &str) -> bool {
        self.named.as_deref().or(self.current.as_deref()) == Some(name)
    }

    pub fn selected(&self) -> Option<&Target> {
        let (_, target) = self.targets().find(|(name, _)| self.is_selected(name))?;
        Some(target)
    }

    pub fn named_target(&self) -> Option<&Target> {
        self.named.as_ref().and(self.selected())
    }

    /// The name and target of each valid context.
    pub fn targets(&self) -> impl Iterator<Item = (&str, &Target)> {
        self.all
            .iter()
            .filter_map(|(context, target)| Some((context.name.as_str(), target.as_ref().ok()?)))
    }

    /// How the contexts reach this issuer, where `None` is by its own URL. The selected context
    /// comes first, and then those that need no proxy or tunnel.
    pub fn routes_to(&self, issuer: &str) -> Vec<Option<&Route>> {
        let mut targets: Vec<_> = self
            .targets()
            .filter(|(_, target)| target.issuer() == Some(issuer))
            .collect();
        targets.sort_by_key(|(name, target)| (!self.is_selected(name), target.route.is_some()));
        targets
            .iter()
            .map(|(_, target)| target.route.as_ref())
            .collect()
    }

    pub fn route_to(&self, issuer: &str) -> Option<&Route> {
        *self.routes_to(issuer).first()?
    }
}

/// Resolves a context that must use Gatepass and have an issuer.
pub fn resolve(context: &Context, resolver: Resolver<'_>) -> Result<Target, Error> {
    if !context.uses_plugin() {
        return Err(UsageError::NotGatepass(context.name.clone()).into());
    }

    let target = resolver.resolve_context(context)?;
    target.settings.issuer()?;
    Ok(target)
}

//! The kubeconfig's contexts that use Gatepass, and the one that the user has selected.

use gatepass_client::config::settings::{Environment, SettingsError};
use gatepass_client::error::Error;
use gatepass_client::http::Route;
use gatepass_client::os::runtime::block_on;

use super::kubeconfig::{Config, Context, KubeconfigError, Unconfirmed};
use super::target::{Resolver, Target};
use crate::cli::ContextArgs;
use crate::error::UsageError;
use crate::system::System;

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
    /// Asks kubectl. Fails only if the `named` context, or the file in `--kubeconfig`, is unusable.
    pub fn load(named: Option<&str>, system: &System<'_>) -> Result<Self, Error> {
        Self::from_config(block_on(Config::load(named, system.env))?, named, system)
    }

    /// Like [`Self::load`], but waits for neither kubectl nor a pipe unless the user has named a
    /// context or a file.
    pub fn read(named: Option<&str>, system: &System<'_>) -> Result<Self, Error> {
        if Config::is_required(named, system.env) {
            return Self::load(named, system);
        }
        Self::from_config(Config::read_regular_files(system.env), None, system)
    }

    /// Only the context that kubectl uses, which a script named kubectl may choose itself.
    pub fn load_current(system: &System<'_>) -> Result<Self, Error> {
        let context = block_on(Context::load(None, Unconfirmed::UseFiles, system.env))?;
        let config = context.map(|context| Config {
            current_context: Some(context.name.clone()),
            contexts: vec![context],
            ..Config::default()
        });
        Self::from_config(config, None, system)
    }

    fn from_config(
        config: Result<Config, KubeconfigError>,
        named: Option<&str>,
        system: &System<'_>,
    ) -> Result<Self, Error> {
        let file = &system.read_config_file()?;
        let resolver = Resolver::new(system, file);
        let config = match config {
            Err(KubeconfigError::NoCurrentContext) => return Ok(Self::default()),
            Err(error) if !Config::is_required(named, system.env) => {
                tracing::info!(%error, "continuing without the kubeconfig");
                return Ok(Self::default());
            }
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
        Ok(Self::new(config, named, resolver).assuming_tunnels(resolver))
    }

    pub fn new(config: Config, named: Option<&str>, resolver: Resolver<'_>) -> Self {
        let mut all = Vec::new();
        for context in config.contexts.into_iter().filter(Context::uses_plugin) {
            let target = resolver.resolve_issuer(&context);
            all.push((context, target));
        }

        Self {
            all,
            named: named.map(str::to_owned),
            current: config.current_context,
            are_known: true,
        }
    }

    /// See [`Resolver::assume_tunnel`].
    pub fn assuming_tunnels(mut self, resolver: Resolver<'_>) -> Self {
        for target in self.all.iter_mut().flat_map(|(_, target)| target) {
            resolver.assume_tunnel(target);
        }
        self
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

/// The context in which `lend` or `sudo` runs a program. Its CA must be readable, because the
/// program would otherwise trust the system's CAs.
pub fn for_program(args: &ContextArgs, env: &Environment) -> Result<Context, Error> {
    let context = load(args, Unconfirmed::Refuse, env)?;
    context.exec_cluster()?;
    Ok(context)
}

pub fn load(
    args: &ContextArgs,
    unconfirmed: Unconfirmed,
    env: &Environment,
) -> Result<Context, Error> {
    Ok(block_on(Context::load(
        args.context.as_deref(),
        unconfirmed,
        env,
    ))??)
}

/// Resolves a context that must use Gatepass and have an issuer.
pub fn resolve(context: &Context, resolver: Resolver<'_>) -> Result<Target, Error> {
    if !context.uses_plugin() {
        return Err(UsageError::NotGatepass(context.name.clone()).into());
    }

    let mut target = resolver.resolve_issuer(context)?;
    target.settings.issuer()?;
    resolver.assume_tunnel(&mut target);
    Ok(target)
}

#[cfg(test)]
mod tests {
    use gatepass_client::testing::fake_home::{FakeHome, UNREACHABLE_URL};
    use serde_json::json;

    use super::*;
    use crate::kubernetes::kubeconfig::tests::context;
    use crate::system::tests::system_of;

    #[test]
    fn refuses_a_named_context_whose_script_hides_the_arguments() {
        let home = FakeHome::new(UNREACHABLE_URL, false);
        let script = json!({"command": "login.sh", "args": ["--issuer", UNREACHABLE_URL]});
        let context = context(&json!({"server": UNREACHABLE_URL}), &script);
        assert!(context.uses_plugin());
        let config = Config {
            contexts: vec![context],
            ..Config::default()
        };

        let result = Contexts::from_config(Ok(config), Some("prod"), &system_of(&home));

        let error = result.err().unwrap().to_string();
        assert!(error.contains("hides the plugin's arguments"), "{error}");
    }
}

//! Resolves `--context` to the issuer and profile that kubectl would pass to the plugin.
//!
//! A kubeconfig is untrusted, so the result only selects an issuer. It never makes one trusted.

use gatepass_client::config::settings::{ConfigFile, Environment, Settings, TargetOptions};
use gatepass_client::error::{CommandError, Error};
use gatepass_client::http::Route;
use gatepass_client::os::paths::Paths;
use gatepass_client::os::runtime::block_on;
use gatepass_client::text::escape::Escaped;
use gatepass_client::text::server::server_url;

use crate::clients::kubeconfig::{ClusterEntry, Config, KubeconfigError};

#[derive(Debug, thiserror::Error)]
enum SelectionError {
    #[error(transparent)]
    Kubeconfig(#[from] KubeconfigError),
    #[error("the kubeconfig has no context {}", Escaped(.0))]
    Unknown(String),
    #[error(
        "the context {} does not use Gatepass, or runs it through another program",
        Escaped(.0)
    )]
    NotGatepass(String),
}

impl CommandError for SelectionError {
    fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Kubeconfig(_) => return None,
            Self::Unknown(_) => "list your contexts: kubectl config get-contexts",
            Self::NotGatepass(_) => "select another context, or omit --context",
        };
        Some(hint.into())
    }

    fn is_usage_error(&self) -> bool {
        !matches!(self, Self::Kubeconfig(_))
    }
}

/// Returns the context's issuer and profile, which are both set, and its route to the issuer.
pub fn resolve(
    name: &str,
    env: &Environment,
    paths: &Paths,
) -> Result<(TargetOptions, Option<Route>), Error> {
    let config = block_on(Config::read())?.map_err(SelectionError::from)?;
    let Some(entry) = config.contexts.iter().find(|entry| entry.name == name) else {
        return Err(SelectionError::Unknown(name.into()).into());
    };
    let entries = config.user_and_cluster(&entry.context);
    let Some((user, cluster)) = entries.filter(|(user, _)| user.uses_plugin()) else {
        return Err(SelectionError::NotGatepass(name.into()).into());
    };

    // The environment overrides the cluster's extension, but not the user's exec entry.
    let mut target = TargetOptions::default();
    if user.names_issuer() || env.var("GATEPASS_ISSUER").is_none() {
        target.issuer = user.issuer(cluster).map(str::to_owned);
    }
    if user.names_profile() || env.var("GATEPASS_PROFILE").is_none() {
        target.profile = user.profile(cluster).map(str::to_owned);
    }

    let settings = Settings::for_user(&target, env, ConfigFile::read(&paths.config_file())?)?;
    let issuer = settings.issuer()?.as_str();
    target.issuer = Some(issuer.into());
    target.profile = Some(settings.profile.clone());
    Ok((target, route(cluster, issuer)))
}

/// The proxy or tunnel through which kubectl reaches the issuer's gateway, if there is one.
pub fn route(cluster: &ClusterEntry, issuer: &str) -> Option<Route> {
    let proxy = cluster.proxy_url.clone();
    let is_proxied = cluster.is_behind(issuer) && proxy.is_some();
    if !is_proxied && !cluster.is_tunnel_to(issuer) {
        return None;
    }

    server_url(&cluster.server).map(|server| Route { server, proxy })
}

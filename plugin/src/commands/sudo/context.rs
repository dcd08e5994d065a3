//! Finds the approver's context for an issuer. The requester cannot name it, because each user
//! chooses their own context names.

use futures_util::future::join;
use gatepass_client::error::Error;
use gatepass_client::os::runtime::block_on;

use crate::cli::ApproveArgs;
use crate::kubernetes::context::{self, Contexts};
use crate::kubernetes::kubeconfig::{Config, Context, Unconfirmed};
use crate::kubernetes::target::Resolver;
use crate::scoped::gateway::ContextError;
use crate::system::System;

pub fn approval_context(command: &ApproveArgs, system: &System<'_>) -> Result<Context, Error> {
    let Some(issuer) = &command.issuer else {
        return context::load(&command.cluster, Unconfirmed::Refuse, system.env);
    };

    // A script named kubectl may use another context than the kubeconfig's current one.
    let named = command.cluster.context.as_deref();
    let (config, selected) = block_on(join(
        Config::load(named, system.env),
        Context::load(named, Unconfirmed::Refuse, system.env),
    ))?;
    let config = Config {
        current_context: selected.ok().map(|context| context.name),
        ..config?
    };

    let file = &system.read_config_file()?;
    let resolver = Resolver::new(system, file);
    let contexts = Contexts::new(config.clone(), named, resolver).assuming_tunnels(resolver);
    let name = select(&contexts, issuer)?;
    Ok(config.context(Some(name))?.clone())
}

/// Selects the named context, or else the current one if it uses the issuer, or else any that does.
fn select<'a>(contexts: &'a Contexts, issuer: &str) -> Result<&'a str, ContextError> {
    let candidates: Vec<_> = contexts
        .targets()
        .filter(|(_, target)| target.has_issuer(issuer) && target.uses_gateway())
        .map(|(name, target)| (name, &target.settings.profile))
        .collect();

    if let Some((name, _)) = candidates
        .iter()
        .find(|(name, _)| contexts.is_selected(name))
    {
        return Ok(name);
    }
    if let Some(requested) = &contexts.named {
        return Err(ContextError::OtherIssuer(requested.into(), issuer.into()));
    }

    let (name, profile) = candidates
        .first()
        .ok_or_else(|| ContextError::NoContext(issuer.into()))?;
    if candidates.iter().any(|(_, other)| other != profile) {
        return Err(ContextError::Ambiguous(
            candidates.iter().map(|(name, _)| (*name).into()).collect(),
        ));
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kubernetes::target::tests::with_resolver;

    #[test]
    fn selects_gateway_context_of_issuer() {
        let entries = [
            ("direct", "https://api", "https://a", "default"),
            ("a", "https://a", "https://a", "default"),
            ("b", "https://b", "https://b", "default"),
            ("b-admin", "https://b", "https://b", "admin"),
        ];
        let config = json!({
            "contexts": entries.map(|(name, ..)| json!({
                "name": name,
                "context": {"cluster": name, "user": name},
            })),
            "clusters": entries.map(|(name, server, ..)| json!({
                "name": name,
                "cluster": {"server": server},
            })),
            "users": entries.map(|(name, _, issuer, profile)| json!({
                "name": name,
                "user": {"exec": {
                    "command": "kubectl-gatepass",
                    "args": ["get-credential", "--issuer", issuer, "--profile", profile],
                }},
            })),
        });
        let choose = |issuer, named, current: &str| {
            let mut config = Config::parse(&config.to_string()).unwrap();
            config.current_context = Some(current.into());
            let contexts = with_resolver(|resolver| Contexts::new(config, named, resolver));
            select(&contexts, issuer).map(str::to_owned)
        };

        assert_eq!(choose("https://a/", None, "b").unwrap(), "a");
        assert_eq!(choose("https://b", None, "b-admin").unwrap(), "b-admin");
        assert_eq!(choose("https://b", Some("b"), "b-admin").unwrap(), "b");
        assert!(matches!(
            choose("https://b", None, "a"),
            Err(ContextError::Ambiguous(_))
        ));
        assert!(matches!(
            choose("https://b", Some("a"), "b"),
            Err(ContextError::OtherIssuer(..))
        ));
        assert!(matches!(
            choose("https://c", None, "a"),
            Err(ContextError::NoContext(_))
        ));
    }
}

//! Finds the approver's context for an issuer. The requester cannot name it, because each user
//! chooses their own context names.

use gatepass_client::config::settings::Environment;
use gatepass_client::error::Error;
use gatepass_client::os::paths::Paths;

use crate::cli::{ApproveArgs, ContextArgs};
use crate::commands::context::Contexts;
use crate::commands::scoped::gateway::ContextError;

pub fn approval_context(
    command: &ApproveArgs,
    env: &Environment,
    paths: &Paths,
) -> Result<ContextArgs, Error> {
    let Some(issuer) = &command.issuer else {
        return Ok(command.cluster.clone());
    };

    let contexts = Contexts {
        named: command.cluster.context.clone(),
        ..Contexts::read(None, env, paths)?
    };
    let name = select(&contexts, issuer)?;
    Ok(ContextArgs {
        context: Some(name.into()),
    })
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
    use crate::clients::kubeconfig::Config;
    use crate::target::tests::with_resolver;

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

//! Finds the approver's context for an issuer. The requester cannot name it, because each user
//! chooses their own context names.

use gatepass_client::error::Error;
use gatepass_client::os::runtime::block_on;
use gatepass_client::text::server::same_url;

use crate::cli::{ApproveArgs, ContextArgs};
use crate::clients::kubeconfig::Config;
use crate::commands::scoped::gateway::ContextError;

pub fn approval_context(command: &ApproveArgs) -> Result<ContextArgs, Error> {
    let Some(issuer) = &command.issuer else {
        return Ok(command.cluster.clone());
    };

    let (config, current) = block_on(async { tokio::join!(Config::read(), Config::current()) })?;
    let config = config.map_err(ContextError::from)?;
    let current = current.ok().and_then(|mut current| current.contexts.pop());
    let current_name = current.as_ref().map(|entry| entry.name.as_str());

    let name = select(
        &config,
        issuer,
        command.cluster.context.as_deref(),
        current_name,
    )?;
    Ok(ContextArgs {
        context: Some(name.into()),
    })
}

/// Selects the `requested` context, or else the `current` one if it uses the issuer, or else any
/// that does.
fn select<'a>(
    config: &'a Config,
    issuer: &str,
    requested: Option<&str>,
    current: Option<&str>,
) -> Result<&'a str, ContextError> {
    let mut candidates = Vec::new();
    for entry in &config.contexts {
        let Some((user, cluster)) = config.user_and_cluster(&entry.context) else {
            continue;
        };
        let has_issuer = user
            .issuer(cluster)
            .is_some_and(|url| same_url(url, issuer));
        if has_issuer && cluster.reaches_gateway(issuer) {
            candidates.push((entry.name.as_str(), user.profile(cluster)));
        }
    }

    if let Some((name, _)) = candidates
        .iter()
        .find(|(name, _)| Some(*name) == requested.or(current))
    {
        return Ok(name);
    }
    if let Some(requested) = requested {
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
        let config = serde_json::from_value(config).unwrap();
        let choose = |issuer, requested, current| select(&config, issuer, requested, Some(current));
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

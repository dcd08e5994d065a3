//! Finds the groups of `sudo` roles that no user can have, because they lack the group prefix.

use gatepass_core::cluster::Cluster;

use super::CheckResult;

pub(crate) fn check(cluster: &Cluster) -> Vec<CheckResult> {
    // An expression without a literal prefix may produce any group.
    let sources = (cluster.authenticators.iter()).filter_map(|it| it.mapping.groups.as_ref());
    let prefixes: Vec<_> = sources.map(|it| it.prefix().unwrap_or_default()).collect();

    let mut results = Vec::new();
    for (position, role) in cluster.roles.0.iter().enumerate() {
        for (name, groups) in [
            ("for", &role.eligible_groups),
            ("approval.by", &role.approval.by),
        ] {
            let key = format!("sudo[{position}].{name}");
            let warnings = groups.iter().map(|it| check_group(&key, it, &prefixes));
            results.extend(warnings.flatten());
        }
    }
    results
}

fn check_group(key: &str, group: &str, prefixes: &[&str]) -> Option<CheckResult> {
    if prefixes.iter().any(|prefix| group.starts_with(prefix)) {
        return None;
    }

    let remedy = match prefixes.first() {
        Some(prefix) => format!(
            "Add the group prefix, as in {:?}",
            format!("{prefix}{group}")
        ),
        None => "Set `claimMappings.groups` (the chart value is idp.groupsClaim)".into(),
    };
    Some(CheckResult::Warning(format!(
        "{key}: no user can be in the group {group:?}. {remedy}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_needs_the_prefix_of_some_provider() {
        for prefixes in [&[""][..], &["oidc:"], &["okta:", "oidc:"]] {
            assert!(check_group("key", "oidc:dev", prefixes).is_none());
        }

        let warning = check_group("key", "dev", &["oidc:"]).unwrap().to_string();
        assert!(warning.contains(r#"as in "oidc:dev""#), "{warning}");

        let warning = check_group("key", "dev", &[]).unwrap().to_string();
        assert!(warning.contains("idp.groupsClaim"), "{warning}");
    }
}

//! Finds the curly quotes and no-break spaces that a chat or a mail program puts into a
//! configuration. YAML takes them for a part of the value, which then matches no name.

use gatepass_core::cluster::Cluster;
use gatepass_core::encoding::escape::check_typed_name;

use super::CheckResult;

const CURLY_QUOTES: &str = "‘’‚“”„";

pub(crate) fn check(cluster: &Cluster) -> Vec<CheckResult> {
    let mut results = Vec::new();

    for (position, authenticator) in cluster.authenticators.iter().enumerate() {
        let mapping = &authenticator.mapping;
        for (name, source) in [
            ("username", Some(&mapping.username)),
            ("groups", mapping.groups.as_ref()),
        ] {
            let key = format!("authentication.jwt[{position}].claimMappings.{name}.prefix");
            results.extend(source.and_then(|source| check_value(&key, source.prefix()?)));
        }
    }

    for (position, role) in cluster.roles.0.iter().enumerate() {
        for (name, groups) in [
            ("for", &role.eligible_groups),
            ("approval.by", &role.approval.by),
        ] {
            let key = format!("sudo[{position}].{name}");
            results.extend(groups.iter().filter_map(|group| check_value(&key, group)));
        }
    }
    results
}

fn check_value(key: &str, value: &str) -> Option<CheckResult> {
    // A real name may have quoted words or an apostrophe.
    if check_typed_name(value).is_ok() {
        return None;
    }

    let (character, kind) = value.chars().find_map(|c| match c {
        _ if CURLY_QUOTES.contains(c) => Some((c, "a curly quote")),
        _ if c.is_whitespace() && c != ' ' => Some((c, "unusual whitespace")),
        _ => None,
    })?;
    Some(CheckResult::Warning(format!(
        "{key}: {value:?} contains {kind} (U+{:04X}), which becomes part of the name. If you pasted \
         the value, type it again with plain quotes and spaces",
        u32::from(character)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_real_names_and_prefixes() {
        for value in ["", "idp: ", "Domain Admins", "O’Neil", "Team “Atlas”"] {
            assert!(check_value("key", value).is_none(), "{value}");
        }
    }
}

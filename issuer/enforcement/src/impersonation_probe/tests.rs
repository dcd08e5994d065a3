//! Which roles explain a denied probe.

use super::*;

const REQUIRED: [&str; 4] = [
    "users",
    "uids",
    "userextras/authentication.kubernetes.io/credential-id",
    "userextras/gatepass.dev/session",
];

fn rule(resource: &str, names: &[&str]) -> ResourceRule {
    ResourceRule {
        verbs: vec!["impersonate".into()],
        api_groups: Some(vec![String::new(), AUTHENTICATION_GROUP.into()]),
        resources: Some(vec![resource.into()]),
        resource_names: Some(names.iter().map(ToString::to_string).collect()),
    }
}

/// A role that allows every value of the required attributes, and also has `other_rules`.
fn role_with(other_rules: &[ResourceRule]) -> Vec<ResourceRule> {
    let mut rules = REQUIRED.map(|resource| rule(resource, &[])).to_vec();
    rules.extend_from_slice(other_rules);
    rules
}

#[test]
fn list_of_groups_excuses_a_denial_with_either_verb() {
    for verb in ["impersonate", "impersonate:user-info"] {
        let mut rules = role_with(&[rule("groups", &["dev"])]);
        for rule in &mut rules {
            rule.verbs = vec![verb.into()];
        }

        assert!(lists_only_other_names(&rules, &[]), "{verb}");
    }
}

#[test]
fn list_of_users_needs_no_rule_for_groups() {
    let mut rules = role_with(&[]);
    rules[0] = rule("users", &["alice"]);

    assert!(lists_only_other_names(&rules, &[]));
}

#[test]
fn list_is_no_excuse_if_another_rule_allows_the_probe() {
    for other_rule in [rule("groups", &[NAME]), rule("groups", &[]), rule("*", &[])] {
        let rules = role_with(&[rule("groups", &["dev"]), other_rule]);

        assert!(!lists_only_other_names(&rules, &[]), "{rules:?}");
    }
}

#[test]
fn list_is_no_excuse_if_a_required_attribute_has_no_rule() {
    for (position, resource) in REQUIRED.iter().enumerate() {
        let mut rules = role_with(&[rule("groups", &["dev"])]);
        rules.remove(position);

        assert!(!lists_only_other_names(&rules, &[]), "{resource}");
    }
}

#[test]
fn list_is_no_excuse_if_the_other_rules_have_another_verb() {
    let mut viewers = rule("groups", &["viewers"]);
    viewers.verbs = vec!["impersonate:user-info".into()];

    assert!(!lists_only_other_names(&role_with(&[viewers]), &[]));
}

#[test]
fn list_excuses_a_denial_only_if_the_probe_sends_its_attribute() {
    let rules = role_with(&[
        rule("serviceaccounts", &["viewer"]),
        rule("userextras/example.com/team", &["shop"]),
    ]);

    assert!(!lists_only_other_names(&rules, &[]));
    assert!(lists_only_other_names(&rules, &["example.com/team"]));
}

#[test]
fn wildcards_apply_only_in_their_api_group() {
    for (api_group, is_excused) in [(AUTHENTICATION_GROUP, true), ("gatepass.dev", false)] {
        let wildcard = ResourceRule {
            verbs: vec!["*".into()],
            api_groups: Some(vec![api_group.into()]),
            ..rule("*", &[])
        };
        let rules = [wildcard, rule("users", &["alice"])];

        assert_eq!(
            lists_only_other_names(&rules, &[]),
            is_excused,
            "{api_group}"
        );
    }
}

#[test]
fn subresource_wildcard_allows_only_its_extra_key() {
    for (resource, is_excused) in [
        ("*/gatepass.dev/session", true),
        ("*/session", false),
        ("userextras/*", false),
    ] {
        let mut rules = role_with(&[rule("groups", &["dev"])]);
        rules[3] = rule(resource, &[]);

        assert_eq!(
            lists_only_other_names(&rules, &[]),
            is_excused,
            "{resource}"
        );
    }
}

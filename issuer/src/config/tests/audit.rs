//! The `audit` section.

use super::*;

#[test]
fn explains_invalid_audit_section() {
    let fixture = Fixture::new();
    for (old, new, expected) in [
        (
            "file: \"-\"",
            "path: \"-\"",
            "audit.path: unknown field `path`, expected one of `file`, `commandArguments`, \
             `expected`, `allowed`",
        ),
        ("  file: \"-\"", "", "missing field `audit`"),
    ] {
        assert_eq!(fixture.problem(old, new), expected);
    }
}

#[test]
fn validates_detection_rules() {
    let fixture = Fixture::new();
    let with_appended = |extra_yaml: &str| format!("{}{extra_yaml}", fixture.yaml);
    let problem = |extra_yaml: &str| fixture.parse(&with_appended(extra_yaml)).unwrap_err();
    let unset = ["audit.expected.usernames", "audit.expected.groups"];
    assert_eq!(
        fixture.parse(&fixture.yaml).unwrap().rules.unset_keys(),
        unset
    );

    // The settings that `init` suggests, uncommented.
    let suggested_yaml = fixture
        .yaml
        .replace("  # expected:", "  expected:")
        .replace("  #   usernames:", "    usernames:")
        .replace("  #   groups:", "    groups:");
    assert_eq!(
        fixture.parse(&suggested_yaml).unwrap().rules.unset_keys(),
        [""; 0]
    );
    assert!(suggested_yaml.contains(r#"usernames: ["idp:.*"]"#));

    for (extra_yaml, expected) in [
        (
            "  expected: {usernames: [\"(\"]}\n",
            "audit.expected.usernames: \"(\": ",
        ),
        (
            "  expected: {groups: [sre, \"a)|(b\"]}\n",
            "audit.expected.groups: \"a)|(b\": ",
        ),
        (
            "  expected: {names: []}\n",
            "audit.expected.names: unknown field `names`, expected `usernames` or `groups`",
        ),
        (
            "  allowed:\n  - {groups: [sre]}\n",
            "audit.allowed[0]: missing field `username`",
        ),
        (
            "  allowed:\n  - {username: x, groups: [\"[\"]}\n",
            "audit.allowed[0].groups: \"[\": ",
        ),
    ] {
        let problem = problem(extra_yaml);
        assert!(problem.starts_with(expected), "{problem}");
    }
    fixture
        .parse(&with_appended(
            "  allowed:\n  - {username: kube-admin}\n  - {username: x.*, groups: \
             [\"system:masters\"]}\n",
        ))
        .unwrap();
}

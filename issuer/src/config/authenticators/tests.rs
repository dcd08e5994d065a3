use serde_json::{Value, json};

use super::*;

/// Builds authenticators from `jwt` entries with these members and a default `issuer`, or returns
/// the error message.
fn build(providers: &[Value]) -> Result<Vec<JwtAuthenticator>, String> {
    let section = |(position, members): (usize, &Value)| {
        let mut section = json!({
            "issuer": {"url": format!("https://idp{position}.test"), "audiences": ["gatepass"]},
            "claimMappings": {"username": {"expression": "claims.sub"}},
        });
        section
            .as_object_mut()
            .unwrap()
            .extend(members.as_object().unwrap().clone());
        section
    };
    let sections: Vec<_> = providers.iter().enumerate().map(section).collect();
    let parsed: Vec<file::IdentityProvider> =
        serde_path_to_error::deserialize(json!(sections)).map_err(|error| error.to_string())?;
    build_authenticators(&parsed).map_err(|error| error.to_string())
}

fn provider_with_mappings(mappings: Value) -> Value {
    json!({"claimMappings": mappings})
}

#[test]
fn rejects_sections_that_api_server_would_reject() {
    let sub = json!({"expression": "claims.sub"});
    for (section, problem) in [
        (
            provider_with_mappings(json!({"username": {}})),
            "[0].claimMappings.username: missing field: set either `claim` or `expression`",
        ),
        (
            provider_with_mappings(json!({"username": {"claim": "sub"}})),
            "[0].claimMappings.username: missing field `prefix`",
        ),
        (
            provider_with_mappings(
                json!({"username": {"claim": "sub", "prefix": "", "expression": "claims.sub"}}),
            ),
            "[0].claimMappings.username: `expression` cannot be combined",
        ),
        (
            provider_with_mappings(json!({"username": {"prefix": "", "expression": "claims.sub"}})),
            "[0].claimMappings.username: `expression` cannot be combined",
        ),
        (
            provider_with_mappings(json!({"username": {"expression": "claims.email"}})),
            "[0].claimMappings.username.expression: uses `claims.email`, so this expression or a \
             validation rule must check `claims.email_verified`",
        ),
        (
            provider_with_mappings(json!({"username": {"expression": "claims.sub.foo()"}})),
            "[0].claimMappings.username.expression: \"claims.sub.foo()\" is not a valid expression \
             here",
        ),
        (
            provider_with_mappings(json!({
                "username": sub,
                "extra": [{"key": "tenant", "valueExpression": "claims.t"}],
            })),
            "[0].claimMappings.extra[0].key: invalid value",
        ),
        (
            provider_with_mappings(json!({
                "username": sub,
                "extra": [{"key": "x.k8s.io/t", "valueExpression": "claims.t"}],
            })),
            "[0].claimMappings.extra[0].key: invalid value",
        ),
        (
            json!({"claimValidationRules": [{"claim": "hd", "expression": "claims.hd == 'x'"}]}),
            "[0].claimValidationRules[0]: set either `claim` and `requiredValue`, or",
        ),
        (
            json!({"userValidationRules": [{"expression": "claims.hd == 'x'"}]}),
            "[0].userValidationRules[0].expression: \"claims.hd == 'x'\" is not a valid expression \
             here",
        ),
    ] {
        let error = build(std::slice::from_ref(&section)).map(drop).unwrap_err();
        assert!(error.contains(problem), "{section}: {error}");
    }
    let verified_email = json!({
        "claimMappings": {"username": {"expression": "claims.email"}},
        "claimValidationRules": [{"expression": "claims.?email_verified.orValue(true) == true"}],
    });
    assert!(build(&[verified_email]).is_ok());
}

#[test]
fn rejects_colliding_username_expressions() {
    let username =
        |expression: &str| provider_with_mappings(json!({"username": {"expression": expression}}));
    let problem = build(&[username("claims.sub"), username("claims.upn")]).unwrap_err();
    assert!(
        problem.contains("each identity provider needs its own prefix"),
        "{problem}"
    );
    let authenticators =
        build(&[username("claims.sub"), username("'okta:' + claims.upn")]).unwrap();
    // A user of the first provider cannot obtain a username with the second provider's prefix.
    let result = authenticators[0].identity(json!({"sub": "okta:alice"}).as_object().unwrap());
    assert!(
        result
            .unwrap_err()
            .to_string()
            .contains("prefix of another identity provider")
    );
}

#[test]
fn rejects_mismatched_example() {
    let provider_with = |example: Value| {
        json!({
            "claimMappings": {
                "username": {"expression": "claims.email.split('@')[0]"},
                "groups": {"expression": "claims.hd == 'example.com' ? ['staff'] : []"},
            },
            "claimValidationRules": [{
                "expression": "claims.email_verified == true",
                "message": "verify your address",
            }],
            "examples": [example],
        })
    };

    let claims = json!({"email": "alice@example.com", "email_verified": true, "hd": "example.com"});
    let valid_example = json!({"claims": claims, "username": "alice", "groups": ["staff"]});
    assert!(build(&[provider_with(valid_example.clone())]).is_ok());

    for (member, value, expected) in [
        (
            "username",
            json!("bob"),
            "examples[0]: the example does not match the mapping: these claims map to username \
             \"alice\" with groups [\"staff\"]",
        ),
        (
            "claims",
            json!({"email": r"CORP\bob@example.com", "email_verified": true, "hd": "example.com"}),
            r#"examples[0]: the example does not match the mapping: these claims map to username "CORP\bob""#,
        ),
        (
            "groups",
            json!([]),
            "examples[0]: the example does not match the mapping: these claims map to username \
             \"alice\"",
        ),
        (
            "claims",
            json!({"email": "a@b", "email_verified": false}),
            "map to no user (the login is rejected: verify your address (from \
             claimValidationRules[0]",
        ),
    ] {
        let mut example = valid_example.clone();
        example[member] = value;
        let problem = build(&[provider_with(example)]).unwrap_err();
        assert!(problem.contains(expected), "{problem}");
    }

    // An example without a username expects the login to be rejected.
    assert!(
        build(&[provider_with(
            json!({"claims": {"email": "a@b", "email_verified": false}})
        )])
        .is_ok()
    );
}

fn documented_example() -> Value {
    let docs = include_str!("../../../../docs/configuration.md");
    let example = docs
        .split("```")
        .find(|block| block.contains("examples:"))
        .expect("an example");
    let yaml = example.strip_prefix("yaml\n").expect("it is YAML");
    serde_saphyr::from_str(yaml).unwrap()
}

#[test]
fn loads_documented_example() {
    let section = documented_example();
    assert_eq!(section["examples"].as_array().map(Vec::len), Some(2));
    build(&[section]).unwrap();
}

#[test]
fn documented_username_expressions_refuse_other_domains() {
    let chart_example = include_str!("../../../../deploy/chart/values.yaml")
        .lines()
        .find_map(|line| line.strip_prefix("  # usernameExpression: "))
        .expect("an example");
    let expression: String = serde_saphyr::from_str(chart_example).unwrap();
    let from_chart = provider_with_mappings(json!({"username": {"expression": expression}}));

    for section in [documented_example(), from_chart] {
        let authenticators = build(&[section]).unwrap();
        let accepts = |email: &str| {
            let claims = json!({
                "sub": email, "email": email, "email_verified": true, "realm_access": {"roles": []},
            });
            let identity = authenticators[0].identity(claims.as_object().unwrap());
            identity.is_ok()
        };

        assert!(accepts("alice@example.com"));
        assert!(!accepts("alice@partner.example"));
        assert!(!accepts("alice@partner.example@example.com"));
        assert!(!accepts("alice@example.com.partner.example"));
    }
}

const VERIFIED_EMAIL: &str = "claims.?email_verified.orValue(true) == true";

#[test]
fn warns_of_email_verified_without_email_scope() {
    let username = json!({"expression": "claims.email_verified ? claims.sub : ''"});
    for provider in [
        json!({"claimValidationRules": [{"expression": VERIFIED_EMAIL}]}),
        json!({"claimValidationRules": [{"claim": "email_verified", "requiredValue": "true"}]}),
        json!({"claimMappings": {"username": username}}),
    ] {
        let authenticators = build(&[provider]).unwrap();

        let warnings = email_scope_warnings(&authenticators).concat();

        assert!(warnings.contains("the scope `email`"), "{authenticators:?}");
    }
}

#[test]
fn email_scope_warning_names_only_affected_clients() {
    let provider = json!({
        "issuer": {"url": "https://idp.test", "audiences": ["default", "with", "without", "ci"]},
        "claimMappings": {"username": {"expression": "'corp:' + claims.email"}},
        "claimValidationRules": [{"expression": VERIFIED_EMAIL}],
        "clients": [
            {"clientId": "default"},
            {"clientId": "with", "scopes": ["openid", "email"]},
            {"clientId": "without", "scopes": ["openid"]},
            {"clientId": "ci", "scopes": ["openid"], "flows": ["workload"]},
        ],
    });
    let provider_without_rule = json!({});

    let warnings = email_scope_warnings(&build(&[provider_without_rule, provider]).unwrap());

    assert_eq!(warnings.len(), 1, "{warnings:?}");
    assert!(warnings[0].starts_with("authentication.jwt[1] "));
    assert!(warnings[0].contains(r#"client "without""#));
}

#[test]
fn rule_on_email_verified_adds_no_scope() {
    let provider = json!({"claimValidationRules": [{"expression": VERIFIED_EMAIL}]});
    let authenticator = build(&[provider]).unwrap().remove(0);

    let scopes = authenticator.scopes(&authenticator.idp.clients[0], None);

    assert_eq!(scopes, ["openid", "offline_access"]);
}

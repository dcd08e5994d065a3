//! Tests of expressions and validation rules. Plain claims are tested through the router, in
//! `issuer/src/routes/tests/exchange/names.rs`.

use super::*;

fn expression(text: &str) -> Expression {
    let variable = if text.starts_with("user.") {
        "user"
    } else {
        "claims"
    };
    Expression::new(text, variable).unwrap()
}

fn mapping_with_username(text: &str) -> Mapping {
    Mapping::new(NameSource::Expression(expression(text)))
}

fn claims() -> Map<String, Value> {
    let claims = json!({
        "sub": "alice",
        "team": "sre",
        "nothing": null,
        "inner": {},
        "reserved": "system:admin",
    });
    claims.as_object().unwrap().clone()
}

#[test]
fn omits_empty_extra_values() {
    let extra = [
        ("a", "claims.team"),
        ("b", "claims.nothing"),
        ("c", "['', claims.sub]"),
    ];
    let mapping = Mapping {
        extra: extra
            .map(|(key, text)| (key.into(), expression(text)))
            .into(),
        ..mapping_with_username("claims.sub")
    };
    let identity = mapping.identity(&claims(), "id", &[]).unwrap();
    assert_eq!(
        json!(identity.extra()),
        json!({"a": ["sre"], "c": ["alice"]})
    );
}

fn identity_with_extra(office: Value, groups: &[String]) -> Result<MappedIdentity, Error> {
    let mapping = Mapping {
        groups: Some(NameSource::Expression(expression("claims.groups"))),
        extra: vec![("example.com/office".into(), expression("claims.office"))],
        ..mapping_with_username("claims.sub")
    };
    let claims = json!({"sub": "alice", "office": office, "groups": groups});
    mapping.identity(claims.as_object().unwrap(), "id", &[])
}

#[test]
fn omits_header_unsafe_extra_values_with_warning() {
    for value in ["Main St 1\nBerlin", "a\rb", "a\0b", "a\u{7f}b", " a", "a\t"] {
        let identity = identity_with_extra(json!([value, "Köln\t1"]), &[]).unwrap();
        assert_eq!(
            json!(identity.extra()),
            json!({"example.com/office": ["Köln\t1"]})
        );
        assert!(
            identity.warnings()[0].contains("`extra` attribute example.com/office"),
            "{value:?}"
        );
        assert!(
            identity_with_extra(json!(value), &[])
                .unwrap()
                .extra()
                .is_empty()
        );
    }
    assert!(
        identity_with_extra(json!("Köln"), &[])
            .unwrap()
            .warnings()
            .is_empty()
    );
}

#[test]
fn extra_values_share_the_size_limit_with_groups() {
    let groups: Vec<_> = (0..30).map(|number| format!("{number:01000}")).collect();
    let office = json!("x".repeat(30_000));
    assert!(identity_with_extra(office.clone(), &[]).is_ok());
    assert_eq!(
        identity_with_extra(office, &groups),
        Err(Error::ExtraTooLarge)
    );
    // Each quotation mark takes two bytes in a token, because JSON escapes it.
    assert_eq!(
        identity_with_extra(json!("\"".repeat(30_000)), &[]),
        Err(Error::ExtraTooLarge)
    );
}

#[test]
fn one_failing_rule_rejects_user() {
    let condition = |text| Condition {
        expression: expression(text),
        message: String::new(),
    };
    let required_claim = RequiredClaim {
        claim: "nothing".into(),
        value: String::new(),
    };
    let mapping = Mapping {
        rules: vec![Rule::Claim(required_claim)],
        user_rules: vec![condition("user.username == 'bob'")],
        ..mapping_with_username("claims.sub")
    };
    let results = mapping.rule_results(&claims(), "id");
    let results: Vec<_> = results
        .iter()
        .map(|entry| (entry.rule, entry.result.is_ok()))
        .collect();
    assert_eq!(
        results,
        [("nothing", true), ("user.username == 'bob'", false)]
    );

    let error = format!("{:?}", mapping.identity(&claims(), "id", &[]).unwrap_err());
    assert!(error.contains("userValidationRules[0]"), "{error}");
}

#[test]
fn required_claim_that_is_not_a_string_is_refused_with_its_type() {
    let required_claim = RequiredClaim {
        claim: "verified".into(),
        value: "true".into(),
    };
    let mapping = Mapping {
        rules: vec![Rule::Claim(required_claim)],
        ..mapping_with_username("claims.sub")
    };

    for (value, expected) in [
        (json!(true), "`verified` is a boolean"),
        (json!(1), "`verified` is a number"),
        (json!(["true"]), "`verified` is a list"),
        (json!({"true": true}), "`verified` is an object"),
        (json!("false"), "does not have the value"),
    ] {
        let mut claims = claims();
        claims.insert("verified".into(), value);

        let error = mapping.identity(&claims, "id", &[]).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn mapping_error_explains_cause() {
    for (text, expected) in [
        ("claims.phone_number", "add the scope `phone`"),
        ("claims.inner.other", "no such key `other`"),
        ("claims.team + claims.inner.team", "no such key `team`"),
        (
            "claims.reserved",
            "the username begins with the reserved prefix `system:`",
        ),
    ] {
        let message = mapping_with_username(text)
            .identity(&claims(), "id", &[])
            .unwrap_err()
            .to_string();
        assert!(message.contains(expected), "{text}: {message}");
    }
}

/// Maps the groups of a user with the role `dev` and these further claims.
fn identity_with_groups(
    groups_expression: &str,
    mut claims: Value,
) -> Result<MappedIdentity, Error> {
    let mapping = Mapping {
        groups: Some(NameSource::Expression(expression(groups_expression))),
        ..mapping_with_username("'alice'")
    };
    claims["roles"] = json!(["dev"]);

    mapping.identity(claims.as_object().unwrap(), "id", &[])
}

#[test]
fn refuses_if_groups_expression_reads_distributed_claim() {
    for text in [
        "claims.roles + claims.?groups.orValue([])",
        "has(claims.groups) ? claims.groups.filter(g, g.startsWith('k8s-')) : claims.roles",
        "has(claims.groups) ? claims['groups'] : claims.roles",
    ] {
        let result = identity_with_groups(text, json!({"_claim_names": {"groups": "src1"}}));

        assert_eq!(result, Err(Error::Omitted("groups".into())), "{text}");
    }
}

#[test]
fn does_not_warn_if_groups_expression_loses_nothing() {
    for claims in [
        json!({}),
        json!({"_claim_names": {"address": "src1"}}),
        json!({"_claim_names": {"groups": "src1"}, "groups": ["ops"]}),
    ] {
        let identity = identity_with_groups("claims.?groups.orValue([])", claims).unwrap();

        assert!(identity.warnings().is_empty(), "{identity:?}");
    }
}

#[test]
fn advises_no_scope_or_mapper_that_google_lacks() {
    let claims = json!({"iss": "https://accounts.google.com", "sub": "1"});
    let scopes = ["profile".to_owned()];
    let token = TokenClaims::new(claims.as_object().unwrap(), &scopes);

    for claim in ["groups", "roles", "preferred_username"] {
        assert_eq!(token.missing_claim_hint(claim), google::MISSING_CLAIM_HINT);
    }
    assert!(token.missing_claim_hint("email").contains("scope `email`"));
}

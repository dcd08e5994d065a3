use serde_json::json;

use super::*;

fn claims() -> Json {
    json!({
        "sub": "alice",
        "email": "alice@example.com",
        "email_verified": true,
        "groups": ["a", "b"],
        "roles": "dev, ops",
        "nothing": null,
        "realm_access": {"roles": ["dev"]},
        "id": 1234567,
        "level": 3,
        "mixed": ["a", 7],
        "unicode": "Zoë",
        "digit": "\u{663}",
        "exp": 1000,
        "iat": 100,
        "a.io": {"b-c": "d"},
        "tenant__c": "one",
    })
}

fn evaluate(text: &str, claims: &Json) -> Result<Value, EvalError> {
    let expression = Expression::new(text, "claims").unwrap();
    let claims = Variable::new("claims", claims.as_object().expect("an object"));
    expression.evaluate(&claims)
}

/// `None` if the expression fails to compile or to evaluate.
fn value_of(text: &str, claims: &Json) -> Option<Value> {
    Expression::new(text, "claims").ok()?;
    evaluate(text, claims).ok()
}

/// The expected values are those of a Kubernetes 1.36 API server.
#[test]
fn evaluates_expressions_like_apiserver() {
    let list = |strings: &[&str]| {
        Some(
            strings
                .iter()
                .map(|text| Value::from(*text))
                .collect::<Vec<_>>()
                .into(),
        )
    };
    let text = |text: &str| Some(Value::from(text));
    let boolean = |boolean| Some(Value::Bool(boolean));
    for (expression, expected) in [
        ("claims.sub", text("alice")),
        ("'oidc:' + claims.sub", text("oidc:alice")),
        ("claims.missing", None),
        ("claims.missing == 'x' || true", boolean(true)),
        ("claims.?missing.orValue('x')", text("x")),
        ("claims[?'sub'].orValue('x')", text("alice")),
        (
            "claims.?missing.or(claims.?email).orValue('x')",
            text("alice@example.com"),
        ),
        ("claims.email.split('@')[0]", text("alice")),
        ("claims.email.split('@')[2]", None),
        (
            "claims.roles.split(',').map(r, r.trim())",
            list(&["dev", "ops"]),
        ),
        (
            "claims.realm_access.roles.map(r, 'kc:' + r)",
            list(&["kc:dev"]),
        ),
        ("claims.?realm_access.roles.orValue([])", list(&["dev"])),
        // Looking up a member is an error on a list, but not on any other type.
        ("claims.?groups.roles.orValue([])", None),
        ("claims.?sub.roles.orValue([])", list(&[])),
        ("has(claims.realm_access.roles)", boolean(true)),
        ("has(claims.sub.roles)", boolean(false)),
        ("has(claims.groups.roles)", None),
        ("has(claims.missing.roles)", None),
        ("claims.groups + ['c']", list(&["a", "b", "c"])),
        ("claims.groups + claims.realm_access", None),
        ("claims.groups in claims.realm_access", boolean(false)),
        ("claims.mixed.exists(m, m.startsWith('a'))", boolean(true)),
        ("claims.mixed.exists(m, m.startsWith('b'))", None),
        ("claims.level == 3", boolean(true)),
        ("claims.level + 1", None),
        ("claims.exp - claims.iat <= 86400", boolean(true)),
        // The API server treats JSON numbers as floating-point.
        ("string(claims.level)", text("3")),
        ("string(claims.id)", text("1.234567e+06")),
        ("string(int(claims.id))", text("1234567")),
        ("int(claims.sub)", None),
        ("double('1e999') > 1.0", None),
        (
            "int(claims.level) * 4 / 2 % 4 == 2 && bool('true')",
            boolean(true),
        ),
        (
            "type(claims.sub) == string && type(claims.groups) == list",
            boolean(true),
        ),
        (
            "claims.a__dot__io.b__dash__c + claims.tenant__c",
            text("done"),
        ),
        ("claims.?sub.value()", text("alice")),
        ("sets.contains(claims.groups, ['a'])", boolean(true)),
        ("sets.contains(claims.groups, ['a', 'c'])", boolean(false)),
        (
            "sets.equivalent(claims.groups, ['b', 'a', 'a'])",
            boolean(true),
        ),
        ("sets.equivalent(claims.groups, ['a'])", boolean(false)),
        ("sets.intersects(claims.mixed, [7])", boolean(true)),
        ("sets.intersects(claims.groups, ['c'])", boolean(false)),
        ("sets.intersects(claims.sub, ['alice'])", None),
        (
            "claims.groups.join('-') + claims.groups.join()",
            text("a-bab"),
        ),
        ("claims.mixed.join('-')", None),
        (
            "[['c', 'a'], ['a', 'b']].flatten().distinct().sort().slice(1, 3)",
            list(&["b", "c"]),
        ),
        ("'%s:%s'.format(['idp', claims.sub])", text("idp:alice")),
        (
            "claims.email.find('^[^@]+') + claims.sub.find('x')",
            text("alice"),
        ),
        (
            "'a:b:c'.split(':', 2)[1] + 'aaa'.replace('a', 'b', 2)",
            text("b:cbba"),
        ),
        ("string(0.00001)", text("1e-05")),
        ("claims.unicode.matches('^\\\\w+$')", boolean(false)),
        ("claims.digit.matches('^\\\\d$')", boolean(false)),
        ("claims.sub.matches('(?i)ALICE')", boolean(true)),
        ("claims.unicode.matches('(?i)zoë')", boolean(true)),
        ("{'a': 1, 'a': 2}['a'] == 2", boolean(true)),
        ("claims.sub.replace('a', 'b')", text("blice")),
        ("claims.nothing == null", boolean(true)),
        ("'roles' in claims.realm_access", boolean(true)),
        ("claims.nothing in claims.realm_access", boolean(false)),
        ("claims.nothing in [null]", boolean(true)),
        (
            "string(claims.sub) + string(true) + string(7)",
            text("alicetrue7"),
        ),
        ("claims.unicode.matches('^(?:Zo|x)')", boolean(true)),
        ("claims.unicode.matches('i|Z')", boolean(true)),
        ("claims.sub.matches('(?i)alicé')", boolean(false)),
    ] {
        assert_eq!(value_of(expression, &claims()), expected, "{expression}");
    }
}

/// `None` means an error, which is expected where `regex-lite` could differ from Go.
#[test]
fn patterns_match_non_ascii_strings_as_in_go() {
    for (pattern, group, expected) in [
        ("^(?:admin|dev)", "Büro", Some(false)),
        ("^(?:Büro|it)$", "Büro", Some(true)),
        ("^(?:Büro|it)$", "BÜRO", Some(false)),
        ("(?P<id>ü)", "Büro", Some(true)),
        ("(?s-i)ü", "BÜRO", Some(false)),
        ("(?i)^admin", "Büro", Some(false)),
        ("^(?i:K8S)-", "k8s-Büro", Some(true)),
        ("(?i)^(büro|dev)$", "DEV", Some(true)),
        ("^(?i)k8s-übung$", "K8S-ÜBUNG", Some(true)),
        ("(?i)[^ü]", "Ü", Some(false)),
        ("(?i)ΟΔΟΣ", "οδος", Some(true)),
        ("(?i)straße", "STRASSE", Some(false)),
        ("(?i)ı|İ", "iI", Some(false)),
        ("(?i)k", "\u{212a}", None),
        ("(?i)\u{17f}", "s", None),
        (r"(?i)\xfc", "Ü", None),
        ("(?i)[à-ü]", "Ü", None),
        ("(?i)a(?-i)ü", "aÜ", None),
        ("ü(?i:a)", "Üa", None),
    ] {
        let outcome = value_of(
            &format!("claims.group.matches(r'{pattern}')"),
            &json!({"group": group}),
        );
        assert_eq!(outcome, expected.map(Value::Bool), "{pattern} {group}");
    }
}

#[test]
fn fails_where_result_could_differ_from_go() {
    for (text, reason) in [
        ("'%s'.format([claims.id])", "only strings"),
        ("string(1.0 / 0.0)", "not a finite number"),
        ("'ZOË'.find('(?i)ë')", "case-insensitive matching"),
    ] {
        let error = format!("{:?}", evaluate(text, &claims()).unwrap_err());
        assert!(error.contains(reason), "{text}: {error}");
    }
}

#[test]
fn rejects_incompatible_expressions() {
    use CompileError as E;
    let compile_error = |text: &str| Expression::new(text, "claims").unwrap_err();
    let variable = "claims";
    let unknown_variable = |name: &str| E::UnknownVariable {
        name: name.into(),
        variable,
    };
    let unsupported_function = |name: &str| E::UnsupportedFunction {
        name: name.into(),
        count: 2,
    };

    for (text, expected) in [
        ("user.username", unknown_variable("user")),
        ("size(claims)", unknown_variable("claims")),
        ("claims.a__comma__b", E::EscapedName("a__comma__b".into())),
        (
            "claims.list.map(m, m.a__dot__b)",
            E::EscapedName("a__dot__b".into()),
        ),
        ("'sub' in claims", unknown_variable("claims")),
        ("'%d'.format([claims.id])", E::UnsupportedFormat),
        ("claims.sub.format(['a'])", E::UnsupportedFormat),
        ("claims.sub.find(claims.email)", E::DynamicPattern),
        ("sets.union([], [])", unsupported_function("sets.union")),
        (
            "claims.groups.sortBy(g, g)",
            unsupported_function("@sortByAssociatedKeys"),
        ),
        (
            "now()",
            E::UnsupportedFunction {
                name: "now".into(),
                count: 0,
            },
        ),
        (
            "claims.sub.startswith('a')",
            unsupported_function("startswith"),
        ),
        (
            "claims.sub.orValue('x')",
            E::NotOptional {
                name: "orValue".into(),
                variable,
            },
        ),
        ("claims.sub.matches(claims.email)", E::DynamicPattern),
        (&"[".repeat(200), E::TooDeep),
        ("b'a'", E::UnsupportedLiteral),
    ] {
        assert_eq!(compile_error(text), expected, "{text}");
    }

    assert!(matches!(
        compile_error("claims.sub +"),
        E::Syntax {
            line: 1,
            column: 13,
            ..
        }
    ));
    assert!(matches!(compile_error(""), E::Syntax { .. }));

    for text in [
        "claims.sub.matches('[')",
        "claims.sub.matches('(a{99}){99}{99}')",
    ] {
        assert!(
            matches!(compile_error(text), E::InvalidPattern(_)),
            "{text}"
        );
    }
}

#[test]
fn stops_expensive_expressions() {
    let groups: Vec<String> = (0..3000).map(|number| format!("group-{number}")).collect();
    let claims = json!({"groups": groups, "long": "x".repeat(60_000), "all": {"groups": groups}});
    for expression in [
        "claims.groups.map(a, claims.groups.filter(b, a == b).size())",
        "claims.groups.exists(a, claims.groups.all(b, b != 'x') && false) || true",
        "claims.groups.map(g, claims.long + g)",
        "claims.long.replace('x', claims.long)",
        "claims.long.replace('x', claims.long, -1)",
        "claims.groups.join(claims.long)",
        "(claims.groups + claims.groups).distinct()",
        "sets.intersects(claims.groups + claims.groups, claims.groups)",
        "claims.groups.all(g, claims.all != {})",
        "[claims.?long].all(long, claims.groups.all(g, long != g))",
        "claims.groups.all(g, claims.long.matches('(x{9}){9}y') == false)",
        "claims.groups.all(g, !(g in claims.groups) || true)",
    ] {
        assert_eq!(
            evaluate(expression, &claims),
            Err(EvalError::TooExpensive),
            "{expression}"
        );
    }
    // The accumulated list is not charged again at each step.
    let single_pass = "claims.groups.map(g, 'idp:' + g).size() == 3000";
    assert_eq!(evaluate(single_pass, &claims), Ok(Value::Bool(true)));
    let small_nested_loop =
        "claims.groups.filter(g, g.endsWith('7')).exists(a, claims.groups.exists(b, a == b))";
    assert_eq!(evaluate(small_nested_loop, &claims), Ok(Value::Bool(true)));
}

/// `map` and `filter` must not use Gatepass's implementation of `+`. It would copy the whole list
/// for each element, and the cost budget does not account for that.
#[test]
fn list_macros_append_in_place() {
    let uses_copying_add = |text| {
        format!("{:?}", compile::compile(text, "claims").unwrap().tree).contains(functions::ADD)
    };
    assert!(uses_copying_add("claims.groups + ['a']"));
    assert!(!uses_copying_add("claims.groups.map(g, g).filter(g, true)"));
}

#[test]
fn deep_expressions_do_not_overflow_stack() {
    for (text, is_accepted) in [
        (
            format!("{}claims.sub{}", "(".repeat(2000), ")".repeat(2000)),
            false,
        ),
        (format!("claims{}", ".a".repeat(2000)), false),
        (vec!["claims.sub"; 300].join(" + "), false),
        (format!("{}1", "true ? 1 : ".repeat(300)), false),
        ("x".repeat(5000), false),
        (vec!["claims.sub == 'a'"; 150].join(" || "), true),
        (vec!["claims.sub"; 63].join(" + "), true),
        (vec!["claims.sub"; 64].join(" + "), false),
        (
            format!("{}claims.sub{}", "(".repeat(40), ")".repeat(40)),
            true,
        ),
    ] {
        assert_eq!(
            value_of(&text, &claims()).is_some(),
            is_accepted,
            "{}",
            &text[..60]
        );
    }
}

#[test]
fn derives_static_prefix_and_claim_names() {
    for (text, prefix) in [
        ("'idp:' + claims.sub", Some("idp:")),
        ("'idp:' + (claims.a ? 'x' : 'y')", Some("idp:")),
        ("claims.a ? 'idp:a' : 'idp:b'", Some("idp:")),
        ("(claims.a ? 'idp:' : 'other:') + claims.sub", Some("")),
        ("claims.sub + 'idp:'", Some("")),
        ("claims.groups.map(g, 'idp:' + g)", Some("idp:")),
        (
            "claims.groups.map(g, g != 'x', 'idp:' + g) + ['idp:all']",
            Some("idp:"),
        ),
        ("['idp:all'] + claims.groups", Some("")),
        ("(claims.a ? ['idp:all'] : []) + claims.groups", Some("")),
        ("claims.hd == 'x' ? ['idp:all'] : []", Some("idp:all")),
        (
            "['idp:a', 'idp:b'].filter(g, g in claims.groups)",
            Some("idp:"),
        ),
        ("claims.groups.filter(g, g.startsWith('idp:'))", Some("")),
        ("claims.?groups.orValue(['idp:'])", Some("")),
        ("'idp:' + claims.a + claims.b", Some("idp:")),
        ("(claims.a ? 'idp:a' : 'idp:b') + claims.sub", Some("idp:")),
        ("claims.a ? 'idp:' : null", Some("idp:")),
        ("claims.groups.map(g, ['idp:'].map(h, g))", Some("")),
        ("[]", None),
        ("['zoë', 'zoê']", Some("zo")),
    ] {
        let expression = Expression::new(text, "claims").expect("an expression");
        assert_eq!(expression.static_prefix(), prefix, "{text}");
    }
    let expression = Expression::new(
        "has(claims.a) ? claims['b c'] : claims.?d.orValue(claims.e.f)",
        "claims",
    );
    assert_eq!(
        expression
            .expect("an expression")
            .claims()
            .collect::<Vec<_>>(),
        ["a", "b c", "d", "e"]
    );
}

#[test]
fn compares_expressions_by_source() {
    let [original, same, different] =
        ["claims.a", "claims.a", "claims.b"].map(|text| Expression::new(text, "claims").unwrap());
    assert!(original == same && original != different);
}

#[test]
fn escapes_have_the_same_meaning_as_in_go() {
    for (pattern, input, found) in [
        (r"\<[^>]+\>", "Alice <a@example.com>", "<a@example.com>"),
        (r"[^\<\>]+", "<alice>", "alice"),
        (r"\\<", r"a\<b", r"\<"),
        (r"\\\<", r"a\<b", r"\<"),
        (r"\b{start}a", "a", ""),
        (r"a\b{end}", "a{end}", "a{end}"),
    ] {
        let expression = format!("claims.input.find(r'{pattern}')");
        let value = value_of(&expression, &json!({"input": input}));
        assert_eq!(value, Some(Value::from(found)), "{pattern}");
    }
}

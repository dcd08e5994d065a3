//! Mapping claims to usernames, UIDs and groups, and the names that are never issued.

use super::*;

async fn assert_forbidden(claims: Value) {
    assert_refusal(ExchangeRequest::with_claims(claims), 403, "forbidden_name").await;
}

/// An issuer that adds no prefix to usernames.
fn issuer_without_prefix() -> TestIssuer {
    TestIssuer::configured(|yaml| yaml.replace(r#"prefix: "idp:""#, r#"prefix: """#))
}

const RESERVED_NAMES: [&str; 7] = [
    "system:masters",
    "system:masters ",
    "system:serviceaccount:x:y",
    "system:node:z",
    "kubeadm:cluster-admins",
    "gatepass:session:a:1:2:b",
    "break-glass:alice",
];

/// Names that an HTTP header cannot carry unchanged, or that look like other names.
const INVALID_NAMES: [&str; 10] = [
    "",
    " ",
    " alice",
    "alice\t",
    "alice\u{a0}",
    "al\nice",
    "al\0ice",
    "al\u{202e}ice",
    "alice\u{34f}",
    "alice\u{2800}",
];

fn forbidden_names() -> impl Iterator<Item = &'static str> {
    RESERVED_NAMES.into_iter().chain(INVALID_NAMES)
}

#[tokio::test]
async fn rejects_reserved_or_invalid_usernames() {
    let issuer = issuer_without_prefix();
    for name in forbidden_names() {
        let request = ExchangeRequest::with_claims(json!({"preferred_username": name}));
        issuer
            .exchange(&request)
            .await
            .assert_refused(403, "forbidden_name");
    }
}

#[tokio::test]
async fn reserved_group_fails_whole_request() {
    for name in RESERVED_NAMES {
        assert_forbidden(json!({"groups": ["sre", name]})).await;
        assert_forbidden(json!({"groups": name})).await;
    }
}

#[tokio::test]
async fn drops_invalid_group_with_warning() {
    let issuer = TestIssuer::new();
    let long_name = "a".repeat(10_000);
    for name in INVALID_NAMES.into_iter().chain([long_name.as_str()]) {
        let request = ExchangeRequest::with_claims(json!({"groups": ["sre", name, "dev", name]}));
        let response = issuer.exchange(&request).await;
        assert_eq!(
            response.assert_issued()["groups"],
            json!(["sre", "dev"]),
            "{name:?}"
        );
        let warnings = &response.body["warnings"];
        assert_eq!(warnings.as_array().unwrap().len(), 1, "{warnings}");
        assert_eq!(
            issuer.audit_sink.records().last().unwrap()["warnings"],
            *warnings
        );
    }
    let response = issuer
        .exchange(&ExchangeRequest::with_claims(
            json!({"groups": "Platform Team "}),
        ))
        .await;
    assert_eq!(
        response.assert_issued()["warnings"],
        json!([
            "your group \"Platform Team \" is ignored, because its name begins or ends with \
             whitespace: correct the name at the identity provider"
        ])
    );
}

#[tokio::test]
async fn rejects_reserved_or_invalid_uids() {
    let issuer = TestIssuer::configured(|yaml| {
        yaml.replace(
            "      groups: {claim",
            "      uid: {claim: oid}\n      groups: {claim",
        )
    });
    for name in forbidden_names() {
        let request = ExchangeRequest::with_claims(json!({"oid": name}));
        issuer
            .exchange(&request)
            .await
            .assert_refused(403, "forbidden_name");
    }
    let response = issuer
        .exchange(&ExchangeRequest::with_claims(json!({"oid": "0a1b"})))
        .await;
    assert_eq!(response.assert_issued()["uid"], "0a1b");
}

#[tokio::test]
async fn prefix_does_not_make_empty_name_valid() {
    assert_forbidden(json!({"preferred_username": ""})).await;
    let issuer = TestIssuer::configured(|yaml| {
        yaml.replace(
            r#"claim: "groups", prefix: """#,
            r#"claim: "groups", prefix: "g:""#,
        )
    });
    let response = issuer
        .exchange(&ExchangeRequest::with_claims(json!({"groups": ["", "x"]})))
        .await;
    assert_eq!(response.assert_issued()["groups"], json!(["g:x"]));
    let response = issuer
        .exchange(&ExchangeRequest::with_claims(
            json!({"groups": ["system:masters"]}),
        ))
        .await;
    assert_eq!(
        response.assert_issued()["groups"],
        json!(["g:system:masters"])
    );
}

#[tokio::test]
async fn allows_reserved_name_behind_prefix() {
    let issuer = TestIssuer::new();
    let response = issuer
        .exchange(&ExchangeRequest::with_claims(
            json!({"preferred_username": "system:admin"}),
        ))
        .await;
    assert_eq!(response.assert_issued()["username"], "idp:system:admin");
}

#[tokio::test]
async fn rejects_username_above_253_bytes() {
    assert_forbidden(json!({"preferred_username": "a".repeat(250)})).await;
    assert_forbidden(json!({"preferred_username": "a".repeat(10_000)})).await;
    TestIssuer::new()
        .exchange(&ExchangeRequest::with_claims(
            json!({"preferred_username": "a".repeat(249)}),
        ))
        .await
        .assert_issued();
}

#[tokio::test]
async fn reports_missing_claim_with_advice() {
    let issuer = TestIssuer::configured(|yaml| {
        yaml.replace(
            "      groups: {claim",
            "      uid: {claim: employee_id}\n      groups: {claim",
        )
    });

    for (claims, expected) in [
        // The `profile` scope is already requested, so the advice does not mention it.
        (
            json!({"preferred_username": null}),
            "`preferred_username`, which is mapped to the username: configure the identity \
             provider to include it in ID tokens, or use another claim in \
             `authentication.jwt[].claimMappings` in the issuer's configuration",
        ),
        (
            json!({}),
            "`employee_id`, which is mapped to the uid: add the scope that provides it to \
             `authentication.jwt[].clients[].scopes` in the issuer's configuration, or add a \
             mapper for ID tokens at the identity provider",
        ),
    ] {
        let response = issuer.exchange(&ExchangeRequest::with_claims(claims)).await;
        response.assert_refused(403, "claim_rule_failed");
        assert_eq!(
            response.body["detail"],
            format!("the ID token has no claim {expected}")
        );
    }

    // Some providers omit the claim for a user who has no groups.
    let request = ExchangeRequest::with_claims(json!({"employee_id": "0a1b", "groups": null}));
    assert_eq!(
        issuer.exchange(&request).await.assert_issued()["missingGroupsClaim"],
        "groups"
    );

    let records = issuer.audit_sink.records();
    assert_eq!(records.last().unwrap()["missingGroupsClaim"], "groups");
    let metrics = issuer.app.metrics.render(&issuer.app.revocations, NOW);
    for claim in ["username", "uid", "groups"] {
        let line = format!("gatepass_missing_claims_total{{claim=\"{claim}\"}} 1");
        assert!(metrics.lines().any(|l| l == line), "{line} in\n{metrics}");
    }
}

#[tokio::test]
async fn suggests_scope_that_is_not_requested() {
    let issuer =
        TestIssuer::configured(|yaml| yaml.replace("binding: required", "scopes: [openid]"));
    let response = issuer
        .exchange(&ExchangeRequest::with_claims(
            json!({"preferred_username": null}),
        ))
        .await;
    let detail = response.body["detail"].as_str().unwrap();
    assert!(detail.contains(": add the scope `profile` to "), "{detail}");
}

#[tokio::test]
async fn suggests_spelling_of_mistyped_claim() {
    for mistyped in [
        "prefered_username",
        "preferredUsername",
        "preferred-username",
        "username",
    ] {
        let issuer =
            TestIssuer::configured(move |yaml| yaml.replace("preferred_username", mistyped));
        let response = issuer
            .exchange(&ExchangeRequest::with_claims(json!({})))
            .await;
        let detail = response.body["detail"].as_str().unwrap();
        assert!(
            detail.contains(": the token has `preferred_username`, so check"),
            "{detail}"
        );
    }
}

#[tokio::test]
async fn suggests_claims_that_may_hold_groups() {
    let claims = json!({"groups": null, "memberOf": ["dev"], "role": "dev", "amr": ["pwd"]});
    let response = TestIssuer::new()
        .exchange(&ExchangeRequest::with_claims(claims))
        .await;
    let warning = response.assert_issued()["warnings"][0].as_str().unwrap();
    assert!(
        warning.contains("are in `memberOf` or `role`, which"),
        "{warning}"
    );
}

#[tokio::test]
async fn refuses_a_user_whose_groups_the_provider_has_omitted() {
    // Entra ID sends this for a user with more than 200 groups.
    let claims = json!({
        "groups": null,
        "_claim_names": {"groups": "src1"},
        "_claim_sources": {"src1": {"endpoint": "https://x"}},
    });
    let request = ExchangeRequest::with_claims(claims.clone());
    let without_groups = |yaml: String| {
        let lines = yaml.lines().filter(|line| !line.contains("groups: {claim"));
        lines.map(|line| format!("{line}\n")).collect::<String>()
    };
    let rule = r#"claimValidationRules:
    - {expression: "!('contractors' in claims.?groups.orValue([]))", message: excluded}
    claimMappings:"#;
    let mut excluded = ExchangeRequest::with_claims(claims);
    excluded.claims.as_object_mut().unwrap().remove("groups");

    let mapped = TestIssuer::new().exchange(&request).await;
    let with_rule =
        TestIssuer::configured(|yaml| without_groups(yaml).replace("claimMappings:", rule));
    for response in [mapped, with_rule.exchange(&excluded).await] {
        response.assert_refused(403, "claim_rule_failed");
        assert!(
            response.body["detail"]
                .to_string()
                .contains("too many values")
        );
    }

    let unused = TestIssuer::configured(without_groups);
    unused.exchange(&request).await.assert_issued();
}

#[tokio::test]
async fn explains_nested_group_claims() {
    // Keycloak puts roles in a nested claim.
    let roles = json!({"realm_access": {"roles": ["dev"]}});
    let issuer_with_groups_claim =
        |claim: &'static str| TestIssuer::configured(move |yaml| yaml.replace("\"groups\"", claim));
    let response = issuer_with_groups_claim("realm_access.roles")
        .exchange(&ExchangeRequest::with_claims(roles.clone()))
        .await;
    let warning = response.assert_issued()["warnings"][0].as_str().unwrap();
    let refusal = issuer_with_groups_claim("realm_access")
        .exchange(&ExchangeRequest::with_claims(roles))
        .await;
    refusal.assert_refused(403, "claim_rule_failed");
    for output in [warning, refusal.body["detail"].as_str().unwrap()] {
        assert!(
            output.contains("`realm_access`") && output.contains("a top-level claim"),
            "{output}"
        );
    }
}

#[tokio::test]
async fn rejects_non_string_username() {
    for name in [json!(1), json!(["alice"]), json!({})] {
        let request = ExchangeRequest::with_claims(json!({"preferred_username": name}));
        assert_refusal(request, 403, "claim_rule_failed").await;
    }
}

#[tokio::test]
async fn rejects_non_string_groups() {
    for groups in [
        json!(1),
        json!([1]),
        json!({}),
        json!([["sre"]]),
        json!(["sre", null]),
    ] {
        let request = ExchangeRequest::with_claims(json!({"groups": groups}));
        assert_refusal(request, 403, "claim_rule_failed").await;
    }
}

#[tokio::test]
async fn normalizes_groups_claim() {
    let issuer = TestIssuer::new();
    for (claims, groups) in [
        (json!({"groups": null}), json!([])),
        (json!({"groups": []}), json!([])),
        (json!({"groups": "sre"}), json!(["sre"])),
        (json!({"groups": ["b", "a", "b", "a"]}), json!(["b", "a"])),
    ] {
        let response = issuer.exchange(&ExchangeRequest::with_claims(claims)).await;
        assert_eq!(response.assert_issued()["groups"], groups);
    }
}

#[tokio::test]
async fn rejects_unverified_email() {
    let issuer = TestIssuer::configured(|yaml| yaml.replace(r#""preferred_username""#, "email"));
    for verified in [json!(false), json!("true"), json!(1)] {
        let request = ExchangeRequest::with_claims(
            json!({"email": "a@example.com", "email_verified": verified}),
        );
        issuer
            .exchange(&request)
            .await
            .assert_refused(403, "claim_rule_failed");
    }
    for claims in [
        json!({"email": "a@example.com"}),
        json!({"email": "a@example.com", "email_verified": true}),
    ] {
        let response = issuer.exchange(&ExchangeRequest::with_claims(claims)).await;
        assert_eq!(response.assert_issued()["username"], "idp:a@example.com");
    }
}

#[tokio::test]
async fn requires_email_verified_from_entra() {
    // Other providers' tokens may omit `email_verified`. Entra ID omits it even for an unverified
    // address, so its tokens are refused without it.
    let entra_url = "https://login.microsoftonline.com/0a1b/v2.0";
    let issuer = TestIssuer::configured(|yaml| {
        yaml.replace(r#""preferred_username""#, "email")
            .replace(ISSUER, entra_url)
    });
    for (verified, is_issued) in [(Value::Null, false), (json!(true), true)] {
        let mut request = ExchangeRequest::with_claims(
            json!({"iss": entra_url, "email": "a@example.com", "email_verified": verified}),
        );
        request.token = Some(OTHER_IDP.sign("ES256", &request.claims));
        let response = issuer.exchange(&request).await;
        if is_issued {
            assert_eq!(response.assert_issued()["username"], "idp:a@example.com")
        } else {
            response.assert_refused(403, "claim_rule_failed")
        }
    }
}

#[tokio::test]
async fn same_subject_at_two_providers_is_two_users() {
    let issuer = issuer_with_two_providers();
    let first = issuer.exchange(&ExchangeRequest::new()).await;
    let mut request = ExchangeRequest::with_claims(json!({"iss": OTHER_ISSUER}));
    request.token = Some(OTHER_IDP.sign("ES256", &request.claims));
    let second = issuer.exchange(&request).await;
    assert_eq!(first.assert_issued()["username"], "idp:alice");
    assert_eq!(second.assert_issued()["username"], "other:alice");
    assert_ne!(first.body["uid"], second.body["uid"]);
}

#[tokio::test]
async fn rejects_name_with_other_providers_prefix() {
    let issuer = TestIssuer::configured(|yaml| {
        let yaml = with_second_provider(&yaml.replace(r#"prefix: "idp:""#, r#"prefix: """#));
        let groups = "prefix: 'other:'}\n      groups: {claim: groups, prefix: 'theirs:'}";
        yaml.replace("prefix: 'other:'}", groups)
    });
    for claims in [
        json!({"preferred_username": "other:alice"}),
        json!({"groups": ["theirs:jobs"]}),
    ] {
        let request = ExchangeRequest::with_claims(claims);
        issuer
            .exchange(&request)
            .await
            .assert_refused(403, "forbidden_name");
    }
    let mut request = ExchangeRequest::with_claims(json!({"iss": OTHER_ISSUER}));
    request.token = Some(OTHER_IDP.sign("ES256", &request.claims));
    assert_eq!(
        issuer.exchange(&request).await.assert_issued()["username"],
        "other:alice"
    );
}

#[tokio::test]
async fn rejects_token_signed_by_other_provider() {
    let issuer = issuer_with_two_providers();
    let mut request = ExchangeRequest::with_claims(json!({"iss": OTHER_ISSUER}));
    request.token = Some(IDP.sign("ES256", &request.claims));
    issuer
        .exchange(&request)
        .await
        .assert_refused(401, "bad_signature");
}

#[tokio::test]
async fn whois_matches_real_login() {
    let rule = "    claimValidationRules: [{expression: \"claims.sub != ''\"}]\n    claimMappings:";
    let issuer = TestIssuer::configured(|yaml| yaml.replacen("    claimMappings:", rule, 1));
    let request = ExchangeRequest::new();
    let response = issuer.exchange(&request).await;
    let authenticators = &issuer.app.config.load().cluster.authenticators;
    let (output, _) =
        crate::commands::whois::whois(authenticators, request.claims.as_object().unwrap(), &[])
            .unwrap();
    assert!(output.contains("yes  claims.sub != ''"), "{output}");
    assert!(
        output.contains(response.assert_issued()["uid"].as_str().unwrap()),
        "{output}"
    );
}

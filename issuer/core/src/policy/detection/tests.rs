use std::sync::Arc;

use gatepass_api::revocation::{RevocationSpec, Target};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::policy::authorize::EXTRA_CREDENTIAL_ID;
use crate::policy::pattern::{Pattern, Patterns};
use crate::policy::revocation::{Mode, ValidRevocation};
use crate::token::marker::MarkerKey;

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);
const SESSION: &str = "wgpt3ylysjjcwdof44ls52t7nq-nhrfgzxfee7glty55p4hlz7qhi";
const CREDENTIAL_ID: &str =
    "X509SHA256=0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
const REVOKED_ID: &str =
    "X509SHA256=ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff";

use Finding::{
    BreakGlassUsed, ForeignCertificate, KnownBadCredential, UnexpectedGroup, UnexpectedUsername,
};

fn keys() -> MarkerKeys {
    MarkerKeys::new(vec![
        MarkerKey::new(&[7; 32]).unwrap(),
        MarkerKey::new(&[8; 32]).unwrap(),
    ])
    .unwrap()
}

fn marker() -> String {
    keys().create(
        "c1",
        "idp:alice",
        ["dev", "sre"],
        SESSION,
        NOW.add_seconds(-100),
        NOW.add_seconds(500),
    )
}

fn patterns(strings: &[&str]) -> Patterns {
    Patterns::new(
        strings
            .iter()
            .map(|text| Pattern::new(text).unwrap())
            .collect(),
    )
}

fn rules() -> DetectionRules {
    let allowed_users = vec![AllowedUser {
        username: Pattern::new("system:kube-proxy|monitoring").unwrap(),
        groups: patterns(&["proxies"]),
    }];
    DetectionRules::new(
        allowed_users,
        Some(patterns(&["idp:.*"])),
        Some(patterns(&["sre", "dev.*"])),
    )
}

/// An event as kube-apiserver 1.36 writes it in a list.
fn event(user: &str, groups: &[&str], credential_id: &str) -> Value {
    json!({
        "level": "Metadata",
        "auditID": "0a1b",
        "stage": "ResponseComplete",
        "requestURI": "/api/v1/namespaces/default/pods?limit=500",
        "verb": "list",
        "user": {
            "username": user,
            "uid": "u1",
            "groups": groups,
            "extra": {"authentication.kubernetes.io/credential-id": [credential_id]},
        },
        "sourceIPs": ["192.0.2.7"],
        "userAgent": "kubectl/v1.36.2 (linux/amd64)",
        "objectRef": {"resource": "pods", "namespace": "default", "apiVersion": "v1"},
        "responseStatus": {"metadata": {}, "code": 200},
        "requestReceivedTimestamp": "2026-09-21T14:13:20.123456Z",
        "stageTimestamp": "2026-09-21T14:13:20.125000Z",
        "annotations": {
            "authorization.k8s.io/decision": "allow",
            "authorization.k8s.io/reason": "",
        },
    })
}

/// Parses a list that arrives in small chunks.
fn read_events(
    text: &[u8],
    on_event: &mut dyn FnMut(Option<Event<'_>>),
) -> Result<usize, EventListError> {
    let mut list = EventListParser::default();
    text.chunks(7).for_each(|chunk| list.feed(chunk, on_event));
    list.finish()
}

fn revocations() -> Arc<RevocationCache> {
    let spec = RevocationSpec {
        target: Target::CredentialId(REVOKED_ID.into()),
        logged_in_before: None,
        block_issuance: false,
        reason: None,
        expires_at: None,
    };
    let (revocations, writer) = RevocationCache::new(Mode::Strict);
    writer.update(|view| view.insert("r", &ValidRevocation::new(&spec, Some(NOW)).unwrap()));
    revocations
}

fn analyze_event(event: &Value, rules: &DetectionRules) -> Option<(Option<String>, Vec<Finding>)> {
    let text = json!({
        "kind": "EventList",
        "apiVersion": "audit.k8s.io/v1",
        "metadata": {},
        "items": [event],
    });
    let text = text.to_string();
    let context = DetectionContext {
        rules,
        cluster_id: "c1",
        hmac_keys: &keys(),
        revocations: &revocations(),
    };
    let mut outcome = None;
    let count = read_events(text.as_bytes(), &mut |event| {
        outcome = analyze(&event.unwrap(), &context, NOW).map(|analysis| {
            let mut findings = analysis.findings;
            findings.sort_by_key(|finding| *finding as usize);
            (analysis.session, findings)
        });
    });
    assert_eq!(count, Ok(1));
    outcome
}

#[track_caller]
fn assert_findings(user: &str, groups: &[&str], expected: &[Finding]) {
    let (_, findings) = analyze_event(&event(user, groups, CREDENTIAL_ID), &rules()).unwrap();
    assert_eq!(findings, expected, "{user} {groups:?}");
}

#[test]
fn gatepass_certificate_has_no_findings() {
    let marker = marker();
    assert_findings(
        "idp:alice",
        &["dev", "sre", &marker, "system:authenticated"],
        &[],
    );
    // A marker from the second key is also valid, as happens during a key rotation.
    let second_key = MarkerKeys::new(vec![MarkerKey::new(&[8; 32]).unwrap()]).unwrap();
    let marker = second_key.create("c1", "idp:alice", [], SESSION, NOW, NOW.add_seconds(600));
    assert_findings("idp:alice", &[&marker, "system:authenticated"], &[]);
    let (session, _) =
        analyze_event(&event("idp:alice", &[&marker], CREDENTIAL_ID), &rules()).unwrap();
    assert_eq!(session.as_deref(), Some(SESSION));
}

#[test]
fn ignores_users_without_certificate() {
    let mut token_event = event("idp:mallory", &["system:masters"], "JTI=4711");
    assert_eq!(analyze_event(&token_event, &rules()), None);
    token_event["user"].as_object_mut().unwrap().remove("extra");
    assert_eq!(analyze_event(&token_event, &rules()), None);
    // The user is empty if authentication failed.
    token_event["user"] = json!({});
    assert_eq!(analyze_event(&token_event, &rules()), None);
    // A token user who impersonates a user with a certificate's credential ID.
    token_event["impersonatedUser"] = event("x", &[], CREDENTIAL_ID)["user"].clone();
    assert_eq!(analyze_event(&token_event, &rules()), None);
}

#[test]
fn control_plane_has_no_findings() {
    for (user, groups) in [
        (
            "system:kube-controller-manager",
            &["system:authenticated"][..],
        ),
        ("system:kube-scheduler", &["system:authenticated"]),
        (
            "system:kube-proxy",
            &["system:node-proxier", "system:authenticated"],
        ),
        (
            "system:node:worker-1",
            &["system:nodes", "system:authenticated"],
        ),
        (
            "system:node:ip-10-0-0-1.eu.internal",
            &["system:nodes", "system:authenticated"],
        ),
        // The configuration allows the group `proxies`, both for a new username and for a built-in
        // one.
        ("monitoring", &["proxies", "system:authenticated"]),
        (
            "system:kube-proxy",
            &["proxies", "system:node-proxier", "system:authenticated"],
        ),
    ] {
        assert_findings(user, groups, &[]);
    }
}

#[test]
fn reports_extra_control_plane_group() {
    for (user, group) in [
        ("system:kube-scheduler", "system:masters"),
        ("system:kube-controller-manager", "sre"),
        ("system:node:worker-1", "system:masters"),
        ("system:node:worker-1", "xsystem:nodes"),
        ("system:kube-proxy", "system:nodes"),
        ("monitoring", "system:node-proxier"),
        // The API server adds `system:authenticated` once, so a second occurrence came from the
        // certificate.
        ("system:kube-scheduler", "system:authenticated"),
    ] {
        assert_findings(user, &[group, "system:authenticated"], &[UnexpectedGroup]);
    }
}

#[test]
fn reports_control_plane_lookalike() {
    for user in [
        "system:kube-scheduler2",
        "system:node:",
        "system:node:Worker",
        "system:node:a/b",
        "system:node:worker-1\n",
        "system:apiserver",
        "system:serviceaccount:kube-system:default",
        "system:admin",
        "kubeadm:x",
        "gatepass:x",
        "break-glass:alice",
    ] {
        assert_findings(
            user,
            &["system:authenticated"],
            &[UnexpectedUsername, ForeignCertificate],
        );
    }
    let long_username = format!("system:node:{}", "a".repeat(2000));
    assert_findings(
        &long_username,
        &[],
        &[UnexpectedUsername, ForeignCertificate],
    );
}

#[test]
fn control_plane_user_with_gatepass_group_is_reported() {
    let marker = marker();
    assert_findings(
        "system:kube-scheduler",
        &[&marker, "system:authenticated"],
        &[UnexpectedUsername, ForeignCertificate],
    );
    assert_findings(
        "system:kube-scheduler",
        &["gatepass:break-glass", "system:authenticated"],
        &[UnexpectedUsername, BreakGlassUsed],
    );
}

#[test]
fn certificate_without_marker_is_foreign() {
    assert_findings(
        "idp:alice",
        &["dev", "sre", "system:authenticated"],
        &[ForeignCertificate],
    );
    // kubeadm's admin is a human user, not part of the control plane.
    assert_findings(
        "kubernetes-admin",
        &["kubeadm:cluster-admins", "system:authenticated"],
        &[UnexpectedUsername, UnexpectedGroup, ForeignCertificate],
    );
}

#[test]
fn mismatched_marker_is_foreign() {
    let marker = marker();
    let tampered_marker = marker.replace(SESSION, &SESSION.replace("wgpt3", "wgpt4"));
    for (user, groups) in [
        ("idp:bob", &["dev", "sre", &marker][..]),
        ("idp:alice", &["dev", &marker]),
        ("idp:alice", &["dev", "sre", "dev2", &marker]),
        ("idp:alice", &["dev", "sre", &tampered_marker]),
    ] {
        assert_findings(user, groups, &[ForeignCertificate]);
    }
    for groups in [
        &["dev", "sre", &marker, &marker][..],
        &["dev", "sre", &marker, "gatepass:break-glass"],
        &["dev", "sre", "gatepass:session:x"],
        &["dev", "sre", "system:masters", &marker],
    ] {
        assert_findings("idp:alice", groups, &[UnexpectedGroup, ForeignCertificate]);
    }
}

#[test]
fn marker_used_after_expiry_is_foreign() {
    let marker = marker();
    let mut audit_event = event("idp:alice", &["dev", "sre", &marker], CREDENTIAL_ID);
    let mut findings_at = |timestamp: Value| {
        audit_event["requestReceivedTimestamp"] = timestamp;
        analyze_event(&audit_event, &rules()).unwrap().1
    };
    assert_eq!(findings_at(json!((NOW.add_seconds(530)).to_rfc3339())), []);
    assert_eq!(
        findings_at(json!((NOW.add_seconds(531)).to_rfc3339())),
        [ForeignCertificate]
    );
    // The API server's timestamp is used, however late the event arrives.
    assert_eq!(
        findings_at(json!((NOW.add_seconds(-100_000)).to_rfc3339())),
        []
    );
    // Without a timestamp, the issuer's clock is used.
    assert_eq!(findings_at(json!("")), []);
}

#[test]
fn reports_unexpected_username_if_configured() {
    let marker = keys().create(
        "c1",
        "other:alice",
        ["dev"],
        SESSION,
        NOW,
        NOW.add_seconds(600),
    );
    let event = event("other:alice", &["dev", &marker], CREDENTIAL_ID);
    assert_eq!(
        analyze_event(&event, &rules()).unwrap().1,
        [UnexpectedUsername]
    );
    assert_eq!(
        analyze_event(&event, &DetectionRules::default()).unwrap().1,
        []
    );
}

#[test]
fn reports_unexpected_group_if_configured() {
    let marker = keys().create(
        "c1",
        "idp:alice",
        ["ops", "dev"],
        SESSION,
        NOW,
        NOW.add_seconds(600),
    );
    let event = event(
        "idp:alice",
        &["ops", "dev", &marker, "system:authenticated"],
        CREDENTIAL_ID,
    );
    assert_eq!(
        analyze_event(&event, &rules()).unwrap().1,
        [UnexpectedGroup]
    );
    assert_eq!(
        analyze_event(&event, &DetectionRules::default()).unwrap().1,
        []
    );
}

#[test]
fn always_reports_reserved_names() {
    let match_all = || Some(patterns(&[".*"]));
    let rules = DetectionRules::new(Vec::new(), match_all(), match_all());
    // This marker is valid, so either an attacker has the issuer's keys or the claim mapping is
    // broken.
    let marker = keys().create(
        "c1",
        "system:x",
        ["system:masters"],
        SESSION,
        NOW,
        NOW.add_seconds(600),
    );
    let groups = ["system:masters", &marker, "system:authenticated"];
    let event = event("system:x", &groups, CREDENTIAL_ID);
    assert_eq!(
        analyze_event(&event, &rules).unwrap().1,
        [UnexpectedUsername, UnexpectedGroup]
    );
}

#[test]
fn reports_revoked_credential_for_any_user() {
    let marker = marker();
    for (user, groups, other_findings) in [
        ("idp:alice", &["dev", "sre", &marker][..], &[][..]),
        ("idp:alice", &["dev"], &[ForeignCertificate]),
        ("system:kube-scheduler", &[], &[]),
        (
            "break-glass:bob",
            &["gatepass:break-glass"],
            &[BreakGlassUsed],
        ),
    ] {
        let (_, findings) = analyze_event(&event(user, groups, REVOKED_ID), &rules()).unwrap();
        assert_eq!(
            findings,
            [&[KnownBadCredential], other_findings].concat(),
            "{user}"
        );
    }
}

#[test]
fn reports_break_glass_use() {
    assert_findings(
        "break-glass:bob",
        &["gatepass:break-glass", "system:authenticated"],
        &[BreakGlassUsed],
    );
    // A genuine break-glass certificate never has these usernames or groups.
    assert_findings(
        "idp:alice",
        &["gatepass:break-glass"],
        &[UnexpectedUsername, BreakGlassUsed],
    );
    assert_findings(
        "break-glass:",
        &["gatepass:break-glass"],
        &[UnexpectedUsername, BreakGlassUsed],
    );
    assert_findings(
        "break-glass:bob",
        &["gatepass:break-glass", "sre"],
        &[UnexpectedGroup, BreakGlassUsed],
    );
}

#[test]
fn patterns_match_entire_names() {
    for (pattern, name, matches) in [
        ("a|b", "a", true),
        ("a|b", "ab", false),
        ("idp:.*", "idp:x", true),
        ("idp:.*", "xidp:x", false),
        ("idp:.*", "idp:x\ny", false),
        ("sre", "sre2", false),
        ("sre$", "sre\n", false),
        ("(?m)sre$", "sre\nroot", false),
        ("", "", true),
    ] {
        assert_eq!(
            patterns(&[pattern]).matches(name),
            matches,
            "{pattern} {name:?}"
        );
    }
    assert!(!patterns(&[".*"]).matches(&"a".repeat(1025)));
    for invalid in ["(", "a)|(b", "[", "(?x)a #"] {
        assert!(Pattern::new(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn rejects_malformed_event_list() {
    for (text, error) in [
        ("", EventListError::Malformed),
        ("[]", EventListError::Malformed),
        (
            r#"{"kind":"EventList","items":[]}"#,
            EventListError::Malformed,
        ),
        (
            r#"{"kind":"EventList","apiVersion":"audit.k8s.io/v1","items":{}}"#,
            EventListError::Malformed,
        ),
        (
            r#"{"kind":"EventList","apiVersion":"audit.k8s.io/v1","items":[]"#,
            EventListError::Malformed,
        ),
        (
            r#"{"kind":"Event","apiVersion":"audit.k8s.io/v1","items":[]}"#,
            EventListError::Kind,
        ),
        (
            r#"{"kind":"EventList","apiVersion":"audit.k8s.io/v1beta1","items":[]}"#,
            EventListError::Kind,
        ),
    ] {
        assert_eq!(
            read_events(text.as_bytes(), &mut |_| {}),
            Err(error),
            "{text}"
        );
    }
    for empty_list in [
        r#"{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{},"items":null}"#,
        r#"{"kind":"EventList","apiVersion":"audit.k8s.io/v1"}"#,
    ] {
        assert_eq!(read_events(empty_list.as_bytes(), &mut |_| {}), Ok(0));
    }
}

#[test]
fn malformed_event_does_not_hide_others() {
    let nested_arrays = format!("{}1{}", "[".repeat(100_000), "]".repeat(100_000));
    let malformed_events = [
        json!({"user": "x"}).to_string(),
        json!({"user": {"groups": [null]}}).to_string(),
        "7".into(),
        format!(r#"{{"userAgent": {nested_arrays}}}"#),
        r#"{"userAgent": "\ud800"}"#.into(),
    ];

    // Deep nesting and unpaired surrogates do not make an event malformed if they are in fields
    // that Gatepass ignores.
    let mut valid_event = event("idp:mallory", &[], CREDENTIAL_ID);
    valid_event["requestObject"] = json!("DEEP");
    valid_event["responseObject"] = json!("SURROGATE");
    let valid_event = valid_event
        .to_string()
        .replace("\"DEEP\"", &nested_arrays)
        .replace("SURROGATE", r"\ud800\udc01\ud800 1e999");

    let text = format!(
        r#"{{"kind":"EventList","apiVersion":"audit.k8s.io/v1","items":[{},{valid_event}]}}"#,
        malformed_events.join(",")
    );

    let mut usernames = Vec::new();
    let count = read_events(text.as_bytes(), &mut |event| {
        usernames.push(event.map(|event| event.user.username.into_owned()));
    });

    assert_eq!(count, Ok(malformed_events.len() + 1));
    assert!(
        usernames[..malformed_events.len()]
            .iter()
            .all(Option::is_none),
        "{usernames:?}"
    );
    assert_eq!(
        usernames[malformed_events.len()].as_deref(),
        Some("idp:mallory")
    );
}

fn any_json() -> impl Strategy<Value = Value> {
    let key = prop_oneof![
        Just("user".to_owned()),
        Just("username".into()),
        Just("groups".into()),
        Just("extra".into()),
        Just("authentication.kubernetes.io/credential-id".into()),
        Just("requestReceivedTimestamp".into()),
        Just("sourceIPs".into()),
        ".{0,4}",
    ];
    let text = prop_oneof![
        Just(CREDENTIAL_ID.to_owned()),
        Just("X509SHA256=".into()),
        Just(marker()),
        Just("gatepass:session:".into()),
        Just("system:authenticated".into()),
        Just("9999-12-31T23:59:60Z".into()),
        ".{0,12}",
    ];
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        text.prop_map(Value::from),
    ];
    leaf.prop_recursive(5, 60, 6, move |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..6).prop_map(Value::from),
            prop::collection::hash_map(key.clone(), inner, 0..6)
                .prop_map(|map| map.into_iter().collect::<Value>()),
        ]
    })
}

/// Analyzes a list whose items may not be valid events.
fn analyze_list(text: &str) {
    let (rules, keys, revocations) = (rules(), keys(), revocations());
    let context = DetectionContext {
        rules: &rules,
        cluster_id: "c1",
        hmac_keys: &keys,
        revocations: &revocations,
    };
    let _result = read_events(text.as_bytes(), &mut |event| {
        if let Some(event) = event {
            drop(analyze(&event, &context, NOW));
        }
    });
}

proptest! {
    #[test]
    fn arbitrary_json_does_not_panic(items in prop::collection::vec(any_json(), 0..4)) {
        analyze_list(&json!({
            "kind": "EventList",
            "apiVersion": "audit.k8s.io/v1",
            "items": items,
        }).to_string());
    }

    #[test]
    fn arbitrary_users_do_not_panic(
        user in any_json(),
        groups in any_json(),
        id in any_json(),
        time in any_json(),
    ) {
        let mut event = event("", &[], CREDENTIAL_ID);
        event["user"]["username"] = user;
        event["user"]["groups"] = groups;
        event["user"]["extra"][EXTRA_CREDENTIAL_ID] = json!([id, CREDENTIAL_ID]);
        event["requestReceivedTimestamp"] = time;
        analyze_list(
            &json!({
                "kind": "EventList",
                "apiVersion": "audit.k8s.io/v1",
                "items": [event],
            })
            .to_string(),
        );
    }

    #[test]
    fn arbitrary_bytes_do_not_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..200),
        offset in 0_usize..900,
    ) {
        let text = json!({
            "kind": "EventList",
            "apiVersion": "audit.k8s.io/v1",
            "items": [event("a", &["b"], CREDENTIAL_ID)],
        });
        let mut text = text.to_string().into_bytes();
        let offset = offset.min(text.len());
        text.splice(offset..offset, bytes);
        analyze_list(&String::from_utf8_lossy(&text));
    }
}

#[test]
fn splits_only_top_level_items_into_events() {
    let events = json!([{"requestURI": "/\"]},{\\", "items": [1]}, {}]);
    let list = json!({
        "kind": "EventList",
        "apiVersion": "audit.k8s.io/v1",
        "items": events,
        "other": [1],
    });
    let mut urls = Vec::new();
    let count = read_events(list.to_string().as_bytes(), &mut |event| {
        urls.push(event.unwrap().request_uri.into_owned())
    });
    assert_eq!(
        (count, urls),
        (Ok(2), vec!["/\"]},{\\".to_owned(), String::new()])
    );
}

#[test]
fn limits_event_to_32_mib() {
    let list_with_event = |event_size: usize| {
        let event = format!("{{{}}}", " ".repeat(event_size - 2));
        format!(r#"{{"kind":"EventList","apiVersion":"audit.k8s.io/v1","items":[{event}]}}"#)
    };
    let read_list = |event_size| read_events(list_with_event(event_size).as_bytes(), &mut |_| {});
    assert_eq!(read_list(32 << 20), Ok(1));
    assert_eq!(read_list((32 << 20) + 1), Err(EventListError::TooLong));
}

//! Fuzzes what API servers send to the issuer. Users control much of that data: their names, URLs
//! and headers.

use gatepass_core::policy::authorize::{
    self, BREAK_GLASS_GROUP, Decision, EXTRA_CREDENTIAL_ID, EXTRA_SESSION, SubjectAccessReview,
};
use gatepass_core::policy::detection::{
    DetectionContext, DetectionRules, EventListParser, analyze,
};
use serde_json::{Value, json};

use crate::cluster::{FIXTURE, NOW};
use crate::{Target, assert_terminal_safe, to_seeds};

/// Returns the username, groups and `extra` of five callers: Alice with her certificate, Alice as
/// the gateway impersonates her, the revoked user Mallory, a node, and a break-glass user.
fn users() -> [(String, Value, Value); 5] {
    let alice = FIXTURE
        .request_certificate(&FIXTURE.body(&FIXTURE.token))
        .expect("a valid request");
    let (name, groups) = (alice.identity().username(), alice.identity().groups());
    let certificate_groups = json!(
        [
            groups,
            &[alice.marker().into(), "system:authenticated".into()]
        ]
        .concat()
    );
    let credential_id_extra =
        json!({EXTRA_CREDENTIAL_ID: [format!("X509SHA256={}", "0".repeat(64))]});
    [
        (name.into(), certificate_groups, credential_id_extra.clone()),
        (
            name.into(),
            json!(groups),
            json!({EXTRA_SESSION: [alice.marker()]}),
        ),
        ("mallory".into(), Value::Null, credential_id_extra.clone()),
        (
            "system:node:a".into(),
            json!(["system:nodes"]),
            credential_id_extra.clone(),
        ),
        (
            "break-glass:bob".into(),
            json!([BREAK_GLASS_GROUP]),
            credential_id_extra,
        ),
    ]
}

/// A SubjectAccessReview for the authorization webhook. The revoked user Mallory must be denied,
/// unless in the break-glass group.
pub(crate) const REVIEWS: Target = Target {
    name: "reviews",
    seeds: || {
        to_seeds(users().map(|(user, groups, extra)| {
            let spec = json!({"user": user, "uid": "1", "groups": groups, "extra": extra});
            json!({
                "apiVersion": "authorization.k8s.io/v1",
                "kind": "SubjectAccessReview",
                "spec": spec,
            })
        }))
    },
    run: |input| {
        let Ok(review) = SubjectAccessReview::parse(input) else {
            return;
        };
        let (subject, cluster) = (review.user_info(), &FIXTURE.cluster);
        let check_access = |view: &_| {
            authorize::decide(
                &subject,
                &cluster.id,
                &cluster.hmac_keys,
                cluster.providers(),
                view,
                NOW,
            )
        };
        match FIXTURE
            .revocations
            .query(NOW, check_access)
            .expect("the revocation cache is synced")
        {
            Decision::Deny(reason) => assert_terminal_safe(&reason.to_string()),
            Decision::NoOpinion => {
                assert!(subject.user != "mallory" || subject.groups.contains(&BREAK_GLASS_GROUP))
            }
        }
    },
};

/// An audit event list. It is parsed as a stream, so the result must not depend on the chunk
/// boundaries.
pub(crate) const AUDIT_EVENTS: Target = Target {
    name: "audit-events",
    seeds: || {
        let events = users().map(|(username, groups, extra)| {
            json!({
                "auditID": "1",
                "verb": "get",
                "requestURI": "/api?a=[\"],{\\",
                "sourceIPs": ["192.0.2.1"],
                "user": {"username": username, "groups": groups, "extra": extra},
                "requestReceivedTimestamp": "2026-09-21T14:13:20.000000Z",
            })
        });
        to_seeds([json!({
            "kind": "EventList",
            "apiVersion": "audit.k8s.io/v1",
            "metadata": {},
            "items": events,
        })])
    },
    run: |input| {
        thread_local!(static RULES: DetectionRules = DetectionRules::default());
        let analyze_in_chunks = |rules: &DetectionRules, chunk_size: usize| {
            let context = DetectionContext {
                rules,
                cluster_id: &FIXTURE.cluster.id,
                hmac_keys: &FIXTURE.cluster.hmac_keys,
                revocations: &FIXTURE.revocations,
            };
            let (mut list, mut findings) = (EventListParser::default(), Vec::new());
            for chunk in input.chunks(chunk_size) {
                list.feed(chunk, &mut |event| {
                    findings.push(
                        event.and_then(|event| Some(analyze(&event, &context, NOW)?.findings)),
                    );
                });
            }
            (list.finish(), findings)
        };
        let (count, findings) = RULES.with(|rules| analyze_in_chunks(rules, usize::MAX));
        assert_eq!(
            RULES.with(|rules| analyze_in_chunks(rules, 7)),
            (count, findings)
        );
        // No event in an accepted list may be skipped.
        if let (Ok(count), Ok(document)) = (count, serde_json::from_slice::<Value>(input)) {
            assert!(count >= document["items"].as_array().map_or(0, Vec::len));
        }
    },
};

use gatepass_api::revocation::status::Account;
use gatepass_api::revocation::{RevocationSpec, Target};

use super::*;
use crate::policy::revocation::ValidRevocation;
use crate::token::marker::MarkerKey;

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);
const PROVIDER: &str = "https://idp.test";
const SESSION: &str = "wgpt3ylysjjcwdof44ls52t7nq-nhrfgzxfee7glty55p4hlz7qhi";
const CREDENTIAL_ID: &str =
    "X509SHA256=0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

fn keys() -> MarkerKeys {
    MarkerKeys::new(vec![MarkerKey::new(&[7; 32]).unwrap()]).unwrap()
}

fn marker() -> String {
    keys().create(
        "c1",
        "alice",
        ["dev", "sre"],
        SESSION,
        NOW.add_seconds(-100),
        NOW.add_seconds(500),
    )
}

fn view_revoking(targets: &[Target]) -> RevocationView {
    let mut view = RevocationView::default();
    for target in targets {
        let spec = RevocationSpec {
            target: target.clone(),
            logged_in_before: None,
            block_issuance: false,
            reason: Some("stolen".into()),
            expires_at: None,
        };
        view.insert("r", &ValidRevocation::new(&spec, Some(NOW)).unwrap());
    }
    view
}

fn decision(user: &str, groups: &[&str], view: &RevocationView, now: Timestamp) -> Decision {
    let user_info = UserInfo {
        user,
        uid: "u1",
        groups: groups.to_vec(),
        credential_ids: vec![CREDENTIAL_ID],
    };
    decide(&user_info, "c1", &keys(), [PROVIDER].into_iter(), view, now)
}

fn denied_as_revoked(target: &'static str, suggests_login: bool) -> Decision {
    Decision::Deny(DenyReason::Revoked {
        target,
        suggests_login,
        reason: Some("stolen".into()),
    })
}

#[test]
fn gives_no_opinion_for_unrevoked_user() {
    let marker = marker();
    let no_revocations = view_revoking(&[]);
    for groups in [
        &["dev", "sre", &marker, "system:authenticated"][..],
        &["sre", &marker, "dev"],
        &["dev", "system:authenticated"],
        &["gatepass:break-glass", "system:authenticated"],
    ] {
        assert_eq!(
            decision("alice", groups, &no_revocations, NOW),
            Decision::NoOpinion,
            "{groups:?}"
        );
    }
}

#[test]
fn marker_is_valid_only_for_its_identity() {
    let marker = marker();
    let no_revocations = view_revoking(&[]);
    let tampered_marker = marker.replace("wgpt3", "wgpt4");
    for (user, groups) in [
        ("bob", &["dev", "sre", &marker][..]),
        ("alice", &["dev", &marker]),
        ("alice", &["dev", "sre", "system:masters", &marker]),
        (
            "alice",
            &[
                "dev",
                "sre",
                "system:authenticated",
                "system:authenticated",
                &marker,
            ],
        ),
        ("alice", &["dev", "sre", &tampered_marker]),
        ("alice", &["dev", "sre", "gatepass:session:nonsense"]),
        ("alice", &["dev", "sre", "gatepass:"]),
        ("alice", &["dev", "sre", &marker, &marker]),
        ("alice", &["dev", "sre", &marker, "gatepass:break-glass"]),
        ("alice", &["gatepass:break-glass", "gatepass:break-glass"]),
    ] {
        assert_eq!(
            decision(user, groups, &no_revocations, NOW),
            Decision::Deny(DenyReason::Forged),
            "{user} {groups:?}"
        );
    }
}

#[test]
fn marker_expires_with_its_certificate() {
    let marker = marker();
    let groups = ["dev", "sre", marker.as_str()];
    let no_revocations = view_revoking(&[]);
    assert_eq!(
        decision("alice", &groups, &no_revocations, NOW.add_seconds(530)),
        Decision::NoOpinion
    );
    assert_eq!(
        decision("alice", &groups, &no_revocations, NOW.add_seconds(531)),
        Decision::Deny(DenyReason::Expired(Duration::from_secs(31)))
    );
}

#[test]
fn denies_revoked_user_with_reason() {
    let marker = marker();
    let groups = ["dev", "sre", marker.as_str(), "system:authenticated"];
    for target in [
        Target::User("alice".into()),
        Target::Uid("u1".into()),
        Target::Group("sre".into()),
        Target::Session(SESSION.into()),
        Target::CredentialId(CREDENTIAL_ID.into()),
    ] {
        let kind = target.kind();
        assert_eq!(
            decision("alice", &groups, &view_revoking(&[target]), NOW),
            denied_as_revoked(kind, true)
        );
    }
    // Revocations also apply to credentials that Gatepass did not issue.
    let foreign_decision = decision(
        "alice",
        &["dev"],
        &view_revoking(&[Target::Group("dev".into())]),
        NOW.add_seconds(9999),
    );
    assert_eq!(foreign_decision, denied_as_revoked("group", false));
}

#[test]
fn suggests_login_unless_blocked() {
    for (block_issuance, hint) in [
        (false, "; log in again: kubectl gatepass login"),
        (true, ""),
    ] {
        let spec = RevocationSpec {
            target: Target::Group("sre".into()),
            logged_in_before: None,
            block_issuance,
            reason: Some("stolen".into()),
            expires_at: None,
        };
        let mut view = view_revoking(&[Target::User("alice".into())]);
        view.insert("group", &ValidRevocation::new(&spec, Some(NOW)).unwrap());

        let Decision::Deny(reason) = decision("alice", &["dev", "sre", &marker()], &view, NOW)
        else {
            panic!("the user is revoked");
        };
        assert_eq!(
            reason.to_string(),
            format!("Gatepass: access was revoked: stolen{hint}")
        );
    }
}

#[test]
fn only_credential_id_revokes_break_glass() {
    let groups = ["gatepass:break-glass", "system:authenticated"];
    let user_targets = [
        Target::User("break-glass:alice".into()),
        Target::Uid("u1".into()),
    ];
    assert_eq!(
        decision(
            "break-glass:alice",
            &groups,
            &view_revoking(&user_targets),
            NOW
        ),
        Decision::NoOpinion
    );
    let credential_revoked = view_revoking(&[Target::CredentialId(CREDENTIAL_ID.into())]);
    assert_eq!(
        decision("break-glass:alice", &groups, &credential_revoked, NOW),
        denied_as_revoked("credentialId", false)
    );
}

#[test]
fn ignores_role_group_only_in_gateway_requests() {
    let parsed_groups = |extra| {
        let spec = serde_json::json!({"groups": ["gatepass:sudo:admin"], "extra": extra});
        let review = serde_json::json!({
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SubjectAccessReview",
            "spec": spec,
        });
        SubjectAccessReview::parse(review.to_string().as_bytes())
            .unwrap()
            .user_info()
            .groups
            .join(" ")
    };
    assert_eq!(parsed_groups(serde_json::json!({})), "gatepass:sudo:admin");
    assert_eq!(
        parsed_groups(serde_json::json!({super::EXTRA_SESSION: ["marker"]})),
        "marker"
    );
}

#[test]
fn uid_at_untrusted_provider_denies_no_local_user() {
    let spec = serde_json::json!({"target": {"user": "leaver"}, "blockIssuance": true});
    let spec = serde_json::from_value(spec).unwrap();
    let (own_subject_id, _) = SESSION.split_once('-').unwrap();

    for (provider, subject_id, is_denied) in [
        ("https://other.test", "other", false),
        (PROVIDER, "other", true),
        ("https://other.test", own_subject_id, true),
    ] {
        let accounts = [Account {
            provider: provider.into(),
            subject_id: subject_id.into(),
            uid: "u1".into(),
            ..Account::default()
        }];
        let block = ValidRevocation::new(&spec, Some(NOW)).unwrap();
        let mut view = RevocationView::default();
        view.insert("r", &block.with_accounts(&accounts));

        let decision = decision("alice", &["dev", "sre", &marker()], &view, NOW);
        assert_eq!(
            decision != Decision::NoOpinion,
            is_denied,
            "{provider} {subject_id}"
        );
    }
}

//! Configuration changes and revocations that happen while a sudo request is pending.

use gatepass_core::policy::sudo::RoleRequest;

use super::*;

/// Activates this `login` rule for the `admin` role.
fn set_login_rule(issuer: &TestIssuer, rule: &str) {
    issuer.reload(|yaml| yaml.replace("login: {acr: phr}", &format!("login: {rule}")));
}

/// Pairs of a stricter rule and the claims of a login that does not meet it.
fn stricter_rules() -> [(&'static str, Value); 3] {
    [
        ("{maxAge: off, acr: phr}", json!({"acr": "pwd"})),
        ("{maxAge: 5m}", json!({"auth_time": NOW.add_seconds(-601)})),
        ("{maxAge: 5m}", json!({"auth_time": null})),
    ]
}

#[tokio::test]
async fn requester_must_meet_the_current_login_rule() {
    for (rule, weak_login) in stricter_rules() {
        let issuer = issuer();
        let (mut alice, mut bob) = alice_and_bob(&issuer);
        set_login_rule(&issuer, "{maxAge: off}");
        alice.step_up_claims = weak_login;
        let id = alice.request_role("admin").await;
        set_login_rule(&issuer, rule);
        bob.approve(&id).await.assert_state("granted");
        alice
            .request_token(&id)
            .await
            .assert_denied(Error::LoginRuleChanged);
    }
}

#[tokio::test]
async fn approver_must_meet_the_current_login_rule() {
    for (rule, weak_login) in stricter_rules() {
        let issuer = issuer();
        let (mut alice, mut bob) = alice_and_bob(&issuer);
        set_login_rule(&issuer, "{maxAge: off}");
        let id = alice.request_role("admin").await;
        bob.step_up_claims = weak_login;
        bob.approve(&id).await.assert_state("granted");
        set_login_rule(&issuer, rule);
        alice
            .request_token(&id)
            .await
            .assert_denied(Error::ApprovalInvalidated);
    }
}

#[tokio::test]
async fn logins_that_already_meet_a_new_rule_stay_valid() {
    let issuer = issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    set_login_rule(&issuer, "{maxAge: off}");
    let id = alice.request_role("admin").await;
    issuer.set_clock_offset(3000);
    bob.approve(&id).await.assert_state("granted");
    set_login_rule(&issuer, "{maxAge: 0s, acr: phr}");
    alice.request_token(&id).await.assert_issued();
}

#[tokio::test]
async fn pending_request_lists_only_valid_approvals() {
    let issuer = issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    let id = alice.request_role("root").await;
    bob.approve(&id).await.assert_state("waiting");
    issuer.revoke(Target::User("idp:bob".into())).await;
    let pending = test_user(&issuer, "carol", &["oncall"]).approve(&id).await;
    assert_eq!(pending.body["approvedBy"], json!(["idp:carol"]));
    let granted = test_user(&issuer, "dora", &["oncall"]).approve(&id).await;
    granted.assert_state("granted");
    assert_eq!(granted.body["approvedBy"], json!(["idp:carol", "idp:dora"]));
}

#[tokio::test]
async fn approval_is_lost_when_its_identity_provider_is_removed() {
    let issuer = issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    let id = alice.request_role("root").await;
    bob.approve(&id).await.assert_state("waiting");
    let approved_by = || {
        let cluster = Arc::clone(&issuer.app.config.load().cluster);
        let object = issuer.api_server.state().objects[&id].clone();
        let request =
            RoleRequest::from_object(&id, &object, &cluster.id, &cluster.hmac_keys).unwrap();
        let api_request = issuer.app.revocations.query(NOW, |view| {
            request.to_api(&cluster.sudo_policy(), view, NOW)
        });
        api_request.unwrap().approved_by
    };
    assert_eq!(approved_by(), ["idp:bob"]);
    issuer.reload(|yaml| yaml.replace(ISSUER, OTHER_ISSUER));
    assert!(approved_by().is_empty());
}

#[tokio::test]
async fn removing_authn_context_invalidates_request() {
    let issuer = issuer();
    let id = test_user(&issuer, "alice", &["dev"])
        .request_role("admin")
        .await;
    let mut object = issuer.api_server.state().objects[&id].clone();
    let cluster = &issuer.app.config.load().cluster;
    let is_authentic = |object: &Value| {
        RoleRequest::from_object(&id, object, &cluster.id, &cluster.hmac_keys).is_some()
    };
    assert!(is_authentic(&object));
    // The authentication context is stored as an extra group, so this removes it.
    object["spec"]["asker"]["groups"] = json!(["dev"]);
    assert!(!is_authentic(&object));
}

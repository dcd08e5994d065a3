//! Requesting a role, approving it and obtaining the token. Alice is the requester; Bob and Carol
//! are approvers.

mod authn_records;
mod incidents;
mod notifications;
mod rule_changes;
mod waiting;

use std::fmt::Display;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::BASE64URL_NOPAD;
use gatepass_api::revocation::{RevocationSpec, Target};
use gatepass_api::sudo::{State, Terms};
use gatepass_core::policy::sudo::{Error, StepUpError};
use gatepass_core::refusal::Refusal;
use gatepass_core::token::id_token;

use super::gateway::csr_key_id;
use super::*;

pub(super) const ROLES: &str = r"
gateway: {}
sudo:
- {role: admin, for: [dev], reason: 'INC-\d+.*', login: {acr: phr}, approval: {by: [oncall]}}
- {role: root, for: [dev], approval: {by: [oncall], count: 2}}
- {role: debug, for: [dev], longest: 1h}
- {role: lax, for: [dev], login: {maxAge: off}}
- {role: dba, for: [dba]}
";

pub(super) fn issuer() -> TestIssuer {
    TestIssuer::configured(|yaml| yaml + ROLES)
}

/// A user with a regular session.
pub(super) struct TestUser<'a> {
    issuer: &'a TestIssuer,
    session: ExchangeRequest,
    /// Merged into the claims of the user's next re-authentication.
    step_up_claims: Value,
}

pub(super) fn test_user<'a>(issuer: &'a TestIssuer, name: &str, groups: &[&str]) -> TestUser<'a> {
    let session = ExchangeRequest::with_claims(
        json!({"sub": name, "preferred_username": name, "groups": groups}),
    );
    TestUser {
        issuer,
        session,
        step_up_claims: json!({}),
    }
}

fn alice_and_bob(issuer: &TestIssuer) -> (TestUser<'_>, TestUser<'_>) {
    (
        test_user(issuer, "alice", &["dev"]),
        test_user(issuer, "bob", &["oncall"]),
    )
}

fn role_request(changes: Value) -> Value {
    let mut role_request = json!({"role": "admin", "reason": "INC-42", "key": csr_key_id()});
    merge(&mut role_request, &changes);
    json!({"ask": role_request})
}

fn insufficient_acr(required: &[&str], reported: &[&str]) -> Refusal {
    let [required, reported] =
        [required, reported].map(|names| names.iter().map(ToString::to_string).collect());
    StepUpError::InsufficientAcr { required, reported }.into()
}

impl TestUser<'_> {
    async fn send(&mut self, path: &str, members: Value) -> Outcome {
        let now = (self.issuer.app.clock)();
        merge(
            &mut self.session.claims,
            &json!({"iat": now, "exp": now + Duration::from_secs(120)}),
        );
        self.session.proof_claims = json!({"iat": now});
        self.session.members = members;
        self.issuer.post_to(path, &self.session).await
    }

    async fn send_action(&mut self, action: &Value) -> Outcome {
        self.send("/v1/sudo", json!({"csr": null, "action": action}))
            .await
    }

    /// Returns the claims of an ID token whose nonce confirms the role request in `terms_json`.
    fn confirmation_claims(&self, terms_json: &Value) -> Value {
        let terms: Terms = serde_json::from_value(terms_json.clone()).unwrap();
        let nonce = digest(&SHA256, terms.preimage(self.issuer.cluster_id()).as_bytes());
        let mut claims = self.session.claims.clone();
        let login_claims = json!({
            "nonce": BASE64URL_NOPAD.encode(nonce.as_ref()),
            "acr": "phr",
            "auth_time": claims["iat"],
        });
        merge(&mut claims, &login_claims);
        merge(&mut claims, &self.step_up_claims);
        claims
    }

    async fn send_confirmation(&mut self, action: &Value, token: &str) -> Outcome {
        self.send(
            "/v1/sudo",
            json!({"csr": null, "action": action, "confirmation": token}),
        )
        .await
    }

    /// Performs an action in two calls: the first returns the request's terms, and the second
    /// confirms them with a new ID token.
    async fn send_and_confirm(&mut self, action: &Value) -> Outcome {
        let terms_response = self.send_action(action).await;
        if terms_response.status != StatusCode::OK {
            return terms_response;
        }
        self.send_confirmation(
            action,
            &IDP.sign("ES256", &self.confirmation_claims(&terms_response.body)),
        )
        .await
    }

    /// Requests a role and returns the request's ID.
    pub(super) async fn request_role(&mut self, role: &str) -> String {
        self.request_role_because(role, "INC-42").await
    }

    pub(super) async fn request_role_because(&mut self, role: &str, reason: &str) -> String {
        let body = self
            .send_and_confirm(&role_request(json!({"role": role, "reason": reason})))
            .await
            .body;
        body["id"]
            .as_str()
            .unwrap_or_else(|| panic!("{body}"))
            .to_owned()
    }

    pub(super) async fn approve(&mut self, id: &str) -> Outcome {
        self.send_and_confirm(&json!({"approve": id})).await
    }

    pub(super) async fn request_token(&mut self, id: &str) -> Outcome {
        self.send("/v1/certificates", json!({"sudo": id})).await
    }
}

impl Outcome {
    #[track_caller]
    fn assert_denied(&self, expected: impl Display) {
        assert_eq!(self.status, StatusCode::FORBIDDEN, "{}", self.body);
        assert!(
            self.body["detail"]
                .as_str()
                .unwrap()
                .contains(&expected.to_string()),
            "{}",
            self.body
        );
    }

    #[track_caller]
    fn assert_state(&self, state: &str) {
        assert_eq!(self.body["state"], state, "{}", self.body);
    }
}

impl TestIssuer {
    /// Sets the clock to `NOW.add_seconds(seconds)`, and marks the revocation cache as synced at
    /// that time.
    pub(super) fn set_clock_offset(&self, seconds: i64) {
        self.clock
            .store(NOW.add_seconds(seconds).to_unix(), Ordering::Relaxed);
        self.cache.mark_synced(NOW.add_seconds(seconds));
    }

    pub(super) async fn revoke(&self, target: Target) {
        let spec: RevocationSpec = serde_json::from_value(json!({"target": target})).unwrap();
        self.app
            .revocation_writer
            .put("by-an-operator", &spec)
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn grant_expiry_is_fixed_at_approval() {
    let issuer = issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    let id = alice.request_role("admin").await;
    issuer.set_clock_offset(3000);
    bob.approve(&id).await.assert_state("granted");
    for offset in [3000, 4000] {
        issuer.set_clock_offset(offset);
        // The certificate lasts until the grant ends, although Alice's ID tokens are valid for only
        // two minutes, as GitLab's are.
        assert_eq!(
            alice.request_token(&id).await.assert_issued()["notAfter"],
            "2026-09-21T15:33:20Z"
        );
        bob.approve(&id)
            .await
            .assert_denied(Error::WrongState(State::Granted));
    }
    issuer.set_clock_offset(4800);
    alice
        .request_token(&id)
        .await
        .assert_denied(Error::WrongState(State::Ended));
}

#[tokio::test]
async fn issues_no_token_unless_granted() {
    let issuer = issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    let (denied_id, expired_id) = (
        alice.request_role("admin").await,
        alice.request_role("root").await,
    );
    alice
        .request_token(&denied_id)
        .await
        .assert_denied(Error::WrongState(State::Waiting));
    bob.send_action(&json!({"deny": denied_id}))
        .await
        .assert_state("denied");
    issuer.set_clock_offset(3600);
    for (id, state) in [(denied_id, State::Denied), (expired_id, State::Expired)] {
        bob.approve(&id)
            .await
            .assert_denied(Error::WrongState(state));
        alice
            .request_token(&id)
            .await
            .assert_denied(Error::WrongState(state));
    }
}

#[tokio::test]
async fn rejects_request_outside_role_limits() {
    let issuer = issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);

    bob.send_and_confirm(&role_request(json!({})))
        .await
        .assert_denied(Error::NotEligible);

    let ambiguous = || {
        Error::UnknownOrAmbiguousRole(["admin", "root", "debug", "lax"].map(String::from).into())
    };
    for (changes, expected) in [
        (json!({"role": "dba"}), ambiguous()),
        (json!({"role": null}), ambiguous()),
        (json!({"seconds": 1801}), Error::TooLong(1800)),
        (
            json!({"reason": "no INC-42"}),
            Error::ReasonMismatch(r"INC-\d+.*".into()),
        ),
        (json!({"reason": "INC-42\u{1b}[2K"}), Error::InvalidReason),
        (
            json!({"reason": "INC-42        bob wants"}),
            Error::InvalidReason,
        ),
        (
            json!({"reason": format!("INC-{}", "4".repeat(497))}),
            Error::InvalidReason,
        ),
        (json!({"role": "debug", "reason": ""}), Error::InvalidReason),
    ] {
        alice
            .send_and_confirm(&role_request(changes))
            .await
            .assert_denied(expected);
    }

    assert!(issuer.api_server.state().objects.is_empty());
}

#[tokio::test]
async fn stores_nothing_before_reauthentication() {
    let issuer = issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    let draft = alice
        .send_action(&role_request(json!({"role": "debug"})))
        .await
        .body;
    assert_eq!(draft["login"], json!({"max_age": "300"}));
    alice
        .request_token(draft["id"].as_str().unwrap())
        .await
        .assert_denied(Error::NotFound);
    let id = alice.request_role("admin").await;
    let terms = bob.send_action(&json!({"approve": id})).await.body;
    assert_eq!(
        terms["login"],
        json!({"acr_values": "phr", "max_age": "120", "prompt": "login"})
    );
    alice
        .request_token(&id)
        .await
        .assert_denied(Error::WrongState(State::Waiting));
}

#[tokio::test]
async fn rejects_weak_stale_or_unrelated_confirmation() {
    let issuer = issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    let id = alice.request_role("admin").await;
    let request = role_request(json!({"reason": "INC-43"}));

    for (user, action, max_auth_age, group_error) in [
        (&mut alice, request, 600, Error::NotEligible),
        (&mut bob, json!({"approve": id}), 300, Error::NotAnApprover),
    ] {
        for (claims, expected) in [
            (
                json!({"acr": "1", "amr": ["pwd"]}),
                insufficient_acr(&["phr"], &["1", "pwd"]),
            ),
            (json!({"acr": null}), insufficient_acr(&["phr"], &[])),
            (
                json!({"auth_time": NOW.add_seconds(-max_auth_age - 1)}),
                StepUpError::TooOld(Duration::from_secs((max_auth_age + 1).unsigned_abs())).into(),
            ),
            (
                json!({"auth_time": null}),
                StepUpError::MissingAuthTime.into(),
            ),
            (json!({"sub": "mallory"}), StepUpError::OtherAccount.into()),
            (
                json!({"nonce": user.session.login.nonce()}),
                StepUpError::NonceMismatch.into(),
            ),
            (json!({"nonce": null}), StepUpError::NonceMismatch.into()),
            (
                json!({"aud": "wiki"}),
                StepUpError::Token(id_token::Error::WrongAudience).into(),
            ),
            (
                json!({"exp": NOW.add_seconds(-30)}),
                StepUpError::Token(id_token::Error::Expired(Duration::from_secs(30))).into(),
            ),
            (json!({"groups": []}), group_error.into()),
        ] {
            user.step_up_claims = claims;
            user.send_and_confirm(&action).await.assert_denied(expected);
        }

        user.step_up_claims = json!({"auth_time": NOW.add_seconds(-max_auth_age)});
        let terms = user.send_action(&action).await.body;
        let forged = OTHER_IDP.sign("ES256", &user.confirmation_claims(&terms));
        user.send_confirmation(&action, &forged)
            .await
            .assert_denied(StepUpError::Token(id_token::Error::BadSignature));

        assert_eq!(user.send_and_confirm(&action).await.status, StatusCode::OK);
    }
}

#[tokio::test]
async fn only_the_users_provider_can_confirm() {
    let issuer = TestIssuer::configured(|yaml| {
        let groups = "prefix: 'other:'}\n      groups: {claim: groups, prefix: 'other:'}";
        let roles = "\ngateway: {}\nsudo: [{role: admin, for: ['other:dev']}]";
        with_second_provider(&yaml).replace("prefix: 'other:'}", groups) + roles
    });
    let mut alice = test_user(&issuer, "alice", &["dev"]);
    alice.session.claims["iss"] = OTHER_ISSUER.into();
    alice.session.token = Some(OTHER_IDP.sign("ES256", &alice.session.claims));
    let action = role_request(json!({}));
    let terms = alice.send_action(&action).await.body;
    let claims = alice.confirmation_claims(&terms);

    let forged = IDP.sign("ES256", &claims);
    let response = alice.send_confirmation(&action, &forged).await;
    response.assert_denied(StepUpError::Token(id_token::Error::BadSignature));

    let genuine = OTHER_IDP.sign("ES256", &claims);
    let response = alice.send_confirmation(&action, &genuine).await;
    assert_eq!(response.status, StatusCode::OK, "{}", response.body);
}

#[tokio::test]
async fn accepts_provider_variations_in_confirmation() {
    for (role, claims) in [
        ("admin", json!({"acr": "phr"})),
        ("admin", json!({"acr": "1", "acrs": ["c1", "phr"]})),
        ("admin", json!({"acr": null, "amr": ["pwd", "phr"]})),
        ("lax", json!({"auth_time": null})),
    ] {
        let issuer = issuer();
        let mut alice = TestUser {
            step_up_claims: claims,
            ..test_user(&issuer, "alice", &["dev"])
        };
        let id = alice.request_role(role).await;
        assert!(issuer.api_server.state().objects.contains_key(&id));
    }
}

#[tokio::test]
async fn any_listed_acr_is_accepted() {
    let issuer =
        TestIssuer::configured(|yaml| yaml + &ROLES.replace("acr: phr", "acr: [mfa, user]"));
    let mut alice = test_user(&issuer, "alice", &["dev"]);
    let request = role_request(json!({}));
    assert_eq!(
        alice.send_action(&request).await.body["login"]["acr_values"],
        "mfa"
    );
    alice
        .send_and_confirm(&request)
        .await
        .assert_denied(insufficient_acr(&["mfa", "user"], &["phr"]));
    alice.step_up_claims = json!({"amr": ["user"]});
    alice
        .send_and_confirm(&request)
        .await
        .assert_state("waiting");
}

#[tokio::test]
async fn approval_is_bound_to_displayed_terms() {
    let issuer = issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    let approve = json!({"approve": alice.request_role("admin").await});
    let changed_terms = json!({
        "user": "idp:carol",
        "session": "a-b",
        "role": "debug",
        "reason": "INC-1",
        "seconds": 60,
    });
    for (name, value) in changed_terms.as_object().unwrap() {
        let mut terms = bob.send_action(&approve).await.body;
        terms[name] = value.clone();
        let token = IDP.sign("ES256", &bob.confirmation_claims(&terms));
        bob.send_confirmation(&approve, &token)
            .await
            .assert_denied(StepUpError::NonceMismatch);
    }
}

#[tokio::test]
async fn rejects_self_approval() {
    let issuer = issuer();
    let id = test_user(&issuer, "alice", &["dev"])
        .request_role("admin")
        .await;
    for changed_claims in [
        json!({}),
        json!({"preferred_username": "alicia"}),
        json!({"sub": "at-another-client"}),
    ] {
        let mut alice_as_approver = test_user(&issuer, "alice", &["oncall"]);
        merge(&mut alice_as_approver.session.claims, &changed_claims);
        alice_as_approver
            .approve(&id)
            .await
            .assert_denied(Error::SelfApproval);
    }
}

#[tokio::test]
async fn outsiders_cannot_access_request() {
    let issuer = issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    let id = alice.request_role("admin").await;
    let mut mallory = test_user(&issuer, "mallory", &["dev"]);
    mallory
        .approve(&id)
        .await
        .assert_denied(Error::NotAnApprover);
    mallory
        .send_action(&json!({"deny": id}))
        .await
        .assert_denied(Error::NotAnApprover);
    let other_ticket = issuer.app.config.load().cluster.encode_with_mac(
        gatepass_core::token::marker::MacDomain::SudoTicket,
        &(&id, "her-session"),
    );
    mallory
        .send("/v1/sudo/wait", json!({"ticket": other_ticket}))
        .await
        .assert_denied(Error::NotFound);
    mallory
        .send("/v1/sudo/wait", json!({"ticket": id}))
        .await
        .assert_denied(Error::NotFound);
    assert_eq!(mallory.send_action(&json!("list")).await.body, json!([]));
    assert_eq!(bob.send_action(&json!("list")).await.body[0]["id"], id);
    issuer.api_server.take_requests();
    mallory
        .approve("../revocations/x")
        .await
        .assert_denied(Error::NotFound);
    assert_eq!(issuer.api_server.take_requests(), [""; 0]);
}

#[tokio::test]
async fn requires_two_distinct_approvers() {
    let issuer = issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    let id = alice.request_role("root").await;
    bob.approve(&id).await.assert_state("waiting");
    test_user(&issuer, "bob", &["oncall"])
        .approve(&id)
        .await
        .assert_state("waiting");
    issuer.api_server.state().conflicts = 1;
    test_user(&issuer, "carol", &["oncall"])
        .approve(&id)
        .await
        .assert_state("granted");
    alice.request_token(&id).await.assert_issued();
}

#[tokio::test]
async fn token_is_bound_to_requester() {
    let issuer = issuer();
    let mut alice = test_user(&issuer, "alice", &["dev"]);
    let id = alice.request_role("debug").await;
    let other_key = json!({"sudo": id, "csr": fakes::csr(CsrKey::P256)});
    alice
        .send("/v1/certificates", other_key)
        .await
        .assert_denied(Error::OtherSession);
    for name in ["alice", "mallory"] {
        test_user(&issuer, name, &["dev"])
            .request_token(&id)
            .await
            .assert_denied(Error::OtherSession);
    }
    alice.request_token(&id).await.assert_issued();
    alice.session.claims["preferred_username"] = "alicia".into();
    alice
        .request_token(&id)
        .await
        .assert_denied(Error::OtherSession);
}

#[tokio::test]
async fn rechecks_policy_at_issuance() {
    let issuer = issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    let id = alice.request_role("admin").await;
    bob.approve(&id).await.assert_state("granted");
    for (old_text, new_text, expected) in [
        ("by: [oncall]", "by: [security]", Error::ApprovalInvalidated),
        (
            "by: [oncall]",
            "by: [oncall], count: 2",
            Error::ApprovalInvalidated,
        ),
        (
            "role: admin",
            "role: admin, longest: 5m",
            Error::TooLong(300),
        ),
    ] {
        issuer.reload(|yaml| yaml.replacen(old_text, new_text, 1));
        alice.request_token(&id).await.assert_denied(expected);
    }
    issuer.reload(|yaml| yaml);
    alice.request_token(&id).await.assert_issued();
    alice.session.claims["groups"] = json!([]);
    alice
        .request_token(&id)
        .await
        .assert_denied(Error::NotEligible);
}

#[tokio::test]
async fn revoked_user_is_not_a_valid_approver() {
    let issuer = issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    let (first_id, second_id) = (
        alice.request_role("admin").await,
        alice.request_role("root").await,
    );
    bob.approve(&first_id).await.assert_state("granted");
    issuer.revoke(Target::User("idp:bob".into())).await;
    bob.approve(&second_id)
        .await
        .assert_denied("access was revoked");
    alice
        .request_token(&first_id)
        .await
        .assert_denied(Error::ApprovalInvalidated);
}

#[tokio::test]
async fn group_revocation_invalidates_approval() {
    let issuer = issuer();
    let id = test_user(&issuer, "alice", &["dev"])
        .request_role("root")
        .await;
    test_user(&issuer, "carl", &["oncall", "guests"])
        .approve(&id)
        .await
        .assert_state("waiting");
    issuer.revoke(Target::Group("guests".into())).await;
    test_user(&issuer, "dora", &["oncall"])
        .approve(&id)
        .await
        .assert_state("waiting");
}

#[tokio::test]
async fn ignores_tampered_or_copied_object() {
    let issuer = issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    let id = alice.request_role("admin").await;
    let mut object = issuer.api_server.state().objects[&id].clone();
    let mut copy = object.clone();
    copy["metadata"]["name"] = "aaaaaaaa".into();
    issuer.api_server.state().insert("aaaaaaaa", copy);
    bob.approve("aaaaaaaa").await.assert_denied(Error::NotFound);
    let forged_approval = json!({
        "user": "idp:bob",
        "uid": "",
        "groups": ["oncall"],
        "session": "a-b",
        "loginTime": NOW,
    });
    merge(
        &mut object["spec"],
        &json!({"until": NOW.add_seconds(600), "approvals": [forged_approval]}),
    );
    issuer.api_server.state().insert(&id, object);
    alice
        .request_token(&id)
        .await
        .assert_denied(Error::NotFound);
}

#[tokio::test]
async fn stores_no_request_if_audit_fails() {
    let issuer = TestIssuer::with_sink(
        |yaml| yaml + ROLES,
        MemorySink {
            broken: true,
            ..MemorySink::default()
        },
    );
    let response = test_user(&issuer, "alice", &["dev"])
        .send_and_confirm(&role_request(json!({})))
        .await;
    response.assert_refused(503, "audit_unavailable");
    assert!(issuer.api_server.state().objects.is_empty());
}

#[tokio::test]
async fn rejects_workloads() {
    let issuer = TestIssuer::configured(|yaml| {
        let rule = "    claimValidationRules: [{claim: sub, requiredValue: job}]\n    clients:";
        yaml.replace("[browser]", "[workload]")
            .replace("    clients:", rule)
            .replace("prefix: \"\"", "prefix: d")
            + ROLES
    });
    // The prefix `d` turns the group `ev` into `dev`, which is eligible for the role.
    test_user(&issuer, "job", &["ev"])
        .send_and_confirm(&role_request(json!({})))
        .await
        .assert_denied(Error::Workload);
}

#[tokio::test]
async fn limits_stored_requests_per_user() {
    let issuer = issuer();
    let mut alice = test_user(&issuer, "alice", &["dev"]);
    // The last request repeats the first. A duplicate is not stored again, so it is accepted even
    // at the limit.
    for number in (0..200).chain([0]) {
        alice
            .send_and_confirm(&role_request(json!({"reason": format!("INC-{number}")})))
            .await
            .assert_state("waiting");
    }
    alice
        .send_and_confirm(&role_request(json!({"reason": "INC-200"})))
        .await
        .assert_denied(Error::DailyLimit(200));
    for (seconds, expected_count) in [(30 * 86400, 200), (30 * 86400 + 1, 0)] {
        issuer.set_clock_offset(seconds);
        issuer
            .app
            .sudo_requests
            .sweep(&issuer.app.clock)
            .await
            .unwrap();
        assert_eq!(issuer.api_server.state().objects.len(), expected_count);
    }
}

#[tokio::test]
async fn refused_write_grants_no_role() {
    let issuer = issuer();
    issuer.api_server.state().denied = vec!["POST sudorequests"];

    let response = test_user(&issuer, "alice", &["dev"])
        .send_and_confirm(&role_request(json!({"role": "lax"})))
        .await;

    response.assert_refused(403, "not_permitted");
    let detail = response.body["detail"].as_str().unwrap();
    assert!(detail.contains("the request was denied"), "{detail}");
}

#[tokio::test]
async fn failing_api_server_gives_its_reason_and_another_way_in() {
    let issuer = issuer();
    issuer.api_server.state().broken = true;

    let response = test_user(&issuer, "alice", &["dev"])
        .send_action(&role_request(json!({"role": "lax"})))
        .await;

    response.assert_refused(500, "internal");
    let detail = response.body["detail"].as_str().unwrap();
    assert!(detail.contains("revocations are broken"), "{detail}");
    assert!(detail.contains("break-glass"), "{detail}");
}

#[tokio::test]
async fn accepts_omitted_role_and_reason_of_maximum_length() {
    let issuer = issuer();
    let role_request = role_request(json!({"role": null, "reason": "x".repeat(500)}));
    test_user(&issuer, "dora", &["dba"])
        .send_and_confirm(&role_request)
        .await
        .assert_state("granted");
}

#[tokio::test]
async fn reports_withdrawn_or_revoked_request() {
    let issuer = issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    let (withdrawn_id, waiting_id) = (
        alice.request_role("admin").await,
        alice.request_role("root").await,
    );
    alice
        .send_action(&json!({"deny": withdrawn_id}))
        .await
        .assert_state("withdrawn");
    issuer.revoke(Target::User("idp:alice".into())).await;
    bob.approve(&waiting_id)
        .await
        .assert_denied(Error::WrongState(State::Ended));
}

#[tokio::test]
async fn retired_key_only_lists_requests() {
    let issuer = issuer();
    let (mut alice, mut bob) = alice_and_bob(&issuer);
    let (pending, granted) = (
        alice.request_role("admin").await,
        alice.request_role("debug").await,
    );
    let [.., overlap, remove] = issuer.rotation_steps(KeyAlgorithm::DEFAULT);
    issuer.load_keys(&overlap, |_| {});
    alice.request_token(&granted).await.assert_issued();

    issuer.load_keys(&remove, |_| {});
    assert_eq!(
        alice
            .send_action(&json!("list"))
            .await
            .body
            .as_array()
            .unwrap()
            .len(),
        2
    );
    alice
        .request_token(&granted)
        .await
        .assert_denied(Error::NotFound);
    bob.approve(&pending).await.assert_denied(Error::NotFound);
}

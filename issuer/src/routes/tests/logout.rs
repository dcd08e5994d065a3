//! `POST /v1/logout`: only a client that has a session's key can revoke that session.

use gatepass_api::revocation::{Subject, Target};
use gatepass_core::flows::logout::{MAX_REVOKED_SESSIONS, MAX_REVOKED_TOKENS};
use gatepass_core::token::ids::{base32, subject_id};

use super::*;

const PATH: &str = "/v1/logout";

/// Turns `request` into a valid logout request for the same session, with a token signed over the
/// request's claims.
pub(super) fn logout_request(mut request: ExchangeRequest) -> ExchangeRequest {
    let token = request
        .token
        .clone()
        .unwrap_or_else(|| IDP.sign(request.alg, &request.claims));
    request
        .raw_body
        .get_or_insert_with(|| json!({"token": token}).to_string());
    request
}

fn with_body(body: Value) -> ExchangeRequest {
    ExchangeRequest {
        raw_body: Some(body.to_string()),
        ..ExchangeRequest::new()
    }
}

fn logged_in_at(login_time: Timestamp) -> ExchangeRequest {
    let mut request = ExchangeRequest::new();
    request.login = ClientSession::new(login_time.to_unix().unsigned_abs());
    request.claims = claims(&request.login);
    request.claims["iat"] = json!(login_time);
    request
}

#[track_caller]
fn assert_logged_out(response: &Outcome) {
    assert_eq!(response.status, StatusCode::NO_CONTENT, "{}", response.body);
}

/// Asserts that the logout is refused and that nothing was revoked.
async fn assert_logout_refused(request: ExchangeRequest, status: u16, code: &str) {
    let issuer = TestIssuer::new();
    issuer
        .post_to(PATH, &logout_request(request))
        .await
        .assert_refused(status, code);
    assert!(issuer.stored_revocations().is_empty(), "{code}");
}

/// Returns a distinct session ID of `subject` for each `number`.
pub(super) fn session_id(subject: &str, number: usize) -> String {
    format!(
        "{}-{}",
        subject_id(ISSUER, subject),
        base32(&(number as u128).to_be_bytes())
    )
}

fn revoke_delegation_request(delegation_id: &str) -> ExchangeRequest {
    let mut request = ExchangeRequest::new();
    request.raw_body = Some(
        json!({"token": IDP.sign(request.alg, &request.claims), "lent": delegation_id}).to_string(),
    );
    request
}

/// Revokes a session directly in the store, as the dashboard's logout does. Returns whether it
/// succeeded.
pub(super) async fn log_out(issuer: &TestIssuer, session: String, login_time: Timestamp) -> bool {
    let logout = issuer
        .app
        .config
        .load()
        .cluster
        .session_logout(session, login_time);
    issuer.app.revocation_writer.log_out(&logout).await.is_ok()
}

#[tokio::test]
async fn users_revoke_only_their_own_delegations() {
    let (issuer, delegation_id) = (TestIssuer::new(), session_id("subject-1", 0));
    assert_logged_out(
        &issuer
            .post_to(PATH, &revoke_delegation_request(&delegation_id))
            .await,
    );
    assert_eq!(
        issuer.stored_revocations()[0].spec.target,
        Target::Session(delegation_id)
    );
    assert_logout_refused(
        revoke_delegation_request(&session_id("subject-2", 0)),
        403,
        "not_permitted",
    )
    .await;
}

#[tokio::test]
async fn rejects_malformed_delegation_id() {
    let own_subject_id = subject_id(ISSUER, "subject-1");
    for delegation_id in [
        format!("{own_subject_id}-/"),
        format!("{own_subject_id}-"),
        own_subject_id,
    ] {
        assert_logout_refused(
            revoke_delegation_request(&delegation_id),
            400,
            "malformed_request",
        )
        .await;
    }
}

#[tokio::test]
async fn delegation_limit_does_not_block_login_or_logout() {
    let issuer = TestIssuer::new();
    for number in 1..MAX_REVOKED_TOKENS {
        assert!(log_out(&issuer, session_id("subject-1", number), NOW).await);
    }
    let last_allowed = revoke_delegation_request(&session_id("subject-1", 0));
    assert_logged_out(&issuer.post_to(PATH, &last_allowed).await);
    let over_limit = revoke_delegation_request(&session_id("subject-1", MAX_REVOKED_TOKENS));
    issuer
        .post_to(PATH, &over_limit)
        .await
        .assert_refused(403, "not_permitted");
    assert_logged_out(&issuer.post_to(PATH, &last_allowed).await);
    assert_eq!(issuer.stored_revocations().len(), MAX_REVOKED_TOKENS);
    issuer
        .exchange(&ExchangeRequest::new())
        .await
        .assert_issued();
    assert_logged_out(
        &issuer
            .post_to(PATH, &logout_request(ExchangeRequest::new()))
            .await,
    );
}

#[tokio::test(start_paused = true)]
async fn enforces_logout_limit_across_replicas() {
    let (issuer, mut replica) = (TestIssuer::new(), TestIssuer::new());
    replica.api_server = issuer.api_server.clone();
    replica.restart();
    // These revocations have already expired, but they count against the limit until the periodic
    // cleanup deletes them.
    let log_out_expired = |number| {
        log_out(
            &issuer,
            session_id("subject-1", number),
            NOW.add_seconds(-13 * 3600),
        )
    };
    futures_util::future::join_all((0..MAX_REVOKED_SESSIONS + 50).map(log_out_expired)).await;
    assert_eq!(issuer.stored_revocations().len(), MAX_REVOKED_SESSIONS);
    let _never_returns =
        tokio::time::timeout(Duration::from_secs(5), replica.app.watch_revocations()).await;
    let response = replica
        .post_to(PATH, &logout_request(ExchangeRequest::new()))
        .await;
    response.assert_refused(403, "not_permitted");
    for subject in ["subject-2", "subject-3", "subject-4"] {
        assert!(log_out(&replica, session_id(subject, 0), NOW).await);
    }
}

#[tokio::test]
async fn revocation_lasts_until_session_expires() {
    let issuer = TestIssuer::new();
    let request = ExchangeRequest::new();
    let session = issuer.exchange(&request).await.assert_issued()["session"]
        .as_str()
        .unwrap()
        .to_owned();

    assert_logged_out(&issuer.post_to(PATH, &logout_request(request)).await);

    let [revocation] = &issuer.stored_revocations()[..] else {
        panic!()
    };
    assert_eq!(revocation.metadata.name, format!("logout-{session}"));
    let spec = &revocation.spec;
    assert_eq!(spec.target, Target::Session(session.clone()));
    assert_eq!(
        spec.logged_in_before.as_deref(),
        Some("2026-09-21T14:13:20Z")
    );
    assert_eq!(spec.expires_at.as_deref(), Some("2026-09-22T02:13:50Z"));
    assert_eq!(
        (spec.block_issuance, spec.reason.as_deref()),
        (false, Some("logged out"))
    );

    // Issuing a certificate waits for its audit record, which flushes all earlier records.
    issuer
        .exchange(&ExchangeRequest::new())
        .await
        .assert_issued();
    let record = issuer
        .audit_sink
        .records()
        .into_iter()
        .find(|record| record["event"] == "session.ended")
        .unwrap();
    assert_eq!(
        (&record["session"], &record["subject"]),
        (&json!(session), &json!("subject-1"))
    );
}

#[tokio::test]
async fn blocks_issuance_only_for_that_session() {
    let issuer = TestIssuer::new();
    let request = ExchangeRequest::new();
    let claims = request.claims.clone();
    let mut request = logout_request(request);
    assert_logged_out(&issuer.post_to(PATH, &request).await);
    (request.raw_body, request.claims) = (None, claims);
    issuer
        .exchange(&request)
        .await
        .assert_refused(403, "revoked");
    issuer
        .exchange(&ExchangeRequest::new())
        .await
        .assert_issued();
}

#[tokio::test]
async fn logout_is_idempotent() {
    let issuer = TestIssuer::new();
    let request = logout_request(ExchangeRequest::new());
    assert_logged_out(&issuer.post_to(PATH, &request).await);
    let version = issuer.api_server.state().version;
    assert_logged_out(&issuer.post_to(PATH, &request).await);
    assert_eq!(issuer.api_server.state().version, version);
    assert_eq!(issuer.stored_revocations().len(), 1);
}

#[tokio::test]
async fn accepts_expired_token() {
    let issuer = TestIssuer::new();
    let mut request = logged_in_at(NOW.add_seconds(-3600));
    request.claims["exp"] = json!(NOW.add_seconds(-3000));
    assert_logged_out(&issuer.post_to(PATH, &logout_request(request)).await);
    assert_eq!(
        issuer.stored_revocations()[0]
            .spec
            .logged_in_before
            .as_deref(),
        Some("2026-09-21T13:13:20Z")
    );
}

#[tokio::test]
async fn revokes_session_that_appears_expired() {
    let issuer = TestIssuer::new();
    let expired_by_issuer_clock = logged_in_at(NOW.add_seconds(-13 * 3600));
    assert_logged_out(
        &issuer
            .post_to(PATH, &logout_request(expired_by_issuer_clock))
            .await,
    );
    assert_eq!(issuer.stored_revocations().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn sweeps_expired_revocations() {
    let issuer = TestIssuer::new();
    assert_logged_out(
        &issuer
            .post_to(PATH, &logout_request(ExchangeRequest::new()))
            .await,
    );
    let watch_task = tokio::spawn(issuer.app.watch_revocations());
    let sleep_minutes = async |n: u64| tokio::time::sleep(Duration::from_secs(60 * n)).await;
    // The webhook accepts a session marker for 30 s past its expiry, so the revocation must last
    // that long too.
    for (elapsed, count) in [(0, 1), (12 * 3600 + 29, 1), (12 * 3600 + 30, 0)] {
        issuer
            .clock
            .store(NOW.add_seconds(elapsed).to_unix(), Ordering::Relaxed);
        sleep_minutes(3).await;
        assert_eq!(issuer.stored_revocations().len(), count, "{elapsed}");
    }
    watch_task.abort();
}

#[tokio::test]
async fn store_failure_returns_500_without_details() {
    let issuer = TestIssuer::new();
    issuer.api_server.state().broken = true;
    let response = issuer
        .post_to(PATH, &logout_request(ExchangeRequest::new()))
        .await;
    response.assert_refused(500, "internal");
    assert!(
        !response.body.to_string().contains("revocations"),
        "{}",
        response.body
    );
}

#[tokio::test]
async fn rejects_stolen_token() {
    let victim = ExchangeRequest::new();
    let attacker = ExchangeRequest {
        claims: victim.claims,
        ..ExchangeRequest::new()
    };
    assert_logout_refused(attacker, 401, "binding_mismatch").await;
}

#[tokio::test]
async fn validates_token_like_login_token() {
    let forged_token = OTHER_IDP.sign("ES256", &ExchangeRequest::new().claims);
    assert_logout_refused(
        ExchangeRequest::with_token(forged_token),
        401,
        "bad_signature",
    )
    .await;
    assert_logout_refused(
        ExchangeRequest::with_claims(json!({"typ": "Bearer"})),
        401,
        "not_an_id_token",
    )
    .await;
}

#[tokio::test]
async fn rejects_proof_for_other_url() {
    let proof_claims = json!({"htu": format!("{URL}/v1/certificates")});
    assert_logout_refused(
        ExchangeRequest::with_proof_claims(proof_claims),
        401,
        "proof_wrong_url",
    )
    .await;
}

#[tokio::test]
async fn rejects_malformed_body() {
    for body in [
        json!({}),
        json!({"token": null}),
        json!({"token": 1}),
        json!({"token": "a", "reason": "b"}),
        json!([]),
    ] {
        assert_logout_refused(with_body(body), 400, "malformed_request").await;
    }
    let duplicate_member = ExchangeRequest {
        raw_body: Some(r#"{"token": "a", "token": "b"}"#.into()),
        ..ExchangeRequest::new()
    };
    assert_logout_refused(duplicate_member, 400, "malformed_request").await;
}

#[tokio::test]
async fn allows_logout_after_backchannel_logout() {
    let issuer = TestIssuer::new();
    let spec = gatepass_api::revocation::RevocationSpec {
        target: Target::Subject(Subject {
            issuer: ISSUER.into(),
            subject: "subject-1".into(),
        }),
        logged_in_before: Some("2026-09-21T14:13:20Z".into()),
        block_issuance: false,
        reason: None,
        expires_at: None,
    };
    issuer.app.revocation_writer.put("s", &spec).await.unwrap();
    assert_logged_out(
        &issuer
            .post_to(PATH, &logout_request(ExchangeRequest::new()))
            .await,
    );
    // The session stays revoked even if the subject's revocation is deleted.
    assert_eq!(issuer.stored_revocations().len(), 2);
}

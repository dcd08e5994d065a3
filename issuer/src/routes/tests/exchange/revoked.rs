//! Issuance for revoked users, and with a stale revocation cache.

use gatepass_api::revocation::{RevocationSpec, Target};
use gatepass_core::policy::revocation::ValidRevocation;

use super::*;

/// Inserts a revocation created at `NOW` into the cache, as the store would.
fn revoke(issuer: &TestIssuer, spec: &RevocationSpec) {
    let revocation = ValidRevocation::new(spec, Some(NOW)).unwrap();
    issuer.cache.update(|view| view.insert("r", &revocation));
}

fn spec(target: Target) -> RevocationSpec {
    RevocationSpec {
        target,
        logged_in_before: None,
        block_issuance: false,
        reason: Some("laptop\nstolen".into()),
        expires_at: None,
    }
}

#[tokio::test]
async fn revocation_refusal_includes_login_after() {
    let issued = TestIssuer::new().exchange(&ExchangeRequest::new()).await;
    let issued = issued.assert_issued();
    let uid = issued["uid"].as_str().unwrap().to_owned();
    let subject = gatepass_api::revocation::Subject {
        issuer: ISSUER.into(),
        subject: "subject-1".into(),
    };
    for target in [
        Target::User("idp:alice".into()),
        Target::Uid(uid),
        Target::Group("dev".into()),
        Target::Subject(subject),
    ] {
        let issuer = TestIssuer::new();
        revoke(&issuer, &spec(target));
        let refusal = issuer.exchange(&ExchangeRequest::new()).await;
        refusal.assert_refused(403, "revoked");
        assert_eq!(refusal.body["loginAfter"], "2026-09-21T14:14:20Z");
        assert_eq!(
            refusal.body["detail"],
            "access was revoked: laptop\\u{a}stolen"
        );
    }
}

#[tokio::test]
async fn revoked_user_is_listed_by_the_mapped_username() {
    let issuer = TestIssuer::new();
    revoke(&issuer, &spec(Target::User("idp:alice".into())));
    let (path, exchange) = ("/v1/certificates", ExchangeRequest::new());
    let body = exchange.body();
    let mut request = Request::post(path)
        .header("Content-Type", "application/json")
        .extension(gatepass_transport::server::RemoteAddr(
            "192.0.2.1:1".parse().unwrap(),
        ));
    for proof in exchange.proofs_for(path, issuer.cluster_id(), &body) {
        request = request.header("DPoP", proof);
    }

    issuer.send(request.body(Body::from(body)).unwrap()).await;

    let activity = issuer.app.activity.snapshot(Default::default(), |_| true);
    assert_eq!(activity.refused[0].user, "idp:alice");
}

#[tokio::test]
async fn session_revocation_allows_other_logins() {
    let (issuer, request) = (TestIssuer::new(), ExchangeRequest::new());
    let session = issuer.exchange(&request).await.assert_issued()["session"].clone();
    revoke(
        &issuer,
        &spec(Target::Session(session.as_str().unwrap().into())),
    );
    let refusal = issuer.exchange(&request).await;
    refusal.assert_refused(403, "revoked");
    assert_eq!(
        refusal.body["loginAfter"], "2026-09-21T14:13:20Z",
        "`loginAfter` is the revoked session's login time"
    );
    issuer
        .exchange(&ExchangeRequest::new())
        .await
        .assert_issued();
}

#[tokio::test]
async fn block_refusal_omits_login_after() {
    let issuer = TestIssuer::new();
    let blocking_spec = RevocationSpec {
        block_issuance: true,
        logged_in_before: Some("2026-01-01T00:00:00Z".into()),
        ..spec(Target::User("idp:alice".into()))
    };
    revoke(&issuer, &blocking_spec);
    let refusal = issuer.exchange(&ExchangeRequest::new()).await;
    refusal.assert_refused(403, "revoked");
    assert!(refusal.body.get("loginAfter").is_none(), "{}", refusal.body);
}

#[tokio::test]
async fn accepts_only_logins_over_a_minute_after_cutoff() {
    let outside_leeway = RevocationSpec {
        logged_in_before: Some("2026-09-21T14:12:19Z".into()),
        ..spec(Target::User("idp:alice".into()))
    };
    let issuer = TestIssuer::new();
    revoke(&issuer, &outside_leeway);
    issuer
        .exchange(&ExchangeRequest::new())
        .await
        .assert_issued();
    let within_leeway = RevocationSpec {
        logged_in_before: Some("2026-09-21T14:12:20Z".into()),
        ..outside_leeway
    };
    revoke(&issuer, &within_leeway);
    issuer
        .exchange(&ExchangeRequest::new())
        .await
        .assert_refused(403, "revoked");
}

#[tokio::test]
async fn strict_mode_stops_issuance_after_10_seconds_without_revocations() {
    for (mode, is_issued) in [("best-effort", true), ("strict", false)] {
        let issuer = TestIssuer::configured(|yaml| {
            yaml.replace("mode: best-effort", &format!("mode: {mode}"))
        });
        issuer.cache.mark_synced(NOW.add_seconds(-11));
        let response = issuer.exchange(&ExchangeRequest::new()).await;
        if is_issued {
            response.assert_issued();
        } else {
            response.assert_refused(503, "revocation_view_stale");
        }
        issuer.cache.mark_synced(NOW.add_seconds(-10));
        issuer
            .exchange(&ExchangeRequest::new())
            .await
            .assert_issued();
    }
    let mut unsynced_issuer = TestIssuer::new();
    unsynced_issuer.restart();
    unsynced_issuer
        .exchange(&ExchangeRequest::new())
        .await
        .assert_refused(503, "revocation_view_stale");
}

#[tokio::test]
async fn refusal_says_why_the_cache_is_stale() {
    let issuer = TestIssuer::configured(|yaml| yaml.replace("mode: best-effort", "mode: strict"));
    let cache = &issuer.cache;
    cache.mark_disconnected("the CRD is missing");
    let now = NOW.add_seconds(11).to_unix();
    issuer.clock.store(now, Ordering::Relaxed);

    let response = issuer.exchange(&ExchangeRequest::new()).await;

    assert_eq!(response.body["code"], "revocation_view_stale");
    let detail = response.body["detail"].as_str().unwrap();
    assert!(detail.ends_with("because the CRD is missing"), "{detail}");
}

#[tokio::test]
async fn direct_mode_issues_nothing_after_30_seconds_without_revocations() {
    let issuer = TestIssuer::new();

    issuer.cache.mark_synced(NOW.add_seconds(-30));
    issuer
        .exchange(&ExchangeRequest::new())
        .await
        .assert_issued();

    issuer.cache.mark_synced(NOW.add_seconds(-31));
    let response = issuer.exchange(&ExchangeRequest::new()).await;
    response.assert_refused(503, "revocation_view_stale");
}

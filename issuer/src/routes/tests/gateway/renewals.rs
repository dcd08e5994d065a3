//! `gateway.streams.requireRenewal`. Alice opens a watch with a token that expires after 600 s, and
//! the grace period is 30 s.

use gatepass_api::gateway::renewal::INTERMEDIATE_SESSIONS_HEADER;
use gatepass_api::revocation::RevocationSpec;
use gatepass_core::flows::credential::AccessDenied;
use gatepass_core::policy::revocation::ValidRevocation;

use super::audit_outages::Disk;
use super::*;
use crate::oidc::jwks::tests::FakeProvider;
use crate::routes::tests::exchange::keys::{issuer_trusting_with, request_from};

const PATHS: [&str; 2] = ["/v1/renewals", "/v1/renewals/here"];
const REQUIRED: &str = "gateway: {streams: {renewalGrace: 30s}}\n";

struct Watch {
    fixture: GatewayFixture,
    login: ExchangeRequest,
    connection: Connection,
    response: Response,
}

impl Watch {
    async fn open() -> Self {
        Self::open_with(|yaml| yaml + REQUIRED).await
    }

    async fn open_with(change: impl Fn(String) -> String) -> Self {
        let issuer = TestIssuer::configured(change);
        let fixture = GatewayFixture::with_issuer(issuer, |_| Router::new()).await;
        Self::open_as(fixture, ExchangeRequest::new()).await
    }

    async fn open_with_missing_replica() -> Self {
        Self::open_with(|yaml| {
            yaml.replace("\nlisten:", "\nlisten:\n  replicas: ['127.0.0.1:1']") + REQUIRED
        })
        .await
    }

    /// Alice logs in at a real server, whose token endpoint responds with this status.
    async fn open_with_provider(status: u16) -> (Self, Disk) {
        let provider = FakeProvider::start().await;
        provider.serve_token_endpoint(status);
        let mut fixture = GatewayFixture::new().await;
        fixture.issuer = issuer_trusting_with(&provider, REQUIRED);
        let disk = fixture.use_disk();
        (Self::open_as(fixture, request_from(&provider)).await, disk)
    }

    async fn open_as(mut fixture: GatewayFixture, login: ExchangeRequest) -> Self {
        let issued = fixture.issuer.exchange(&login).await;
        fixture.gateway_token = issued.assert_issued()["pass"].as_str().unwrap().into();
        let connection = connection_with_key(Some(&fixture.key_id));
        let request = Request::get("/api/v1/pods?watch=1")
            .header("authorization", format!("Bearer {}", fixture.gateway_token));
        let response = fixture
            .send_on(request, connection.clone(), Body::empty())
            .await;
        assert_eq!(response.status(), 200);
        Self {
            fixture,
            login,
            connection,
            response,
        }
    }

    /// Sets the clock to this many seconds after the watch was opened, and returns whether the
    /// watch is still open.
    fn is_open_at(&self, seconds: i64) -> bool {
        self.fixture
            .issuer
            .clock
            .store(NOW.add_seconds(seconds).to_unix(), Ordering::Relaxed);
        self.fixture
            .issuer
            .cache
            .mark_synced(NOW.add_seconds(seconds));
        self.fixture.gateway.reauthorize();
        !self.connection.handle().is_cancelled()
    }

    /// Obtains a token for `self.login` at this time.
    async fn token_at(&mut self, seconds: i64) -> String {
        assert!(self.is_open_at(seconds));
        self.login.claims["iat"] = json!(NOW.add_seconds(seconds));
        self.login.proof_claims = json!({"iat": NOW.add_seconds(seconds)});
        let issued = self.fixture.issuer.exchange(&self.login).await;
        issued.assert_issued()["pass"].as_str().unwrap().into()
    }

    /// Alice logs in again. Returns the ID of the session that opened the watch.
    fn log_in_again(&mut self) -> String {
        self.login = ExchangeRequest::new();

        self.ids_of(&self.fixture.gateway_token).0
    }

    /// The session ID and the credential ID of a token.
    fn ids_of(&self, token: &str) -> (String, String) {
        let cluster = &self.fixture.issuer.app.config.load().cluster;
        let credential = cluster.authenticate_token(token).unwrap();
        (
            credential.session_id().into(),
            credential.credential_id().into(),
        )
    }

    async fn present(&self, path: &str, token: &str) -> (u16, Value) {
        self.post(path, &json!({"token": token})).await
    }

    async fn present_for(&self, path: &str, token: &str, earlier_session: &str) -> (u16, Value) {
        let body = json!({"token": token, "earlierSession": earlier_session});
        self.post(path, &body).await
    }

    async fn post(&self, path: &str, body: &Value) -> (u16, Value) {
        self.send(Request::post(path), body).await
    }

    async fn post_through(&self, path: &str, body: &Value, sessions: &str) -> (u16, Value) {
        let request = Request::post(path).header(INTERMEDIATE_SESSIONS_HEADER, sessions);
        self.send(request, body).await
    }

    async fn send(&self, request: axum::http::request::Builder, body: &Value) -> (u16, Value) {
        let request = request.header("content-type", "application/json");
        let body = Body::from(body.to_string());
        read_json(
            self.fixture
                .send_on(request, connection_with_key(None), body)
                .await,
        )
        .await
    }

    /// Asserts that the token gets this status from a client and from a peer, and does not move the
    /// deadline.
    async fn assert_no_renewal(&self, token: &str, status: u16) {
        for path in PATHS {
            let (actual, body) = self.present(path, token).await;
            assert_eq!(actual, status, "{path}: {body}");
        }
        assert!(!self.is_open_at(630));
    }

    /// Checks for outages at this time.
    async fn bridge_outages_at(&self, seconds: i64) {
        assert!(self.is_open_at(seconds));
        let GatewayFixture {
            issuer, gateway, ..
        } = &self.fixture;
        issuer.app.bridge_outages(gateway).await;
    }

    /// Reloads the configuration with a new rule, which admits Alice.
    fn add_rule(&self) {
        let rule = "    claimValidationRules: [{expression: has(claims.sub)}]\n    claimMappings:";
        let issuer = &self.fixture.issuer;
        issuer.reload(|yaml| yaml.replace("    claimMappings:", rule));
    }

    fn revoke(&self, target: Value) {
        let spec: RevocationSpec = serde_json::from_value(json!({"target": target})).unwrap();
        let revocation = ValidRevocation::new(&spec, Some(NOW)).unwrap();
        self.fixture
            .issuer
            .cache
            .update(|view| view.insert("revocation", &revocation));
    }
}

#[tokio::test]
async fn closes_unrenewed_request_and_says_why() {
    let watch = Watch::open().await;
    assert!(watch.is_open_at(629));
    assert!(!watch.is_open_at(630));
    watch.is_open_at(0);
    drop(watch.response);
    let record = watch.fixture.take_records().await.pop().unwrap();
    assert_eq!(record["closed"]["reason"], "not-renewed");
    assert_eq!(
        record["closed"]["message"],
        "your session was not renewed in time. A command may have run in part. To find the cause, \
         run `kubectl gatepass doctor`"
    );
    let app = &watch.fixture.issuer.app;
    let metrics = app.metrics.render(&app.revocations, NOW);
    assert!(metrics.contains(r#"gatepass_gateway_closed_requests_total{reason="not-renewed"} 1"#));
}

#[tokio::test]
async fn renewal_from_client_or_peer_moves_deadline() {
    for path in PATHS {
        let mut watch = Watch::open().await;
        let token = watch.token_at(500).await;
        assert_eq!(watch.present(path, &token).await.0, 200);
        assert!(watch.is_open_at(1129));
        assert!(!watch.is_open_at(1130));
    }
}

#[tokio::test]
async fn reports_open_requests_and_missing_replicas() {
    let watch = Watch::open_with_missing_replica().await;
    let (_, response) = watch.present(PATHS[0], &watch.fixture.gateway_token).await;
    assert_eq!(
        response,
        json!({"openRequests": 1, "missingReplicas": 1, "graceSeconds": 30})
    );
}

#[tokio::test]
async fn replayed_token_neither_extends_nor_shortens() {
    let mut watch = Watch::open().await;
    let renewed = watch.token_at(100).await;
    assert!(watch.is_open_at(629));
    for token in [&renewed, &renewed, &watch.fixture.gateway_token] {
        assert_eq!(watch.present(PATHS[0], token).await.0, 200);
    }
    assert!(watch.is_open_at(729));
    let expired = watch.fixture.gateway_token.clone();
    assert_eq!(watch.present(PATHS[0], &expired).await.1["openRequests"], 1);
    assert!(!watch.is_open_at(730));

    *watch.response.body_mut() = Body::empty();
    assert_eq!(watch.present(PATHS[0], &expired).await.0, 403);
}

#[tokio::test]
async fn other_session_does_not_renew() {
    let mut watch = Watch::open().await;
    watch.login = ExchangeRequest::new();
    let token = watch.token_at(500).await;
    watch.assert_no_renewal(&token, 200).await;
}

#[tokio::test]
async fn later_login_renews_the_session_that_it_names() {
    for path in PATHS {
        let mut watch = Watch::open().await;
        let earlier = watch.log_in_again();
        let token = watch.token_at(500).await;

        assert_eq!(watch.present_for(path, &token, &earlier).await.0, 200);

        assert!(watch.is_open_at(1129));
        assert!(!watch.is_open_at(1130));
    }
}

#[tokio::test]
async fn overdue_token_is_accepted_only_while_the_named_session_has_a_request() {
    let mut watch = Watch::open().await;
    let earlier = watch.log_in_again();
    let overdue = watch.token_at(10).await;
    let newer = watch.token_at(500).await;
    watch.present_for(PATHS[0], &newer, &earlier).await;
    assert!(watch.is_open_at(700));

    assert_eq!(watch.present(PATHS[0], &overdue).await.0, 403);
    let (_, response) = watch.present_for(PATHS[0], &overdue, &earlier).await;
    assert_eq!(response["openRequests"], 1);

    *watch.response.body_mut() = Body::empty();
    assert_eq!(watch.present_for(PATHS[0], &overdue, &earlier).await.0, 403);
}

#[tokio::test]
async fn overdue_token_is_accepted_while_a_replica_is_missing() {
    let mut watch = Watch::open_with_missing_replica().await;
    *watch.response.body_mut() = Body::empty();
    watch.is_open_at(700);

    let (_, response) = watch.present(PATHS[0], &watch.fixture.gateway_token).await;

    assert_eq!(
        response,
        json!({"openRequests": 0, "missingReplicas": 1, "graceSeconds": 30})
    );
}

#[tokio::test]
async fn handover_does_not_outlast_revocation_of_earlier_session() {
    let mut watch = Watch::open().await;
    let earlier = watch.log_in_again();
    let token = watch.token_at(500).await;
    watch.revoke(json!({"session": earlier}));

    assert_eq!(watch.present_for(PATHS[0], &token, &earlier).await.0, 200);

    assert!(!watch.is_open_at(500));
}

#[tokio::test]
async fn revoking_the_credential_that_took_a_request_over_closes_it() {
    for by_session in [true, false] {
        let mut watch = Watch::open().await;
        let earlier = watch.log_in_again();
        let token = watch.token_at(500).await;
        watch.present_for(PATHS[0], &token, &earlier).await;
        assert!(watch.is_open_at(500));

        let (session, credential) = watch.ids_of(&token);
        watch.revoke(match by_session {
            true => json!({"session": session}),
            false => json!({"credentialId": credential}),
        });

        assert!(!watch.is_open_at(500));
    }
}

#[tokio::test]
async fn revoking_a_token_that_sustains_nothing_closes_nothing() {
    // The first token is older than the watch's own, and the second older than another renewal.
    for (older, newer) in [(-20, None), (100, Some(200))] {
        let mut watch = Watch::open().await;
        let older = watch.token_at(older).await;
        if let Some(seconds) = newer {
            let newer = watch.token_at(seconds).await;
            assert_eq!(watch.present(PATHS[0], &newer).await.0, 200);
        }
        assert_eq!(watch.present(PATHS[0], &older).await.0, 200);

        watch.revoke(json!({"credentialId": watch.ids_of(&older).1}));

        assert!(watch.is_open_at(300));
    }
}

#[tokio::test]
async fn handover_through_a_revoked_session_sustains_nothing() {
    let [other, revoked] = ["a", "b"].map(|it| format!("{0}-{0}", it.repeat(26)));

    for path in PATHS {
        for (sessions, stays_open) in [(&other, true), (&format!("{other}, {revoked}"), false)] {
            let mut watch = Watch::open().await;
            let earlier = watch.log_in_again();
            let body = json!({"token": watch.token_at(500).await, "earlierSession": earlier});
            watch.revoke(json!({"session": revoked}));

            assert_eq!(watch.post_through(path, &body, sessions).await.0, 200);

            assert_eq!(watch.is_open_at(630), stays_open, "{sessions}");
        }
    }
}

#[tokio::test]
async fn intermediate_sessions_must_be_a_short_list_of_ids() {
    let watch = Watch::open().await;
    let body = json!({"token": watch.fixture.gateway_token});
    let list = |count| vec![watch.ids_of(&watch.fixture.gateway_token).0; count].join(",");

    for (sessions, status) in [(list(64), 200), (list(65), 400), ("alice".into(), 400)] {
        assert_eq!(
            watch.post_through(PATHS[0], &body, &sessions).await.0,
            status
        );
    }
}

#[tokio::test]
async fn earlier_session_must_be_a_session_id() {
    let watch = Watch::open().await;
    let token = &watch.fixture.gateway_token;

    for path in PATHS {
        for earlier in ["", "alice", &"a".repeat(100_000)] {
            let (status, problem) = watch.present_for(path, token, earlier).await;
            assert_eq!(status, 400);
            assert_eq!(problem["detail"], "`earlierSession` must be a session ID");
        }
    }
}

#[tokio::test]
async fn renewal_with_fewer_groups_closes_request() {
    let mut watch = Watch::open().await;
    watch.login.claims["groups"] = json!(["dev"]);
    let token = watch.token_at(500).await;
    assert_eq!(watch.present(PATHS[0], &token).await.1["openRequests"], 0);
    assert!(!watch.is_open_at(500));
}

/// This replica learns of the lost group only from the request, as when another replica issued the
/// credential.
#[tokio::test]
async fn request_with_fewer_groups_closes_older_request() {
    let mut watch = Watch::open_with(|yaml| yaml + "gateway: {}\n").await;
    watch.login.claims["groups"] = json!(["dev"]);
    watch.fixture.gateway_token = watch.token_at(500).await;
    assert!(watch.is_open_at(500));

    assert_eq!(watch.fixture.list_pods(&[]).await.0, 200);

    assert!(!watch.is_open_at(500));
}

#[tokio::test]
async fn scoped_token_does_not_renew_its_parent() {
    let mut watch = Watch::open().await;
    watch.login.members = json!({"purpose": {"by": "agent", "until": NOW.add_seconds(3000)}});
    let token = watch.token_at(500).await;
    watch.assert_no_renewal(&token, 200).await;
}

#[tokio::test]
async fn forged_token_does_not_renew() {
    let mut watch = Watch::open().await;
    let token = watch.token_at(500).await;
    let (claims, _) = token.rsplit_once('.').unwrap();
    let (_, old_mac) = watch.fixture.gateway_token.rsplit_once('.').unwrap();
    watch
        .assert_no_renewal(&format!("{claims}.{old_mac}"), 403)
        .await;
}

#[tokio::test]
async fn revoked_token_does_not_renew() {
    let mut watch = Watch::open().await;
    let token = watch.token_at(500).await;
    let renewal = watch
        .fixture
        .issuer
        .app
        .config
        .load()
        .cluster
        .authenticate_token(&token)
        .unwrap();
    watch.revoke(json!({"credentialId": renewal.credential_id()}));
    watch.assert_no_renewal(&token, 403).await;
}

#[tokio::test]
async fn renewal_does_not_outlast_revocation_of_first_credential() {
    let mut watch = Watch::open().await;
    let token = watch.token_at(500).await;
    let cluster = Arc::clone(&watch.fixture.issuer.app.config.load().cluster);
    watch.revoke(json!({
        "credentialId": cluster
            .authenticate_token(&watch.fixture.gateway_token)
            .unwrap()
            .credential_id(),
    }));
    assert_eq!(watch.present(PATHS[0], &token).await.0, 200);
    assert!(!watch.is_open_at(500));
}

#[tokio::test]
async fn is_on_by_default() {
    let watch = Watch::open_with(|yaml| yaml + "gateway: {}\n").await;

    assert!(watch.is_open_at(719));
    assert!(!watch.is_open_at(720));
}

#[tokio::test]
async fn can_be_turned_off() {
    let off = "gateway: {streams: {requireRenewal: false}}\n";
    let watch = Watch::open_with(|yaml| yaml + off).await;
    let issued = watch.fixture.issuer.exchange(&watch.login).await;
    assert!(issued.assert_issued()["gateway"]["requiresRenewal"].is_null());
    assert_eq!(
        watch
            .present(PATHS[0], &watch.fixture.gateway_token)
            .await
            .0,
        404
    );
    assert!(watch.is_open_at(11 * 3600));
}

#[tokio::test]
async fn only_an_outage_of_the_provider_restarts_the_grace_period() {
    for (status, is_outage) in [(503, true), (400, false), (429, false)] {
        let (watch, _) = Watch::open_with_provider(status).await;

        watch.bridge_outages_at(620).await;

        assert_eq!(watch.is_open_at(649), is_outage, "{status}");
        assert!(!watch.is_open_at(650), "{status}");
    }
}

#[tokio::test]
async fn failed_issuance_restarts_the_grace_period_once() {
    let (watch, disk) = Watch::open_with_provider(400).await;
    disk.is_full.store(true, Ordering::Relaxed);
    let renewal = watch.fixture.issuer.exchange(&watch.login).await;
    renewal.assert_refused(503, "audit_unavailable");

    watch.bridge_outages_at(620).await;
    watch.bridge_outages_at(640).await;

    assert!(watch.is_open_at(649));
    assert!(!watch.is_open_at(650));
}

#[tokio::test]
async fn provider_is_probed_only_for_a_late_request() {
    let watch = Watch::open().await;

    for (seconds, count) in [(599, 0), (600, 1)] {
        assert!(watch.is_open_at(seconds));
        assert_eq!(watch.fixture.gateway.awaited_providers().len(), count);
    }
}

#[tokio::test]
async fn renewal_under_new_rules_keeps_request_open() {
    let mut watch = Watch::open().await;
    watch.add_rule();

    let token = watch.token_at(500).await;
    for token in [&token, &watch.fixture.gateway_token] {
        assert_eq!(watch.present(PATHS[0], token).await.0, 200);
    }

    assert!(watch.is_open_at(1129));
}

/// The token comes from a replica that has not reloaded yet.
#[tokio::test]
async fn renewal_under_old_rules_keeps_request_open_until_it_expires() {
    let mut watch = Watch::open().await;
    let token = watch.token_at(500).await;
    watch.add_rule();

    assert_eq!(watch.present(PATHS[0], &token).await.0, 200);

    assert!(watch.is_open_at(1129));
}

#[tokio::test]
async fn outage_keeps_request_open_only_if_the_current_rules_have_admitted_its_user() {
    for is_admitted in [true, false] {
        let (mut watch, _) = Watch::open_with_provider(503).await;
        let before = watch.token_at(100).await;
        watch.add_rule();
        let after = watch.token_at(100).await;
        let token = if is_admitted { after } else { before };
        assert_eq!(watch.present(PATHS[0], &token).await.0, 200);

        watch.bridge_outages_at(720).await;

        assert!(watch.is_open_at(729));
        assert_eq!(watch.is_open_at(730), is_admitted);
    }
}

#[tokio::test]
async fn new_rules_close_a_request_that_is_opened_later_with_an_old_token() {
    let off = "gateway: {streams: {requireRenewal: false}}\n";
    let mut watch = Watch::open_with(|yaml| yaml + off).await;
    watch.add_rule();
    let request = Request::get("/api/v1/pods?watch=1");
    watch.response = watch.fixture.start_request(request, &[]).await;

    assert!(watch.is_open_at(719));
    watch.is_open_at(720);
    watch.is_open_at(0);
    drop(watch.response);

    let record = watch.fixture.take_records().await.pop().unwrap();
    assert_eq!(record["closed"]["reason"], "no-longer-trusted");
    assert_eq!(
        record["closed"]["message"],
        AccessDenied::RulesChanged.message()
    );
}

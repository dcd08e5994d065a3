//! Emergency sessions at a gateway that cannot read revocations.

use fakes::quorum::Quorum;
use gatepass_core::policy::revocation::ValidRevocation;

use super::*;

const AS_BOB: [(&str, &str); 1] = [("impersonate-user", "bob")];
const CAUSE: &str = "the CRD is missing";

impl GatewayFixture {
    /// Trusts a new kit, and returns a connection with a certificate that its holders signed.
    pub(super) fn emergency_connection(&self) -> Connection {
        let quorum = Quorum::new(URL, None);
        let kit = self.issuer.dir.path().join("prod.kit");
        std::fs::write(&kit, quorum.kit.file_contents()).unwrap();
        self.issuer
            .reload(|yaml| format!("{yaml}\nbreakGlass: [{{kit: {}}}]", kit.display()));

        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let signed = quorum.sign(key.public_key_raw(), NOW.add_seconds(3000).to_unix());
        let (_, pem) = parse_x509_pem(signed.pem.as_bytes()).unwrap();
        let certificate = ClientCertificate::parse(&pem.contents);
        Connection::new(certificate, None, ConnectionHandle::default())
    }
}

/// A gateway that last read the revocations at `NOW`, and an emergency session that may use `--as`.
struct Emergency {
    fixture: GatewayFixture,
    connection: Connection,
}

impl Emergency {
    async fn open() -> Self {
        Self::open_at(sudo::issuer()).await
    }

    async fn open_at(issuer: TestIssuer) -> Self {
        let routes = |_: &TestIssuer| authorizing_api_server(|_| true);
        let fixture = GatewayFixture::with_issuer(issuer, routes).await;
        let connection = fixture.emergency_connection();
        Self {
            fixture,
            connection,
        }
    }

    fn set_cache_age(&self, seconds: i64) {
        let now = NOW.add_seconds(seconds).to_unix();
        self.fixture.issuer.clock.store(now, Ordering::Relaxed);
    }

    fn disconnect_watch(&self) {
        self.fixture.issuer.cache.mark_disconnected(CAUSE);
    }

    async fn watch(&self, headers: &[(&str, &str)]) -> Response {
        let mut request = Request::get("/api/v1/pods?watch=1");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let connection = self.connection.clone();
        self.fixture
            .send_on(request, connection, Body::empty())
            .await
    }

    /// The statuses of a request of the session, one with `--as`, and one of a logged-in user.
    async fn statuses(&self) -> [u16; 3] {
        [
            self.watch(&[]).await.status().as_u16(),
            self.watch(&AS_BOB).await.status().as_u16(),
            self.fixture.list_pods(&[]).await.0,
        ]
    }
}

#[tokio::test]
async fn only_emergency_session_works_while_watch_is_disconnected() {
    let emergency = Emergency::open().await;
    emergency.disconnect_watch();

    emergency.set_cache_age(10);
    assert_eq!(emergency.statuses().await, [200, 200, 200]);

    emergency.set_cache_age(11);
    assert_eq!(emergency.statuses().await, [200, 503, 503]);
}

#[tokio::test]
async fn only_emergency_session_works_with_an_old_cache() {
    let emergency = Emergency::open().await;

    emergency.set_cache_age(30);
    assert_eq!(emergency.statuses().await, [200, 200, 200]);

    emergency.set_cache_age(31);
    assert_eq!(emergency.statuses().await, [200, 503, 503]);
}

#[tokio::test]
async fn old_cache_closes_only_the_streams_that_use_impersonation() {
    let emergency = Emergency::open().await;
    let streams = [
        emergency.watch(&[]).await,
        emergency.watch(&AS_BOB).await,
        emergency.watch(&[]).await,
    ];

    emergency.set_cache_age(31);
    emergency.fixture.gateway.reauthorize();

    drop(streams);
    let records = emergency.fixture.take_records().await;
    let endings: Vec<_> = records
        .iter()
        .filter(|record| record["event"] == "gateway.passed")
        .map(|record| record["closed"]["reason"].as_str())
        .collect();
    assert_eq!(endings, [None, Some("revocations-unavailable"), None]);
}

#[tokio::test]
async fn known_revocation_applies_with_an_old_cache() {
    let emergency = Emergency::open().await;
    emergency.watch(&[]).await;
    let record = emergency.fixture.take_records().await.pop().unwrap();
    let spec = json!({"target": {"credentialId": record["credentialId"]}});
    let spec = serde_json::from_value(spec).unwrap();
    let revocation = ValidRevocation::new(&spec, Some(NOW)).unwrap();
    let cache = &emergency.fixture.issuer.cache;
    cache.update(|view| view.insert("session", &revocation));

    emergency.disconnect_watch();
    emergency.set_cache_age(600);

    assert_eq!(emergency.watch(&[]).await.status(), 403);
}

#[tokio::test]
async fn reports_the_use_of_a_revoked_certificate() {
    let emergency = Emergency::open().await;
    let app = &emergency.fixture.issuer.app;
    let certificate = emergency.connection.certificate().unwrap();
    let credential = app
        .config
        .load()
        .cluster
        .authenticate_certificate(certificate);
    let spec = json!({"target": {"credentialId": credential.unwrap().credential_id()}});
    let spec = serde_json::from_value(spec).unwrap();
    let revocation = ValidRevocation::new(&spec, Some(NOW)).unwrap();
    emergency
        .fixture
        .issuer
        .cache
        .update(|view| view.insert("session", &revocation));

    assert_eq!(emergency.watch(&[]).await.status(), 403);

    let metrics = app.metrics.render(&app.revocations, NOW);
    for finding in ["break-glass-used", "known-bad-credential"] {
        assert!(
            metrics.contains(&format!("\"{finding}\"}} 1\n")),
            "{metrics}"
        );
    }
}

#[tokio::test]
async fn emergency_session_expires_with_an_old_cache() {
    let emergency = Emergency::open().await;
    emergency.disconnect_watch();

    emergency.set_cache_age(2999);
    assert_eq!(emergency.watch(&[]).await.status(), 200);

    emergency.set_cache_age(3001);
    assert_eq!(emergency.watch(&[]).await.status(), 401);
}

#[tokio::test]
async fn strict_mode_refuses_emergency_session_with_a_stale_cache() {
    let issuer = TestIssuer::configured(|yaml| {
        yaml.replace("mode: best-effort", "mode: strict") + sudo::ROLES
    });
    let emergency = Emergency::open_at(issuer).await;
    emergency.disconnect_watch();

    emergency.set_cache_age(10);
    assert_eq!(emergency.watch(&[]).await.status(), 200);

    emergency.set_cache_age(11);
    let (status, body) = read_json(emergency.watch(&[]).await).await;
    assert_eq!(status, 503);
    assert!(body["message"].as_str().unwrap().contains(CAUSE), "{body}");
}

#[tokio::test]
async fn replica_that_never_read_revocations_refuses_emergency_session() {
    let mut emergency = Emergency::open().await;
    let fixture = &mut emergency.fixture;
    fixture.issuer.restart();
    fixture.change_client_config(|_| {});

    assert_eq!(emergency.watch(&[]).await.status(), 503);
}

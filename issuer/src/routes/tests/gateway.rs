//! The gateway, tested against a fake API server that echoes request headers.

mod constrained_verbs;
mod credentials;
mod delegation;
mod pings;
mod recording;
mod records;
mod refusals;
mod renewals;
mod shared_connection;
mod streams;
mod upgrades;
mod upstream;

use std::net::SocketAddr;
use std::time::Duration;

use axum::Json;
use axum::http::HeaderMap;
use axum::http::request::Builder;
use axum::routing::{get, post};
use gatepass_api::revocation::Target;
use gatepass_core::token::ids::key_id;
use tokio::net::TcpListener;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::FromDer as _;

use super::*;
use crate::gateway::{CredentialSource, cookie};
use crate::server::{CancelHandle, ClientCertificate, Connection, RemoteAddr};

/// The gateway's connection limit.
const MAX_CONNECTIONS: usize = 8;

/// A gateway in front of a fake API server, and the credential of Alice, who has just logged in.
struct GatewayFixture {
    issuer: TestIssuer,
    gateway: Arc<Gateway>,
    gateway_token: String,
    /// The ID of the key that `gateway_token` is bound to.
    key_id: String,
}

/// Responds with the request headers as JSON lists. The `x-status` header selects the status.
async fn echo(headers: HeaderMap) -> (StatusCode, Json<Value>) {
    let mut echoed_headers = json!({});
    for (name, value) in &headers {
        let values = &mut echoed_headers[name.as_str()];
        if values.is_null() {
            *values = json!([]);
        }
        values
            .as_array_mut()
            .unwrap()
            .push(String::from_utf8_lossy(value.as_bytes()).into());
    }
    let status = headers
        .get("x-status")
        .map_or(&b"200"[..], |status| status.as_bytes());
    (
        StatusCode::from_bytes(status).unwrap(),
        Json(echoed_headers),
    )
}

/// The ID of the key in the tests' CSR.
pub(super) fn csr_key_id() -> String {
    let (_, pem) = parse_x509_pem(CSR.as_bytes()).unwrap();
    let (_, csr) = X509CertificationRequest::from_der(&pem.contents).unwrap();
    key_id(
        &csr.certification_request_info
            .subject_pki
            .subject_public_key
            .data,
    )
}

/// A connection whose client proved possession of `key` in the TLS handshake. Its certificate is
/// empty and authenticates no user.
fn connection_with_key(key: Option<&str>) -> Connection {
    let certificate = key.map(|key| ClientCertificate {
        der: Box::default(),
        key_id: key.to_owned(),
    });
    Connection::new(certificate, None, CancelHandle::default())
}

async fn read_json(response: Response) -> (u16, Value) {
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, serde_json::from_slice(&body).unwrap_or_default())
}

impl GatewayFixture {
    async fn new() -> Self {
        Self::with_api_routes(|_| Router::new()).await
    }

    /// Like `new`, with additional routes on the fake API server.
    async fn with_api_routes(routes: impl FnOnce(&App) -> Router) -> Self {
        Self::with_issuer(sudo::issuer(), routes).await
    }

    async fn with_issuer(issuer: TestIssuer, routes: impl FnOnce(&App) -> Router) -> Self {
        Self::with_connection_limit(issuer, MAX_CONNECTIONS, routes).await
    }

    async fn with_connection_limit(
        issuer: TestIssuer,
        max_connections: usize,
        routes: impl FnOnce(&App) -> Router,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let api_server = routes(&issuer.app).fallback(echo);
        tokio::spawn(async { axum::serve(listener, api_server).await });
        let config = kube::Config::new(url.parse().unwrap());
        let gateway = Gateway::new(issuer.app.clone(), &config, max_connections, None).unwrap();
        let outcome = issuer.exchange(&ExchangeRequest::new()).await;
        let gateway_token = outcome.assert_issued()["pass"].as_str().unwrap().to_owned();
        Self {
            gateway: Arc::new(gateway),
            issuer,
            gateway_token,
            key_id: csr_key_id(),
        }
    }

    /// Sends a GET request with the gateway token and `headers`. `client_key_id` is the ID of the
    /// client's key in the TLS handshake.
    async fn get_with_key(
        &self,
        path: &str,
        client_key_id: Option<&str>,
        headers: &[(&str, &str)],
    ) -> (u16, Value) {
        self.send_and_read(Request::get(path), client_key_id, headers, Body::empty())
            .await
    }

    async fn post(&self, path: &str, headers: &[(&str, &str)], body: &Value) -> (u16, Value) {
        let request = Request::post(path).header("content-type", "application/json");
        self.send_and_read(
            request,
            Some(&self.key_id),
            headers,
            Body::from(body.to_string()),
        )
        .await
    }

    async fn send_and_read(
        &self,
        request: Builder,
        client_key_id: Option<&str>,
        headers: &[(&str, &str)],
        body: Body,
    ) -> (u16, Value) {
        read_json(self.send(request, client_key_id, headers, body).await).await
    }

    /// Sends a request and returns the unread response. The request stays open until the response
    /// body is read.
    async fn start_request(&self, request: Builder, headers: &[(&str, &str)]) -> Response {
        self.send(request, Some(&self.key_id), headers, Body::empty())
            .await
    }

    async fn send(
        &self,
        mut request: Builder,
        client_key_id: Option<&str>,
        headers: &[(&str, &str)],
        body: Body,
    ) -> Response {
        if !headers.iter().any(|(name, _)| *name == "authorization") {
            request = request.header("authorization", format!("Bearer {}", self.gateway_token));
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        self.send_on(request, connection_with_key(client_key_id), body)
            .await
    }

    async fn send_on(&self, request: Builder, connection: Connection, body: Body) -> Response {
        let remote: SocketAddr = "203.0.113.9:1234".parse().unwrap();
        let request = request.extension(connection).extension(RemoteAddr(remote));
        let router = router(self.issuer.app.clone(), Some(Arc::clone(&self.gateway)));
        router.oneshot(request.body(body).unwrap()).await.unwrap()
    }

    async fn list_pods(&self, headers: &[(&str, &str)]) -> (u16, Value) {
        self.get_with_key("/api/v1/pods", Some(&self.key_id), headers)
            .await
    }
}

#[tokio::test]
async fn only_short_requests_hold_dedicated_slots() {
    let fixture = GatewayFixture::new().await;
    let free_slots = || fixture.gateway.dedicated_slots.available_permits();
    let list = fixture
        .start_request(Request::get("/api/v1/pods"), &[])
        .await;
    assert_eq!(free_slots(), 63);
    list.into_body().collect().await.unwrap();
    assert_eq!(free_slots(), 64);
    let watch = fixture
        .start_request(Request::get("/api/v1/pods?watch=1"), &[])
        .await;
    assert_eq!((watch.status(), free_slots()), (StatusCode::OK, 64));
}

#[tokio::test]
async fn forwards_only_verified_identity_headers() {
    let fixture = GatewayFixture::new().await;
    let (status, baseline) = fixture.list_pods(&[]).await;
    assert_eq!(status, 200);
    assert_eq!(baseline["impersonate-user"], json!(["idp:alice"]));
    assert_eq!(baseline["impersonate-group"], json!(["sre", "dev"]));
    assert_eq!(baseline["x-forwarded-for"], json!(["203.0.113.9"]));
    assert!(
        baseline["authorization"].is_null(),
        "the token is not forwarded"
    );
    for name in ["credential-id", "session"] {
        let matching_headers = baseline
            .as_object()
            .unwrap()
            .keys()
            .filter(|key| key.ends_with(name));
        assert_eq!(matching_headers.count(), 1, "{baseline}");
    }
    for untrusted_header in [
        ("x-remote-user", "admin"),
        ("x-remote-group", "system:masters"),
        ("x-forwarded-for", "10.0.0.1"),
        ("x-forwarded-host", "elsewhere"),
        ("x-real-ip", "10.0.0.1"),
        ("forwarded", "for=10.0.0.1"),
        ("audit-id", "another-request"),
        ("cookie", "a=b"),
        ("dpop", "proof"),
        ("expect", "100-continue"),
        ("host", "elsewhere"),
        ("proxy-authorization", "Basic YTpi"),
        ("keep-alive", "timeout=5"),
        ("trailer", "x-sum"),
        ("transfer-encoding", "chunked"),
        (
            "connection",
            "impersonate-user, impersonate-group, x-forwarded-for",
        ),
        ("te", "trailers"),
        (
            "sec-websocket-protocol",
            "base64url.bearer.authorization.k8s.io.YWRtaW4",
        ),
    ] {
        assert_eq!(
            fixture.list_pods(&[untrusted_header]).await,
            (200, baseline.clone()),
            "{untrusted_header:?}"
        );
    }
    let (_, upstream_headers) = fixture
        .list_pods(&[
            ("accept", "application/json"),
            (
                "sec-websocket-protocol",
                "v5.channel.k8s.io, base64url.bearer.authorization.k8s.io.YWRtaW4",
            ),
            ("connection", "upgrade"),
            ("upgrade", "websocket"),
        ])
        .await;
    assert_eq!(upstream_headers["accept"], json!(["application/json"]));
    assert_eq!(
        upstream_headers["sec-websocket-protocol"],
        json!(["v5.channel.k8s.io"])
    );
    assert_eq!(
        (
            &upstream_headers["connection"],
            &upstream_headers["upgrade"]
        ),
        (&json!(["upgrade"]), &json!(["websocket"]))
    );
}

#[tokio::test]
async fn rejects_unbound_forged_or_expired_token() {
    let fixture = GatewayFixture::new().await;
    let assert_unauthorized = |outcome: (u16, Value), reason: &str| {
        assert_eq!(
            (outcome.0, &outcome.1["kind"]),
            (401, &json!("Status")),
            "{}",
            outcome.1
        );
        assert!(
            outcome.1["message"].as_str().unwrap().contains(reason),
            "{}",
            outcome.1
        );
    };
    for key in [None, Some("another")] {
        assert_unauthorized(
            fixture.get_with_key("/api/v1/pods", key, &[]).await,
            "only together with its client certificate",
        );
    }
    let (payload, mac) = fixture.gateway_token.split_once('.').unwrap();
    let mut claims: Value = serde_json::from_slice(
        &data_encoding::BASE64URL_NOPAD
            .decode(payload.as_bytes())
            .unwrap(),
    )
    .unwrap();
    claims["groups"] = json!(["admins"]);
    let changed_payload = data_encoding::BASE64URL_NOPAD.encode(claims.to_string().as_bytes());
    let other_cluster = GatewayFixture::new().await;
    for forged in [
        format!("{changed_payload}.{mac}"),
        other_cluster.gateway_token.clone(),
        payload.to_owned(),
        "a.b".into(),
    ] {
        let header = format!("Bearer {forged}");
        assert_unauthorized(
            fixture.list_pods(&[("authorization", &header)]).await,
            "not issued by Gatepass",
        );
    }
    assert_unauthorized(
        fixture
            .get_with_key("/api/v1/pods", None, &[("authorization", "Basic YTpi")])
            .await,
        "neither a token nor a client certificate",
    );
    fixture
        .issuer
        .clock
        .store(NOW.add_seconds(600).to_unix(), Ordering::Relaxed);
    fixture
        .issuer
        .app
        .revocations
        .mark_synced(NOW.add_seconds(600));
    assert_unauthorized(fixture.list_pods(&[]).await, "has expired");
}

/// Revokes `dev`, one of Alice's groups.
fn revoke_dev(revocations: &RevocationCache) -> Target {
    let spec = serde_json::from_value(json!({"target": {"group": "dev"}, "reason": "team closed"}))
        .unwrap();
    let revocation =
        gatepass_core::policy::revocation::ValidRevocation::new(&spec, Some(NOW)).unwrap();
    revocations.update(|view| view.insert("dev", &revocation));
    spec.target
}

#[tokio::test]
async fn rechecks_revocation_after_impersonation_review() {
    let fixture = GatewayFixture::with_api_routes(|app| {
        let revocations = Arc::clone(&app.revocations);
        let review = async move || {
            revoke_dev(&revocations);
            Json(json!({"status": {"allowed": true}}))
        };
        Router::new().route(SELF_ACCESS_REVIEWS, post(review))
    })
    .await;
    let (status, body) = fixture.list_pods(&[("impersonate-user", "bob")]).await;
    assert_eq!(status, 401, "{body}");
    assert!(
        body["message"].as_str().unwrap().contains("team closed"),
        "{body}"
    );
    assert_eq!(fixture.refusal_reasons().await, ["revoked"]);
}

#[tokio::test]
async fn revocation_closes_open_request_within_a_second() {
    let (arrival_sender, mut arrival_receiver) = tokio::sync::mpsc::unbounded_channel();
    let never_responds = async move || {
        arrival_sender.send(()).unwrap();
        std::future::pending::<()>().await;
    };
    let fixture = Arc::new(
        GatewayFixture::with_api_routes(|_| {
            Router::new().route("/api/v1/pods", get(never_responds))
        })
        .await,
    );
    tokio::spawn(Arc::clone(&fixture.gateway).reauthorize_streams());
    let revocations = Arc::clone(&fixture.issuer.app.revocations);
    let request = tokio::spawn(async move { fixture.list_pods(&[]).await.0 });
    arrival_receiver.recv().await;
    // Pause time so that the result does not depend on machine load.
    tokio::time::pause();
    revoke_dev(&revocations);
    let status = tokio::time::timeout(Duration::from_secs(1), request).await;
    assert_eq!(status.unwrap().unwrap(), 401);
}

#[tokio::test]
async fn denies_when_revoked_or_cache_is_stale() {
    let fixture = GatewayFixture::new().await;
    let target = revoke_dev(&fixture.issuer.app.revocations);
    let (status, body) = fixture.list_pods(&[]).await;
    assert_eq!(
        (status, &body["message"]),
        (
            401,
            &json!(
                "Gatepass: access was revoked: team closed; log in again: kubectl gatepass login"
            )
        )
    );
    fixture
        .issuer
        .app
        .revocations
        .update(|view| view.remove("dev", &target));
    // The cache was last synced at `NOW`, and the gateway trusts it for 30 s.
    fixture
        .issuer
        .clock
        .store(NOW.add_seconds(30).to_unix(), Ordering::Relaxed);
    assert_eq!(fixture.list_pods(&[]).await.0, 200);
    fixture
        .issuer
        .clock
        .store(NOW.add_seconds(31).to_unix(), Ordering::Relaxed);
    assert_eq!(fixture.list_pods(&[]).await.0, 503);
}

#[tokio::test]
async fn rejects_requests_while_watch_is_disconnected() {
    let fixture = GatewayFixture::new().await;
    let TestIssuer { app, clock, .. } = &fixture.issuer;
    app.revocations.mark_disconnected("connection refused");
    clock.store(NOW.add_seconds(10).to_unix(), Ordering::Relaxed);
    assert_eq!(fixture.list_pods(&[]).await.0, 200);
    clock.store(NOW.add_seconds(11).to_unix(), Ordering::Relaxed);
    let (status, body) = fixture.list_pods(&[]).await;
    let reason = "Gatepass: the issuer cannot read revocations, so it rejects all requests: \
        connection refused; contact your platform team";
    assert_eq!((status, &body["message"]), (503, &json!(reason)));
    // Simulate a reconnect with a slow list call. The cache's timestamp is still old, but the
    // gateway accepts requests again, because the new watch delivers any later revocations.
    app.revocations.mark_synced(NOW);
    assert_eq!(fixture.list_pods(&[]).await.0, 200);
}

#[tokio::test]
async fn returns_503_if_api_server_rejects_issuer_credentials() {
    let unauthorized_routes =
        |_: &App| Router::new().route("/version", get(async || StatusCode::UNAUTHORIZED));
    let (status, body) = GatewayFixture::with_api_routes(unauthorized_routes)
        .await
        .list_pods(&[("x-status", "401")])
        .await;
    assert_eq!(status, 503);
    assert!(
        body["message"]
            .as_str()
            .unwrap()
            .contains("the issuer's own credentials"),
        "{body}"
    );
    // A 401 from a pod, a kubelet or another API is forwarded to the client.
    let fixture = GatewayFixture::new().await;
    for path in [
        "/api/v1/namespaces/default/pods/web/proxy/admin",
        "/api/v1/namespaces/default/pods/web/log",
        "/apis/metrics.k8s.io/v1beta1/nodes",
    ] {
        let (status, body) = fixture
            .get_with_key(path, Some(&fixture.key_id), &[("x-status", "401")])
            .await;
        assert_eq!(status, 401, "{path}: {body}");
    }
}

#[tokio::test]
async fn forwards_cookies_only_to_pod_or_service_proxy() {
    let fixture = GatewayFixture::new().await;
    // HTTP/2 sends each cookie as a separate header.
    let cookies = [("cookie", "login=alice"), ("cookie", "theme=dark")];
    for (path, is_forwarded) in [
        (
            "/api/v1/namespaces/default/pods/dashboard:3000/proxy/",
            true,
        ),
        (
            "/api/v1/namespaces/default/services/https:dashboard:/proxy/a/b",
            true,
        ),
        ("/api/v1/namespaces/default/pods/dashboard", false),
        ("/api/v1/namespaces/pods/proxy", false),
        ("/api/v1/nodes/one/proxy/", false),
        (
            "/apis/example.com/v1/namespaces/default/pods/a/proxy/",
            false,
        ),
    ] {
        let (_, upstream_headers) = fixture
            .get_with_key(path, Some(&fixture.key_id), &cookies)
            .await;
        let expected = if is_forwarded {
            json!(["login=alice; theme=dark"])
        } else {
            Value::Null
        };
        assert_eq!(upstream_headers["cookie"], expected, "{path}");
    }
}

#[tokio::test]
async fn cleans_up_after_abandoned_upgrade() {
    let fixture = GatewayFixture::with_connection_limit(sudo::issuer(), 1, |_| Router::new()).await;
    let upgrade = [
        ("connection", "upgrade"),
        ("upgrade", "websocket"),
        ("x-status", "101"),
    ];
    assert_eq!(fixture.list_pods(&upgrade).await.0, 101);
    let app = &fixture.issuer.app;
    let metrics = app.metrics.render(&app.revocations, NOW);
    assert!(
        metrics.contains("gatepass_gateway_open_requests 0\n"),
        "{metrics}"
    );
    assert_eq!(
        fixture.list_pods(&[]).await.0,
        200,
        "the only slot was not released"
    );
}

#[tokio::test]
async fn rejects_reserved_or_malformed_impersonation() {
    let fixture = GatewayFixture::new().await;
    for (headers, status) in [
        (&[("impersonate-user", "system:admin")][..], 403),
        (
            &[
                ("impersonate-user", "bob"),
                ("impersonate-group", "system:masters"),
            ],
            403,
        ),
        (
            &[
                ("impersonate-user", "bob"),
                ("impersonate-group", "gatepass:break-glass"),
            ],
            403,
        ),
        (&[("impersonate-user", "")], 400),
        // HTTP/2 preserves these spaces, but HTTP/1.1 would strip them on the way to the API
        // server.
        (&[("impersonate-user", " system:admin")], 400),
        (
            &[
                ("impersonate-user", "bob"),
                ("impersonate-group", " system:masters"),
            ],
            400,
        ),
        (&[("impersonate-group", "dev")], 400),
        (&[("impersonate-uid", "1")], 400),
        (
            &[("impersonate-user", "bob"), ("impersonate-user", "eve")],
            400,
        ),
        (
            &[
                ("impersonate-user", "bob"),
                ("impersonate-uid", "1"),
                ("impersonate-uid", "2"),
            ],
            400,
        ),
        (
            &[
                ("impersonate-user", "bob"),
                ("impersonate-extra-scopes", "x"),
            ],
            400,
        ),
        // The fake API server allows no impersonation.
        (&[("impersonate-user", "bob")], 403),
    ] {
        let (actual_status, body) = fixture.list_pods(headers).await;
        assert_eq!(actual_status, status, "{headers:?}: {body}");
    }
}

const SELF_ACCESS_REVIEWS: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
const SUBJECT_ACCESS_REVIEWS: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";

/// A fake API server that allows a SelfSubjectAccessReview if `is_allowed` returns true for its
/// resource attributes.
fn authorizing_api_server(
    is_allowed: impl Fn(&Value) -> bool + Clone + Send + Sync + 'static,
) -> Router {
    let review = async move |Json(mut review): Json<Value>| {
        let allowed = is_allowed(&review["spec"]["resourceAttributes"]);
        review["status"] = json!({"allowed": allowed});
        Json(review)
    };
    let version = async || Json(json!({"gitVersion": "v1.36.0"}));
    Router::new()
        .route(SELF_ACCESS_REVIEWS, post(review))
        .route("/version", get(version))
}

#[tokio::test]
async fn accepts_impersonation_of_authenticated_group() {
    let fixture = GatewayFixture::with_api_routes(|_| authorizing_api_server(|_| true)).await;
    let list_pods_as = async |group| {
        let headers = [
            ("impersonate-user", "bob"),
            ("impersonate-group", group),
            ("impersonate-group", "dev"),
        ];
        fixture.list_pods(&headers).await
    };
    let (status, upstream_headers) = list_pods_as("system:authenticated").await;
    assert_eq!(
        (status, &upstream_headers["impersonate-group"]),
        (200, &json!(["dev"]))
    );
    assert_eq!(list_pods_as("system:unauthenticated").await.0, 403);
}

#[tokio::test]
async fn reviews_service_account_without_impersonating() {
    let as_service_account = ("impersonate-user", "system:serviceaccount:build:runner");
    let access_review = json!({"spec": {"resourceAttributes": {"verb": "list", "resource": "secrets"}, "user": "eve"}});
    let is_allowed = |resource: &Value| {
        resource["verb"] == "impersonate"
            && resource["resource"] == "serviceaccounts"
            && resource["namespace"] == "build"
    };
    let echo_review = async |headers: HeaderMap, Json(mut review): Json<Value>| {
        assert!(
            !headers
                .keys()
                .any(|name| name.as_str().starts_with("impersonate-"))
        );
        assert_eq!(review["kind"], "SubjectAccessReview");
        review["status"] = json!({"allowed": true});
        (StatusCode::CREATED, Json(review))
    };
    let fixture = GatewayFixture::with_api_routes(|_| {
        authorizing_api_server(is_allowed).route(SUBJECT_ACCESS_REVIEWS, post(echo_review))
    })
    .await;
    let (status, review_result) = fixture
        .post(SELF_ACCESS_REVIEWS, &[as_service_account], &access_review)
        .await;
    assert_eq!(
        (status, &review_result["kind"]),
        (201, &json!("SelfSubjectAccessReview"))
    );
    assert_eq!(review_result["status"]["allowed"], true);
    let expected_spec = json!({
        "user": "system:serviceaccount:build:runner", "uid": "", "resourceAttributes": {"verb": "list", "resource": "secrets"},
        "nonResourceAttributes": null, "groups": ["system:serviceaccounts", "system:serviceaccounts:build", "system:authenticated"],
    });
    assert_eq!(review_result["spec"], expected_spec);
    // kubectl runs API discovery before the review, so the gateway forwards discovery requests as
    // Alice.
    let (status, upstream_headers) = fixture
        .get_with_key("/apis", Some(&fixture.key_id), &[as_service_account])
        .await;
    assert_eq!(
        (status, &upstream_headers["impersonate-user"]),
        (200, &json!(["idp:alice"]))
    );
    for path in [
        "/metrics",
        "/logs/",
        "/debug/pprof/",
        "/healthz",
        "/apiserver",
    ] {
        let (status, _) = fixture
            .get_with_key(path, Some(&fixture.key_id), &[as_service_account])
            .await;
        assert_eq!(status, 403, "{path}");
    }

    for (path, status, phrase) in [
        (
            "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews",
            400,
            "check a single permission",
        ),
        (
            "/apis/authentication.k8s.io/v1/selfsubjectreviews",
            403,
            "API server's own address",
        ),
        (
            "/api/v1/namespaces/build/pods",
            403,
            "API server's own address",
        ),
    ] {
        let (actual_status, body) = fixture
            .post(path, &[as_service_account], &access_review)
            .await;
        assert_eq!(actual_status, status, "{path}: {body}");
        assert!(
            body["message"].as_str().unwrap().contains(phrase),
            "{path}: {body}"
        );
    }
    for username in [
        "system:serviceaccount:other:runner",
        "system:serviceaccount:build",
        "system:serviceaccount:build:",
        "system:serviceaccount:build:a:b",
        "system:node:one",
    ] {
        let (status, body) = fixture
            .post(
                SELF_ACCESS_REVIEWS,
                &[("impersonate-user", username)],
                &access_review,
            )
            .await;
        assert_eq!(status, 403, "{username}: {body}");
    }

    // An older installation lacks the permission to create SubjectAccessReviews.
    let fixture = GatewayFixture::with_api_routes(|_| {
        authorizing_api_server(is_allowed)
            .route(SUBJECT_ACCESS_REVIEWS, post(async || StatusCode::FORBIDDEN))
    })
    .await;
    let (status, body) = fixture
        .post(SELF_ACCESS_REVIEWS, &[as_service_account], &access_review)
        .await;
    assert_eq!(status, 403);
    assert!(
        body["message"].as_str().unwrap().contains("helm upgrade"),
        "{body}"
    );
    assert_eq!(fixture.list_pods(&[]).await.0, 200);
}

#[tokio::test]
async fn enforces_constrained_impersonation_verbs() {
    let is_allowed = |resource: &Value| {
        let verb = resource["verb"].as_str().unwrap();
        match resource["resource"].as_str().unwrap() {
            "pods" => verb == "impersonate-on:user-info:list",
            "users" => verb == "impersonate:user-info" && resource["name"] == "bob",
            _ => false,
        }
    };
    let fixture = GatewayFixture::with_api_routes(|_| authorizing_api_server(is_allowed)).await;
    let (status, upstream_headers) = fixture.list_pods(&[("impersonate-user", "bob")]).await;
    assert_eq!(
        (status, &upstream_headers["impersonate-user"]),
        (200, &json!(["bob"]))
    );
    for (path, headers) in [
        (
            "/api/v1/namespaces/default/pods/a",
            &[("impersonate-user", "bob")][..],
        ),
        ("/api/v1/secrets", &[("impersonate-user", "bob")]),
        ("/api/v1/pods", &[("impersonate-user", "eve")]),
        (
            "/api/v1/pods",
            &[("impersonate-user", "bob"), ("impersonate-group", "dev")],
        ),
    ] {
        let (status, body) = fixture
            .get_with_key(path, Some(&fixture.key_id), headers)
            .await;
        assert_eq!(status, 403, "{path} {headers:?}: {body}");
    }
}

#[tokio::test]
async fn does_not_proxy_issuer_paths() {
    let fixture = GatewayFixture::new().await;
    let router = router(fixture.issuer.app.clone(), Some(fixture.gateway));
    for (path, is_issuer_path) in [
        ("/", true),
        ("/v1/cluster", true),
        ("/v1/nothing", true),
        ("/ui", true),
        ("/ui/people", true),
        ("/api", false),
        ("/version", false),
    ] {
        let request = Request::get(path).body(Body::empty()).unwrap();
        let response = router.clone().oneshot(request).await.unwrap();
        assert_eq!(
            response.headers().contains_key("x-content-type-options"),
            is_issuer_path,
            "{path}"
        );
    }
}

/// Returns a fixture in which Alice has the `debug` role for an hour, and the IDs of her regular
/// and elevated sessions.
async fn sudo_fixture() -> (GatewayFixture, [String; 2]) {
    let mut fixture = GatewayFixture::new().await;
    let mut requester = sudo::test_user(&fixture.issuer, "alice", &["dev"]);
    let id = requester.request_role("debug").await;
    fixture.gateway_token = requester.request_token(&id).await.assert_issued()["pass"]
        .as_str()
        .unwrap()
        .to_owned();
    let spec = fixture.issuer.api_server.state().objects[&id]["spec"].clone();
    (
        fixture,
        ["asker", "terms"].map(|part| spec[part]["session"].as_str().unwrap().to_owned()),
    )
}

#[tokio::test]
async fn adds_sudo_group_only_while_role_is_available() {
    let (fixture, _) = sudo_fixture().await;
    let (_, upstream_headers) = fixture.list_pods(&[]).await;
    assert_eq!(
        upstream_headers["impersonate-group"],
        json!(["dev", "gatepass:sudo:debug"])
    );
    let self_impersonation = [
        ("impersonate-user", "idp:alice"),
        ("impersonate-group", "gatepass:sudo:root"),
    ];
    let (_, refusal) = fixture.list_pods(&self_impersonation).await;
    assert!(
        refusal["message"]
            .as_str()
            .unwrap()
            .contains("cannot impersonate `gatepass:"),
        "{refusal}"
    );
    fixture
        .issuer
        .reload(|yaml| yaml.replace("role: debug, for: [dev]", "role: debug, for: [dba]"));
    assert_eq!(fixture.list_pods(&[]).await.0, 401);
}

#[tokio::test]
async fn revoking_either_session_ends_sudo() {
    for index in 0..2 {
        let (fixture, sessions) = sudo_fixture().await;
        fixture
            .issuer
            .revoke(Target::Session(sessions[index].clone()))
            .await;
        assert_eq!(fixture.list_pods(&[]).await.0, 403);
    }
}

#[tokio::test]
async fn intercepts_only_service_account_reviews() {
    let is_allowed =
        |resource: &Value| resource["verb"] != "impersonate" || resource["resource"] == "users";
    let review = async |Json(review): Json<Value>| {
        if review["kind"] == "SubjectAccessReview" {
            StatusCode::CREATED
        } else {
            StatusCode::BAD_REQUEST
        }
    };
    let fixture = GatewayFixture::with_api_routes(|_| {
        authorizing_api_server(is_allowed).route(SUBJECT_ACCESS_REVIEWS, post(review))
    })
    .await;
    let rules_review_path = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
    let review_rules_as = async |user| {
        fixture
            .post(rules_review_path, &[("impersonate-user", user)], &json!({}))
            .await
    };
    let (status, upstream_headers) = review_rules_as("bob").await;
    assert_eq!(
        (status, &upstream_headers["impersonate-user"]),
        (200, &json!(["bob"]))
    );
    assert_eq!(review_rules_as("system:serviceaccount:a:b").await.0, 400);
    for malformed_account in [
        "system:serviceaccount::b",
        "system:serviceaccount:a:",
        "system:serviceaccount:a:b:c",
    ] {
        assert_eq!(
            review_rules_as(malformed_account).await.0,
            403,
            "{malformed_account}"
        );
    }
    // With constrained impersonation, the API server derives a service account's groups itself, so
    // the client cannot add one.
    let as_service_account = ("impersonate-user", "system:serviceaccount:build:runner");
    for (headers, status) in [
        (&[as_service_account][..], 201),
        (&[as_service_account, ("impersonate-group", "dev")], 403),
    ] {
        assert_eq!(
            fixture
                .post(SELF_ACCESS_REVIEWS, headers, &json!({}))
                .await
                .0,
            status,
            "{headers:?}"
        );
    }
}

#[tokio::test]
async fn impersonation_review_times_out() {
    let never_responds = async || {
        // From here on, the clock advances automatically to the next timer.
        tokio::time::pause();
        std::future::pending::<()>().await;
    };
    let fixture = GatewayFixture::with_api_routes(|_| {
        Router::new().route(SELF_ACCESS_REVIEWS, post(never_responds))
    })
    .await;
    let started = tokio::time::Instant::now();
    let response = fixture
        .start_request(Request::get("/api/v1/pods"), &[("impersonate-user", "bob")])
        .await;
    assert_eq!(response.status(), 503);
    assert!(response.headers().contains_key("retry-after"));
    assert!(
        started.elapsed().as_secs() < 60,
        "the gateway must time out the review"
    );
}

#[tokio::test]
async fn sends_retry_after_only_when_retry_is_safe() {
    let fixture = GatewayFixture::with_api_routes(|_| {
        let disconnects = async || -> () { panic!("the API server closes the connection") };
        let routes = Router::new().route("/api/v1/pods", get(disconnects).post(disconnects));
        routes.route(
            SELF_ACCESS_REVIEWS,
            post(async || StatusCode::INTERNAL_SERVER_ERROR),
        )
    })
    .await;
    for (method, is_retry_safe) in [("GET", true), ("POST", false)] {
        let response = fixture
            .start_request(Request::get("/api/v1/pods").method(method), &[])
            .await;
        let has_retry_after = response.headers().contains_key("retry-after");
        assert_eq!(
            (response.status().as_u16(), has_retry_after),
            (503, is_retry_safe),
            "{method}"
        );
    }
    // A failed impersonation review is an outage, not a denial.
    assert_eq!(
        fixture.list_pods(&[("impersonate-user", "bob")]).await.0,
        503
    );
}

#[tokio::test]
async fn strips_hop_by_hop_response_headers() {
    let handler = async || [("keep-alive", "timeout=5"), ("audit-id", "1")];
    let fixture =
        GatewayFixture::with_api_routes(|_| Router::new().route("/api", get(handler))).await;
    let response = fixture.start_request(Request::get("/api"), &[]).await;
    let is_forwarded = ["keep-alive", "audit-id"].map(|name| response.headers().contains_key(name));
    assert_eq!(is_forwarded, [false, true]);
}

#[tokio::test]
async fn suggests_sudo_to_eligible_users_on_403() {
    let sudo_hint = async |fixture: &GatewayFixture, headers: &[(&str, &str)]| {
        let response = fixture.start_request(Request::get("/api"), headers).await;
        let warning = response.headers().get("warning");
        warning.map(|warning| warning.to_str().unwrap().to_owned())
    };
    let (fixture, force_403) = (
        GatewayFixture::with_api_routes(|_| authorizing_api_server(|_| true)).await,
        ("x-status", "403"),
    );
    assert!(
        sudo_hint(&fixture, &[force_403])
            .await
            .unwrap()
            .contains("sudo --role admin|root|debug|lax --reason")
    );
    assert_eq!(sudo_hint(&fixture, &[]).await, None);
    assert_eq!(
        sudo_hint(&fixture, &[force_403, ("impersonate-user", "bob")]).await,
        None
    );
    assert_eq!(
        sudo_hint(&delegation::with_delegation(fixture).await, &[force_403]).await,
        None
    );
    let hint_with_roles = async |roles| {
        let issuer =
            TestIssuer::configured(|yaml| format!("{yaml}gateway: {{}}\nsudo: [{roles}]\n"));
        sudo_hint(
            &GatewayFixture::with_issuer(issuer, |_| Router::new()).await,
            &[force_403],
        )
        .await
    };
    assert!(
        hint_with_roles("{role: only, for: [dev]}")
            .await
            .unwrap()
            .contains("sudo --reason")
    );
    assert_eq!(hint_with_roles("").await, None);
}

#[tokio::test]
async fn browser_token_expires() {
    let fixture = GatewayFixture::with_issuer(browser::issuer(), |_| Router::new()).await;
    let gateway_token = browser::log_in(&fixture.issuer, "one", json!({}), None)
        .await
        .unwrap();
    let mut headers = HeaderMap::new();
    cookie::set_token(&mut headers, &gateway_token);
    let cookie = headers["set-cookie"]
        .to_str()
        .unwrap()
        .split(';')
        .next()
        .unwrap();
    let is_authenticated = |seconds| {
        fixture.issuer.set_clock_offset(seconds);
        let request = Request::get("/api").header("cookie", cookie);
        let request = request.extension(Connection::new(None, None, CancelHandle::default()));
        let request = request.extension(RemoteAddr("192.0.2.1:1".parse().unwrap()));
        let (head, ()) = request.body(()).unwrap().into_parts();
        fixture
            .gateway
            .authenticate(&head, CredentialSource::Cookie)
            .is_ok()
    };
    assert_eq!([3599, 3600].map(is_authenticated), [true, false]);
}

#[tokio::test]
async fn enforces_authenticated_connection_limit() {
    let fixture = GatewayFixture::new().await;
    let authenticates = |connection: &Connection| {
        let request = Request::get("/api")
            .header("authorization", format!("Bearer {}", fixture.gateway_token));
        let request = request
            .extension(connection.clone())
            .extension(RemoteAddr("192.0.2.1:1".parse().unwrap()));
        let (head, ()) = request.body(()).unwrap().into_parts();
        fixture
            .gateway
            .authenticate(&head, CredentialSource::TokenOrCertificate)
            .is_ok()
    };
    let [excess_connection, connections @ ..] =
        [(); MAX_CONNECTIONS + 1].map(|()| connection_with_key(Some(&fixture.key_id)));
    assert!(connections.iter().chain(&connections).all(authenticates));
    assert!(!authenticates(&excess_connection));
}

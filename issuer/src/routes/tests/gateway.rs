//! The gateway, tested against a fake API server that echoes request headers.

mod audit_outages;
mod break_glass;
mod closing;
mod constrained_verbs;
mod credentials;
mod delegation;
mod elevation;
mod forwarding;
mod impersonation;
mod last_cut;
mod limits;
mod outages;
mod pings;
mod queued_input;
mod recording;
mod records;
mod refusals;
mod reloadable_keys;
mod reloads;
mod renewals;
mod revocations;
mod shared_connection;
mod streams;
mod tokens;
mod upgrades;
mod uploads;
mod upstream;

use std::net::SocketAddr;
use std::time::Duration;

use axum::Json;
use axum::http::HeaderMap;
use axum::http::request::Builder;
use axum::routing::{get, post};
use gatepass_algorithm::key_id;
use gatepass_api::revocation::Target;
use gatepass_enforcement::gateway::{CredentialSource, cookie};
use gatepass_transport::server::{ClientCertificate, Connection, ConnectionHandle, RemoteAddr};
use tokio::net::TcpListener;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::FromDer as _;

use super::*;

/// The gateway's connection limit.
const MAX_CONNECTIONS: usize = 8;

/// A gateway in front of a fake API server, and the credential of Alice, who has just logged in.
struct GatewayFixture {
    issuer: TestIssuer,
    gateway: Arc<Gateway>,
    client_config: kube::Config,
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
    Connection::new(certificate, None, ConnectionHandle::default())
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
    async fn with_api_routes(routes: impl FnOnce(&TestIssuer) -> Router) -> Self {
        Self::with_issuer(sudo::issuer(), routes).await
    }

    async fn with_issuer(issuer: TestIssuer, routes: impl FnOnce(&TestIssuer) -> Router) -> Self {
        Self::with_connection_limit(issuer, MAX_CONNECTIONS, routes).await
    }

    async fn with_connection_limit(
        issuer: TestIssuer,
        max_connections: usize,
        routes: impl FnOnce(&TestIssuer) -> Router,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let api_server = routes(&issuer).fallback(echo);
        tokio::spawn(async { axum::serve(listener, api_server).await });
        let config = kube::Config::new(url.parse().unwrap());
        let gateway =
            Gateway::new(issuer.app.for_gateway(), &config, max_connections, None).unwrap();
        let outcome = issuer.exchange(&ExchangeRequest::new()).await;
        let gateway_token = outcome.assert_issued()["pass"].as_str().unwrap().to_owned();
        Self {
            gateway: Arc::new(gateway),
            client_config: config,
            issuer,
            gateway_token,
            key_id: csr_key_id(),
        }
    }

    /// Replaces the gateway with one that has other settings for the API server.
    fn change_client_config(&mut self, change: impl FnOnce(&mut kube::Config)) {
        change(&mut self.client_config);
        let app = &self.issuer.app;
        let gateway = Gateway::new(
            app.for_gateway(),
            &self.client_config,
            MAX_CONNECTIONS,
            None,
        );
        self.gateway = Arc::new(gateway.unwrap());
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
            request = request.header(*name, value.as_bytes());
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

/// Revokes `dev`, one of Alice's groups.
fn revoke_dev(cache: &CacheWriter) -> Target {
    let spec = serde_json::from_value(json!({"target": {"group": "dev"}, "reason": "team closed"}))
        .unwrap();
    let revocation =
        gatepass_core::policy::revocation::ValidRevocation::new(&spec, Some(NOW)).unwrap();
    cache.update(|view| view.insert("dev", &revocation));
    spec.target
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

/// Returns a fixture in which Alice has the `debug` role for an hour, and the IDs of her regular
/// and elevated sessions.
async fn sudo_fixture() -> (GatewayFixture, [String; 2]) {
    with_sudo(GatewayFixture::new().await).await
}

async fn with_sudo(mut fixture: GatewayFixture) -> (GatewayFixture, [String; 2]) {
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

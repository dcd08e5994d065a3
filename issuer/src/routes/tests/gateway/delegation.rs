//! Delegated credentials: Alice has used `lend` to give a program access.

use super::*;

const RULES_REVIEWS: &str = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";

pub(super) fn delegation_request() -> ExchangeRequest {
    ExchangeRequest::with_members(json!({"purpose": {
        "by": "agent",
        "until": NOW.add_seconds(300),
        "namespaces": ["a", "b"],
    }}))
}

pub(super) async fn with_delegation(mut fixture: GatewayFixture) -> GatewayFixture {
    let response = fixture.issuer.exchange(&delegation_request()).await;
    fixture.gateway_token = response.assert_issued()["pass"]
        .as_str()
        .unwrap()
        .to_owned();
    fixture
}

#[tokio::test]
async fn delegation_requires_gateway_and_is_audited() {
    let refusal = TestIssuer::new().exchange(&delegation_request()).await;
    assert!(refusal.body["detail"].as_str().unwrap().contains("gateway"));
    let fixture = with_delegation(GatewayFixture::new().await).await;
    assert_eq!(
        fixture.issuer.audit_sink.records().last().unwrap()["lentTo"],
        "agent"
    );
}

#[tokio::test]
async fn delegation_allows_only_plain_reads() {
    let fixture = with_delegation(
        GatewayFixture::with_api_routes(|_| authorizing_api_server(|_| true)).await,
    )
    .await;
    let pods = "/api/v1/namespaces/a/pods";
    let (status, upstream_headers) = fixture.get_with_key(pods, Some(&fixture.key_id), &[]).await;
    let delegation_header = &upstream_headers["impersonate-extra-gatepass.dev%2flent"];
    assert_eq!(
        (status, delegation_header),
        (200, &json!(["agent, for reading in a, b"]))
    );
    for (path, headers) in [
        ("/api/v1/namespaces/a/secrets", &[][..]),
        (pods, &[("upgrade", "websocket")]),
        (pods, &[("impersonate-user", "bob")]),
    ] {
        let (status, body) = fixture
            .get_with_key(path, Some(&fixture.key_id), headers)
            .await;
        assert_eq!(status, 403, "{path} {headers:?}: {body}");
    }
}

#[tokio::test]
async fn access_reviews_reflect_delegation() {
    let rules_handler = async || Json(json!({"status": {"incomplete": false}}));
    let fixture = with_delegation(
        GatewayFixture::with_api_routes(|_| {
            authorizing_api_server(|_| true).route(RULES_REVIEWS, post(rules_handler))
        })
        .await,
    )
    .await;
    for (resource, is_allowed) in [("pods", true), ("secrets", false)] {
        let attributes = json!({"verb": "get", "namespace": "a", "resource": resource});
        let access_review = json!({"spec": {"resourceAttributes": attributes}});
        let (_, response) = fixture.post(SELF_ACCESS_REVIEWS, &[], &access_review).await;
        assert_eq!(response["status"]["allowed"], is_allowed, "{response}");
        assert!(response["status"]["incomplete"].is_null(), "{response}");
    }
    let (_, response) = fixture.post(RULES_REVIEWS, &[], &json!({})).await;
    assert_eq!(response["status"]["incomplete"], true);
    let self_review_path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    let (_, other_response) = fixture.post(self_review_path, &[], &json!({})).await;
    assert!(other_response["status"].is_null(), "{other_response}");
}

#[tokio::test]
async fn delegated_certificate_omits_username() {
    let fixture = GatewayFixture::new().await;
    for (request, has_username) in [
        (ExchangeRequest::new(), true),
        (delegation_request(), false),
    ] {
        let response = fixture.issuer.exchange(&request).await;
        let certificate = response.assert_issued()["certificate"].as_str().unwrap();
        let (_, pem) = parse_x509_pem(certificate.as_bytes()).unwrap();
        let subject = pem.parse_x509().unwrap().subject().to_string();
        assert_eq!(subject.contains("alice"), has_username, "{subject}");
    }
}

#[tokio::test]
async fn fragment_does_not_change_what_a_delegation_allows() {
    let echo_target = async |target: axum::http::Uri| Json(target.to_string());
    let routes = Router::new().route("/api/{*path}", get(echo_target));
    let fixture = with_delegation(GatewayFixture::with_api_routes(|_| routes).await).await;
    let read = async |path: &str| {
        let request = Request::get(format!("/api/v1/namespaces/a/{path}"));
        read_json(fixture.start_request(request, &[]).await).await
    };

    for path in [
        "secrets#",
        "secrets#/../pods",
        "secrets%23",
        "pods/web%23/log",
    ] {
        assert_eq!(read(path).await.0, 403, "{path}");
    }

    // The API server would read a fragment as part of the path, so it must not receive one.
    for path in ["pods/web#/exec", "pods/web#/../../secrets"] {
        assert_eq!(
            read(path).await,
            (200, json!("/api/v1/namespaces/a/pods/web"))
        );
    }
}

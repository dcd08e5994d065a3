//! Delegated credentials: Alice has used `lend` to give a program access.

use super::*;

const RULES: &str = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";

pub(super) fn delegation_request() -> ExchangeRequest {
    ExchangeRequest::with_members(
        json!({"purpose": {"by": "agent", "until": NOW + 300, "namespaces": ["a", "b"]}}),
    )
}

pub(super) async fn with_delegation(mut alice: GatewayFixture) -> GatewayFixture {
    let response = alice.issuer.exchange(&delegation_request()).await;
    alice.token = response.assert_issued()["pass"].as_str().unwrap().to_owned();
    alice
}

#[tokio::test]
async fn issues_audited_delegation_only_with_gateway() {
    let refused = TestIssuer::new().exchange(&delegation_request()).await;
    assert!(refused.body["detail"].as_str().unwrap().contains("gateway"));
    let alice = with_delegation(GatewayFixture::new().await).await;
    assert_eq!(alice.issuer.memory.records().last().unwrap()["lentTo"], "agent");
}

#[tokio::test]
async fn delegation_allows_only_plain_reads() {
    let alice =
        with_delegation(GatewayFixture::in_front_of(|_| authorizing_api_server(|_| true)).await).await;
    let pods = "/api/v1/namespaces/a/pods";
    let (status, sent) = alice.send(pods, Some(&alice.key), &[]).await;
    let lent = &sent["impersonate-extra-gatepass.dev%2flent"];
    assert_eq!((status, lent), (200, &json!(["agent, for reading in a, b"])));
    for (path, headers) in [
        ("/api/v1/namespaces/a/secrets", &[][..]),
        (pods, &[("upgrade", "websocket")]),
        (pods, &[("impersonate-user", "bob")]),
    ] {
        let (status, body) = alice.send(path, Some(&alice.key), headers).await;
        assert_eq!(status, 403, "{path} {headers:?}: {body}");
    }
}

#[tokio::test]
async fn access_reviews_reflect_delegation() {
    let rules = async || Json(json!({"status": {"incomplete": false}}));
    let alice = with_delegation(
        GatewayFixture::in_front_of(|_| authorizing_api_server(|_| true).route(RULES, post(rules))).await,
    )
    .await;
    for (resource, is_allowed) in [("pods", true), ("secrets", false)] {
        let attributes = json!({"verb": "get", "namespace": "a", "resource": resource});
        let access_review = json!({"spec": {"resourceAttributes": attributes}});
        let (_, response) = alice.post(SELF_ACCESS_REVIEWS, &[], &access_review).await;
        assert_eq!(response["status"]["allowed"], is_allowed, "{response}");
        assert!(response["status"]["incomplete"].is_null(), "{response}");
    }
    let (_, response) = alice.post(RULES, &[], &json!({})).await;
    assert_eq!(response["status"]["incomplete"], true);
    let other_review = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    let (_, untouched) = alice.post(other_review, &[], &json!({})).await;
    assert!(untouched["status"].is_null(), "{untouched}");
}

#[tokio::test]
async fn delegated_certificate_omits_username() {
    let alice = GatewayFixture::new().await;
    for (post, has_username) in [(ExchangeRequest::new(), true), (delegation_request(), false)] {
        let response = alice.issuer.exchange(&post).await;
        let certificate = response.assert_issued()["certificate"].as_str().unwrap();
        let (_, pem) = parse_x509_pem(certificate.as_bytes()).unwrap();
        let subject = pem.parse_x509().unwrap().subject().to_string();
        assert_eq!(subject.contains("alice"), has_username, "{subject}");
    }
}

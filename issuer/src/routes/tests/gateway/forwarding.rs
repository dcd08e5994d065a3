//! Which paths and headers the gateway forwards.

use super::*;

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
async fn strips_hop_by_hop_response_headers() {
    let handler = async || [("keep-alive", "timeout=5"), ("audit-id", "1")];
    let fixture =
        GatewayFixture::with_api_routes(|_| Router::new().route("/api", get(handler))).await;
    let response = fixture.start_request(Request::get("/api"), &[]).await;
    let is_forwarded = ["keep-alive", "audit-id"].map(|name| response.headers().contains_key(name));
    assert_eq!(is_forwarded, [false, true]);
}

#[tokio::test]
async fn pod_gets_its_cookies_unchanged_and_none_of_the_dashboards() {
    let fixture = GatewayFixture::new().await;
    let forwarded = async |cookies: &str| {
        let request = Request::get("/api/v1/namespaces/default/pods/web/proxy/");
        let response = fixture.start_request(request, &[("cookie", cookies)]).await;
        read_json(response).await.1["cookie"].take()
    };

    let own = r#"a=1;name=Zoë; bare; q="x y"; note=__Host-gatepass-0=x; __Host-other=1"#;
    for sent in [
        own.to_owned(),
        format!("__Host-gatepass-0=t; {own}; __Host-gatepass-1=t."),
    ] {
        assert_eq!(forwarded(&sent).await, json!([own]));
    }
    assert_eq!(forwarded("__Host-gatepass-0=t.").await, Value::Null);
}

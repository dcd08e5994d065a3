//! `kubectl --as`.

use super::*;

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
async fn reviews_service_account_without_impersonating() {
    let as_service_account = ("impersonate-user", "system:serviceaccount:build:runner");
    let access_review = json!({
        "spec": {"resourceAttributes": {"verb": "list", "resource": "secrets"}, "user": "eve"},
    });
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
        "user": "system:serviceaccount:build:runner", "uid": "",
        "resourceAttributes": {"verb": "list", "resource": "secrets"},
        "nonResourceAttributes": null,
        "groups": [
            "system:serviceaccounts", "system:serviceaccounts:build", "system:authenticated",
        ],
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

    // A changed role may lack the permission to create SubjectAccessReviews.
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

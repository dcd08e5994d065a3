//! Alice's role matches only the constrained verbs, as `*` in `authentication.k8s.io` does.

use tokio::sync::watch;

use super::*;

const AS_BOB: &[(&str, &str)] = &[("impersonate-user", "bob")];

/// `issuer_review` is the result of the issuer's reviews of its own permissions. The sender sets
/// the response of `/version`, which is forbidden at first.
async fn fixture(
    issuer_review: Value,
) -> (GatewayFixture, watch::Sender<(StatusCode, Json<Value>)>) {
    let (sender, version) =
        watch::channel((StatusCode::FORBIDDEN, Json(json!({"kind": "Status"}))));
    let review = async move |headers: HeaderMap, Json(review): Json<Value>| {
        if !headers.contains_key("impersonate-user") {
            return Json(json!({"status": issuer_review}));
        }

        let is_constrained = review["spec"]["resourceAttributes"]["verb"] != "impersonate";
        Json(json!({"status": {"allowed": is_constrained}}))
    };

    let routes = Router::new()
        .route(
            "/version",
            get(move || std::future::ready(version.borrow().clone())),
        )
        .route(SELF_ACCESS_REVIEWS, post(review));
    (GatewayFixture::with_api_routes(|_| routes).await, sender)
}

#[tokio::test]
async fn follows_the_effective_version_through_an_upgrade_and_a_rollback() {
    let (fixture, version) = fixture(json!({"allowed": true})).await;

    for (info, status) in [
        (json!({"gitVersion": "v1.35.2"}), 403),
        (
            json!({"gitVersion": "v1.36.0", "emulationMinor": "35"}),
            403,
        ),
        (
            json!({"gitVersion": "v1.36.0", "emulationMinor": "36"}),
            200,
        ),
        (json!({"gitVersion": "v1.35.2"}), 403),
        (json!({"gitVersion": "unknown"}), 403),
    ] {
        version.send((StatusCode::OK, Json(info.clone()))).unwrap();
        assert_eq!(fixture.list_pods(AS_BOB).await.0, status, "{info}");
    }
}

#[tokio::test]
async fn unknown_version_requires_an_issuer_that_is_constrained_itself() {
    for (issuer_review, status) in [
        (json!({"allowed": false}), 200),
        (json!({"allowed": true}), 403),
        (json!({"allowed": false, "evaluationError": "timeout"}), 403),
        (json!("Failure"), 403),
    ] {
        let (fixture, _version) = fixture(issuer_review.clone()).await;
        assert_eq!(fixture.list_pods(AS_BOB).await.0, status, "{issuer_review}");
    }
}

#[tokio::test]
async fn constrained_issuer_shows_the_alpha_gate_only_on_1_35() {
    let (fixture, version) = fixture(json!({"allowed": false})).await;

    for (info, status) in [
        (json!({"gitVersion": "v1.35.2"}), 200),
        (json!({"gitVersion": "v1.34.2"}), 403),
    ] {
        version.send((StatusCode::OK, Json(info.clone()))).unwrap();
        assert_eq!(fixture.list_pods(AS_BOB).await.0, status, "{info}");
    }
}

#[tokio::test]
async fn failed_version_request_is_an_outage_and_not_a_refusal() {
    let (fixture, version) = fixture(json!({"allowed": true})).await;

    for status in [StatusCode::BAD_GATEWAY, StatusCode::TOO_MANY_REQUESTS] {
        version.send((status, Json(Value::Null))).unwrap();
        assert_eq!(fixture.list_pods(AS_BOB).await.0, 503, "{status}");
    }

    assert!(fixture.refusal_reasons().await.is_empty());
}

#[tokio::test]
async fn constrained_issuer_does_not_need_a_throttled_version() {
    let (fixture, version) = fixture(json!({"allowed": false})).await;

    version
        .send((StatusCode::TOO_MANY_REQUESTS, Json(Value::Null)))
        .unwrap();

    assert_eq!(fixture.list_pods(AS_BOB).await.0, 200);
}

#[tokio::test]
async fn as_in_the_kubeconfig_does_not_make_the_issuer_look_constrained() {
    let (mut fixture, _version) = fixture(json!({"allowed": true})).await;

    fixture.change_client_config(|config| config.auth_info.impersonate = Some("limited".into()));

    assert_eq!(fixture.list_pods(AS_BOB).await.0, 403);
}

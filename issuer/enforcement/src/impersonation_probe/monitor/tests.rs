//! When the gateway closes and reopens, and which reviews that takes.

use std::sync::Mutex;

use axum::Json;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use kube::config::AuthInfo;
use serde_json::json;

use super::*;

/// An API server behind a proxy.
#[derive(Clone, Copy)]
struct Upstream {
    /// The user that the API server sees, given the impersonated one.
    user: fn(Option<&str>) -> &str,
    has_flow_schemas: bool,
    version_status: u16,
    review_status: u16,
}

const HEALTHY: Upstream = Upstream {
    user: |name| name.unwrap_or("issuer"),
    has_flow_schemas: true,
    version_status: 200,
    review_status: 201,
};
const WITHOUT_SCHEMAS: Upstream = Upstream {
    has_flow_schemas: false,
    ..HEALTHY
};
const HARDENED: Upstream = Upstream {
    review_status: 403,
    ..WITHOUT_SCHEMAS
};
const DROPPING: Upstream = Upstream {
    user: |_| "issuer",
    ..HEALTHY
};

impl Upstream {
    fn respond(self, request: &Request, reviews: &mut usize) -> Response {
        let impersonated = request.headers().get("impersonate-user");
        let user = (self.user)(impersonated.map(|name| name.to_str().unwrap()));

        let mut code = self.version_status;
        if request.uri().path().ends_with("/selfsubjectreviews") {
            *reviews += 1;
            code = self.review_status;
        }
        let body = match code {
            ..300 => json!({"status": {"userInfo": {"username": user}}}),
            _ => json!({"code": code, "message": format!("User \"{user}\" cannot do that")}),
        };

        let schema = if user == "issuer" {
            "accounts"
        } else {
            "users"
        };
        let headers = self
            .has_flow_schemas
            .then_some([("X-Kubernetes-PF-FlowSchema-UID", schema)]);
        (StatusCode::from_u16(code).unwrap(), headers, Json(body)).into_response()
    }
}

struct Fixture {
    monitor: Monitor,
    /// The current behavior, and the number of reviews so far.
    server: Arc<Mutex<(Upstream, usize)>>,
}

impl Fixture {
    /// The issuer's kubeconfig has `as`, which no test of impersonation may use.
    fn new() -> Self {
        let server = Arc::new(Mutex::new((HEALTHY, 0)));
        let shared = Arc::clone(&server);
        let api_server = ApiServer::fake(move |request| {
            let (upstream, reviews) = &mut *shared.lock().unwrap();
            upstream.respond(&request, reviews)
        });

        let user = AuthInfo {
            impersonate: Some("limited".into()),
            ..AuthInfo::default()
        };
        let monitor = Monitor::new(api_server.impersonating(&user).unwrap());
        Self { monitor, server }
    }

    async fn is_closed_after(&mut self, upstream: Upstream) -> bool {
        self.server.lock().unwrap().0 = upstream;
        self.monitor.round(&[]).await.is_lost
    }

    fn reviews(&self) -> usize {
        self.server.lock().unwrap().1
    }
}

#[tokio::test(start_paused = true)]
async fn healthy_cluster_gets_no_review() {
    let hides_version = Upstream {
        version_status: 403,
        ..WITHOUT_SCHEMAS
    };
    let mut fixture = Fixture::new();

    for upstream in [HEALTHY, hides_version] {
        assert!(!fixture.is_closed_after(upstream).await);
        assert_eq!(fixture.reviews(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn closes_if_the_headers_are_dropped_or_replaced() {
    for upstream in [
        DROPPING,
        Upstream {
            user: |_| "proxy",
            ..WITHOUT_SCHEMAS
        },
        Upstream {
            version_status: 403,
            ..DROPPING
        },
    ] {
        assert!(Fixture::new().is_closed_after(upstream).await);
    }
}

#[tokio::test(start_paused = true)]
async fn changed_name_is_no_proof() {
    let renaming = Upstream {
        user: |name| name.map_or("issuer", |_| "guest"),
        ..WITHOUT_SCHEMAS
    };

    assert!(!Fixture::new().is_closed_after(renaming).await);
}

#[tokio::test(start_paused = true)]
async fn outage_changes_nothing_and_delays_no_review() {
    for (version_status, review_status) in [(200, 500), (200, 429), (503, 503), (403, 403)] {
        let failing = Upstream {
            version_status,
            review_status,
            ..DROPPING
        };
        let mut fixture = Fixture::new();

        assert!(!fixture.is_closed_after(failing).await, "{review_status}");
        assert!(fixture.is_closed_after(DROPPING).await, "{review_status}");
        assert!(fixture.is_closed_after(failing).await, "{review_status}");
    }
}

#[tokio::test(start_paused = true)]
async fn reopens_after_a_repair_even_if_a_review_was_refused() {
    let refusing = Upstream {
        review_status: 403,
        ..DROPPING
    };

    for repaired in [HEALTHY, WITHOUT_SCHEMAS, HARDENED] {
        let mut fixture = Fixture::new();
        assert!(fixture.is_closed_after(DROPPING).await);
        assert!(fixture.is_closed_after(refusing).await);

        assert!(!fixture.is_closed_after(repaired).await);
    }
}

#[tokio::test(start_paused = true)]
async fn refused_review_is_repeated_once_an_hour() {
    let mut fixture = Fixture::new();

    for (minutes, reviews) in [(0, 1), (59, 1), (1, 2), (1, 2)] {
        tokio::time::advance(Duration::from_mins(minutes)).await;

        assert!(!fixture.is_closed_after(HARDENED).await);
        assert_eq!(fixture.reviews(), reviews);
    }
}

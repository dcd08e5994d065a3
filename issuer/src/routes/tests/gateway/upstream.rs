//! Requests carry the issuer's token, so they must go to the API server and nowhere else.

use axum::response::Redirect;

use super::*;

/// Starts a server that responds to everything with 418, and returns its address.
async fn other_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();

    let routes = Router::new().fallback(async || StatusCode::IM_A_TEAPOT);
    tokio::spawn(async { axum::serve(listener, routes).await });
    address
}

#[tokio::test]
async fn returns_a_redirect_without_following_it() {
    let path = "/api/v1/namespaces/a/services/web/proxy/";

    for location in [
        format!("http://{}/", other_server().await),
        "/api/v1/secrets".into(),
    ] {
        let routes = Router::new().route(path, get(Redirect::temporary(&location)));
        let fixture = GatewayFixture::with_api_routes(|_| routes).await;

        let response = fixture.start_request(Request::get(path), &[]).await;
        assert_eq!(response.status(), 307);
        assert_eq!(response.headers()["location"], location);
    }
}

#[tokio::test]
async fn no_header_or_request_target_chooses_the_upstream() {
    let fixture = GatewayFixture::new().await;
    let (_, baseline) = fixture.list_pods(&[]).await;
    let other = other_server().await;

    for request in [
        Request::get(format!("http://{other}/api/v1/pods")),
        Request::get(format!("//{other}/api/v1/pods")),
        Request::get(format!("/@{other}/api/v1/pods")),
        Request::get(&other),
        Request::get("/api/v1/pods").header("host", &other),
        Request::get("/api/v1/pods").header("x-forwarded-host", &other),
        Request::get("/api/v1/pods").header("forwarded", format!("host={other}")),
    ] {
        let description = format!("{request:?}");
        let (status, echoed) = read_json(fixture.start_request(request, &[]).await).await;
        assert_eq!(
            (status, &echoed["host"]),
            (200, &baseline["host"]),
            "{description}"
        );
    }
}

async fn status_with_base_path(base_path: &str, path: &str) -> StatusCode {
    let mut fixture = GatewayFixture::new().await;
    fixture.change_client_config(|config| {
        config.cluster_url = format!("{}{base_path}", config.cluster_url)
            .parse()
            .unwrap();
    });
    fixture
        .start_request(Request::get(path), &[])
        .await
        .status()
}

#[tokio::test]
async fn path_cannot_leave_the_api_servers_url() {
    for path in [
        "/../x",
        "/api/..",
        "/%2E%2e/x",
        "/..%2fx",
        "/a%5c..%5cx",
        "/..;a/x",
        "*",
    ] {
        assert_eq!(status_with_base_path("shop", path).await, 400, "{path}");
    }
}

#[tokio::test]
async fn forwards_dots_that_leave_nothing() {
    for (base_path, path) in [("", "/a/../b"), ("shop/", "/..data/a..b/...?next=/../up")] {
        assert_eq!(status_with_base_path(base_path, path).await, 200, "{path}");
    }
}

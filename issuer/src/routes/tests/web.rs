//! The web pages and logout, tested with a simulated browser that stores cookies.

mod active_users;
mod markup;

use axum::http::request::Builder;
use axum::http::{HeaderMap, Method};
use gatepass_api::revocation::Target;
use gatepass_core::cluster::Cluster;
use gatepass_enforcement::gateway::cookie;
use gatepass_transport::server::{Connection, ConnectionHandle, RemoteAddr};

use super::sudo::{ROLES, test_user};
use super::*;

const SESSION_MAX_AGE: i64 = 12 * 3600;

struct Browser<'a> {
    issuer: &'a TestIssuer,
    cookies: Vec<String>,
    /// The URL that the gateway forwards to. By default, nothing listens there.
    api_server: String,
    /// Where the latest form redirected to.
    location: String,
}

/// An issuer with sudo roles and the dashboard.
fn issuer() -> TestIssuer {
    let issuer = browser::issuer();
    let headlamp = issuer.dir.path().join("headlamp");
    std::fs::create_dir(&headlamp).unwrap();
    std::fs::write(
        headlamp.join("index.html"),
        "<script>headlampBaseUrl = __baseUrl__</script>",
    )
    .unwrap();
    let config_path = issuer.dir.path().join("issuer.yaml");
    let yaml = std::fs::read_to_string(&config_path).unwrap();
    let yaml = yaml.replace(
        "gateway: {}\nweb: {",
        &format!("{ROLES}web: {{headlamp: headlamp, "),
    );
    std::fs::write(config_path, yaml).unwrap();
    reload_with(&issuer, |_| {});
    issuer
}

fn reload_with(issuer: &TestIssuer, change: impl FnOnce(&mut Cluster)) {
    let mut config = RuntimeConfig::load(&issuer.dir.path().join("issuer.yaml"), NOW).unwrap();
    change(&mut config.cluster);
    issuer.app.config.store(Arc::new(ActiveConfig {
        cluster: Arc::new(config.cluster),
        web: Arc::new(config.web),
        ..ActiveConfig::clone(&issuer.app.config.load())
    }));
}

async fn read_html(response: Response) -> String {
    assert_eq!(
        response.headers()["content-type"],
        "text/html; charset=utf-8"
    );
    assert!(response.headers().contains_key("content-security-policy"));
    let body = response.into_body().collect().await.unwrap().to_bytes();
    String::from_utf8(body.to_vec()).unwrap()
}

impl<'a> Browser<'a> {
    async fn log_in(issuer: &'a TestIssuer, name: &str) -> Self {
        let claims = json!({"sub": name, "preferred_username": name, "groups": ["oncall"]});
        let gateway_token = browser::log_in(issuer, "nonce", claims, None)
            .await
            .unwrap();
        let (mut browser, mut headers) = (Self::new(issuer), HeaderMap::new());
        cookie::set_token(&mut headers, &gateway_token);
        browser.store_cookies(&headers);
        browser
    }

    fn new(issuer: &'a TestIssuer) -> Self {
        Self {
            issuer,
            cookies: Vec::new(),
            api_server: "http://127.0.0.1:1".into(),
            location: String::new(),
        }
    }

    fn store_cookies(&mut self, headers: &HeaderMap) {
        for cookie in headers.get_all("set-cookie") {
            let cookie = cookie.to_str().unwrap();
            let name = cookie.split_inclusive('=').next().unwrap();
            self.cookies.retain(|old| !old.starts_with(name));
            if !cookie.ends_with("Max-Age=0") {
                self.cookies
                    .push(cookie.split(';').next().unwrap().to_owned());
            }
        }
    }

    async fn send(&mut self, method: Method, path: &str, destination: &str) -> Response {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("sec-fetch-site", "same-origin")
            .header("sec-fetch-dest", destination);
        self.submit(request, Body::empty()).await
    }

    async fn submit(&mut self, request: Builder, body: Body) -> Response {
        let request = request
            .header("cookie", self.cookies.join("; "))
            .extension(Connection::new(None, None, ConnectionHandle::default()))
            .extension(RemoteAddr("192.0.2.1:1".parse().unwrap()));
        let config = kube::Config::new(self.api_server.parse().unwrap());
        self.issuer.app.statuses.mark_enforced();
        let gateway = Gateway::new(self.issuer.app.for_gateway(), &config, 1, None).unwrap();
        let router = router(self.issuer.app.clone(), Some(Arc::new(gateway)));
        let response = router.oneshot(request.body(body).unwrap()).await.unwrap();
        self.store_cookies(response.headers());
        response
    }

    async fn open(&mut self, path: &str) -> String {
        read_html(self.send(Method::GET, path, "document").await).await
    }

    /// Submits a form, and follows a redirect. `site` is the value of the `Sec-Fetch-Site` header.
    async fn post(&mut self, path: &str, form: String, site: &str) -> (u16, String) {
        let request = Request::post(path)
            .header("content-type", "application/x-www-form-urlencoded")
            .header("sec-fetch-site", site)
            .header("sec-fetch-dest", "document");
        let mut response = self.submit(request, form.into()).await;

        if let Some(location) = response.headers().get("location") {
            self.location = location.to_str().unwrap().to_owned();
            let location = self.location.clone();
            response = self.send(Method::GET, &location, "document").await;
        }
        (response.status().as_u16(), read_html(response).await)
    }

    async fn log_out(&mut self) -> StatusCode {
        let response = self
            .send(Method::POST, "/ui/clusters/main/set-token", "empty")
            .await;
        assert!(response.headers().contains_key("x-reload"));
        response.status()
    }
}

#[tokio::test]
async fn logout_clears_the_cookie_even_if_the_revocation_fails() {
    for is_broken in [false, true] {
        let issuer = issuer();
        let mut browser = Browser::log_in(&issuer, "bob").await;
        issuer.api_server.state().broken = is_broken;
        assert_eq!(browser.log_out().await.is_server_error(), is_broken);
        let page = browser.open("/ui/").await;
        assert!(
            page.contains("Logged out") && !page.contains("request ID"),
            "{page}"
        );
        assert_eq!(page.contains("could not be revoked"), is_broken, "{page}");
    }
}

#[tokio::test]
async fn logout_button_needs_the_same_origin_and_no_dashboard() {
    let issuer = browser::issuer();
    let mut browser = Browser::log_in(&issuer, "bob").await;

    for (site, text, revocation_count) in [
        ("cross-site", "No changes were made", 0),
        ("same-origin", "Logged out", 1),
    ] {
        let form = "next=/v1/people".to_owned();
        let (_, page) = browser.post("/v1/browser-logout", form, site).await;

        assert!(page.contains(text), "{page}");
        assert_eq!(issuer.stored_revocations().len(), revocation_count);
    }
}

#[tokio::test]
async fn logout_is_recorded_after_the_browser_has_left() {
    let issuer = issuer();
    let mut browser = Browser::log_in(&issuer, "bob").await;
    tokio::time::pause();
    issuer.delay_etcd(20);

    incidents::give_up(browser.log_out()).await;
    tokio::time::sleep(Duration::from_secs(30)).await;

    assert_eq!(issuer.records_of("session.ended").await.len(), 1);
}

#[tokio::test]
async fn expired_cookie_logs_out_only_until_its_session_expires() {
    for (age, revocation_count) in [(SESSION_MAX_AGE - 1, 1), (SESSION_MAX_AGE, 0)] {
        let issuer = issuer();
        let mut browser = Browser::log_in(&issuer, "bob").await;
        issuer.set_clock_offset(age);
        assert_eq!(browser.log_out().await, StatusCode::OK);
        assert_eq!(issuer.stored_revocations().len(), revocation_count);
    }
}

#[tokio::test]
async fn logout_ignores_cookie_of_retired_key() {
    let issuer = issuer();
    let mut browser = Browser::log_in(&issuer, "bob").await;
    reload_with(&issuer, |cluster| cluster.trust.ca_keys[0].1 = NOW);
    assert_eq!(browser.log_out().await, StatusCode::OK);
    assert!(issuer.stored_revocations().is_empty());
}

#[tokio::test]
async fn approver_can_approve_again_after_a_logout() {
    let issuer = issuer();
    let id = test_user(&issuer, "alice", &["dev"])
        .request_role("root")
        .await;
    test_user(&issuer, "bob", &["oncall"]).approve(&id).await;
    let (mut browser, path) = (
        Browser::log_in(&issuer, "bob").await,
        format!("/v1/approve/{id}"),
    );
    let page = browser.open(&path).await;
    assert!(
        page.contains("You have approved") && !page.contains("Approve</button>"),
        "{page}"
    );
    assert!(page.contains("If you log out before"), "{page}");

    let session = issuer.api_server.state().objects[&id]["spec"]["approvals"][0]["session"].clone();
    issuer
        .revoke(Target::Session(session.as_str().unwrap().into()))
        .await;
    let page = browser.open(&path).await;
    for expected in [
        "no one yet (2 required)",
        "no longer valid",
        "Approve</button>",
    ] {
        assert!(page.contains(expected), "{page}");
    }
}

#[tokio::test]
async fn refusal_pages_show_a_request_id() {
    let issuer = issuer();
    let mut browser = Browser::log_in(&issuer, "bob").await;
    let page = browser.open("/v1/approve/aaaaaaaa").await;
    // Issuing a certificate waits for its audit record, which flushes all earlier records.
    issuer
        .exchange(&ExchangeRequest::new())
        .await
        .assert_issued();
    let records = issuer.audit_sink.records();
    let id = records[0]["requestId"].as_str().unwrap();
    assert!(page.contains(&format!("<code>{id}</code>")), "{page}");

    issuer.revoke(Target::User("idp:bob".into())).await;
    for path in ["/ui/", "/v1/callback?state=unknown"] {
        let page = browser.open(path).await;
        for expected in ["Log in again", "Start page", "request ID"] {
            assert!(page.contains(expected), "{page}");
        }
    }
}

#[tokio::test]
async fn unknown_approval_link_gets_advice_for_a_browser() {
    let issuer = issuer();
    let mut browser = Browser::log_in(&issuer, "bob").await;

    let page = browser.open("/v1/approve/aaaaaaaa").await;

    assert!(page.contains("ask the requester"), "{page}");
    assert!(!page.contains("--context"), "{page}");
}

#[tokio::test]
async fn revoked_user_learns_who_can_help() {
    let issuer = issuer();
    let mut browser = Browser::log_in(&issuer, "bob").await;
    issuer.revoke(Target::User("idp:bob".into())).await;

    let page = browser.open("/ui/").await;

    for expected in [
        "<p>Your access was revoked",
        "your platform team can restore",
    ] {
        assert!(page.contains(expected), "{page}");
    }
}

#[tokio::test]
async fn mistyped_address_gets_a_page_unless_the_request_has_a_credential() {
    let issuer = issuer();
    let mut browser = Browser::new(&issuer);
    assert!(browser.open("/people").await.contains("Page not found"));

    // `kubectl proxy` adds the user's credential to a browser's request.
    let request = Request::get("/api")
        .header("sec-fetch-dest", "document")
        .header("authorization", "Bearer expired");
    assert_eq!(browser.submit(request, Body::empty()).await.status(), 401);
}

#[tokio::test]
async fn landing_page_shows_context_name() {
    let issuer = TestIssuer::configured(|yaml| yaml.replace("name: \"demo\"", "name: prod (eu)"));
    let page = Browser::new(&issuer).open("/").await;
    assert!(
        page.contains("kubectl --context prod--eu- get pods"),
        "{page}"
    );
}

#[tokio::test]
async fn dashboard_responses_are_not_stored_even_if_a_backend_allows_it() {
    let issuer = issuer();
    let mut browser = Browser::log_in(&issuer, "bob").await;

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    browser.api_server = format!("http://{}", listener.local_addr().unwrap());
    let backend = Router::new().fallback(async || [("cache-control", "public, max-age=600")]);
    tokio::spawn(async { axum::serve(listener, backend).await });

    for (path, destination) in [
        ("/ui/", "document"),
        ("/ui/clusters/main/me", "empty"),
        ("/ui/clusters/main/api/v1/secrets", "empty"),
    ] {
        let response = browser.send(Method::GET, path, destination).await;
        assert_eq!(response.status(), 200, "{path}");
        assert_eq!(response.headers()["cache-control"], "no-store", "{path}");
    }
}

#[tokio::test]
async fn dashboard_request_is_audited_if_revoked_but_not_if_expired() {
    let issuer = issuer();
    let mut browser = Browser::log_in(&issuer, "bob").await;
    let path = "/ui/clusters/main/api/v1/secrets";

    issuer.set_clock_offset(3600);
    assert_eq!(browser.send(Method::GET, path, "empty").await.status(), 401);

    issuer.set_clock_offset(0);
    issuer.revoke(Target::User("idp:bob".into())).await;
    browser.send(Method::GET, path, "empty").await;

    // Issuing a certificate waits for its audit record, which flushes all earlier records.
    issuer
        .exchange(&ExchangeRequest::new())
        .await
        .assert_issued();
    let records = issuer.audit_sink.records();
    let refusals: Vec<_> = records
        .iter()
        .filter_map(|record| record.get("refused"))
        .collect();
    assert_eq!(refusals.len(), 1, "{refusals:?}");
    assert_eq!(refusals[0]["reason"], "revoked");
    assert_eq!(refusals[0]["path"], path);
}

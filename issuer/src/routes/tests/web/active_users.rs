//! The active-users page. The fake API server lets Carol list and create revocations, and lets
//! auditors only list them.

use axum::Json;
use axum::routing::any;
use tokio::net::TcpListener;

use super::*;

type CreatedSpecs = Arc<Mutex<Vec<Value>>>;

/// Returns the API server's URL, and the specs of the revocations that it accepts. The issuer
/// watches those revocations.
async fn start_api_server(issuer: &TestIssuer) -> (String, CreatedSpecs) {
    let created_specs = CreatedSpecs::default();
    let specs = Arc::clone(&created_specs);
    let store = issuer.api_server.clone();
    tokio::spawn(issuer.app.watch_revocations());
    let handler = any(async move |headers: HeaderMap, body: String| {
        let user = headers["impersonate-user"].to_str().unwrap();
        if body.contains("SelfSubjectAccessReview") {
            let review = json!({"status": {"allowed": user == "idp:carol"}});
            return (StatusCode::CREATED, Json(review));
        }
        let is_allowed = user == "idp:carol" || user.starts_with("idp:auditor") && body.is_empty();
        if !is_allowed {
            return (
                StatusCode::FORBIDDEN,
                Json(json!({"message": "denied by RBAC"})),
            );
        }
        let Ok(revocation) = serde_json::from_str::<Value>(&body) else {
            return (StatusCode::OK, Json(json!({})));
        };
        let name = revocation["metadata"]["name"].as_str().unwrap().to_owned();
        if store.state().objects.contains_key(&name) {
            return (StatusCode::CONFLICT, Json(json!({"message": "exists"})));
        }
        specs.lock().unwrap().push(revocation["spec"].clone());
        let stored = store.state().insert(&name, revocation);
        (StatusCode::CREATED, Json(stored))
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async { axum::serve(listener, Router::new().fallback(handler)).await });
    (url, created_specs)
}

impl<'a> Browser<'a> {
    /// Logs in and opens the page, which makes the user active.
    async fn visit(issuer: &'a TestIssuer, api_server: &str, name: &str) -> Self {
        let mut browser = Self::log_in(issuer, name).await;
        api_server.clone_into(&mut browser.api_server);
        browser.open("/v1/people").await;
        browser
    }

    /// Submits the *Block user* form with `name`. `site` is the value of the `Sec-Fetch-Site`
    /// header.
    async fn block(&mut self, name: &str, site: &str) -> (u16, String) {
        let name: String = url::form_urlencoded::byte_serialize(name.as_bytes()).collect();
        let form = format!("block=yes&typed=yes&user={name}");
        self.post("/v1/people", form, site).await
    }
}

fn listed_users(page: &str) -> Vec<&str> {
    let cells = page.split(r#"<th scope="rowgroup" rowspan="2">"#).skip(1);
    cells.map(|cell| cell.split('<').next().unwrap()).collect()
}

#[tokio::test]
async fn filters_by_user_group_client_or_address() {
    let issuer = issuer();
    let (url, _) = start_api_server(&issuer).await;
    Browser::visit(&issuer, &url, "Paul").await;
    let mut carol = Browser::visit(&issuer, &url, "carol").await;
    let activity = &issuer.app.activity;
    activity.record_refusal("mallory", [203, 0, 113, 7].into(), "revoked", NOW);
    for (filter, users, shows_refusal) in [
        ("", &["idp:Paul", "idp:carol"][..], true),
        ("+pAU+", &["idp:Paul"], false),
        ("onCall", &["idp:Paul", "idp:carol"], false),
        ("browser", &["idp:Paul", "idp:carol"], false),
        ("192.0.2.", &["idp:Paul", "idp:carol"], false),
        ("203.0.113.7", &[], true),
        ("mall", &[], true),
    ] {
        let page = carol.open(&format!("/v1/people?filter={filter}")).await;
        assert_eq!(listed_users(&page), users, "{filter}");
        assert_eq!(page.contains("mallory"), shows_refusal, "{filter}");
    }
}

#[tokio::test]
async fn escapes_names_on_the_page() {
    let issuer = issuer();
    let (url, _) = start_api_server(&issuer).await;
    Browser::visit(&issuer, &url, "\"><i>").await;
    let mut carol = Browser::visit(&issuer, &url, "carol").await;
    let activity = &issuer.app.activity;
    activity.record_refusal("\"><i>", [203, 0, 113, 7].into(), "<i>", NOW);
    for page in [
        carol.open("/v1/people?filter=%22%3E%3Ci%3E").await,
        carol.block("a\"><i>b", "same-origin").await.1,
        carol.block("\"><i>", "same-origin").await.1,
    ] {
        assert!(
            page.contains("&#34;&#62;&#60;i&#62;") && !page.contains("<i>"),
            "{page}"
        );
    }
}

#[tokio::test]
async fn escapes_viewer_and_suggested_names() {
    let issuer = issuer();
    let (url, _) = start_api_server(&issuer).await;
    let login =
        ExchangeRequest::with_claims(json!({"sub": "pia", "preferred_username": "pia<i>a"}));
    issuer.exchange(&login).await.assert_issued();
    let mut auditor = Browser::visit(&issuer, &url, "auditor<i>").await;
    let mut carol = Browser::visit(&issuer, &url, "carol").await;
    let auditor_page = auditor.open("/v1/people").await;
    let (_, warning_page) = carol.block("pia<i>a", "same-origin").await;
    assert!(
        auditor_page.contains("logged in as idp:auditor&#60;i&#62;"),
        "{auditor_page}"
    );
    assert!(
        warning_page.contains("access as idp:pia&#60;i&#62;a"),
        "{warning_page}"
    );
}

#[tokio::test]
async fn page_allows_no_script() {
    let issuer = issuer();
    let (url, _) = start_api_server(&issuer).await;
    let mut carol = Browser::visit(&issuer, &url, "carol").await;
    let response = carol
        .send(Method::GET, "/v1/people?filter=a", "document")
        .await;
    let policy = response.headers()["content-security-policy"]
        .to_str()
        .unwrap();
    assert!(policy.starts_with("default-src 'none';") && policy.contains("frame-ancestors 'none'"));
    assert!(
        !policy.contains("script-src") && !policy.contains("unsafe"),
        "{policy}"
    );
}

#[tokio::test]
async fn blocks_user_who_is_not_listed() {
    let issuer = issuer();
    let (url, created_specs) = start_api_server(&issuer).await;
    issuer
        .exchange(&ExchangeRequest::new())
        .await
        .assert_issued();
    let mut carol = Browser::visit(&issuer, &url, "carol").await;
    let (status, page) = carol.block(" idp:alice ", "same-origin").await;
    assert_eq!(status, 200);
    assert!(
        page.contains("<pre>kubectl gatepass unrevoke user-") && !page.contains("notice warning")
    );
    assert!(
        page.contains("Also blocked under any other name: UID "),
        "{page}"
    );
    let spec = created_specs.lock().unwrap().remove(0);
    assert_eq!(
        (&spec["target"], &spec["blockIssuance"]),
        (&json!({"user": "idp:alice"}), &json!(true))
    );
}

#[tokio::test]
async fn repeated_form_has_one_effect_unless_it_comes_later_or_the_object_has_changed() {
    let issuer = issuer();
    let (url, created_specs) = start_api_server(&issuer).await;
    let mut carol = Browser::visit(&issuer, &url, "carol").await;
    let mut double_click = async || {
        carol.block("idp:alice", "same-origin").await;
        let first_result = carol.location.clone();
        carol.block("idp:alice", "same-origin").await;
        assert_eq!(carol.location, first_result);
        created_specs.lock().unwrap().len()
    };
    let change_all = |pointer: &str, value: Value| {
        for object in issuer.api_server.state().objects.values_mut() {
            *object.pointer_mut(pointer).unwrap() = value.clone();
        }
    };

    assert_eq!(double_click().await, 1);

    let earlier = NOW.add_seconds(-11).to_rfc3339();
    change_all("/metadata/creationTimestamp", earlier.into());
    assert_eq!(double_click().await, 2);

    change_all("/spec/blockIssuance", false.into());
    assert_eq!(double_click().await, 3);
}

#[tokio::test]
async fn warns_about_mistyped_name() {
    let issuer = issuer();
    let (url, _) = start_api_server(&issuer).await;
    issuer
        .exchange(&ExchangeRequest::new())
        .await
        .assert_issued();
    let mut carol = Browser::visit(&issuer, &url, "carol").await;
    let (_, page) = carol.block("idp:alcie", "same-origin").await;
    assert!(
        page.contains("notice warning") && page.contains("Similar names: idp:alice"),
        "{page}"
    );
}

#[tokio::test]
async fn other_spelling_is_not_reported_as_success() {
    let issuer = issuer();
    let (url, _) = start_api_server(&issuer).await;
    issuer
        .exchange(&ExchangeRequest::new())
        .await
        .assert_issued();
    let mut carol = Browser::visit(&issuer, &url, "carol").await;
    let (_, page) = carol.block("alice", "same-origin").await;
    assert!(
        page.contains("may still have access as idp:alice") && !page.contains("is in effect"),
        "{page}"
    );
}

#[tokio::test]
async fn refuses_names_that_must_not_be_blocked() {
    let issuer = issuer();
    let (url, created_specs) = start_api_server(&issuer).await;
    let mut carol = Browser::visit(&issuer, &url, "carol").await;
    let too_long = "a".repeat(1025);
    for name in [
        " ",
        "system:admin",
        "break-glass:bob",
        "idp:carol",
        &too_long,
    ] {
        assert_eq!(carol.block(name, "same-origin").await.0, 400, "{name}");
    }
    assert!(created_specs.lock().unwrap().is_empty());
}

#[tokio::test]
async fn blocking_requires_same_origin_form() {
    let issuer = issuer();
    let (url, created_specs) = start_api_server(&issuer).await;
    let mut carol = Browser::visit(&issuer, &url, "carol").await;
    for site in ["cross-site", "same-site", "none", ""] {
        assert_eq!(carol.block("idp:alice", site).await.0, 403, "{site}");
    }
    carol.open("/v1/people?user=idp:alice&block=yes").await;
    assert!(created_specs.lock().unwrap().is_empty());
}

#[tokio::test]
async fn page_requires_rbac_permission() {
    let issuer = issuer();
    let (url, created_specs) = start_api_server(&issuer).await;
    issuer
        .exchange(&ExchangeRequest::new())
        .await
        .assert_issued();
    Browser::visit(&issuer, &url, "carol").await;
    let mut paul = Browser::visit(&issuer, &url, "paul").await;
    assert!(!paul.open("/v1/people?filter=car").await.contains("carol"));
    let (status, page) = paul.block("alice", "same-origin").await;
    assert!(status == 403 && !page.contains("idp:alice"), "{page}");
    assert_eq!(
        Browser::new(&issuer).block("alice", "same-origin").await.0,
        401
    );
    assert!(created_specs.lock().unwrap().is_empty());
}

#[tokio::test]
async fn denied_revocation_is_not_reported_as_success() {
    let issuer = issuer();
    let (url, _) = start_api_server(&issuer).await;
    let mut auditor = Browser::visit(&issuer, &url, "auditor").await;
    assert_eq!(
        listed_users(&auditor.open("/v1/people").await),
        ["idp:auditor"]
    );
    let (status, page) = auditor.block("idp:alice", "same-origin").await;
    assert!(
        status == 403 && page.contains("Access was not revoked"),
        "{page}"
    );
}

#[tokio::test]
async fn refuses_typed_name_with_invisible_character() {
    let issuer = issuer();
    let (url, _) = start_api_server(&issuer).await;
    let mut carol = Browser::visit(&issuer, &url, "carol").await;

    let (status, page) = carol.block("idp:lena\u{200b}", "same-origin").await;
    assert!(status == 400 && page.contains("U+200B"), "{page}");
}

#[tokio::test]
async fn result_is_shown_only_to_the_session_that_created_it() {
    let issuer = issuer();
    let (url, _) = start_api_server(&issuer).await;
    let mut auditor = Browser::visit(&issuer, &url, "auditor").await;
    let mut carol = Browser::visit(&issuer, &url, "carol").await;
    carol.block("idp:auditors-friend", "same-origin").await;
    let link = carol.location.clone();
    let (without_tag, _) = link.rsplit_once('.').unwrap();
    let forged = format!("{without_tag}.{}", "a".repeat(26));

    assert!(carol.open(&link).await.contains("To undo it"));
    assert!(!carol.open(&forged).await.contains("To undo it"));
    assert!(!auditor.open(&link).await.contains("To undo it"));
}

#[tokio::test]
async fn result_is_shown_without_the_list_during_an_outage() {
    let issuer = issuer();
    let (url, _) = start_api_server(&issuer).await;
    Browser::visit(&issuer, &url, "paul").await;
    let mut carol = Browser::visit(&issuer, &url, "carol").await;
    carol.block("idp:alice", "same-origin").await;
    let link = carol.location.clone();

    issuer.api_server.set_cut_off(true);
    carol.api_server = Browser::new(&issuer).api_server;
    // After a minute, the gateway itself refuses every request.
    for seconds in [0, 60] {
        issuer.set_clock_offset(seconds);

        let page = carol.open(&link).await;
        for expected in ["may still have access", "unrevoke user-", "unavailable"] {
            assert!(page.contains(expected), "{page}");
        }
        assert!(!page.contains("idp:paul"), "{page}");

        let page = carol.open("/v1/people").await;
        assert!(page.contains("<h1>Cluster unavailable"), "{page}");
    }
}

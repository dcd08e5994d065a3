//! Markup in a name, a reason or a URL appears on every page as text. `active_users` has the tests
//! of that page.

use super::*;
use crate::routes::page::{Link, Notice, Viewer};

const MARKUP: &str = "'\"><i>&";
const ESCAPED: &str = "&#39;&#34;&#62;&#60;i&#62;&#38;";

/// Asserts that the escaped markup follows each prefix, and that the page has no other markup.
#[track_caller]
fn assert_escaped(page: &str, prefixes: &[&str]) {
    assert!(!page.contains("<i>"), "{page}");
    for prefix in prefixes {
        let expected = format!("{prefix}{ESCAPED}");
        assert!(page.contains(&expected), "{expected} is missing: {page}");
    }
}

/// The title is not part of a template, and its entities are spelled differently.
#[track_caller]
fn assert_title(page: &str, prefix: &str) {
    let expected = format!("<title>{prefix}&#39;&quot;&gt;&lt;i&gt;&amp;");
    assert!(page.contains(&expected), "{expected} is missing: {page}");
}

#[tokio::test]
async fn landing_page_escapes_every_field() {
    let issuer = issuer();
    reload_with(&issuer, |cluster| {
        cluster.name = format!("prod{MARKUP}");
        cluster.download_url = Some(format!("https://downloads.test/{MARKUP}"));
        cluster.url = "https://gatepass.test/<i>".into();
        cluster.issuer_ca = None;
    });

    let page = Browser::new(&issuer).open("/").await;

    assert_escaped(&page, &["<h1>prod", "downloads.test/"]);
    assert_title(&page, "Cluster prod");
    assert!(page.contains("gatepass.test/&#60;i&#62;"), "{page}");
}

#[tokio::test]
async fn approval_page_escapes_every_field() {
    let issuer = issuer();
    reload_with(&issuer, |cluster| cluster.name = format!("prod{MARKUP}"));
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| format!("{name}{MARKUP}"));
    let id = test_user(&issuer, &alice, &["dev"])
        .request_role_because("root", &format!("INC-1{MARKUP}"))
        .await;
    test_user(&issuer, &bob, &["oncall"]).approve(&id).await;

    let mut browser = Browser::log_in(&issuer, &carol).await;
    let page = browser.open(&format!("/v1/approve/{id}")).await;

    assert_escaped(&page, &["prod", "alice", "bob", "carol", "INC-1"]);
}

#[tokio::test]
async fn notice_page_escapes_every_field() {
    let notice = Notice {
        title: "Title'\"><i>&",
        message: format!("message{MARKUP}"),
        links: vec![Link {
            label: "label'\"><i>&",
            url: format!("/url{MARKUP}"),
        }],
        viewer: Some(Viewer {
            cluster: format!("prod{MARKUP}"),
            username: format!("alice{MARKUP}"),
            path: format!("/path{MARKUP}"),
        }),
    };

    let response = notice.page(Some(&format!("id{MARKUP}")));
    let page = read_html(response).await;

    assert_escaped(&page, &["<h1>Title", "Message", "label", "/url", "id"]);
    assert_escaped(&page, &["prod", "alice", "/path"]);
    assert_title(&page, "Title");
}

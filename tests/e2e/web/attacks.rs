//! Attacks on the browser's session cookie by malicious pages and by theft.

use harness::client::chromium::Tab;
use harness::system::process::until;
use serde_json::{Value, json};

use super::fixture::Fixture;

const SHOP_PATH: &str = "/ui/clusters/main/api/v1/namespaces/shop";

/// Imitates a request from Headlamp with this `Cookie` header, and returns the response status.
fn status_with_cookie(fixture: &Fixture, cookie: &str) -> u16 {
    let headers = [
        ("cookie", cookie),
        ("sec-fetch-site", "same-origin"),
        ("sec-fetch-dest", "empty"),
    ];
    let response = fixture.issuer.http.send(
        "GET",
        &fixture.url(&format!("{SHOP_PATH}/pods")),
        &headers,
        Vec::new(),
    );
    response.expect("a response").status
}

fn cookie_value(tab: &Tab) -> String {
    tab.cookies()[0]["value"]
        .as_str()
        .expect("a string")
        .to_owned()
}

#[test]
#[ignore = "node: needs Chromium and a node"]
fn isolates_pod_pages_from_dashboard_origin() {
    let fixture = Fixture::new("pod");
    let tab = fixture.browser("dora", "shop", "/ui/");
    let (page_path, original_cookie) = (
        format!("{SHOP_PATH}/pods/till:8080/proxy/cgi-bin/page"),
        cookie_value(&tab),
    );
    let fetched = tab
        .run(&format!(
            "fetch('{page_path}').then(async r => r.headers.get('content-security-policy') + await \
             r.text())"
        ))
        .to_string();
    assert!(
        fetched.contains("sandbox") && fetched.contains("the pod got []"),
        "{fetched}"
    );
    assert_eq!(cookie_value(&tab), original_cookie);
    // Simulate a script injected through a pod's name or log.
    let injection = "document.body.append(Object.assign(document.createElement('script'), {text: \
        'window.ran = 1'})), window.ran";
    assert_eq!(tab.run(injection), Value::Null);
    tab.run(&format!("location = '{page_path}'"));
    tab.wait_for_text("the dashboard may call this endpoint");
}

#[test]
#[ignore = "node: needs Chromium and a node"]
fn rejects_cross_origin_requests() {
    let fixture = Fixture::new("sites");
    let tab = fixture.browser("sam", "security", "/ui/");
    let (url, mut forwarded_paths) = (&fixture.issuer.url, Vec::new());
    let revocations_url = format!("{url}/ui/clusters/main/apis/gatepass.dev/v1alpha1/revocations");

    // Another port of localhost is a different origin on the same site, like a sibling subdomain.
    // 127.0.0.1 is a different site.
    for (name, site) in [
        ("sibling", fixture.idp.issuer.clone()),
        (
            "cross-site",
            fixture.idp.issuer.replace("localhost", "127.0.0.1"),
        ),
    ] {
        let hostile_tab = tab.new_tab(&format!("{site}/auth"));
        hostile_tab.run(&format!(
            "fetch('{revocations_url}/{name}', {{method: 'POST', mode: 'no-cors', credentials: \
             'include'}}).catch(String)"
        ));
        hostile_tab.run(&format!(
            "fetch('{url}/ui/clusters/main/set-token', {{method: 'POST', \
            mode: 'no-cors', credentials: 'include'}}).catch(String)"
        ));
        hostile_tab.run(&format!(
            "new Promise(done => new WebSocket('{revocations_url}/{name}').onclose = () => done())"
        ));
        hostile_tab.run(&format!(
            "document.body.innerHTML = '<form method=post \
            action={url}/v1/people><button name=user value={name}>Win</button></form>'"
        ));
        hostile_tab
            .press("Win")
            .wait_for_text("submitted from another site");
    }

    tab.run(&format!(
        "fetch('{revocations_url}/own', {{method: 'POST'}}).then(r => r.text())"
    ));
    until("the page's own request is audited", || {
        let records = fixture.issuer.audit();
        forwarded_paths = records
            .iter()
            .filter_map(|record| {
                Some(
                    record["path"]
                        .as_str()?
                        .split_once("/revocations")?
                        .1
                        .to_owned(),
                )
            })
            .collect();
        forwarded_paths.contains(&"/own".into())
    });
    assert_eq!(forwarded_paths, ["/own"]);

    for next in ["//localhost:1/", "https://localhost:1/ui/"] {
        assert_eq!(
            tab.open(&format!("{url}/v1/welcome?next={next}")).url(),
            format!("{url}/")
        );
    }

    tab.open(&fixture.url("/v1/people/here"))
        .wait_for_text("only replicas");
}

#[test]
#[ignore = "node: needs Chromium and a node"]
fn stolen_cookie_has_limited_use() {
    let fixture = Fixture::new("stolen");
    let tab = fixture.browser("stella", "shop", "/ui/");
    assert!(!tab.run("document.cookie").to_string().contains("gatepass"));
    assert_eq!(
        tab.run("fetch('/').then(r => r.headers.get('strict-transport-security'))"),
        "max-age=31536000"
    );
    let stolen_cookie = cookie_value(&tab);
    let status_as_cookie = |cookie_value: &str| {
        status_with_cookie(&fixture, &format!("__Host-gatepass-0={cookie_value}"))
    };
    assert_eq!(status_as_cookie(&stolen_cookie), 200);
    let machine = fixture.machine("stella");
    let (mtls_client, authorization) = machine.credential_at_gateway(&fixture.issuer);
    let bearer = format!("Bearer {}", stolen_cookie.trim_end_matches('.'));
    for client in [&mtls_client, &fixture.issuer.http] {
        let response = client.send(
            "GET",
            &fixture.url("/api"),
            &[("authorization", &bearer)],
            Vec::new(),
        );
        assert_eq!(response.expect("a response").status, 401);
    }
    assert_eq!(status_as_cookie(&authorization["Bearer ".len()..]), 401);
    let mut lend = crate::scopes::sudo::start_gatepass(&machine, "lend --read");
    // Read the credential directory from the `docker run -v DIR:/k8s` example that `lend` prints.
    lend.wait_for(" -v ");
    let delegated_token =
        std::fs::read_to_string(lend.wait_for(":/k8s") + "/token").expect("the token file");
    assert_eq!(status_as_cookie(&format!("{delegated_token}.")), 401);
    lend.press("\x03");
    lend.finish();

    // Headlamp logs out by calling `set-token`.
    tab.run("fetch('/ui/clusters/main/set-token', {method: 'POST'}).catch(String), 0");
    tab.wait_for_text("Logged out");
    assert_eq!(status_as_cookie(&stolen_cookie), 403);
    tab.open(&fixture.url("/v1/login?next=/ui/"))
        .check_accessibility("logged-out")
        .wait_for_text("Logged out");
    machine.kubectl(&["get", "pods", "-n", "shop"]).expect_ok();

    assert_eq!(
        status_as_cookie(&cookie_value(tab.press("Log in again"))),
        200
    );
    fixture.idp.set(&json!({
        "backchannelUri": fixture.url("/v1/backchannel-logout"),
        "backchannelCa": fixture.issuer.serving_ca,
    }));
    fixture.idp.back_channel_logout("stella", "gatepass-web");
    tab.wait_for_text("logged out at the identity provider");
}

#[test]
#[ignore = "node: needs Chromium and a node"]
fn prevents_session_fixation() {
    let fixture = Fixture::new("planted");
    let mallory = fixture.browser("mal", "shop", "/ui/");
    // A sibling host can set cookies for the whole domain, but not with the `__Host-` prefix.
    assert_eq!(
        status_with_cookie(&fixture, &format!("gatepass-0={}", cookie_value(&mallory))),
        401
    );

    // Mallory logs in at the identity provider, and sends the unused callback URL to the victim.
    let victim = Tab::start(&fixture.dir, &fixture.url("/ui/"));
    let login_redirect = fixture
        .issuer
        .http
        .open(&fixture.url("/ui/"), &[("sec-fetch-dest", "document")]);
    let callback_url = mallory
        .open(
            login_redirect.headers()["location"]
                .to_str()
                .expect("a URL"),
        )
        .url();
    assert!(
        callback_url.contains("/v1/callback?code="),
        "{callback_url}"
    );
    victim
        .new_tab(&callback_url)
        .wait_for_text("started in another browser");
    assert_eq!(fixture.idp.stats().requests("/token"), 1);

    // Even if Mallory manages to plant her cookie, the victim's login starts a new session.
    victim.set_cookies(&mallory.cookies());
    victim.log_in("alice");
    let issued = fixture
        .issuer
        .audit()
        .into_iter()
        .filter(|record| record["event"] == "certificate.issued");
    let sessions: Vec<_> = issued.map(|mut record| record["session"].take()).collect();
    assert!(
        sessions.len() == 2 && sessions[0] != sessions[1],
        "{sessions:?}"
    );
}

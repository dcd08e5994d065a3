//! The login and landing pages in a real browser.

use std::fs;

use harness::client::machine::{Browser, Context, Machine};
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("browser");

/// Returns Chromium's report on the last page that it loaded. Asserts that the report lists no
/// problems, such as layout overflow or failed requests.
fn page_report(machine: &Machine) -> String {
    let report = until("the browser has written its report", || {
        let report = fs::read_to_string(machine.dir.join("browser.out")).ok()?;
        report.ends_with("}\n").then_some(report)
    });
    let last_line = report.lines().last().expect("a line for each page");
    assert!(last_line.contains(r#""problems":[]"#), "{last_line}");
    last_line.to_owned()
}

#[test]
#[ignore = "tools: needs Chromium"]
fn landing_page_shows_setup_command_without_hash() {
    let world = World::with_setup(&DIRS, "page", |issuer| {
        issuer.edit(|config| {
            config["cluster"]["download"] = "https://wiki.example.com/gatepass".into();
            config["listen"]["tls"] = json!({"certificate": "serving.crt", "key": "serving.key"});
        });
    });
    let alice = Machine::with_browser(
        &world.dir.join("alice"),
        "alice",
        &world.idp,
        Browser::Chromium,
        None,
    );

    // The SPKI pin that makes Chromium trust the issuer's certificate.
    let pin = world.dir.join("pin");
    let script = "openssl x509 -pubkey -noout -in \"$0\" | openssl pkey -pubin -outform der | \
        openssl dgst -sha256 -binary | base64 >\"$1\"";
    let mut shell = alice.command("sh");
    shell
        .args(["-c", script])
        .arg(world.issuer.dir().join("serving.crt"))
        .arg(&pin);
    alice.run(&mut shell).expect_ok();

    let open = |url: &str, name: &str| {
        let mut browser = alice.command("simulated-user");
        browser
            .arg("--spki")
            .arg(&pin)
            .arg("--shots")
            .arg(world.dir.join(name))
            .arg(url);
        alice.run(&mut browser).expect_ok();
        page_report(&alice)
    };

    let page = open(&world.issuer.url, "page");
    let setup_command = format!("kubectl gatepass setup {}", world.issuer.url);
    assert!(
        page.contains(&setup_command) && page.contains("Download it"),
        "{page}"
    );

    // With a private CA, the page must not show the command, which would contain the CA's hash.
    // Start this replica only now, because the load balancer could otherwise have sent the first
    // request to it.
    let private_ca_replica = world.issuer.replica_with("private", |config| {
        config["listen"]["tls"]["authority"] = "serving-ca.crt".into();
    });
    let page = open(&private_ca_replica.direct_url, "private");
    assert!(
        page.contains("platform team sent you") && !page.contains(&setup_command),
        "{page}"
    );
}

#[test]
#[ignore = "tools: needs Chromium"]
fn explicit_login_works_in_chromium() {
    let world = World::new(&DIRS, "chromium");
    let alice = Machine::with_browser(
        &world.dir.join("alice"),
        "alice",
        &world.idp,
        Browser::Chromium,
        None,
    );
    let screenshots = world.dir.join("logged-in");
    alice.configure(|config| {
        config["browserCommand"] = json!([alice.dir.join("bin/browser"), "--shots", screenshots]);
    });
    let ca = world.issuer.serving_ca_file().display().to_string();
    let login = alice
        .gatepass(&["login", &world.issuer.url, "--issuer-ca", &ca])
        .expect_ok();
    assert!(
        login.stderr.contains(&world.issuer.cluster_id),
        "the output shows the pinned cluster ID: {}",
        login.stderr
    );

    let report = page_report(&alice);
    assert!(
        report.contains("Logged in") && report.contains("chromium"),
        "the page confirms the login and names the cluster: {report}"
    );

    alice.write_contexts(&[Context {
        name: "here",
        cluster: &world.cluster,
        issuer: &world.issuer,
    }]);
    assert_eq!(alice.whoami()["username"], "alice");
    assert_eq!(
        (
            alice.opened_urls().len(),
            world.idp.stats().logins(),
            world.issuer.issued_count()
        ),
        (1, 1, 1)
    );
}

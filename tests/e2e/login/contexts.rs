//! Selecting a cluster with `--context`.

use harness::client::machine::kubeconfig;
use harness::net::addresses::PROXY_ONLY_HOST;
use harness::net::proxy::Proxy;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("contexts");

#[test]
fn context_selects_issuer_and_profile() {
    let world = World::behind_gateway(&DIRS, "selection");
    let alice = world.machine_without_desktop("alice");
    let mut entries = ["here", "work", "proxied"].map(|name| world.issuer.gateway_entry(name));
    entries[1]["cluster"]["extensions"][0]["extension"]["profile"] = "work".into();
    entries[2]["cluster"]["proxy-url"] = "http://127.0.0.1:1".into();
    alice.write_kubeconfig(&kubeconfig(entries.into()));
    let status = |context| {
        alice
            .gatepass(&["status", "--context", context])
            .expect_ok()
            .stdout
    };

    alice.gatepass(&["login", "--context=work"]).expect_ok();
    assert!(status("work").contains("(profile work) as alice for up to 11 hours"));
    assert!(status("here").starts_with("Not logged in") && !status("here").contains("work"));

    alice
        .gatepass(&["login", "--context=proxied"])
        .expect_refused(&["cannot be reached"]);
    alice.gatepass(&["login", "--context=here"]).expect_ok();
    alice
        .gatepass(&["logout", "--context=wrok"])
        .expect_refused(&["no context wrok"]);
    alice.gatepass(&["logout", "--context=work"]).expect_ok();
    assert!(status("work").starts_with("Not logged in") && status("here").starts_with("Logged in"));

    alice
        .gatepass(&["who"])
        .expect_refused(&["permission to list revocations"]);
}

#[test]
fn logout_takes_the_route_of_its_context() {
    let world = World::with_setup(&DIRS, "route", |issuer| {
        issuer.enable_gateway();
        let url = issuer.url().replace("localhost", PROXY_ONLY_HOST);
        issuer.edit(|config| config["cluster"]["url"] = json!(url));
    });
    let proxy = Proxy::start();
    let mut entry = world.issuer.gateway_entry("proxied");
    entry["cluster"]["proxy-url"] = format!("http://{}", proxy.address).into();
    let alice = world.machine_without_desktop("alice");
    alice.write_kubeconfig(&kubeconfig(vec![entry]));
    alice.gatepass(&["login", "--context=proxied"]).expect_ok();

    let logout = alice.gatepass(&["logout", "--context=proxied"]).expect_ok();

    assert!(logout.stderr.contains("the session is revoked"));
}

#[test]
fn logout_reaches_other_issuers_without_the_proxy() {
    let world = World::behind_gateway(&DIRS, "second-issuer");
    let other = world.another_issuer("other", &world.cluster);
    let proxy = Proxy::start();
    let mut entry = world.issuer.gateway_entry("proxied");
    entry["cluster"]["proxy-url"] = format!("http://{}", proxy.address).into();
    let alice = world.machine_without_desktop("alice");
    alice.trust_issuer(&other);
    alice.write_kubeconfig(&kubeconfig(vec![entry]));
    alice.gatepass(&["login", "--context=proxied"]).expect_ok();
    alice.get_credential(&other).expect_ok();

    let logout = alice.gatepass(&["logout", "--context=proxied"]).expect_ok();

    let is_revoked_at_other =
        |line: &str| line.contains("the session is revoked") && line.contains(" other");
    assert!(
        logout.stderr.lines().any(is_revoked_at_other),
        "{}",
        logout.stderr
    );
    assert_eq!(
        proxy.take_targets(),
        [world.issuer.url.trim_start_matches("https://")]
    );
}

#[test]
fn context_cannot_make_issuer_trusted() {
    let world = World::new(&DIRS, "untrusted");
    let alice = world.machine_without_desktop("alice");
    alice.configure(|config| config["issuers"] = json!([]));

    let mut login = alice.command("kubectl-gatepass");
    login
        .args(["login", "--context=here"])
        .env("GATEPASS_ISSUER_CA", world.issuer.serving_ca_file());
    alice.run(&mut login).expect_refused(&["not trusted"]);
    assert!(alice.opened_urls().is_empty());
}

#[test]
fn who_in_direct_mode_names_the_cause() {
    let world = World::new(&DIRS, "who");
    let alice = world.machine_without_desktop("alice");
    let as_administrator = format!(
        "--kubeconfig={}",
        world.cluster.admin_kubeconfig().display()
    );

    for flag in ["--context=here", &as_administrator] {
        alice
            .kubectl(&["gatepass", "who", flag])
            .expect_refused(&["needs the Gatepass gateway", "gatepass-revoker"]);
    }
}

#[test]
fn logout_falls_back_to_the_issuers_url() {
    let world = World::behind_gateway(&DIRS, "closed-tunnel");
    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    alice.tunnel_to("https://127.0.0.1:1");

    let logout = alice.gatepass(&["logout", "--context=here"]).expect_ok();

    assert!(logout.stderr.contains("the session is revoked"));
}

#[test]
fn logout_does_not_guess_the_profile_of_a_script() {
    let world = World::behind_gateway(&DIRS, "script");
    let alice = world.machine_via_gateway("alice");
    let mut config = alice.read_kubeconfig();
    config["users"][0]["user"]["exec"]["command"] = "work-account.sh".into();
    config["users"][0]["user"]["exec"]["args"] = json!([]);
    alice.write_kubeconfig(&config);

    alice
        .gatepass(&["logout", "--context=here"])
        .expect_refused(&["in a script"]);
}

#[test]
fn logout_ends_the_current_contexts_session_and_names_the_other() {
    let world = World::behind_gateway(&DIRS, "remaining");
    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    let mut entry = world.issuer.gateway_entry("work");
    entry["cluster"]["extensions"][0]["extension"]["profile"] = "work".into();
    alice.write_kubeconfig(&kubeconfig(vec![entry]));
    alice.gatepass(&["login", "--context=work"]).expect_ok();
    let logout = || alice.gatepass(&["logout"]).expect_ok().stderr;

    let first = logout();
    let (ended, remaining) = first.split_once("you still have a session").expect(&first);
    assert!(ended.contains("(profile work)"), "{first}");
    assert!(remaining.contains("(profile default)"), "{first}");
    alice
        .kubectl_without_terminal(&["auth", "whoami"])
        .expect_refused(&["a login is needed"]);

    // The context's session is now only recorded, so the default profile's is next.
    let second = logout();
    assert!(second.contains("(profile default)"), "{second}");
    assert!(!second.contains("you still have a session"), "{second}");
}

#[test]
fn doctor_names_the_gateway_if_only_the_user_was_swapped() {
    let world = World::behind_gateway_with(&DIRS, "swapped-user", &[]);
    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    let server = format!("--server={}", world.cluster.url);
    let ca = format!(
        "--certificate-authority={}",
        world.cluster.ca_file().display()
    );
    alice
        .kubectl(&["config", "set-cluster", "here", &server, &ca])
        .expect_ok();

    let report = alice.gatepass(&["doctor"]).stdout;

    assert!(report.contains("`server` must be the gateway"), "{report}");
}

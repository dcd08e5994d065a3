//! The basic session flow with NanoIDP, which behaves differently from the other tests' identity
//! provider. See `tests/components/idp/second-idp.py`.

use harness::client::machine::{Browser, Context, Machine, groups};
use harness::idp::NanoIdp;
use harness::issuer::IssuerSetup;
use harness::issuer::exchange::refresh;
use harness::system::clock::Clock;
use harness::system::test_dirs::TestDirs;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("nanoidp");

#[test]
#[ignore = "tools: needs the second identity provider"]
fn works_with_provider_that_drops_nonce() {
    let dir = DIRS.dir("session");
    let clock = Clock::new(&dir, -3600);
    let idp = NanoIdp::start_with_clock(&dir.join("idp"), Some(&clock));
    let setup = IssuerSetup::init_with_clock(&dir.join("issuer"), "second", &idp, Some(&clock))
        .for_cluster(DIRS.shared_cluster());
    // This provider's ID tokens identify the user only by `sub`.
    setup.edit(|config| {
        config["authentication"]["jwt"][0]["claimMappings"] =
            json!({"username": {"claim": "sub", "prefix": "nano:"}});
    });
    DIRS.shared_cluster().trust_client_ca(&setup.client_ca());
    let issuer = setup.serve_with_clock(Some(&clock));
    let alice = Machine::with_browser(
        &dir.join("alice"),
        "alice",
        &idp,
        Browser::Fast,
        Some(&clock),
    );
    alice.trust_issuer(&issuer);
    alice.write_contexts(&[Context {
        name: "here",
        cluster: DIRS.shared_cluster(),
        issuer: &issuer,
    }]);

    alice.get_credential(&issuer).expect_ok();
    assert_eq!((alice.opened_urls().len(), issuer.issued_count()), (1, 1));
    let before = alice.stored_sessions();
    assert_eq!(before.len(), 1, "{before:?}");

    // Refreshed ID tokens lack the nonce, so the plugin also sends the login's original ID token,
    // at both the first and second refresh.
    clock.set(-1800);
    alice.get_credential(&issuer).expect_ok();
    clock.set(0);
    let user = alice.whoami();
    assert_eq!(user["username"], "nano:alice");
    assert_eq!(
        groups(&user),
        ["system:authenticated"],
        "this provider's ID tokens contain no groups"
    );
    assert_eq!(
        (alice.opened_urls().len(), issuer.issued_count()),
        (1, 3),
        "renewed without a login"
    );
    assert!(issuer.audit().iter().all(|record| record["bound"] == true));
    let after = &alice.stored_sessions()[0];
    assert_eq!(after["refreshed"]["hasNonce"], false);
    assert_ne!(
        after["refreshToken"], before[0]["refreshToken"],
        "the refresh token was rotated"
    );

    let token = after["refreshToken"].as_str().expect("a refresh token");
    let logout = alice.gatepass(&["logout"]).expect_ok();
    assert!(
        logout.stderr.contains("refresh token was revoked"),
        "{}",
        logout.stderr
    );
    assert!(alice.keyring_secrets().is_empty() && alice.kernel_credential_count() == 0);
    assert_eq!(refresh(&idp, token)["error"], "invalid_grant");

    // A new login works after the logout.
    assert_eq!(alice.whoami()["username"], "nano:alice");
    assert_eq!(alice.opened_urls().len(), 2);
}

//! The manual's steps for a second factor under `sudo`, at a real Keycloak.

use std::fs;

use harness::client::machine::{Machine, kubeconfig};
use harness::idp::{CLIENT_ID, Keycloak};
use harness::issuer::IssuerSetup;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use serde_json::json;

use crate::assertions::assert_contains;
use crate::scopes::sudo::start_gatepass;

static DIRS: TestDirs = TestDirs::new("second_factor");

const TOTP_SECRET: &str = "the key of the authenticator app";

/// The result of each login that the machine's browser has finished or given up.
fn browser_results(machine: &Machine) -> Vec<String> {
    let text = fs::read_to_string(machine.dir.join("browser.out")).unwrap_or_default();
    let lines = text.split_inclusive('\n');
    let complete_lines = lines.filter(|line| line.ends_with('\n'));
    complete_lines.map(str::to_owned).collect()
}

#[test]
#[ignore = "tools: needs Keycloak"]
fn keycloak_gives_no_role_for_a_password_alone() {
    let names = ["kc-enrolled", "kc-unenrolled"];
    let dir = DIRS.dir("keycloak");
    let keycloak = Keycloak::with_step_up(&dir.join("idp"), &names, TOTP_SECRET);
    let setup = IssuerSetup::init(&dir.join("issuer"), "second-factor", &keycloak);
    setup.enable_gateway();
    setup.edit(|config| {
        let login = json!({"acr": "2", "maxAge": "0s"});
        config["sudo"] = json!([{"role": "stepped-up", "for": ["/dev"], "login": login}]);
    });
    let issuer = setup.for_cluster(DIRS.shared_cluster()).serve();
    let [mut enrolled, unenrolled] = names.map(|name| {
        let mut user = Machine::without_desktop(&dir.join(name), name, &keycloak, None);
        let cookies = user.dir.join("cookies").display().to_string();
        user.set_env("IDP_COOKIES", &cookies);
        user.trust_issuer(&issuer);
        user.write_kubeconfig(&kubeconfig(vec![issuer.gateway_entry("here")]));
        user.whoami();
        user
    });

    enrolled.set_env("IDP_TOTP_SECRET", TOTP_SECRET);
    start_gatepass(&enrolled, "sudo --reason with-code -- true")
        .finish()
        .expect_ok();

    // The same browser, right after the step-up, but without the app.
    enrolled.set_env("IDP_TOTP_SECRET", "");
    let _waiting = start_gatepass(&enrolled, "sudo --reason without-code -- true");
    let result = until("the browser has tried a third login", || {
        browser_results(&enrolled).get(2).cloned()
    });
    assert_contains(&result, "a one-time code is required");

    // The browser enrolls a device wherever Keycloak offers that. The account console asks for it
    // with `kc_action`.
    let enrollment = format!(
        "{}/protocol/openid-connect/auth?client_id={CLIENT_ID}&response_type=code&scope=openid\
         &redirect_uri=http://127.0.0.1/callback&code_challenge_method=S256&code_challenge={}\
         &kc_action=CONFIGURE_TOTP&prompt=login",
        keycloak.issuer,
        "a".repeat(43)
    );
    let mut browser = unenrolled.command("simulated-user");
    unenrolled
        .run(browser.args(["--no-deliver", &enrollment]))
        .expect_ok();
    let results = browser_results(&unenrolled).concat();
    assert!(!results.contains("kc_action_status=success"), "{results}");

    start_gatepass(&unenrolled, "sudo --reason unenrolled -- true")
        .finish()
        .expect_refused("did not confirm the authentication level `2`");

    let mut records = issuer.audit();
    records.retain(|record| record["event"] == "sudo.asked");
    let requests = records.iter().map(|it| json!([it["reason"], it["acr"]]));
    assert_eq!(requests.collect::<Vec<_>>(), [json!(["with-code", "2"])]);
}

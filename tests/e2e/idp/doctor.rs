//! What `doctor` finds out about the client's registration at the provider.

use harness::issuer::client_config;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("idp-doctor");

#[test]
fn notices_unknown_client_or_names_the_issuers_check() {
    for (name, client_id, flow, state, names_check) in [
        ("known", "gatepass", "browser", "ok", false),
        ("mistyped", "gatepas", "browser", "warning", true),
        ("untestable", "gatepass", "device", "ok", true),
    ] {
        let world = World::with_setup(&DIRS, name, |setup| {
            setup.edit(|config| {
                config["authentication"]["jwt"][0]["issuer"]["audiences"] = json!([client_id]);
                client_config(config)["clientId"] = json!(client_id);
                client_config(config)["flows"] = json!([flow]);
            });
        });
        let alice = world.machine_without_desktop("alice");
        // Pin the issuer without a login.
        alice.configure(|config| config["browserWithoutTerminal"] = json!(false));
        alice
            .get_credential_without_terminal(&world.issuer)
            .expect_refused(&["a login is needed"]);

        let report = alice.gatepass(&["doctor", "-o", "json"]).expect_ok().json();

        let mut checks = report.as_array().unwrap().iter();
        let check = checks.find(|check| check["check"] == "idp").unwrap();
        assert_eq!(check["state"], state, "{check}");
        assert_eq!(
            check.to_string().contains("check --online"),
            names_check,
            "{check}"
        );
    }
}

//! The issuer's own pages, as users with long names see them.

use harness::client::chromium::Tab;
use harness::system::process::{until, write_secret};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("pages");

const LONG_NAME: &str = "alexandra.featherstonehaugh@engineering.example.com";

/// Starts a gateway with browser logins, at which the group `pages-security` may revoke.
fn start(name: &'static str) -> World {
    let world = World::with_setup(&DIRS, name, |setup| {
        setup.enable_gateway();
        write_secret(&setup.dir.join("secret"), "web secret\n");
        setup.edit(|config| {
            config["web"] = json!({"clientId": "gatepass-web", "clientSecretFile": "secret"});
            config["sudo"] =
                json!([{"role": "admin", "for": ["dev"], "approval": {"by": ["oncall"]}}]);
        });
    });
    let redirect = format!("{}/v1/callback", world.issuer.url);
    world.idp.set(&json!({"webRedirect": redirect}));
    world.cluster.apply(&json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": "pages-security"},
        "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "Group", "name": "pages-security"}],
    }));
    world
}

/// Logs in with a new browser, at the page of active users.
fn log_in(world: &World, account: &str, username: &str, group: &str) -> Tab {
    let user = json!({"groups": [group], "username": username});
    world.idp.set_user(account, &user);
    let tab = Tab::start(&world.dir, &format!("{}/v1/people", world.issuer.url));
    tab.log_in(account);
    tab
}

#[test]
#[ignore = "node: needs Chromium"]
fn administrator_blocks_a_user_with_a_long_name() {
    let world = start("block");
    let page = format!("{}/v1/people", world.issuer.url);
    let group = "CN=Developers,OU=Engineering,OU=Groups,DC=emea,DC=example,DC=com";
    let alexandra = log_in(&world, "alexandra", LONG_NAME, group);
    alexandra.wait_for_text("Access denied");
    let carol = log_in(&world, "carol", "carol@example.com", "pages-security");

    carol.wait_for_text(LONG_NAME);
    carol.wait_for_text(group);
    carol.check_accessibility("sessions");
    carol
        .press(&format!("Revoke and block {LONG_NAME}"))
        .wait_for_text("Revoked access");

    until("the block takes effect", || {
        let text = alexandra.open(&page).wait_for_text("request ID");
        text.contains("Your access was revoked: ended by carol@example.com.")
    });
    alexandra.check_accessibility("revoked");
    let text = alexandra
        .press("Log in again")
        .wait_for_text("will not help");
    assert!(
        text.contains("request ID") && !text.contains("Log in again"),
        "{text}"
    );
    alexandra.check_accessibility("blocked");

    carol.open(&page).check_accessibility("denied");

    let unknown_link = format!("{}/v1/approve/aaaaaaaa", world.issuer.url);
    carol.open(&unknown_link).wait_for_text("ask the requester");
    carol.check_accessibility("unknown-request");
}

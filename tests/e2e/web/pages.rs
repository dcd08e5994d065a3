//! The issuer's own pages, and the page that the plugin shows after a login.

use harness::client::chromium::Tab;
use harness::kubernetes::cluster::revocation;
use harness::operator::Operator;
use harness::system::process::{until, write_secret};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use crate::assertions::assert_contains;
use crate::scopes::sudo::start_gatepass;

static DIRS: TestDirs = TestDirs::new("pages");

const LONG_NAME: &str = "alexandra.featherstonehaugh@engineering.example.com";

/// Starts a gateway with browser logins, at which the group `pages-security` may revoke.
fn start(name: &'static str) -> World {
    let world = World::with_setup(&DIRS, name, |setup| {
        setup.enable_gateway();
        write_secret(&setup.dir.join("secret"), "web secret\n");
        setup.edit(enable_pages);
    });
    allow_pages(&world);
    world
}

/// Like `start`, for a test that looks at all revocations, or stops the API server.
pub(super) fn start_with_own_cluster(name: &'static str) -> World {
    let mut world = World::behind_gateway_with(&DIRS, name, &[]);
    write_secret(&world.issuer.dir().join("secret"), "web secret\n");
    world.issuer.edit(enable_pages);
    world.issuer.restart();
    allow_pages(&world);
    world
}

fn enable_pages(config: &mut Value) {
    config["web"] = json!({"clientId": "gatepass-web", "clientSecretFile": "secret"});
    config["sudo"] = json!([{"role": "admin", "for": ["dev"], "approval": {"by": ["oncall"]}}]);
}

fn allow_pages(world: &World) {
    let redirect = format!("{}/v1/callback", world.issuer.url);
    world.idp.set(&json!({"webRedirect": redirect}));
    world.cluster.apply(&json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": "pages-security"},
        "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "Group", "name": "pages-security"}],
    }));
}

/// Logs in with a new browser, at the page of active users.
pub(super) fn log_in(world: &World, account: &str, username: &str, group: &str) -> Tab {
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
    let account = format!("logged in as {LONG_NAME}");
    assert_contains(&alexandra.wait_for_text("Access denied"), &account);
    let carol = log_in(&world, "carol", "carol@example.com", "pages-security");

    carol.wait_for_text(LONG_NAME);
    carol.wait_for_text(group);
    carol.check_accessibility("sessions");
    carol
        .press(&format!("Revoke and block {LONG_NAME}"))
        .wait_for_text("The revocation is in effect");

    until("the block takes effect", || {
        let text = alexandra.open(&page).wait_for_text("request ID");
        text.contains("Your access was revoked: ended by carol@example.com.")
    });
    alexandra.wait_for_text(&account);
    alexandra.check_accessibility("revoked");
    let text = alexandra
        .press("Log in again")
        .wait_for_text("will not help");
    assert!(
        text.contains("request ID") && !text.contains("Log in again"),
        "{text}"
    );
    assert_contains(&text, &account);
    alexandra.check_accessibility("blocked");
    alexandra.press("Log out").wait_for_text("Logged out");

    carol.open(&page).check_accessibility("denied");

    let unknown_link = format!("{}/v1/approve/aaaaaaaa", world.issuer.url);
    carol.open(&unknown_link).wait_for_text("ask the requester");
    carol.check_accessibility("unknown-request");
}

/// Submits the form that blocks a user by name.
pub(super) fn block(tab: &Tab, user: &str) {
    tab.run(&format!("document.getElementById('user').value = '{user}'"));
    tab.press("Block user").wait_for_text("To undo it");
}

/// The arguments of the first command on the page.
pub(super) fn printed_command(tab: &Tab) -> Vec<String> {
    let command = tab.run("document.querySelector('pre').textContent");
    let words = command.as_str().expect("a command").split(' ');
    words.skip(2).map(str::to_owned).collect()
}

/// Sends a button's form twice at once, as a double click does, and shows the second response.
fn press_twice(tab: &Tab, button: &str) {
    let loads = tab.load_count();
    tab.run(&format!(
        "const button = [...document.querySelectorAll('button')]
             .find((it) => (it.ariaLabel ?? it.textContent) === '{button}');
         button.form.target = '_blank';
         button.click();
         setTimeout(() => {{ button.form.target = ''; button.click(); }}, 200);"
    ));
    until("the second response has arrived", || {
        tab.load_count() > loads
    });
}

/// Cancels the login on the identity provider's page.
fn cancel_login(tab: &Tab) {
    tab.run("document.forms[0].action = location.pathname + '/abort'");
    tab.press("sign in");
}

fn revocation_names(world: &World) -> String {
    world.cluster.admin_ok(&["get", "revocations", "-o=name"])
}

#[test]
#[ignore = "node: needs Chromium"]
fn undo_deletes_only_the_new_revocation_and_a_reload_repeats_nothing() {
    let world = start_with_own_cluster("undo");
    log_in(&world, "eve", "eve", "dev").wait_for_text("Access denied");
    let earlier = json!({"target": {"user": "eve"}, "loggedInBefore": "2026-01-01T00:00:00Z"});
    world.cluster.revoke("stolen-laptop", &earlier);
    let names_before = revocation_names(&world);
    let carol = log_in(&world, "carol", "carol", "pages-security");

    carol.open(&format!("{}/v1/people?filter=eve", world.issuer.url));
    press_twice(&carol, "Revoke eve");
    carol.wait_for_text("is in effect");
    assert_eq!(carol.run("document.getElementById('filter').value"), "eve");
    carol.open(&carol.url()).wait_for_text("is in effect");

    let undo = printed_command(&carol);
    let undo = Vec::from_iter(undo.iter().map(String::as_str));
    Operator::new(&world).run(&undo).expect_ok();
    carol.run("location.reload()");
    carol.wait_for_text("has been deleted");
    assert_eq!(revocation_names(&world), names_before);
}

#[test]
#[ignore = "node: needs Chromium"]
fn lists_blocks_and_many_groups_and_filters_them() {
    let world = start_with_own_cluster("lists");
    let blocks = (0..30).map(|number| {
        let name = format!("leaver-{number}");
        let spec = json!({"target": {"user": name}, "blockIssuance": true, "reason": "has left"});
        revocation(&name, &spec)
    });
    world.cluster.apply(&json!({
        "apiVersion": "v1",
        "kind": "List",
        "metadata": {"name": "leavers"},
        "items": Vec::from_iter(blocks),
    }));
    let groups = Vec::from_iter((0..200).map(|number| format!("engineering-team-{number}")));
    let jose = json!({"groups": groups, "username": "José"});
    world.idp.set_user("jose", &jose);
    let page = format!("{}/v1/people", world.issuer.url);
    Tab::start(&world.dir, &page)
        .log_in("jose")
        .wait_for_text("Access denied");

    let carol = log_in(&world, "carol", "carol", "pages-security");
    let newest = carol.wait_for_text("1 to 25 of 30");
    let oldest = carol.click("Older").wait_for_text("26 to 30 of 30");
    let count_blocks = |text: &str| text.matches("unrevoke leaver-").count();
    assert_eq!((count_blocks(&newest), count_blocks(&oldest)), (25, 5));
    carol.click("Newer").wait_for_text("1 to 25 of 30");

    let first_field = "document.querySelector('input:not([type=hidden])').id";
    assert_eq!(carol.run(first_field), "filter");
    carol.run("document.querySelector('details').open = true");
    let measure = |script: &str| carol.run(script).as_f64().expect("a number");
    assert!(measure("document.querySelector('details').offsetWidth") > 450.0);
    assert!(measure("document.getElementById('user').offsetTop") < 400.0);
    carol.check_accessibility("lists");

    for (filter, shown, hidden) in [
        ("jose", "José", "leaver-"),
        ("TEAM-199", "José", "leaver-"),
        ("leaver-29", "kubectl gatepass unrevoke leaver-29", "José"),
    ] {
        carol.open(&format!("{page}?filter={filter}"));
        let text = carol.wait_for_text(shown);
        assert!(!text.contains(hidden), "{text}");
    }
}

#[test]
#[ignore = "node: needs Chromium"]
fn row_of_a_block_shows_its_status_and_the_name_behind_a_uid() {
    let world = start_with_own_cluster("rows");
    let alice = world.machine_via_gateway("alice").whoami();
    for (name, target) in [
        ("by-id", json!({"uid": alice["uid"]})),
        ("misspelled", json!({"user": "evve"})),
    ] {
        let spec = json!({"target": target, "blockIssuance": true});
        world.cluster.apply(&revocation(name, &spec));
    }
    let carol = log_in(&world, "carol", "carol", "pages-security");

    for (filter, name, status) in [
        ("alice", "by-id", "Checked"),
        ("evve", "misspelled", "check the spelling"),
    ] {
        let page = format!("{}/v1/people?filter={filter}", world.issuer.url);
        until("the row has its status", || {
            let text = carol.open(&page).wait_for_text("Blocks (");
            text.contains(&format!("unrevoke {name}")) && text.contains(status)
        });
    }
}

#[test]
#[ignore = "node: needs Chromium"]
fn says_that_a_block_is_stored_although_the_api_server_stalls() {
    let world = start_with_own_cluster("stall");
    let carol = log_in(&world, "carol", "carol", "pages-security");
    block(&carol, "eve");
    let undo = printed_command(&carol).join(" ");

    world.cluster.signal("STOP");
    let text = carol.open(&carol.url()).wait_for_text("Block of eve");
    world.cluster.signal("CONT");

    assert_contains(&text, &undo);
    assert_contains(&text, "the cluster is unavailable");
    carol.check_accessibility("stalled");
}

#[test]
#[ignore = "node: needs Chromium"]
fn auditor_logs_in_again_for_a_new_group_sees_no_buttons_and_logs_out() {
    let world = start_with_own_cluster("auditor");
    for command in [
        "create clusterrole auditor --verb=list --resource=revocations",
        "create clusterrolebinding auditors --clusterrole=auditor --group=auditors",
    ] {
        world.cluster.admin_ok(&Vec::from_iter(command.split(' ')));
    }
    log_in(&world, "eve", "eve", "dev").wait_for_text("Access denied");
    let audrey = log_in(&world, "audrey", "audrey", "dev");
    audrey.wait_for_text("Access denied");

    world
        .idp
        .set_user("audrey", &json!({"groups": ["auditors"]}));
    let text = audrey.press("Log in again").wait_for_text("Blocks (0)");
    assert_contains(&text, "eve");
    assert!(!text.contains("Revoke") && !text.contains("Block user"));

    audrey.press("Log out").wait_for_text("Logged out");
    assert_contains(&revocation_names(&world), "logout-");

    for path in ["/v1/people/", "/v1/approve/", "/people"] {
        audrey.open(&format!("{}{path}", world.issuer.url));
        audrey.wait_for_text("Page not found");
    }
}

#[test]
#[ignore = "node: needs Chromium"]
fn approver_learns_what_became_of_a_decision() {
    let world = start("decisions");
    let alice = world.machine_via_gateway("alice");
    let mut requester = start_gatepass(&alice, "sudo --reason INC-42 -- true");
    requester.wait_for("or this link:");
    requester.wait_for(&world.issuer.url);
    let link = format!("{}{}", world.issuer.url, requester.wait_for("\n").trim());
    let ben = log_in(&world, "ben", "ben", "oncall");

    ben.open(&link).press("Approve");
    cancel_login(&ben);
    ben.wait_for_text("Nothing was approved");

    // The confirmation comes from another account.
    let other_account = json!({"authorization_code": {"sub": "bens-other-account"}});
    world.idp.set(&json!({"tamper": other_account}));
    ben.open(&link).press("Approve").log_in("ben");
    ben.wait_for_text("No changes were made");
    world.idp.set(&json!({"tamper": {}}));
    ben.press("Return to the request");

    let mut lapsed = ben.cookies();
    for cookie in &mut lapsed {
        cookie["expires"] = 1.into();
    }
    ben.set_cookies(&lapsed);
    ben.press("Deny").wait_for_text("decision was not recorded");
    ben.check_accessibility("lapsed");

    ben.press("Return to the request").wait_for_text("INC-42");

    // The requester has added the field of the other button to the link.
    ben.open(&format!("{link}?agree=yes"));
    press_twice(&ben, "Deny");
    let text = ben.wait_for_text("Denied by");
    assert!(!text.contains("no one yet"), "{text}");
    ben.check_accessibility("denied");
    requester.wait_for("ben denied the request");
}

#[test]
#[ignore = "node: needs Chromium"]
fn approver_learns_that_a_logout_withdraws_an_approval() {
    let mut world = start("withdrawal");
    world
        .issuer
        .edit(|config| config["sudo"][0]["approval"]["count"] = 2.into());
    world.issuer.restart();
    let alice = world.machine_via_gateway("alice");
    let mut requester = start_gatepass(&alice, "sudo --reason INC-42 -- true");
    requester.wait_for("or this link:");
    requester.wait_for(&world.issuer.url);
    let link = format!("{}{}", world.issuer.url, requester.wait_for("\n").trim());
    let ben = log_in(&world, "ben", "ben", "oncall");

    ben.open(&link).press("Approve").log_in("ben");

    ben.wait_for_text("If you log out before it is granted");
}

#[test]
#[ignore = "node: needs Chromium"]
fn plugin_says_that_a_login_was_canceled() {
    let world = start("canceled");
    let alice = world.machine_via_gateway("alice");
    let mut login = start_gatepass(&alice, "login --flow=paste");
    login.wait_for("on any device:");
    login.wait_for("https://");
    let url = format!("https://{}", login.wait_for("\n").trim());

    let tab = Tab::start(&world.dir, &url);
    cancel_login(&tab);

    let text = tab.wait_for_text("The login was canceled");
    assert!(!text.contains("denied by the user"), "{text}");
    assert_contains(&text, "kubectl gatepass login");
}

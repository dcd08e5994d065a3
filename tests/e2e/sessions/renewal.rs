//! Session lifetime, renewal, and sharing between clusters. The tests log in under a fake clock
//! that is set to the past: see `harness::system::clock`.

use harness::client::machine::{Context, Machine, groups};
use harness::kubernetes::cluster::Cluster;
use harness::system::clock::unix_time;
use harness::system::example::Example;
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

use crate::assertions::unwrap_lines;

static DIRS: TestDirs = TestDirs::new("renewal");
const HOUR: i64 = 3600;

/// Logs Alice in with the clock set back by `hours`, and returns the test environment and her
/// machine.
fn logged_in_hours_ago(name: &'static str, hours: i64) -> (World, Machine) {
    let world = World::with_clock(&DIRS, name, -hours * HOUR);
    let alice = world.machine("alice");
    alice.get_credential(&world.issuer).expect_ok();
    assert_eq!(
        (
            alice.opened_urls().len(),
            world.idp.stats().refreshes(),
            world.issuer.issued_count()
        ),
        (1, 0, 1)
    );
    (world, alice)
}

fn advance_to_present(world: &World) {
    world
        .clock
        .as_ref()
        .expect("the test has a fake clock")
        .set(0);
}

#[test]
fn silent_renewal_picks_up_group_changes() {
    let (world, alice) = logged_in_hours_ago("renewal", 1);

    world.idp.set_user("alice", &json!({"groups": ["dev"]}));
    advance_to_present(&world);

    assert_eq!(groups(&alice.whoami()), ["dev", "system:authenticated"]);
    assert_eq!(
        alice.opened_urls().len(),
        1,
        "the browser does not open again"
    );
    assert_eq!(world.idp.stats().refreshes(), 1);
    assert_eq!(world.issuer.issued_count(), 2);
}

#[test]
fn access_ends_when_the_account_expires_at_the_provider() {
    let (world, alice) = logged_in_hours_ago("expiry", 1);
    let expiry = unix_time() - HOUR / 2;
    world.idp.set_user("alice", &json!({"expiresAt": expiry}));
    alice.gatepass(&["login"]).expect_ok();

    advance_to_present(&world);

    let example = Example::find("docs/revocation.md", "kubectl get pods");
    alice.configure(|config| config["browserWithoutTerminal"] = false.into());
    let refused = alice.run(alice.command("sh").args(["-c", &example.command]));
    example.assert_output(&refused.expect_refused(&["a login is needed"]).stderr);
}

#[test]
fn explains_groups_lost_at_refresh() {
    const LOSS: &str = "your groups were lost";

    for (name, claim, reason) in [
        (
            "no-claim",
            json!(null),
            "the ID token has no claim `groups`",
        ),
        ("empty-claim", json!([]), "the cluster finds none"),
    ] {
        let (world, alice) = logged_in_hours_ago(name, 1);
        world
            .idp
            .set(&json!({"tamper": {"refresh_token": {"groups": claim}}}));
        advance_to_present(&world);

        // The kubectl that `doctor` runs renews the credential out of sight.
        for command in ["doctor", "status"] {
            let report = alice.gatepass(&[command]).expect_ok().stdout;
            assert!(report.contains(LOSS) && report.contains(reason), "{report}");
            assert!(!report.contains("RoleBinding"), "{report}");
        }

        for expected in [1, 0] {
            let kubectl = Terminal::start(alice.command("kubectl").args(["auth", "whoami"]));
            let screen = unwrap_lines(&kubectl.finish().expect_ok().output);
            assert_eq!(screen.matches(reason).count(), expected, "{screen}");
        }

        alice.gatepass(&["login"]).expect_ok();
        assert!(!alice.gatepass(&["status"]).stdout.contains(LOSS));
    }
}

#[test]
fn user_who_never_had_groups_is_warned_only_at_login() {
    let world = World::with_clock(&DIRS, "never-groups", -HOUR);
    let no_groups = json!({"groups": null});
    world
        .idp
        .set(&json!({"tamper": {"authorization_code": no_groups, "refresh_token": no_groups}}));
    let alice = world.machine("alice");

    let login = alice.get_credential(&world.issuer).expect_ok();
    advance_to_present(&world);
    let renewal = alice.get_credential(&world.issuer).expect_ok();

    assert_eq!(
        login.stderr.matches("you have no groups").count(),
        1,
        "{login:?}"
    );
    assert!(
        !renewal.stderr.contains("you have no groups"),
        "{renewal:?}"
    );
}

#[test]
fn works_with_thirty_second_id_tokens() {
    let world = World::with_clock(&DIRS, "short-tokens", -HOUR);
    world.idp.set(&json!({"ttl": {"IdToken": 30}}));
    let alice = world.machine("alice");
    alice.get_credential(&world.issuer).expect_ok();
    advance_to_present(&world);
    assert_eq!(alice.whoami()["username"], "alice");
    assert_eq!(
        alice.opened_urls().len(),
        1,
        "the browser does not open again"
    );
}

#[test]
fn clusters_of_one_provider_share_login() {
    let (world, alice) = logged_in_hours_ago("two-clusters", 3);
    let other_cluster = Cluster::start(&DIRS.dir("other-cluster"));
    let other_issuer = world.another_issuer("other-issuer", &other_cluster);
    alice.trust_issuer(&other_issuer);
    alice.write_contexts(&[
        Context {
            name: "here",
            cluster: &world.cluster,
            issuer: &world.issuer,
        },
        Context {
            name: "there",
            cluster: &other_cluster,
            issuer: &other_issuer,
        },
    ]);

    // Right after the login, the second cluster needs neither a login nor a refresh.
    alice.get_credential(&other_issuer).expect_ok();
    assert_eq!(alice.opened_urls().len(), 1);
    assert_eq!(world.idp.stats().refreshes(), 0);
    assert_eq!(other_issuer.issued_count(), 1);

    // Hours later, a new third cluster needs no login either, and one refresh serves all three.
    advance_to_present(&world);
    let third_issuer = world.another_issuer("third-issuer", &world.cluster);
    alice.trust_issuer(&third_issuer);
    assert_eq!(alice.whoami()["username"], "alice");
    let other_whoami = alice
        .kubectl(&["--context=there", "auth", "whoami", "-o", "json"])
        .expect_ok();
    assert_eq!(
        other_whoami.json()["status"]["userInfo"]["username"],
        "alice"
    );
    alice.get_credential(&third_issuer).expect_ok();

    assert_eq!(
        (alice.opened_urls().len(), world.idp.stats().logins()),
        (1, 1),
        "all clusters share one login"
    );
    assert_eq!(
        world.idp.stats().refreshes(),
        1,
        "all clusters share one refresh"
    );
    assert_eq!(world.issuer.issued_count(), 2);
    assert_eq!(other_issuer.issued_count(), 2);
    assert_eq!(third_issuer.issued_count(), 1);
}

#[test]
fn session_expires_twelve_hours_after_login() {
    let (world, alice) = logged_in_hours_ago("session-end", 13);
    advance_to_present(&world);

    alice
        .kubectl_without_terminal(&["auth", "whoami"])
        .expect_refused(&["kubectl gatepass login"]);
    assert_eq!(
        world.issuer.issued_count(),
        1,
        "the expired session obtained no certificate"
    );

    // In a terminal, Alice logs in again.
    assert_eq!(alice.whoami()["username"], "alice");
    assert_eq!(alice.opened_urls().len(), 2);
}

#[test]
fn rebuilt_cluster_gets_one_new_credential() {
    let (world, alice) = logged_in_hours_ago("rebuilt", 1);
    advance_to_present(&world);
    assert_eq!(alice.whoami()["username"], "alice");
    assert_eq!(alice.whoami()["username"], "alice");
    assert_eq!(
        world.issuer.issued_count(),
        2,
        "the login and one renewal each obtained a certificate"
    );
    let rebuilt = Cluster::start(&DIRS.dir("rebuilt-cluster"));
    world.issuer.add_client_ca_to(&rebuilt);
    let context = |cluster| Context {
        name: "here",
        cluster,
        issuer: &world.issuer,
    };
    for cluster in [&rebuilt, &world.cluster, &rebuilt] {
        alice.write_contexts(&[context(cluster)]);
        assert_eq!(alice.whoami()["username"], "alice");
    }
    assert_eq!(
        world.issuer.issued_count(),
        3,
        "the new API server CA causes one renewal, and switching between known CAs causes none"
    );
    assert_eq!(
        (alice.opened_urls().len(), world.idp.stats().logins()),
        (1, 1)
    );
}

//! However a block is made and ended, a stolen laptop stays out, and a new login works.

use harness::client::machine::{Machine, kubeconfig};
use harness::system::process::until;
use harness::world::World;
use serde_json::{Value, json};

use super::pages::{block, log_in, printed_command, start_with_own_cluster};

#[derive(Clone, Copy, Debug)]
enum Start {
    Command,
    Fleet,
    Page,
    Manifest,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum End {
    Unrevoke,
    /// The command that the page prints for the block.
    PrintedUndo,
    Expiry,
    Deletion,
    Edit,
}

/// Every start and every end, each pair for another user.
const HISTORIES: [(&str, Start, End); 7] = [
    ("ann", Start::Command, End::Deletion),
    ("bob", Start::Fleet, End::Edit),
    ("cy", Start::Page, End::PrintedUndo),
    ("dan", Start::Page, End::Deletion),
    ("eve", Start::Manifest, End::Unrevoke),
    ("fay", Start::Manifest, End::PrintedUndo),
    ("gus", Start::Command, End::Expiry),
];

fn laptop(world: &World, name: &str, user: &str) -> Machine {
    let machine = Machine::new(&world.dir.join(format!("{user}-{name}")), user, &world.idp);
    machine.trust_issuer(&world.issuer);
    machine.write_kubeconfig(&kubeconfig(vec![world.issuer.gateway_entry("here")]));
    machine
}

/// Whether the machine's credential works without a new login.
fn gets_in(machine: &Machine) -> bool {
    machine.kubectl_without_terminal(&["get", "--raw=/api"]).ok
}

/// The names of the user's revocations that start with `prefix`.
fn revocations_of(world: &World, user: &str, prefix: &str) -> Vec<String> {
    let list = world.cluster.admin_ok(&["get", "revocations", "-o=json"]);
    let list: Value = serde_json::from_str(&list).expect("JSON");
    let objects = list["items"].as_array().expect("a list").iter();
    objects
        .filter(|object| object["spec"]["target"]["user"] == user)
        .filter_map(|object| object["metadata"]["name"].as_str())
        .filter(|name| name.starts_with(prefix))
        .map(str::to_owned)
        .collect()
}

#[test]
#[ignore = "node: needs Chromium"]
fn stolen_laptop_stays_out_however_a_block_starts_and_ends() {
    let mut world = start_with_own_cluster("stolen");
    let page = log_in(&world, "carol", "carol", "pages-security");
    let carol = laptop(&world, "own", "carol");
    carol.whoami();
    let mut stolen_laptops = Vec::new();

    for (user, start, end) in HISTORIES {
        world.idp.set_user(user, &json!({"groups": ["dev"]}));
        let stolen = laptop(&world, "stolen", user);
        stolen.whoami();

        let mut revoke = vec!["revoke", "--user", user, "--block"];
        revoke.extend((end == End::Expiry).then_some("--for=15s"));
        match start {
            Start::Command => drop(carol.gatepass(&revoke).expect_ok()),
            Start::Fleet => {
                revoke.push("--all-contexts");
                carol.gatepass(&revoke).expect_ok();
            }
            Start::Page => block(&page, user),
            Start::Manifest => {
                let spec = json!({"target": {"user": user}, "blockIssuance": true});
                world.cluster.revoke(user, &spec);
            }
        }
        until("the block takes effect", || !gets_in(&stolen));
        stolen_laptops.push(stolen);
    }
    world.issuer.restart();

    for (user, _, end) in HISTORIES {
        let name = revocations_of(&world, user, "").remove(0);
        match end {
            End::Unrevoke => drop(carol.gatepass(&["unrevoke", "--user", user]).expect_ok()),
            End::PrintedUndo => {
                page.open(&format!("{}/v1/people?filter={name}", world.issuer.url));
                let undo = printed_command(&page);
                let undo = Vec::from_iter(undo.iter().map(String::as_str));
                carol.gatepass(&undo).expect_ok();
            }
            End::Expiry => continue,
            End::Deletion => drop(world.cluster.admin_ok(&["delete", "revocation", &name])),
            End::Edit => {
                // Without the earlier time, the plain revocation would keep the laptop out.
                let spec =
                    json!({"blockIssuance": false, "loggedInBefore": "2026-01-01T00:00:00Z"});
                let patch = format!("--patch={}", json!({"spec": spec}));
                let edit = ["patch", "revocation", &name, "--type=merge", &patch];
                world.cluster.admin_ok(&edit);
            }
        }
        until("the block is replaced", || {
            !revocations_of(&world, user, "lifted-").is_empty()
        });
    }
    world.issuer.restart();

    for ((user, start, end), stolen) in HISTORIES.into_iter().zip(&stolen_laptops) {
        let new = laptop(&world, "new", user);
        until("a new login works", || new.gatepass(&["login"]).ok);

        assert!(gets_in(&new), "{start:?}, {end:?}");
        assert!(!gets_in(stolen), "{start:?}, {end:?}");
    }
}

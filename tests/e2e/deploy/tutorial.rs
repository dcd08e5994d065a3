//! The plugin prints what the README and the manual's first pages show, from `setup` to `revoke`.
//!
//! The steps that need Helm, jq or a node are in `life_cycle`.

use std::fs;
use std::panic::catch_unwind;

use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{YES, find_file, verification_words};
use harness::client::machine::Machine;
use harness::system::example::Example;
use harness::system::markdown::code_blocks;
use harness::system::process::until;
use harness::system::terminal::{Input, Terminal};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Map, Value, json};

use super::manual::block_with;

const QUICK_START: &str = "docs/quick-start.md";
const MIGRATION: &str = "docs/migrating-from-kubelogin.md";
const CHECKLIST: &str = "docs/production-checklist.md";
const FOR_USERS: &str = "docs/for-users.md";
const BREAK_GLASS: &str = "docs/break-glass.md";
const REVOCATION: &str = "docs/revocation.md";

/// The manual's cluster `prod`, in which the group `dev` may list pods.
struct Prod {
    world: World,
}

impl Prod {
    /// Each test has its own API server, because a block of `alice` would affect other tests.
    fn start(dirs: &TestDirs) -> Self {
        let world = World::behind_gateway_with(dirs, "prod", &[]);
        for command in [
            "create clusterrole pods --verb=list --resource=pods",
            "create clusterrolebinding pods --clusterrole=pods --group=dev",
        ] {
            world.cluster.admin_ok(&Vec::from_iter(command.split(' ')));
        }
        Self { world }
    }

    fn machine(&self, user: &str) -> Machine {
        let World { dir, idp, .. } = &self.world;
        let machine = Machine::without_desktop(&dir.join(user), user, idp, None);
        machine.configure(|config| config["log"] = "warn".into());
        machine
    }

    fn adapt(&self, example: Example) -> Example {
        let setup = self.world.issuer.setup_command();
        let (_, hash) = setup.split_once("--ca-hash ").expect("a private CA");
        example
            .replace("https://gatepass.example.com", &self.world.issuer.url)
            .replace("https://idp.example.com", &self.world.idp.issuer)
            .replace("sha256:…", hash)
    }

    /// Runs a page's command, confirms its prompts, and compares its output with the page's.
    #[track_caller]
    fn follow(&self, machine: &Machine, page: &str, text: &str) -> String {
        let example = self.adapt(Example::find(page, text));
        let output = run(machine, &example.command);
        example.assert_output(&output);
        output
    }

    /// Returns a machine whose current context is an administrator's.
    fn administrator(&self, user: &str) -> Machine {
        let machine = self.machine(user);
        let kubeconfig = self.world.cluster.admin_kubeconfig();
        fs::copy(kubeconfig, machine.dir.join("kubeconfig")).expect("the directory is writable");
        machine
    }
}

fn start(machine: &Machine, commands: &str) -> Terminal {
    Terminal::start(machine.command("bash").args(["-ec", commands]))
}

#[track_caller]
fn run(machine: &Machine, commands: &str) -> String {
    let terminal = start(machine, commands);
    terminal.answer_prompts(&[YES]).expect_ok().output
}

#[test]
fn user_logs_in_and_is_offboarded_as_shown() {
    static DIRS: TestDirs = TestDirs::new("tutorial-offboarding");
    let prod = Prod::start(&DIRS);
    let (alice, admin) = (prod.machine("alice"), prod.administrator("bob"));

    let version = prod.follow(&alice, FOR_USERS, "gatepass version");
    Example::find(QUICK_START, "gatepass version").assert_output(&version);
    prod.follow(&alice, FOR_USERS, "gatepass setup");
    let login = prod.follow(&alice, FOR_USERS, "get pods");
    prod.follow(&alice, FOR_USERS, "gatepass status");
    prod.follow(&alice, FOR_USERS, "gatepass doctor");

    let block = prod.follow(&admin, REVOCATION, "revoke --user");
    let refusal = run(&alice, "! kubectl get pods");
    Example::transcript(REVOCATION).assert_output(&refusal);
    Example::transcript("README.md").assert_output(&[login, block, refusal].concat());

    prod.follow(&admin, REVOCATION, "gatepass revocations");
    prod.follow(&admin, REVOCATION, "gatepass unrevoke");
    prod.follow(&admin, REVOCATION, "gatepass-revoker");
}

#[test]
fn administrator_logs_in_and_breaks_glass_as_shown() {
    static DIRS: TestDirs = TestDirs::new("tutorial-break-glass");
    let prod = Prod::start(&DIRS);
    prod.world.cluster.bind_break_glass();
    let mut machine = prod.administrator("alice");
    machine.set_env("USER", "alice");
    let alice = Participant::on_machine(machine, "alice", KeyKind::SshEd25519);
    let holders =
        ["bob", "carol"].map(|name| Participant::new(&prod.world.dir, name, KeyKind::X25519));

    prod.follow(&alice.machine, QUICK_START, "gatepass setup");
    prod.follow(&alice.machine, QUICK_START, "--context prod auth whoami");

    let kit_id = create_kit(&prod, &alice, &holders);
    let example = |text| prod.adapt(Example::find(BREAK_GLASS, text).replace("1a2b3c4d", &kit_id));
    let approve = example("break-glass approve");
    hold_ceremony(&alice, &example("break-glass drill"), &holders, &approve);

    let store_kit = example("--keep");
    store_kit.assert_output(&run(&alice.machine, &store_kit.command));

    let approval = hold_ceremony(&alice, &example("break-glass open"), &holders, &approve);
    approve.assert_output(&approval);
    run(&alice.machine, "kubectl --context=prod get secrets");
    prod.follow(&alice.machine, BREAK_GLASS, "break-glass close");
}

/// Creates the kit, adds it to the gateway, and hands out the shares. Returns the kit's ID.
fn create_kit(prod: &Prod, creator: &Participant, holders: &[Participant]) -> String {
    for holder in holders.iter().chain([creator]) {
        let file = creator.file(&format!("{}.pub", holder.name));
        fs::write(file, &holder.recipient).expect("the home directory is writable");
    }
    let init = Example::find(BREAK_GLASS, "break-glass init");
    let output = run(&creator.machine, &init.command);

    let kit_file = find_file(creator, ".kit");
    let name = kit_file.file_stem().expect("a name").to_string_lossy();
    let id = name.strip_prefix("prod-").expect("the cluster's name");
    init.replace("1a2b3c4d", id).assert_output(&output);

    prod.world.issuer.trust_kits(&json!([{"kit": kit_file}]));
    for holder in holders {
        holder.receive(&find_file(creator, &format!(".{}.share", holder.name)));
    }
    id.to_owned()
}

/// Runs `drill` or `open`, which each holder approves on their own machine. Returns the last
/// holder's output.
fn hold_ceremony(
    requester: &Participant,
    ceremony: &Example,
    holders: &[Participant],
    approve: &Example,
) -> String {
    let mut terminal = start(&requester.machine, &ceremony.command);
    terminal.wait_for("print the request):");
    terminal.type_line("");
    terminal.wait_for("responses here.");
    let request = message_in(&terminal.output(), "REQUEST");

    let mut approval = String::new();
    for holder in holders {
        let command = approve.command.replace("bob", &holder.name);
        let (words, key) = (verification_words(&request), holder.identity_file());
        let prompts = [
            ("END line.", Input::Line(&request)),
            ("to decline:", Input::Line(&words)),
            (".share:", Input::Line(key.to_str().expect("UTF-8"))),
        ];
        let result = start(&holder.machine, &command).answer_prompts(&prompts);
        approval = result.expect_ok().output;
        terminal.type_line(&message_in(&approval, "ANSWER"));
    }

    ceremony.assert_output(&terminal.finish().expect_ok().output);
    approval
}

/// Returns the message of this kind, from its BEGIN line to its END line.
fn message_in(output: &str, kind: &str) -> String {
    let [begin, end] = ["BEGIN", "END"].map(|edge| format!("-----{edge} GATEPASS {kind}-----"));
    let (_, rest) = output.split_once(&begin).expect(output);
    let (body, _) = rest.split_once(&end).expect(output);
    format!("{begin}{body}{end}")
}

#[test]
fn administrator_sees_another_users_groups() {
    static DIRS: TestDirs = TestDirs::new("tutorial-who");
    let prod = Prod::start(&DIRS);
    let binding = "create clusterrolebinding ops --clusterrole=cluster-admin --group=ops";
    (prod.world.cluster).admin_ok(&Vec::from_iter(binding.split(' ')));
    let [alice, bob] = ["alice", "bob"].map(|user| prod.machine(user));
    for machine in [&alice, &bob] {
        prod.follow(machine, FOR_USERS, "gatepass setup");
        run(machine, "kubectl get pods");
    }

    prod.follow(&alice, MIGRATION, "gatepass who");

    let users = alice.gatepass(&["who", "-o", "json"]).expect_ok().json();
    assert_eq!(users["sessions"][1]["user"], "bob");
    assert_eq!(users["sessions"][1]["groups"], json!(["dev"]));
    bob.gatepass(&["who", "-o", "wide"])
        .expect_refused(&["permission to list revocations"]);
}

#[test]
fn checklist_finds_each_group_that_can_reach_the_keys() {
    static DIRS: TestDirs = TestDirs::new("tutorial-keys");
    let prod = Prod::start(&DIRS);
    let admin = prod.administrator("alice");
    prod.follow(&admin, CHECKLIST, "auth can-i");
    let test = Example::find(CHECKLIST, "auth can-i").command;

    for (group, rule) in [
        ("listers", "--verb=list --resource=secrets"),
        ("deployers", "--verb=get,patch --resource=deployments.apps"),
        ("debuggers", "--verb=get --resource=pods/exec"),
        ("readers", "--verb=get --resource='*.*'"),
    ] {
        let grant = format!(
            "kubectl create clusterrole {group} {rule}
             kubectl create clusterrolebinding {group} --clusterrole={group} --group={group}"
        );
        run(&admin, &grant);

        let test = test.replace("--as-group dev", &format!("--as-group {group}"));
        until(&format!("the test finds the group {group}"), || {
            run(&admin, &test).contains("Too much access: yes")
        });
    }
}

#[test]
fn migration_guide_installs_as_the_quick_start_does() {
    let quick_start = code_blocks(QUICK_START, "sh").join("\n");
    for text in ["make image", "helm install", "check --online"] {
        for command in block_with(MIGRATION, text).lines() {
            assert!(quick_start.lines().any(|it| it == command), "{command}");
        }
    }

    let [mut expected, shown] = [QUICK_START, MIGRATION].map(|page| {
        let mut blocks = code_blocks(page, "yaml").into_iter();
        let values = blocks.find(|block| block.contains("image:")).expect(page);
        serde_saphyr::from_str::<Map<String, Value>>(&values).expect("YAML")
    });
    expected.remove("idp");
    assert_eq!(shown, expected);
}

#[test]
fn checklist_has_the_command_of_the_backup_page() {
    let [checklist, backup] =
        [CHECKLIST, "docs/backup.md"].map(|page| block_with(page, "The backup is complete"));

    assert_eq!(checklist, backup);
}

#[test]
fn comparison_notices_a_missing_changed_or_moved_line() {
    let example = Example::find(QUICK_START, "auth can-i");
    let created = "rolebinding.rbac.authorization.k8s.io/developers created";
    let matches = |output: String| catch_unwind(|| example.assert_output(&output)).is_ok();

    assert!(matches(format!("{created}\nyes\n")));
    assert!(!matches(format!("{created}\n")));
    assert!(!matches(format!("{created}\nyesterday\n")));
    assert!(!matches(format!("yes\n{created}\n")));
}

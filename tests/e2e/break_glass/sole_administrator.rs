//! The manual's kit for a sole administrator, and the errors that lead to it.

use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{PASSPHRASE_PROMPTS, YES, find_file};
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

use crate::deploy::manual::block_with;

static DIRS: TestDirs = TestDirs::new("sole_administrator");

#[test]
fn errors_for_a_quorum_of_one_point_to_the_example() {
    let dir = DIRS.dir("errors");
    let alice = Participant::new(&dir, "alice", KeyKind::X25519);
    let key = &alice.recipient;
    let spare_key = Participant::new(&dir, "spare", KeyKind::X25519).recipient;

    for quorum in [
        format!("--threshold=1 --holder=alice={key}"),
        format!("--threshold=2 --holder=alice={key} --holder=alice={spare_key}"),
        format!("--threshold=2 --holder=alice={key} --holder=alice=passphrase"),
        format!("--threshold=2 --holder=alice={key} --holder=spare={key}"),
    ] {
        let mut args = vec!["init", "--fleet=home"];
        args.extend(quorum.split(' '));
        alice
            .run(&args)
            .expect_refused(&["docs/break-glass.md#if-you-are-the-only-administrator"]);
    }
}

#[test]
fn documented_example_passes_a_drill() {
    let world = World::behind_gateway(&DIRS, "example");
    let machine = world.machine_via_gateway("alice");
    machine.whoami();
    let alice = Participant::on_machine(machine, "alice", KeyKind::SshEd25519);
    let prompts = [&[YES], &PASSPHRASE_PROMPTS[..]].concat();
    let run_block_with = |text| {
        let block = block_with("docs/break-glass.md", text).replace(".ssh/id_ed25519", "key.txt");
        Terminal::start(alice.machine.command("sh").args(["-c", &block]))
            .answer_prompts(&prompts)
            .expect_ok()
    };

    run_block_with("--holder safe=");
    let kit = find_file(&alice, ".kit");
    world.issuer.trust_kits(&json!([{"kit": kit}]));

    run_block_with("drill --as alice");
}

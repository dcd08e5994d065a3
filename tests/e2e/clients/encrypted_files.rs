//! This release and the previous one open each other's share files and recordings.

use std::path::{Path, PathBuf};
use std::process::Command;

use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{OPEN_ARGS, Quorum};
use harness::net::pki::TestCa;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::{binary, released};
use harness::system::process::{combined_output, until, write_atomically};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use super::version_skew::install_plugin;

static DIRS: TestDirs = TestDirs::new("encrypted_files");

/// The name of each direction, the program that writes, and the program that reads.
fn directions(program: &str) -> [(&'static str, PathBuf, PathBuf); 2] {
    [
        ("upgrade", released(program), binary(program)),
        ("rollback", binary(program), released(program)),
    ]
}

fn key_owners(dir: &Path) -> Vec<Participant> {
    vec![
        Participant::new(dir, "alice", KeyKind::X25519),
        Participant::new(dir, "bob", KeyKind::SshEd25519),
        Participant::new(dir, "carol", KeyKind::SshRsa),
    ]
}

#[test]
#[ignore = "release: needs the previous release and OpenSSH"]
fn shares_open_after_upgrade_and_rollback() {
    for (direction, writer, reader) in directions("kubectl-gatepass") {
        let dir = DIRS.dir(direction);
        let creator = Participant::new(&dir, "creator", KeyKind::X25519);
        install_plugin(&creator.machine, &writer);
        let holders = key_owners(&dir);
        for holder in &holders {
            install_plugin(&holder.machine, &reader);
        }

        write_atomically(&creator.file("ca.crt"), &TestCa::new("unreachable").pem());
        let cluster = [
            "--cluster=prod",
            "--server=https://localhost:1",
            "--server-ca=ca.crt",
        ];
        let quorum = Quorum::create(&creator, holders, &cluster);

        let mut requester = quorum.start_with_share("alice", &OPEN_ARGS);
        let request = requester.next_message();
        let responses = ["bob", "carol"].map(|name| {
            let (approver, response) = quorum.approve_request(name, &request);
            approver.finish().expect_ok();
            response
        });
        requester.send(&responses[0]);
        requester.finish().expect_open_without_access();
    }
}

#[test]
#[ignore = "release: needs the previous release and OpenSSH"]
fn recordings_open_after_upgrade_and_rollback() {
    let world = World::behind_gateway(&DIRS, "recordings");
    for command in [
        "create namespace encrypted",
        "-n encrypted create serviceaccount default",
        "-n encrypted create role shells --verb=get,create --resource=pods,pods/exec",
        "-n encrypted create rolebinding shells --role=shells --group=dev",
        "-n encrypted run pending --image=none",
    ] {
        world
            .cluster
            .admin_ok(&command.split(' ').collect::<Vec<_>>());
    }
    let user = world.machine_via_gateway("alice");
    until("the role applies", || {
        user.kubectl(&["-n", "encrypted", "get", "pod/pending"])
            .stdout
            .contains("Pending")
    });

    let auditors = key_owners(&world.dir.join("auditors"));
    let recipients: Vec<_> = auditors.iter().map(|auditor| &auditor.recipient).collect();
    for (direction, writer, reader) in directions("gatepass-issuer") {
        let storage = world.dir.join(direction);
        let replica = world
            .issuer
            .replica_from_binary(writer, direction, |config| {
                config["recording"] = json!({"storage": storage, "recipients": recipients});
            });

        // Without a node the shell fails, but only after its recording has started.
        user.tunnel_to(&replica.direct_url);
        user.kubectl(&["-n", "encrypted", "exec", "pending", "--", direction])
            .expect_refused(&["does not have a host assigned"]);

        for auditor in &auditors {
            let session = until("the recording has ended", || {
                Some(first_session(&reader, &storage, auditor))
                    .filter(|session| !session["end"].is_null())
            });
            assert_eq!(session["command"], json!([direction]));
        }
    }
}

fn first_session(issuer: &Path, storage: &Path, auditor: &Participant) -> Value {
    let output = Command::new(issuer)
        .args(["recordings", "list", "-o", "json", "--storage"])
        .arg(storage)
        .arg("--identity")
        .arg(auditor.identity_file())
        .checked_output();
    assert!(output.status.success(), "{}", combined_output(&output));

    let mut sessions: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    sessions[0].take()
}

//! The flag `--kubeconfig`.

use harness::client::machine::{CommandOutput, Machine};
use harness::system::process::write_atomically;

use super::{lent_context, start, write_staging_file};

const FLAG: &str = "--kubeconfig=../staging";

fn run(machine: &Machine, command: &str, flag: &str) -> CommandOutput {
    let args: Vec<_> = command.split(' ').chain([flag]).collect();
    machine.gatepass(&args)
}

#[test]
fn flag_overrides_the_variable() {
    let (_world, alice) = start("flag");
    write_staging_file(&alice);
    assert_eq!(lent_context(&alice, &["--kubeconfig="]), "prod");
    write_atomically(&alice.dir.join("kubeconfig"), "contexts: 1");

    assert_eq!(lent_context(&alice, &[FLAG]), "staging");
    for (command, expected) in [
        ("login --context=prod", "logged in as"),
        ("status", "staging"),
        ("doctor", "authenticates you as"),
        ("logout --context=prod", "revoked"),
        ("doctor", &format!("auth whoami {FLAG}")),
        ("requests --context=typo", &format!("get-contexts {FLAG}")),
    ] {
        let output = run(&alice, command, FLAG);

        let text = output.stdout + &output.stderr;
        assert!(text.contains(expected), "{command}: {text}");
    }
}

#[test]
fn unusable_file_stops_every_command() {
    let (_world, alice) = start("flag-unusable");
    write_atomically(&alice.dir.join("broken"), "contexts: 1");

    for command in [
        "login",
        "logout",
        "status",
        "doctor",
        "lend --read --for=1m",
        "sudo --reason=INC-42",
        "approve abcdefgh",
        "requests",
        "requests --all-contexts",
    ] {
        for file in ["../missing", "../broken"] {
            let output = run(&alice, command, &format!("--kubeconfig={file}"));

            let text = output.stdout + &output.stderr;
            let reason = format!("cannot read the kubeconfig {file}");
            assert!(text.contains(&reason), "{command}: {text}");
            assert!(!output.ok, "{command}: {text}");
        }
    }
}

#[test]
fn login_does_not_replace_the_untrusted_issuer_of_the_file() {
    let (world, alice) = start("flag-untrusted");
    let untrusted = format!("{}/other", world.issuer.url);
    let config = alice.read_kubeconfig().to_string();
    write_atomically(
        &alice.dir.join("staging"),
        &config.replace(&world.issuer.url, &untrusted),
    );

    run(&alice, "login", FLAG).expect_refused(&[&untrusted, &format!("setup {FLAG}")]);
}

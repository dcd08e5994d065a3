//! `make drill`: an unattended break-glass drill with the real binaries, in which two of three holders grant an engineer access.
//!
//! Part 1 uses the gateway of a managed cluster while the identity provider is down. Part 2 connects directly to an API server while the
//! issuer is down too.

use std::error::Error;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use e2e::break_glass::participant::{KeyKind, Participant};
use e2e::break_glass::quorum::{
    OPEN_ARGS, Quorum, SHARE_FILE, YES, enter_verification_words, log_file, path_arg,
};
use e2e::client::machine::{Context, Machine};
use e2e::demo::{DemoEnv, print_indented, print_line, print_step, require_success, run};
use e2e::issuer::findings::findings;
use e2e::system::terminal::{Input, Terminal};
use e2e::system::test_dirs::TestDirs;
use e2e::world::World;

static DIRS: TestDirs = TestDirs::new("drill");

/// Maximum time from starting `break-glass open` to the API server's first response.
const MAX_TIME_TO_ACCESS: Duration = Duration::from_secs(5 * 60);

fn main() -> ExitCode {
    run(|| {
        print_line(
            "Break-glass drill: two simulated outages. Everything runs locally under target/e2e/drill, and stops when the drill exits.",
        )?;
        drill_through_gateway()?;
        drill_direct_access()
    })
}

fn drill_through_gateway() -> Result<(), Box<dyn Error>> {
    print_line(
        "\nPART 1: A MANAGED CLUSTER. The API server has no flags for Gatepass, as on EKS, GKE and AKS.",
    )?;
    let dir = DIRS.dir("managed");
    let DemoEnv {
        mut issuer,
        cluster: _cluster,
        idp,
    } = DemoEnv::start(&dir, "managed")?;

    print_step(
        3,
        "Alice creates a break-glass CA and its public file, the kit. Alice, Bob and Carol each hold a key share, and any two can sign",
    )?;
    let machine = Machine::new(&dir.join("alice"), "alice", &idp);
    machine.configure(|config| config["log"] = "warn".into());
    let mut setup = machine.command("kubectl");
    setup.args(issuer.setup_command().split(' ').skip(1));
    let trust_prompt = [("Trust this issuer", Input::Line("yes"))];
    Terminal::start(&setup).answer_prompts(&trust_prompt).expect_ok();
    require_success(machine.kubectl(&["auth", "whoami"]))?;
    let alice = Participant::on_machine(machine, "alice", KeyKind::X25519);
    let other_holders = ["bob", "carol"].map(|name| Participant::new(&dir, name, KeyKind::X25519));
    print_line(
        "   $ kubectl gatepass break-glass init --threshold 2 --holder alice=age1… --holder bob=age1… --holder carol=age1…",
    )?;
    let quorum = Quorum::create_by_holder(alice, other_holders.into(), &[]);
    let alice = quorum.participant("alice");
    print_indented(quorum.output.trim())?;

    print_step(
        4,
        "An operator adds the kit to the issuer's configuration, and Alice and Bob test it with a drill",
    )?;
    print_line("   breakGlass: [{kit: managed.kit}]")?;
    issuer.trust_kits(&serde_json::json!([{"kit": quorum.file}]));
    print_line("   $ kubectl gatepass break-glass drill")?;
    print_indented(&require_success(quorum.run_ceremony(&["drill"]))?.stderr)?;

    print_step(
        5,
        "The identity provider is stopped, the issuer restarts meanwhile, and Alice's credential expires",
    )?;
    drop(idp);
    issuer.restart();
    alice.machine.forget_credential();
    print_line("   $ kubectl auth whoami")?;
    let refused = alice.machine.kubectl(&["auth", "whoami"]);
    print_indented(&refused.stderr)?;
    if refused.ok {
        return Err("kubectl should have failed without the identity provider".into());
    }

    print_step(
        6,
        "Alice opens an emergency session, and Bob approves it on his own machine",
    )?;
    print_line("   $ kubectl gatepass break-glass open --reason 'IdP down, ticket 4711'")?;
    print_indented(&require_success(quorum.run_ceremony(&OPEN_ARGS))?.stderr)?;

    print_step(
        7,
        "Her usual kubectl context works again, and the issuer logs the use of break-glass access as a finding",
    )?;
    for command in ["auth whoami", "get namespaces"] {
        print_line(format!("   $ kubectl {command}"))?;
        let run = require_success(alice.machine.kubectl(&command.split(' ').collect::<Vec<_>>()))?;
        print_indented(&format!("{}{}", run.stderr, run.stdout))?;
    }
    for finding in findings(&issuer) {
        print_line(format!(
            "   The issuer's log: finding {}, user {}",
            finding["finding"], finding["user"]
        ))?;
    }
    print_line("   $ kubectl gatepass break-glass close")?;
    Ok(print_indented(&require_success(alice.run(&["close"]))?.stderr)?)
}

fn drill_direct_access() -> Result<(), Box<dyn Error>> {
    print_line(
        "\nPART 2: A SELF-MANAGED CLUSTER. The API server trusts the break-glass CA, so break-glass also works without the issuer.",
    )?;

    print_step(
        1,
        "Normal operation: Alice logs in with her browser. The API server trusts the issuer's certificates",
    )?;
    let World {
        issuer,
        cluster,
        idp,
        dir,
        ..
    } = World::with_webhooks(&DIRS, "world", |_| {});
    let machine = Machine::new(&dir.join("alice"), "alice", &idp);
    machine.configure(|config| config["log"] = "warn".into());
    machine.trust_issuer(&issuer);
    machine.write_contexts(&[Context {
        name: "drill",
        cluster: &cluster,
        issuer: &issuer,
    }]);
    let alice = Participant::on_machine(machine, "alice", KeyKind::X25519);
    print_line("   $ kubectl auth whoami")?;
    print_indented(&require_success(alice.machine.kubectl(&["auth", "whoami"]))?.stdout)?;

    print_step(
        2,
        "Alice, Bob and Carol each get a share of the break-glass key, encrypted to their age or SSH public key. Any two can sign",
    )?;
    let bob = Participant::new(&dir, "bob", KeyKind::SshEd25519);
    let carol = Participant::new(&dir, "carol", KeyKind::SshRsa);
    let creator = Participant::new(&dir, "creator", KeyKind::X25519);
    creator.configure_cluster(&cluster, &issuer.url);
    print_line(
        "   $ kubectl gatepass break-glass init --threshold 2 --holder alice=age1… --holder bob='ssh-ed25519 …' --holder carol='ssh-rsa …'",
    )?;
    let quorum = Quorum::create(&creator, vec![alice, bob, carol], &[]);
    let alice = quorum.participant("alice");
    print_indented(quorum.output.trim())?;

    print_step(
        3,
        "An administrator adds the break-glass CA to the API server's client CA bundle, and grants the break-glass group its RBAC role",
    )?;
    print_line(format!(
        "   $ kubectl gatepass break-glass verify --ca >>{}",
        cluster.client_ca_file().display()
    ))?;
    print_indented(
        &creator
            .start_in_terminal(&["verify", "--ca"])
            .answer_prompts(&[YES])
            .expect_ok()
            .output,
    )?;
    print_line("   $ kubectl apply -k deploy/break-glass")?;
    quorum.grant_access_to(&cluster);

    print_step(
        4,
        "Outage: the identity provider and issuer are stopped, and Alice's credential has expired",
    )?;
    let issuer_url = issuer.url.clone();
    issuer.stop();
    drop(idp);
    alice.machine.forget_credential();
    print_line("   $ kubectl auth whoami")?;
    let refused = alice.machine.kubectl(&["auth", "whoami"]);
    print_indented(&refused.stderr)?;
    if refused.ok || !refused.stderr.contains(&issuer_url) {
        return Err("kubectl should have failed with an error that names the issuer".into());
    }

    print_step(
        5,
        "She requests access and calls Bob. He reviews the request, types the six words that she reads out, and sends one message back",
    )?;
    print_line("   $ kubectl gatepass break-glass open --reason 'IdP down, ticket 4711'")?;
    let start = Instant::now();
    let mut requester = quorum.start_with_share("alice", &["open", "--reason", "IdP down, ticket 4711"]);
    let request = requester.next_message();
    let mut approver = quorum.approve("bob");
    approver.send(&request);
    enter_verification_words(&mut approver, &request);
    let response = approver.next_message();
    requester.send(&response);
    let open_output = require_success(requester.finish())?;
    let first_whoami = alice.machine.kubectl(&["auth", "whoami"]);
    let time_to_access = start.elapsed();
    print_indented(&format!("{}{}", open_output.stdout, open_output.stderr))?;
    print_line("   Bob's screen:\n   $ kubectl gatepass break-glass approve")?;
    let approve_output = require_success(approver.finish())?;
    print_indented(&format!("{}{}", approve_output.stderr, approve_output.stdout))?;

    print_step(6, "kubectl works, and prints a break-glass notice each time")?;
    print_line("   $ kubectl auth whoami")?;
    let first_whoami = require_success(first_whoami)?;
    print_indented(&format!("{}{}", first_whoami.stderr, first_whoami.stdout))?;
    print_line(format!(
        "   From the start of `open` to this response: {} ms, with scripted participants. The target for human participants is five minutes",
        time_to_access.as_millis()
    ))?;
    if time_to_access > MAX_TIME_TO_ACCESS {
        return Err("getting emergency access took longer than five minutes".into());
    }
    print_line("   $ kubectl get clusterrolebindings gatepass-break-glass")?;
    let binding = alice
        .machine
        .kubectl(&["get", "clusterrolebindings", "gatepass-break-glass"]);
    print_indented(&require_success(binding)?.stdout)?;

    print_step(7, "The report shows who signed what, and verifies the signatures")?;
    print_line("   $ kubectl gatepass break-glass report bobs-log")?;
    let report = require_success(alice.run(&["report", &path_arg(&log_file(quorum.participant("bob")))]))?;
    print_indented(&report.stdout)?;

    print_step(8, "She closes the emergency session, and kubectl fails again")?;
    print_line("   $ kubectl gatepass break-glass close")?;
    print_indented(&require_success(alice.run(&["close"]))?.stderr)?;
    print_line("   $ kubectl auth whoami")?;
    let refused = alice.machine.kubectl(&["auth", "whoami"]);
    print_indented(&refused.stderr)?;
    if refused.ok || refused.stderr.contains("BREAK-GLASS") {
        return Err("kubectl used a closed emergency session".into());
    }

    print_step(
        9,
        "In a later outage, Carol signs at Alice's machine, so no messages or calls are needed",
    )?;
    print_line("   $ kubectl gatepass break-glass open --reason 'IdP down again'")?;
    let carol = quorum.participant("carol");
    let (share, key) = (
        path_arg(&carol.file(SHARE_FILE)),
        path_arg(&carol.identity_file()),
    );
    let prompts = [
        (
            "Share file of a holder who is at this machine",
            Input::Line(&share),
        ),
        ("private key that decrypts", Input::Line(&key)),
        YES,
    ];
    let open = alice.start_in_terminal(&["open", "--reason", "IdP down again"]);
    print_indented(&open.answer_prompts(&prompts).expect_ok().output)?;
    print_line("   $ kubectl auth whoami")?;
    let whoami = require_success(alice.machine.kubectl(&["auth", "whoami"]))?;
    print_indented(&format!("{}{}", whoami.stderr, whoami.stdout))?;
    require_success(alice.run(&["close"]))?;
    Ok(())
}

//! `make demo`: an unattended walkthrough of login and revocation against real components.

use std::error::Error;
use std::process::ExitCode;
use std::time::Instant;

use e2e::client::machine::{CommandOutput, Machine};
use e2e::demo::{DemoEnv, print_indented, print_line, print_step, require_success, run};
use e2e::operator::Operator;
use e2e::system::process::until;
use e2e::system::terminal::{Input, Terminal};
use e2e::system::test_dirs::TestDirs;

static DIRS: TestDirs = TestDirs::new("demo");
const REASON: &str = "laptop stolen, ticket 4711";

fn main() -> ExitCode {
    run(demo)
}

fn demo() -> Result<(), Box<dyn Error>> {
    let dir = DIRS.dir("world");
    print_line(
        "Gatepass demo. Everything runs locally under target/e2e/demo, and stops when the demo exits.",
    )?;
    let DemoEnv { issuer, cluster, idp } = DemoEnv::start(&dir, "demo")?;
    let alice = Machine::new(&dir.join("alice"), "alice", &idp);
    alice.configure(|config| config["log"] = "warn".into());

    // `DemoEnv::start` printed steps 1 and 2.
    print_step(3, "Alice runs the setup command once")?;
    let setup_command = issuer.setup_command();
    print_line(format!("   $ {setup_command}"))?;
    let mut setup = alice.command("kubectl");
    setup.args(setup_command.split(' ').skip(1));
    let prompt_responses = [("Trust this issuer", Input::Line("yes"))];
    let setup_result = Terminal::start(&setup)
        .answer_prompts(&prompt_responses)
        .expect_ok();
    print_indented(&setup_result.output)?;

    print_step(
        4,
        "From now on, she uses kubectl as usual. The plugin opens her browser when she needs to log in",
    )?;
    print_line("   $ kubectl auth whoami")?;
    let whoami = require_success(alice.kubectl(&["auth", "whoami"]))?;
    print_indented(&format!("{}{}", whoami.stderr, whoami.stdout))?;
    print_line("   $ kubectl get pods --watch")?;
    let mut watch = alice.start_kubectl(&["get", "pods", "--watch"]);
    until("the watch is open", || {
        let one_open_request = "gatepass_gateway_open_requests 1\n";
        issuer.metrics().contains(one_open_request).then_some(())
    });
    print_line("   This watch stays open.")?;

    print_step(5, "Her laptop is stolen. An administrator revokes her access")?;
    print_line(format!(
        "   $ kubectl gatepass revoke --user alice --block --reason '{REASON}'"
    ))?;
    let administrator =
        Operator::with_kubeconfig(&dir.join("administrator"), &idp, cluster.admin_kubeconfig());
    let start = Instant::now();
    let revoke_output = administrator.run(&["revoke", "--user", "alice", "--block", "--reason", REASON]);
    until("the watch has ended", || watch.exit_status());
    let elapsed_ms = start.elapsed().as_millis();
    print_indented(&require_success(revoke_output)?.stdout)?;
    print_line(format!(
        "   The open watch has ended. Revocation took {elapsed_ms} ms, mostly kubectl startup time."
    ))?;

    print_step(
        6,
        "Alice is now blocked: the credentials on the laptop are rejected, and so is a new login",
    )?;
    print_line("   $ kubectl get pods")?;
    require_revoked(&alice.kubectl(&["get", "pods"]))?;
    print_line("   $ kubectl gatepass login")?;
    require_revoked(&alice.gatepass(&["login"]))
}

fn require_revoked(output: &CommandOutput) -> Result<(), Box<dyn Error>> {
    print_indented(&output.stderr)?;
    if output.ok || !output.stderr.contains(REASON) {
        return Err("the command should have failed with the revocation reason".into());
    }
    Ok(())
}

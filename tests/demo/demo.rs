//! `make demo`: an unattended walkthrough of login, the certificate, key binding, `lend` and
//! revocation against real components.

use std::error::Error;
use std::process::ExitCode;

use harness::client::machine::{Machine, Store};
use harness::demo::{
    DemoEnv, print_excerpt, print_indented, print_line, print_step, require_failure,
    require_success, run,
};
use harness::issuer::Issuer;
use harness::operator::Operator;
use harness::system::process::until;
use harness::system::terminal::{Input, Terminal};
use harness::system::test_dirs::TestDirs;
use time::format_description::well_known::Rfc3339;
use x509_parser::pem::parse_x509_pem;

static DIRS: TestDirs = TestDirs::new("demo");
const REASON: &str = "laptop stolen, ticket 4711";

fn main() -> ExitCode {
    run(demo)
}

fn demo() -> Result<(), Box<dyn Error>> {
    let dir = DIRS.dir("world");
    print_line("Gatepass demo. Everything runs on this machine. Long output is shortened.")?;
    print_line(format!("Logins are stored in {}.", store_description()))?;

    // This prints steps 1 and 2.
    let DemoEnv {
        issuer,
        cluster,
        idp,
    } = DemoEnv::start(&dir, "demo")?;
    let alice = Machine::new(&dir.join("alice"), "alice", &idp);
    alice.configure(|config| config["log"] = "warn".into());
    log_in(&alice, &issuer)?;
    show_certificate(&alice, &issuer)?;
    use_stolen_token(
        &alice,
        &Machine::without_idp(&dir.join("attacker"), None, None),
        &issuer,
    )?;
    lend(&alice)?;
    let administrator =
        Operator::with_kubeconfig(&dir.join("administrator"), &idp, cluster.admin_kubeconfig());
    revoke(&alice, &administrator, &issuer)
}

fn store_description() -> &'static str {
    match Store::best() {
        Store::SecretService => "a private Secret Service (gnome-keyring), apart from your own",
        Store::KernelKeyring => "the kernel keyring, because gnome-keyring is not available here",
        Store::Memory => {
            "memory, because neither gnome-keyring nor the kernel keyring is available here"
        }
        Store::File => "a temporary file, so that your keychain is left alone",
    }
}

fn log_in(alice: &Machine, issuer: &Issuer) -> Result<(), Box<dyn Error>> {
    print_step(
        3,
        "Alice runs the setup command once. kubectl then logs her in, and gets a certificate with \
         her groups",
    )?;
    let setup_command = issuer.setup_command();
    print_line(format!("   $ {setup_command}"))?;
    let mut setup = alice.command("kubectl");
    setup.args(setup_command.split(' ').skip(1));
    let prompt_responses = [("Trust this issuer", Input::Line("yes"))];
    let setup = Terminal::start(&setup)
        .answer_prompts(&prompt_responses)
        .expect_ok();
    print_excerpt(&setup.output, &["Trust this issuer"])?;
    print_line("   $ kubectl get pods   # opens her browser")?;
    let pods = require_success(alice.kubectl(&["get", "pods"]))?;
    Ok(print_excerpt(&pods.stderr, &["No resources found"])?)
}

fn show_certificate(alice: &Machine, issuer: &Issuer) -> Result<(), Box<dyn Error>> {
    let (identity, _) = alice.identity_at_gateway(issuer);
    let (_, pem) = parse_x509_pem(identity.certificate.as_bytes())?;
    let certificate = pem.parse_x509()?;
    let not_after = certificate.validity().not_after.to_datetime();
    print_line("   The certificate that kubectl received:")?;
    print_line(format!("     subject        {}", certificate.subject()))?;
    print_line(format!(
        "     valid until    {}",
        not_after.format(&Rfc3339)?
    ))?;

    print_line("   $ kubectl gatepass status")?;
    let status = require_success(alice.gatepass(&["status"]))?;
    print_excerpt(
        &status.stdout,
        &["Logged in to", "expires in", "credential ID", "stored in"],
    )?;

    print_line("   $ kubectl auth whoami   # uses the cached certificate: no login")?;
    let whoami = require_success(alice.kubectl(&["auth", "whoami"]))?;
    if alice.opened_urls().len() != 1 || issuer.issued_count() != 1 {
        return Err("the second command did not use the cached certificate".into());
    }
    Ok(print_excerpt(&whoami.stdout, &["Username", "Groups"])?)
}

fn use_stolen_token(
    alice: &Machine,
    attacker: &Machine,
    issuer: &Issuer,
) -> Result<(), Box<dyn Error>> {
    print_step(4, "Her token leaks. It is useless without her private key")?;
    let (_, authorization) = alice.identity_at_gateway(issuer);
    print_line("   $ kubectl --token $STOLEN_TOKEN get pods")?;
    let refusal = require_failure(attacker.kubectl(&[
        &format!("--server={}", issuer.url),
        &format!(
            "--certificate-authority={}",
            issuer.serving_ca_file().display()
        ),
        &format!("--token={}", authorization.trim_start_matches("Bearer ")),
        "get",
        "pods",
    ]))?;
    // The rest of the message is advice for a user whose own client fails to send the certificate.
    let reason = "the token is valid only together with its client certificate";
    let line = refusal
        .lines()
        .rev()
        .find_map(|line| line.split_once(reason));
    let (start, _) =
        line.ok_or_else(|| format!("the token was refused for another reason:\n{refusal}"))?;
    print_line(format!("   {start}{reason} …"))?;
    Ok(print_excerpt(&refusal, &["You must be logged in"])?)
}

fn lend(alice: &Machine) -> Result<(), Box<dyn Error>> {
    print_step(
        5,
        "She lends read-only access to a program, such as an AI agent. It can list pods, but can \
         never write or read Secrets",
    )?;
    let lend = |command: &str| {
        let command = format!("lend --read -- kubectl {command}");
        print_line(format!("   $ kubectl gatepass {command}"))
            .map(|()| alice.gatepass(&command.split(' ').collect::<Vec<_>>()))
    };
    print_excerpt(
        &require_success(lend("get pods")?)?.stderr,
        &["No resources found"],
    )?;
    Ok(print_excerpt(
        &require_failure(lend("get secrets")?)?,
        &["Gatepass: "],
    )?)
}

fn revoke(
    alice: &Machine,
    administrator: &Operator,
    issuer: &Issuer,
) -> Result<(), Box<dyn Error>> {
    print_step(
        6,
        "Her laptop is stolen while a watch is open. An administrator revokes her access",
    )?;
    print_line("   $ kubectl get pods --watch &")?;
    let mut watch = alice.start_kubectl(&["get", "pods", "--watch"]);
    until("the watch is open", || {
        let one_open_request = "gatepass_gateway_open_requests 1\n";
        issuer.metrics().contains(one_open_request)
    });
    print_line(format!(
        "   $ kubectl gatepass revoke --user alice --block --reason '{REASON}'"
    ))?;
    let revoked = administrator.run(&["revoke", "--user", "alice", "--block", "--reason", REASON]);
    print_indented(&require_success(revoked)?.stdout)?;
    until("the watch has ended", || watch.exit_status());

    print_step(
        7,
        "The gateway has closed the watch. It rejects the credentials on the laptop, and a new \
         login too",
    )?;
    print_line("   $ kubectl get pods")?;
    print_excerpt(
        &require_failure(alice.kubectl(&["get", "pods"]))?,
        &[REASON],
    )?;
    print_line("   $ kubectl gatepass login")?;
    Ok(print_excerpt(
        &require_failure(alice.gatepass(&["login"]))?,
        &[REASON],
    )?)
}

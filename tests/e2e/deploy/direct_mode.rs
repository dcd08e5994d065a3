//! Follows the direct mode documentation verbatim on separate hosts, from a cluster that kubeadm
//! has set up through a break-glass ceremony to removal. Needs root. `helm.rs` covers the quick
//! start, and the issuer as a Deployment.

mod control_plane;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use control_plane::ControlPlane;
use harness::break_glass::quorum::YES;
use harness::client::machine::Machine;
use harness::idp::{Idp, Provider};
use harness::net::addresses::{API_SERVER_HOST, IDP_HOST};
use harness::net::lan::{Host, start_hosts};
use harness::system::markdown::section_commands;
use harness::system::paths::{binary, root};
use harness::system::process::{ManagedProcess, StopSignal, install_script, until};
use harness::system::terminal::{Terminal, TerminalOutput};
use harness::system::test_dirs::TestDirs;
use serde_json::Value;

use super::manual::block_with;
use crate::assertions::{assert_contains, unwrap_lines};

const PAGE: &str = "docs/direct-mode.md";
const CA_PAGE: &str = "docs/api-server-cas.md";
const SERVICE_PAGE: &str = "docs/outside-the-cluster.md";
/// The arguments with which Alice and Bob sign on Alice's laptop.
const SHARES: &str =
    "--as alice --share *.alice.share --identity alice --share *.bob.share --identity bob";

static DIRS: TestDirs = TestDirs::new("direct_mode");

/// A user's environment on a host.
struct UserHost<'a> {
    host: &'a Host,
    machine: Machine,
}

impl<'a> UserHost<'a> {
    /// `user` is the account to log in with, or `None` for a host on which nobody logs in.
    fn new(host: &'a Host, user: Option<(&str, &Provider)>) -> Self {
        let machine = match user {
            Some((name, idp)) => Machine::new(&host.dir, name, idp),
            None => Machine::without_idp(&host.dir, None, None),
        };
        // Use no configuration file, so the plugin opens the desktop's default browser.
        fs::remove_file(host.dir.join("config/gatepass/config.yaml"))
            .expect("the harness wrote a configuration file");
        let user_host = Self { host, machine };
        user_host.install_command("xdg-open", "exec browser \"$@\"");
        user_host
    }

    fn install_command(&self, name: &str, script: &str) {
        let path = self.host.dir.join("bin").join(name);
        install_script(&path, &format!("#!/bin/sh\n{script}\n"));
    }

    fn shell(&self, block: &str, kubeconfig: Option<&str>) -> Command {
        let mut shell = self.machine.command("sh");
        // Simulate a desktop with a display for the browser.
        shell.env("DISPLAY", ":0");
        shell.args(["-euc", block]).env_remove("KUBECONFIG");
        shell.envs(kubeconfig.map(|file| ("KUBECONFIG", file)));
        self.host.command(&shell)
    }

    /// Gives the host a clone of the repository in which `make release` has run, and stubs for the
    /// commands that need a real machine.
    fn prepare_for_issuer(&self) {
        let home = self.host.dir.join("home");
        fs::create_dir_all(home.join("target/dist")).expect("the test directory is writable");
        for (target, link) in [
            (root().join("deploy"), "deploy"),
            (binary("gatepass-issuer"), "target/dist/gatepass-issuer"),
            (
                "/usr/local/bin/gatepass-issuer".into(),
                "../bin/gatepass-issuer",
            ),
        ] {
            symlink(target, home.join(link)).expect("the test directory is writable");
        }
        self.run_block("mount -t tmpfs tmpfs /usr/local/bin", None)
            .expect_ok();
        self.install_command("useradd", r#"exec /usr/sbin/useradd --no-log-init "$@""#);
        // `verify` only warns about a misspelled setting.
        self.install_command(
            "systemctl",
            r#"! systemd-analyze verify "/etc/systemd/system/$3.service" 2>&1 | grep ."#,
        );
    }

    /// Runs the installed unit's command as its user and without capabilities, and waits until the
    /// issuer accepts connections.
    fn start_service(&self) -> ManagedProcess {
        let unit = fs::read_to_string(
            self.host
                .path("/etc/systemd/system/gatepass-issuer.service"),
        )
        .expect("the unit is installed");
        let setting = |prefix| {
            unit.lines()
                .find_map(|line| line.strip_prefix(prefix))
                .expect(prefix)
        };
        let user = setting("User=");
        let command = format!(
            "cd / && test $(id -u {user}) != 0 && exec setpriv --reuid={user} --regid={user} \
             --clear-groups --no-new-privs --bounding-set=-all {}",
            setting("ExecStart=")
        );
        let log = self.host.dir.join("issuer.log");
        let process = ManagedProcess::spawn(
            "the issuer",
            &self.shell(&command, None),
            &log,
            None,
            StopSignal::Term,
        );
        let mut connect = self.shell(
            "exec bash -c 'exec 3<>/dev/tcp/localhost/8443' 2>/dev/null",
            None,
        );
        until("the issuer listens (see issuer.log)", || {
            connect.status().expect("nsenter runs").success()
        });
        process
    }

    /// Each user and finding that the issuer on this host has reported.
    fn findings(&self) -> BTreeSet<String> {
        let log =
            fs::read_to_string(self.host.dir.join("issuer.log")).expect("the issuer has started");
        let records = log
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok());
        records
            .filter_map(|record| {
                Some(format!(
                    "{} {}",
                    record["user"].as_str()?,
                    record["finding"].as_str()?
                ))
            })
            .collect()
    }

    /// Runs a code block in a terminal and confirms its prompts.
    fn run_block(&self, block: &str, kubeconfig: Option<&str>) -> TerminalOutput {
        let terminal = Terminal::start(&self.shell(block, kubeconfig));
        terminal.answer_prompts(&[YES])
    }
}

/// All hosts, and a transcript of the commands and their output, which is also written to a file
/// for inspection.
struct Walkthrough<'a> {
    issuer: UserHost<'a>,
    alice: UserHost<'a>,
    bob: UserHost<'a>,
    control_plane: ControlPlane<'a>,
    issuer_process: Option<ManagedProcess>,
    transcript: String,
    transcript_file: PathBuf,
}

impl Walkthrough<'_> {
    /// Runs each shell block of a section on the host that its opening comment names. Returns their
    /// output.
    fn run_section(&mut self, document: &str, heading: &str) -> String {
        let commands = section_commands(document, &format!("## {heading}"));
        commands.iter().map(|text| self.run_step(text)).collect()
    }

    fn run_step(&mut self, text: &str) -> String {
        let (user_host, kubeconfig) = match text.lines().next().expect("a line") {
            "# with Helm" => return String::new(),
            "# on the issuer's machine" | "# on the issuer's machine, as root" => {
                (&self.issuer, None)
            }
            "# on one control plane node" | "# on each control plane node" => {
                return self.control_plane.run_block(text);
            }
            // The command in revocation.md names no host, and is run by an administrator.
            first_line
                if first_line == "# as a cluster administrator"
                    || first_line.starts_with("kubectl ") =>
            {
                (&self.issuer, Some("admin.kubeconfig"))
            }
            "# on each laptop" | "# on your laptop" => (&self.alice, None),
            "# on a laptop that got the file" => {
                let [source, destination] = [&self.issuer, &self.bob]
                    .map(|user_host| user_host.host.dir.join("home/prod.kubeconfig"));
                fs::copy(source, destination).expect("the kubeconfig can be copied to Bob's host");
                (&self.bob, None)
            }
            unknown => panic!("unknown host: {unknown}"),
        };
        // Fill in the placeholder for the CA hash.
        let hash = self
            .transcript
            .split_ascii_whitespace()
            .find(|word| word.starts_with("sha256:"));
        let text = text.replace("sha256:…", hash.unwrap_or("sha256:…"));
        let mut words = self.transcript.split([' ', '/', '\r', '\n']);
        let kit = words.find_map(|word| word.strip_suffix(".kit"));
        let text = text.replace("prod-1a2b3c4d", kit.unwrap_or_default());

        if text.contains("break-glass drill") {
            // The API server reloads its CAs in the background, and then publishes them: the
            // cluster's, Gatepass's and the kit's.
            let get_cas = "kubectl -n kube-system get configmap extension-apiserver-authentication \
                -o 'jsonpath={.data.client-ca-file}'";
            until("the API server trusts the kit", || {
                self.control_plane
                    .run_block(get_cas)
                    .matches("BEGIN")
                    .count()
                    == 3
            });
        }
        let text = text.replace("break-glass drill", &format!("break-glass drill {SHARES}"));
        let result = user_host.run_block(&text, kubeconfig);
        if text.contains("systemctl enable --now") && result.status.success() {
            self.issuer_process = Some(self.issuer.start_service());
        }
        self.transcript
            .push_str(&format!("\n{text}\n{}", result.output));
        fs::write(&self.transcript_file, &self.transcript).expect("the test directory is writable");
        result.expect_ok().output
    }
}

/// Gives the issuer's host the files that the page expects an operator to have.
fn provide_operator_files(issuer: &UserHost<'_>, idp: &Idp, api_server: &Host) {
    let home = issuer.host.dir.join("home");
    fs::write(home.join("idp-ca.crt"), &idp.ca).expect("the test directory is writable");
    fs::copy(
        api_server.path("/etc/kubernetes/admin.conf"),
        home.join("admin.kubeconfig"),
    )
    .expect("kubeadm wrote admin.conf");
}

/// Replaces `scp` and `ssh` with scripts, because the hosts have no SSH server.
fn install_fake_ssh(issuer: &UserHost<'_>, alice: &UserHost<'_>, api_server: &Host) {
    let node_root = api_server.path("").display().to_string();
    let scp = format!(
        r#"exec bash -c 'to=${{!#}}; cp "${{@:1:$#-1}}" "{node_root}${{to#*:}}"' scp "$@""#
    );

    issuer.install_command("scp", &scp);
    alice.install_command("scp", &scp);
    issuer.install_command(
        "ssh",
        &format!(r#"exec /usr/sbin/chroot {node_root} sh -c "$2""#),
    );
}

fn assert_only_kubeadm_administrators_cause_findings(walkthrough: &mut Walkthrough<'_>) {
    // The API server sends audit events in order, so the last kubeconfig's findings come last.
    walkthrough.control_plane.run_block(
        "for name in controller-manager scheduler kubelet admin super-admin; do kubectl \
         --kubeconfig /etc/kubernetes/$name.conf auth whoami; done",
    );

    let expected = ["kubernetes-admin", "kubernetes-super-admin"].map(|user| {
        ["foreign-certificate", "unexpected-group"].map(|finding| format!("{user} {finding}"))
    });
    let expected: BTreeSet<_> = expected.concat().into_iter().collect();
    until("the issuer reports kubeadm's administrators", || {
        walkthrough.issuer.findings().is_superset(&expected)
    });
    assert_eq!(
        walkthrough.issuer.findings(),
        expected,
        "the page lists these findings"
    );
}

fn assert_break_glass_gives_access(alice: &UserHost<'_>) {
    let emergency = format!(
        "kubectl gatepass break-glass open --reason outage {SHARES}
        kubectl create namespace repaired
        kubectl gatepass break-glass close"
    );
    let output = alice.run_block(&emergency, None).expect_ok().output;
    assert_contains(&unwrap_lines(&output), "as break-glass:alice");
}

#[test]
#[ignore = "tools: needs root, kubeadm and systemd-analyze"]
fn documented_steps_work_from_install_to_removal() {
    let dir = DIRS.dir("prod");
    let names = [
        IDP_HOST,
        "gatepass.example.com",
        API_SERVER_HOST,
        "alices-laptop",
        "bobs-laptop",
    ];
    let [provider, issuer, api_server, alice, bob] = &start_hosts(&dir, names);
    let idp = Idp::start_on(provider);
    // The issuer's machine does not trust the provider's CA, so it needs `--idp-ca`.
    for host in [alice, bob] {
        host.trust(&idp.ca);
    }

    let control_plane = ControlPlane::start(api_server);
    let issuer = UserHost::new(issuer, None);
    issuer.prepare_for_issuer();
    provide_operator_files(&issuer, &idp, api_server);

    let alice = UserHost::new(alice, Some(("alice", &idp)));
    alice
        .run_block(
            "for name in alice bob carol; do ssh-keygen -q -t ed25519 -N '' -f $name; done",
            None,
        )
        .expect_ok();
    install_fake_ssh(&issuer, &alice, api_server);

    let mut walkthrough = Walkthrough {
        issuer,
        alice,
        bob: UserHost::new(bob, Some(("bob", &idp))),
        control_plane,
        issuer_process: None,
        transcript: String::new(),
        transcript_file: dir.join("transcript.txt"),
    };

    // The page says to omit this flag in direct mode.
    let install_service = block_with(SERVICE_PAGE, "useradd").replace(" --gateway", "");
    walkthrough.run_step(&install_service);

    // The installation works, and `kubeadm upgrade` would not undo it.
    let no_pods = "No resources found in default namespace.";
    let output = walkthrough.run_section(PAGE, "Install");
    assert_contains(&output, no_pods);
    assert_eq!(
        walkthrough
            .control_plane
            .run_block("kubeadm upgrade diff 2>/dev/null | grep '^[-+]' || true"),
        ""
    );

    let output = walkthrough.run_section(PAGE, "Check that revocation works");
    assert_eq!(output.matches("Gatepass: ").count(), 2, "{output}");

    // Copying the files again keeps the kit.
    let mut repeat = |text| walkthrough.run_step(&block_with(PAGE, text));
    repeat("scp /etc/gatepass");
    repeat("client-ca.new");
    let output = repeat("check --online");
    let unwrapped = Vec::from_iter(output.split_whitespace()).join(" ");
    assert_contains(&unwrapped, "trusts these kits: prod-");

    let write_kubeconfig = block_with(SERVICE_PAGE, "prod.kubeconfig");
    walkthrough.run_step(&write_kubeconfig);
    let output = walkthrough.run_section("docs/quick-start.md", "Onboard users");
    assert_contains(&output, no_pods);
    let whoami = "kubectl auth whoami -o 'jsonpath={.status.userInfo.username} \
        {.status.userInfo.groups[0]}'";
    assert_eq!(
        walkthrough.alice.run_block(whoami, None).expect_ok().output,
        "alice dev"
    );

    // Alice loses access, and Bob keeps it.
    walkthrough.run_section("docs/revocation.md", "Offboard a user");
    let denial = walkthrough.alice.run_block("kubectl get pods", None);
    assert_contains(&unwrap_lines(&denial.output), "laptop stolen, ticket 4711");
    let get_pods = "kubectl --kubeconfig prod.kubeconfig get pods";
    walkthrough.bob.run_block(get_pods, None).expect_ok();

    assert_only_kubeadm_administrators_cause_findings(&mut walkthrough);

    // Both the identity provider and the issuer go down.
    walkthrough
        .alice
        .run_block("kubectl gatepass logout", None)
        .expect_ok();
    drop(idp);
    walkthrough.issuer_process = None;
    assert_break_glass_gives_access(&walkthrough.alice);

    walkthrough.control_plane.remove_gatepass();
    let published = walkthrough.run_section(CA_PAGE, "Remove a CA");
    assert_eq!(published.matches("subject=").count(), 1, "{published}");

    walkthrough.run_section("docs/uninstalling.md", "Remove Gatepass");
    walkthrough.run_section(SERVICE_PAGE, "Remove");
    let contexts = walkthrough
        .alice
        .run_block("kubectl config get-contexts -o name", None);
    assert_eq!(contexts.expect_ok().output, "");
}

#[test]
fn rebuilding_the_bundle_fails_without_its_directory() {
    for page in [PAGE, CA_PAGE] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        fs::create_dir(dir.path().join("pki")).expect("the directory is writable");
        for file in ["pki/ca.crt", "gatepass-kit.crt"] {
            fs::write(dir.path().join(file), "").expect("the directory is writable");
        }

        let rebuild = block_with(page, "client-ca.new").replace("/etc/kubernetes", ".");
        // Without `-e`, as in an operator's shell.
        let mut shell = Command::new("sh");
        let output = shell.args(["-c", &rebuild]).current_dir(&dir).output();

        assert!(!output.expect("sh runs").status.success(), "{page}");
        assert!(!dir.path().join("client-ca.crt").exists(), "{page}");
    }
}

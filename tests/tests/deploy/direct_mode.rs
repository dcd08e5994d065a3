//! Follows the direct mode documentation verbatim on separate hosts, from installation through `kubectl get pods` to removal. Needs root.
//! `helm.rs` covers the quick start.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use e2e::client::machine::Machine;
use e2e::idp::{Idp, Provider};
use e2e::kubernetes::cluster::write_kubeconfig;
use e2e::net::addresses::{API_SERVER_HOST, IDP_HOST};
use e2e::net::lan::{Host, start_hosts};
use e2e::net::pki::{TestCa, key_pair};
use e2e::system::paths::{binary, control_plane, root};
use e2e::system::process::{ManagedProcess, StopSignal, install_script, until};
use e2e::system::terminal::{Input, Terminal, TerminalOutput};
use e2e::system::test_dirs::TestDirs;

static DIRS: TestDirs = TestDirs::new("direct_mode");

/// The fenced code blocks in the section `heading` of a document. The first line of each is its language, such as `sh`.
pub(super) fn section_blocks(document: &str, heading: &str) -> Vec<String> {
    let text = fs::read_to_string(root().join(document)).expect("the path exists");
    let (_, section) = text.split_once(&format!("\n## {heading}\n")).expect(heading);
    let section = section.split("\n## ").next().expect("a first section");
    section
        .split("\n```")
        .skip(1)
        .step_by(2)
        .map(str::to_owned)
        .collect()
}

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
        symlink(binary("gatepass-issuer"), host.dir.join("bin/gatepass-issuer"))
            .expect("the test directory is writable");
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

    /// Runs the code block that starts the issuer, and waits until the issuer accepts connections.
    fn start_issuer(&self, block: &str) -> ManagedProcess {
        let log = self.host.dir.join("issuer.log");
        // Without `exec`, only the shell would be stopped at the end of the test.
        let block = block.replace("\ngatepass-issuer", "\nexec gatepass-issuer");
        let issuer_process = ManagedProcess::spawn(
            "the issuer",
            &self.shell(&block, None),
            &log,
            None,
            StopSignal::Term,
        );
        let mut connect = self.shell("exec bash -c 'exec 3<>/dev/tcp/localhost/8443' 2>/dev/null", None);
        until("the issuer listens (see issuer.log)", || {
            connect.status().expect("nsenter runs").success().then_some(())
        });
        issuer_process
    }

    /// Runs a code block in a terminal and confirms the prompt to trust the issuer.
    fn run_block(&self, block: &str, kubeconfig: Option<&str>) -> TerminalOutput {
        let terminal = Terminal::start(&self.shell(block, kubeconfig));
        terminal.answer_prompts(&[("Trust this issuer", Input::Line("yes"))])
    }
}

/// A control plane with its original flags, to which the documented changes are applied.
struct ControlPlane<'a> {
    host: &'a Host,
    flags: BTreeMap<String, String>,
    api_server: Option<ManagedProcess>,
    other_processes: Vec<ManagedProcess>,
}

impl<'a> ControlPlane<'a> {
    /// Uses one CA for servers and clients, as kubeadm does. Also returns the administrator's kubeconfig.
    fn new(host: &'a Host) -> (Self, String) {
        let pki = host.dir.join("etc/kubernetes/pki");
        fs::create_dir_all(&pki).expect("the test directory is writable");
        let ca = TestCa::new("kubernetes");
        ca.server().write(&pki, "apiserver");
        fs::write(pki.join("ca.crt"), ca.pem()).expect("the test directory is writable");
        let (private, public) = key_pair();
        fs::write(pki.join("sa.key"), private).expect("the test directory is writable");
        fs::write(pki.join("sa.pub"), public).expect("the test directory is writable");
        let admin_kubeconfig = host.dir.join("etc/kubernetes/admin.conf");
        let identity = ca.client("kubernetes-admin", "system:masters");
        write_kubeconfig(
            &admin_kubeconfig,
            &format!("https://{API_SERVER_HOST}:6443"),
            &ca.pem(),
            &identity,
        );
        let flags = [
            ("etcd-servers", "http://127.0.0.1:2379"),
            ("advertise-address", "192.0.2.3"),
            ("cert-dir", "/etc/kubernetes/pki"),
            ("tls-cert-file", "/etc/kubernetes/pki/apiserver.crt"),
            ("tls-private-key-file", "/etc/kubernetes/pki/apiserver.key"),
            ("client-ca-file", "/etc/kubernetes/pki/ca.crt"),
            ("authorization-mode", "Node,RBAC"),
            (
                "service-account-issuer",
                "https://kubernetes.default.svc.cluster.local",
            ),
            ("service-account-key-file", "/etc/kubernetes/pki/sa.pub"),
            ("service-account-signing-key-file", "/etc/kubernetes/pki/sa.key"),
            ("service-cluster-ip-range", "10.96.0.0/12"),
        ];
        let start = |name: &str, args: &[&str]| {
            let mut command = Command::new(control_plane(name));
            let log = host.dir.join(format!("{name}.log"));
            ManagedProcess::spawn(
                name,
                &host.command(command.args(args)),
                &log,
                None,
                StopSignal::Kill,
            )
        };
        let etcd = start(
            "etcd",
            &["--unsafe-no-fsync", "--log-level=warn", "--data-dir=etcd"],
        );
        let controller_args = [
            "--kubeconfig=/etc/kubernetes/admin.conf",
            "--leader-elect=false",
            "--controllers=clusterrole-aggregation-controller,namespace-controller",
        ];
        let mut plane = Self {
            host,
            flags: flags
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into(),
            api_server: None,
            other_processes: vec![etcd],
        };
        plane.restart(&plane.flags.clone());
        // The aggregated role `view` has no rules without the controllers. Start them last, because they wait only 10 s for the API server.
        plane
            .other_processes
            .push(start("kube-controller-manager", &controller_args));
        plane.run_block(&format!(
            "{} --kubeconfig=/etc/kubernetes/admin.conf wait clusterrole/view --for='jsonpath={{.rules[0].verbs[0]}}' --timeout=120s >/dev/null",
            control_plane("kubectl").display()
        ));
        (
            plane,
            fs::read_to_string(admin_kubeconfig).expect("the file was just written"),
        )
    }

    fn restart(&mut self, flags: &BTreeMap<String, String>) {
        self.api_server = None;
        let mut command = Command::new(control_plane("kube-apiserver"));
        command.args(flags.iter().map(|(name, value)| format!("--{name}={value}")));
        let log = self.host.dir.join("kube-apiserver.log");
        let command = self.host.command(&command);
        let mut process = ManagedProcess::spawn("kube-apiserver", &command, &log, None, StopSignal::Kill);
        let mut readyz = Command::new(control_plane("kubectl"));
        readyz.args(["--kubeconfig=/etc/kubernetes/admin.conf", "get", "--raw=/readyz"]);
        until("the API server is ready (see kube-apiserver.log)", || {
            assert!(
                process.exit_status().is_none(),
                "the API server exited: see {}",
                log.display()
            );
            let output = self.host.command(&readyz).output().expect("kubectl runs");
            output.status.success().then_some(())
        });
        self.api_server = Some(process);
    }

    /// Restarts the API server with the flags in a documentation block. A `# … in place of --x` comment removes the flag `--x`.
    fn apply_documented_flags(&mut self, block: &str) {
        let mut flags = self.flags.clone();
        for line in block.lines().filter_map(|line| line.trim().strip_prefix("- --")) {
            let (flag, comment) = line.split_once('#').unwrap_or((line, ""));
            if let Some((_, replaced_flag)) = comment.split_once("in place of --") {
                flags.remove(replaced_flag).expect("the flag was set");
            }
            let (name, value) = flag.trim().split_once('=').expect("a flag with a value");
            flags.insert(name.to_owned(), value.to_owned());
        }
        assert_ne!(flags, self.flags, "no flag in {block}");
        self.restart(&flags);
    }

    fn run_block(&self, block: &str) {
        let status = self
            .host
            .command(Command::new("sh").args(["-euc", block]))
            .status();
        assert!(status.expect("nsenter runs").success(), "{block}");
    }
}

/// All hosts, and a transcript of the commands and their output, which is also written to a file for inspection.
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
    /// Runs each code block of a section on the host that its opening comment names. Returns the output of the last block.
    fn run_section(&mut self, document: &str, heading: &str) -> String {
        let blocks = section_blocks(document, heading);
        blocks
            .iter()
            .map(|block| self.run_step(block))
            .last()
            .expect("a block")
    }

    fn run_step(&mut self, block: &str) -> String {
        let (language, text) = block
            .split_once('\n')
            .expect("a newline follows the opening fence");
        if language == "yaml" {
            self.control_plane.apply_documented_flags(text);
            return String::new();
        }
        let (user_host, kubeconfig) = match text.lines().next().expect("a line") {
            "# on the issuer's machine" => (&self.issuer, None),
            "# on the issuer's machine, as a long-running service" => {
                self.issuer_process = Some(self.issuer.start_issuer(text));
                return String::new();
            }
            "# on each control plane node" => {
                self.control_plane.run_block(text);
                return String::new();
            }
            // The command in revocation.md names no host, and is run by an administrator.
            first_line
                if first_line == "# as a cluster administrator" || first_line.starts_with("kubectl ") =>
            {
                (&self.issuer, Some("admin.kubeconfig"))
            }
            "# on each laptop" => (&self.alice, None),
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
        let result = user_host.run_block(&text, kubeconfig);
        self.transcript.push_str(&format!("\n{text}\n{}", result.output));
        fs::write(&self.transcript_file, &self.transcript).expect("the test directory is writable");
        result.expect_ok().output
    }
}

#[test]
#[ignore = "extended: needs root, for network namespaces"]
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
    for host in [issuer, api_server, alice, bob] {
        host.trust(&idp.ca);
    }
    let (control_plane, admin_kubeconfig) = ControlPlane::new(api_server);
    let issuer = UserHost::new(issuer, None);
    fs::write(issuer.host.dir.join("home/admin.kubeconfig"), admin_kubeconfig)
        .expect("the test directory is writable");
    // The hosts have no SSH, so `scp` is a stub.
    let control_plane_root = api_server.path("").display().to_string();
    issuer.install_command("scp", &format!("cp -Rp \"$2\" \"{control_plane_root}${{3#*:}}\""));
    let mut walkthrough = Walkthrough {
        issuer,
        alice: UserHost::new(alice, Some(("alice", &idp))),
        bob: UserHost::new(bob, Some(("bob", &idp))),
        control_plane,
        issuer_process: None,
        transcript: String::new(),
        transcript_file: dir.join("transcript.txt"),
    };

    let no_pods = "No resources found in default namespace.";
    let output = walkthrough.run_section("docs/direct-mode.md", "Install");
    assert!(output.contains(no_pods), "{output}");
    let output = walkthrough.run_section("docs/quick-start.md", "Onboard users");
    assert!(output.contains(no_pods), "{output}");
    let whoami = "kubectl auth whoami -o 'jsonpath={.status.userInfo.username} {.status.userInfo.groups[0]}'";
    assert_eq!(
        walkthrough.alice.run_block(whoami, None).expect_ok().output,
        "alice dev"
    );

    walkthrough.run_section("docs/revocation.md", "Offboard a user");
    let denial = walkthrough.alice.run_block("kubectl get pods", None);
    assert!(
        denial.output.contains("laptop stolen, ticket 4711"),
        "{}",
        denial.output
    );
    let get_pods = "kubectl --kubeconfig prod.kubeconfig get pods";
    walkthrough.bob.run_block(get_pods, None).expect_ok();

    let original_flags = walkthrough.control_plane.flags.clone();
    walkthrough.control_plane.restart(&original_flags);
    walkthrough.run_section("docs/uninstalling.md", "Remove Gatepass");
    let contexts = walkthrough
        .alice
        .run_block("kubectl config get-contexts -o name", None);
    assert_eq!(contexts.expect_ok().output, "");
}

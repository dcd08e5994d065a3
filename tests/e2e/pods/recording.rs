//! Session recording with real clients, a real kubelet and an S3-compatible server.

use std::fs;
use std::io::Write as _;
use std::process::{Command, Output, Stdio};
use std::sync::Once;

use harness::client::machine::{Machine, kubeconfig};
use harness::idp::Idp;
use harness::issuer::{Issuer, IssuerSetup, Replica};
use harness::kubernetes::node::Node;
use harness::recordings::{Auditor, Bucket, S3_CREDENTIALS};
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::{asset, nanoidp_python, recording_program};
use harness::system::process::{combined_output, until};
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use serde_json::{Value, json};

use crate::clients::libraries::set_up;

static DIRS: TestDirs = TestDirs::new("recording");

/// Splits the bytes of `€` across two writes, waits for a terminal resize, and prompts for a
/// password.
const TERMINAL_SCRIPT: &str = r#"printf '\342\202'; sleep 0.2; printf '\254\n'; echo resize now
until [ "$(stty size 2>/dev/null)" = "40 120" ]; do sleep 0.1; done
stty -echo; printf 'Password: '; read -r secret; stty echo; echo "${#secret} characters"; exit 7"#;
const PIPED_SCRIPT: &str =
    "printf '\\342\\202'; sleep 0.2; printf '\\254\\n'\necho $((6 * 7))\nexit 3\n";

/// A gateway that records all shells. Its users may edit the default namespace, which has the pod
/// `recorded`.
struct Fixture {
    issuer: Issuer,
    idp: Idp,
    auditor: Auditor,
}

impl Fixture {
    fn new(name: &'static str, bucket: Option<&Bucket>) -> Self {
        static SET_UP: Once = Once::new();
        let (dir, node) = (DIRS.dir(name), Node::shared());
        SET_UP.call_once(|| {
            for command in [
                "create rolebinding recorded --clusterrole=edit --group=recorded",
                "create clusterrole recorded-nodes --verb=* --resource=nodes/proxy",
                "create clusterrolebinding recorded-nodes --clusterrole=recorded-nodes \
                 --group=recorded",
                "run recorded --image=busybox:1 --stdin --leave-stdin-open --attach=false -- sh",
                "run recorded-exited --image=busybox:1 --restart=Always -- false",
                "wait --for=condition=Ready pod/recorded --timeout=300s",
            ] {
                node.admin_ok(&command.split(' ').collect::<Vec<_>>());
            }
        });
        let directory = dir.join("store").display().to_string();
        let auditor = Auditor::new(&dir, bucket.map_or(&directory, |bucket| &bucket.url));
        let idp = Idp::start(&dir.join("idp"));
        let setup = IssuerSetup::init(&dir.join("issuer"), name, &idp);
        setup.enable_gateway();
        setup.edit(|config| {
            config["recording"] = auditor.config_section();
            config["sudo"] =
                json!([{"role": "debug", "for": ["recorded"], "login": {"maxAge": "off"}}]);
        });
        let issuer = setup.for_cluster(node).serve_with_env(&S3_CREDENTIALS);
        Self {
            issuer,
            idp,
            auditor,
        }
    }

    fn user(&self, name: &str) -> Machine {
        self.user_in(name, "recorded")
    }

    fn user_in(&self, name: &str, group: &str) -> Machine {
        self.idp.set_user(name, &json!({"groups": [group]}));
        let machine = Machine::new(&self.issuer.dir().join(name), name, &self.idp);
        machine.configure(|config| config["log"] = "warn".into());
        machine.trust_issuer(&self.issuer);
        machine.write_kubeconfig(&kubeconfig(vec![self.issuer.gateway_entry("here")]));
        machine.whoami();
        machine
    }

    /// Starts another replica, and returns it with a user who connects only to it.
    fn replica_and_user(&self, name: &str, mode: &str) -> (Replica, Machine) {
        let user = self.user(name);
        let replica = self
            .issuer
            .replica_with(&format!("{name}-replica"), |config| {
                config["recording"]["mode"] = mode.into()
            });
        user.tunnel_to(&replica.direct_url);
        (replica, user)
    }

    #[track_caller]
    fn wait_for_audit_record(&self, predicate: impl Fn(&Value) -> bool) -> Value {
        until("the stream is audited", || {
            let mut records = self.issuer.audit().into_iter();
            records.find(|record| record["event"] == "gateway.passed" && predicate(record))
        })
    }

    /// Checks the recording of [`TERMINAL_SCRIPT`], and returns its ID and its replay.
    #[track_caller]
    fn check_terminal(&self, label: &str) -> (String, String) {
        let (id, session) = self.auditor.wait_for_end(label);
        assert_eq!(
            (&session["tty"], &session["end"]["exitCode"]),
            (&json!(true), &json!(7))
        );
        let cast = self.auditor.run(&["export", &id, "-o", "asciicast"]);
        assert!(
            cast.contains(r#","r","120x40"]"#) && !cast.contains("hunter2"),
            "{cast}"
        );
        let replay = self.auditor.run(&["play", &id]);
        let expected = format!(
            "Gatepass: this session is recorded ({id}).\r\n\
             €\r\nresize now\r\nPassword: 7 characters\r\n"
        );
        assert_eq!(replay, expected);
        (id, replay)
    }

    /// Checks the recording of [`PIPED_SCRIPT`].
    #[track_caller]
    fn check_pipe(&self, label: &str, received: &str) {
        let (id, session) = self.auditor.wait_for_end(label);
        assert_eq!(
            (received, &session["end"]["exitCode"]),
            ("€\n42\n", &json!(3))
        );
        assert_eq!(self.auditor.run(&["play", &id]), received);
        assert_eq!(
            self.auditor.run(&["export", &id, "-o", "raw-input"]),
            PIPED_SCRIPT
        );
    }
}

fn kubectl(user: &Machine, arguments: &str) -> Command {
    let mut command = user.command("kubectl");
    command.args(arguments.split(' '));
    command
}

fn run_with_stdin(command: &mut Command, input: &[u8]) -> Output {
    let piped = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = piped.spawn().expect("kubectl runs");
    child
        .stdin
        .take()
        .expect("a pipe")
        .write_all(input)
        .expect("kubectl reads its stdin");
    child.wait_with_output().expect("kubectl exits")
}

#[track_caller]
fn assert_fails(command: &mut Command, reason: &str) {
    let out = command.checked_output();
    assert!(
        !out.status.success() && combined_output(&out).contains(reason),
        "{}",
        combined_output(&out)
    );
}

#[test]
#[ignore = "node: needs a node, client libraries and asciinema"]
fn replay_matches_client_output() {
    let fixture = Fixture::new("replay", None);
    let (rosa, auditor) = (fixture.user("rosa"), &fixture.auditor);
    set_up(&rosa, &fixture.issuer.url);

    let mut exec = kubectl(
        &rosa,
        "gatepass sudo --reason INC-42 -- kubectl exec -it recorded -- sh -c",
    );
    let mut terminal = Terminal::start(exec.args([TERMINAL_SCRIPT, "kubectl-terminal"]));
    terminal.wait_for("resize now");
    terminal.resize(120, 40);
    terminal.wait_for("Password: ");
    terminal.type_line("hunter2");
    let terminal_output = terminal.finish().output;
    let (id, replay) = fixture.check_terminal("kubectl-terminal");
    assert!(
        terminal_output
            .contains(&(replay.replace("\r\n", "\n") + "command terminated with exit code 7")),
        "{terminal_output}"
    );
    let row = auditor.run(&[
        "list",
        "--user",
        "rosa",
        "--pod",
        "default/recorded",
        "--since",
        "1h",
    ]);
    assert!(
        ["rosa", "debug", "INC-42", "exit 7"]
            .iter()
            .all(|cell| row.contains(cell)),
        "{row}"
    );
    let record = fixture.wait_for_audit_record(|record| record["recording"] == id);
    let members = ["container", "tty", "exitCode"].map(|member| &record[member]);
    assert_eq!(json!(members), json!(["recorded", true, 7]));

    let (log, cast) = (
        fixture.issuer.dir().join("audit.jsonl"),
        fixture.issuer.dir().join("session.cast"),
    );
    let verified_cast = auditor.run(&[
        "export",
        &id,
        "-o",
        "asciicast",
        "--audit-log",
        &log.to_string_lossy(),
    ]);
    fs::write(&cast, verified_cast).expect("the directory is writable");
    let mut asciinema = Command::new(recording_program("asciinema"));
    asciinema
        .arg("play")
        .arg(&cast)
        .env("HOME", fixture.issuer.dir())
        .env("LANG", "C.UTF-8");
    let asciinema_output = Terminal::start(&asciinema).finish().expect_ok().output;
    assert!(
        asciinema_output
            .replace('\r', "")
            .contains(&replay.replace('\r', "")),
        "{asciinema_output}"
    );

    let piped = run_with_stdin(
        &mut kubectl(&rosa, "exec -i recorded -- sh -s kubectl-pipe"),
        PIPED_SCRIPT.as_bytes(),
    );
    fixture.check_pipe("kubectl-pipe", &String::from_utf8_lossy(&piped.stdout));
    let binary: Vec<u8> = (0..=255).cycle().take(40_000).collect();
    assert!(
        run_with_stdin(
            &mut kubectl(&rosa, "exec -i recorded -- sh -c cat binary"),
            &binary
        )
        .stdout
            == binary
    );
    let (id, _) = auditor.wait_for_end("binary");
    for format in ["raw-input", "raw-output"] {
        assert!(
            auditor.try_run(&["export", &id, "-o", format]).stdout == binary,
            "{format}"
        );
    }

    let mut python = rosa.command("env");
    python
        .arg(nanoidp_python())
        .arg(asset("libraries/shell.py"));
    let received = rosa
        .run(python.args(["recorded", TERMINAL_SCRIPT, PIPED_SCRIPT]))
        .expect_ok()
        .json();
    assert_eq!(fixture.check_terminal("python-terminal").1, received[0]);
    fixture.check_pipe("python-pipe", received[1].as_str().expect("a string"));

    let mut attach_terminal = Terminal::start(&kubectl(&rosa, "attach -i recorded"));
    attach_terminal.type_line("echo $((6 * 7))nd");
    attach_terminal.wait_for("42nd");
    drop(attach_terminal);
    let record =
        fixture.wait_for_audit_record(|record| record["path"].to_string().contains("attach"));
    until("the attach is recorded", || {
        let text = auditor.run(&["export", record["recording"].as_str().expect("an ID")]);
        text.contains("[input] echo $((6 * 7))nd\n42nd\n")
    });
}

#[test]
#[ignore = "node: needs a node"]
fn shells_are_recorded_or_refused_with_the_reason() {
    let fixture = Fixture::new("refusals", None);
    let ruth = fixture.user("ruth");
    let spdy_exec = || {
        let mut command = ruth.kubectl_with_websockets("false");
        command.args(["exec", "recorded", "--", "touch", "/tmp/unrecorded"]);
        command
    };
    assert_fails(&mut spdy_exec(), "not SPDY");
    let kubelet_run_path =
        "/api/v1/nodes/node/proxy/run/default/recorded/recorded?cmd=touch+/tmp/unrecorded";
    assert_fails(
        &mut kubectl(
            &ruth,
            &format!("create -f /dev/null --raw {kubelet_run_path}"),
        ),
        "nodes/proxy",
    );
    assert_fails(
        &mut kubectl(&ruth, "exec recorded -- ls /tmp/unrecorded"),
        "No such file",
    );
    ruth.kubectl(&["get", "--raw", "/api/v1/nodes/node/proxy/healthz"])
        .expect_ok();

    // kubectl falls back to SPDY when the WebSocket handshake is refused. The user must see the
    // original error, not one about SPDY.
    until("the container is not running", || {
        let out = combined_output(&kubectl(&ruth, "exec recorded-exited -- true").checked_output());
        assert!(!out.contains("SPDY"), "{out}");
        out.contains("container not found")
    });
    Node::shared().admin_ok(&[
        "create",
        "rolebinding",
        "recorded-viewer",
        "--clusterrole=view",
        "--user=vera",
    ]);
    let vera = fixture.user_in("vera", "viewers");
    assert_fails(
        &mut kubectl(&vera, "exec recorded -- true"),
        r#"resource "pods/exec""#,
    );
    assert_eq!(fixture.auditor.run(&["list", "--user", "vera"]), "");

    // In a namespace that is not recorded, SPDY works and the audit record has the exit code.
    fixture
        .issuer
        .edit(|config| config["recording"]["only"] = json!({"namespaces": ["payments"]}));
    fixture.issuer.send_sighup();
    until("the setting applies", || {
        spdy_exec().checked_output().status.success()
    });
    assert_fails(
        kubectl(&ruth, "exec recorded -- sh -c").arg("exit 5"),
        "exit code 5",
    );
    let record = fixture.wait_for_audit_record(|record| record["exitCode"] == 5);
    assert_eq!(
        (&record["command"], &record["recording"]),
        (&json!(["sh"]), &Value::Null)
    );
    assert_eq!(record["omittedArguments"], 2);
}

/// A storage failure: its name, a function that causes it, and an optional function that repairs
/// it.
type Fault<'a> = (&'a str, &'a dyn Fn(), Option<&'a dyn Fn()>);

/// Opens a shell, and waits until its first output is stored.
fn open_shell(user: &Machine, auditor: &Auditor, label: &str) -> (Terminal, String) {
    let mut shell = Terminal::start(&kubectl(
        user,
        &format!("exec -it recorded -- sh -s {label}"),
    ));
    shell.wait_for("# ");
    assert_shell_responds(&mut shell, "before");
    let id = until("the shell is listed", || auditor.find(label))["id"].take();
    let id = id.as_str().expect("an ID").to_owned();
    until("the shell's output is stored", || {
        auditor.run(&["play", &id]).contains("before42")
    });
    (shell, id)
}

/// Makes the shell print `prefix` followed by 42. The shell computes the number, so the echo of the
/// typed line cannot match.
fn assert_shell_responds(shell: &mut Terminal, prefix: &str) {
    shell.type_line(&format!("echo {prefix}$((6 * 7))"));
    shell.wait_for(&format!("{prefix}42"));
}

#[test]
#[ignore = "node: needs a node and SeaweedFS"]
fn storage_failure_closes_shells_only_in_required_mode() {
    let bucket = Bucket::start(&DIRS.dir("seaweedfs"));
    let fixture = Fixture::new("failures", Some(&bucket));
    let auditor = &fixture.auditor;
    let (mut required_replica, rene) = fixture.replica_and_user("rene", "required");
    let (mut best_effort_replica, bert) = fixture.replica_and_user("bert", "bestEffort");
    let failure_count = |replica: &Replica, outcome: &str| -> usize {
        let name = format!(r#"gatepass_recording_failures_total{{outcome="{outcome}"}}"#);
        crate::gateway::metric(&replica.metrics(), &name)
    };

    // A recording stays readable if its replica is killed.
    for (replica, user, label) in [
        (&mut required_replica, &rene, "killed-required"),
        (&mut best_effort_replica, &bert, "killed-best-effort"),
    ] {
        let (shell, id) = open_shell(user, auditor, label);
        replica.crash(|| drop(shell.finish()));
        let out = combined_output(&auditor.try_run(&["play", &id]));
        assert!(
            out.contains("before42") && out.contains("has no end"),
            "{out}"
        );
        until("the replica has restarted", || {
            kubectl(user, "get pods")
                .output()
                .ok()
                .filter(|out| out.status.success())
        });
    }
    // This large recording also makes the bucket exceed the quota that the "full" fault sets below.
    let large_upload = run_with_stdin(
        &mut kubectl(&rene, "exec -i recorded -- wc -c"),
        &vec![b'x'; 1_200_000],
    );
    assert_eq!(large_upload.stdout, b"1200000\n");

    let faults: [Fault<'_>; 3] = [
        (
            "slow",
            &|| bucket.signal("STOP"),
            Some(&|| bucket.signal("CONT")),
        ),
        (
            "full",
            &|| bucket.set_quota(1, "read only"),
            Some(&|| bucket.set_quota(1000, "writable")),
        ),
        ("down", &|| bucket.signal("KILL"), None),
    ];
    for (fault, inject, repair) in faults {
        let labels = ["required", "best-effort"].map(|mode| format!("{fault}-{mode}"));
        let (mut required_shell, _) = open_shell(&rene, auditor, &labels[0]);
        let (mut best_effort_shell, _) = open_shell(&bert, auditor, &labels[1]);
        let failures_before = [
            failure_count(&required_replica, "closed"),
            failure_count(&best_effort_replica, "continued"),
        ];
        inject();
        assert_shell_responds(&mut required_shell, "during");
        assert_shell_responds(&mut best_effort_shell, "during");
        until("both replicas report the failure", || {
            failure_count(&required_replica, "closed") > failures_before[0]
                && failure_count(&best_effort_replica, "continued") > failures_before[1]
        });
        let output = required_shell.finish().output;
        assert!(
            output.contains("the shell was closed because it must be recorded"),
            "{fault}: {output}"
        );
        let touch = format!("exec recorded -- touch /tmp/{fault}");
        assert_fails(&mut kubectl(&rene, &touch), "unavailable or full");
        assert_fails(
            &mut kubectl(&bert, &format!("exec recorded -- ls /tmp/{fault}")),
            "No such file",
        );
        assert_shell_responds(&mut best_effort_shell, "still");

        // Both recordings catch up when the storage recovers.
        let Some(repair) = repair else { break };
        repair();
        best_effort_shell.type_line("exit");
        for (label, last_output) in labels.iter().zip(["during42", "still42"]) {
            let (id, _) = auditor.wait_for_end(label);
            assert!(auditor.run(&["play", &id]).contains(last_output), "{label}");
        }
    }
}

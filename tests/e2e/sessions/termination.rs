//! Terminated access never resumes, and long-running commands handle signals, system suspend and
//! concurrent logins.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Instant;

use harness::client::machine::{Browser, CommandOutput, Machine, kubeconfig};
use harness::issuer::IssuerSetup;
use harness::net::http::Http;
use harness::operator::Operator;
use harness::system::clock::Clock;
use harness::system::panics;
use harness::system::process::{open_for_append, until};
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("termination");
pub(crate) const LEND: &[&str] = &["lend", "--read", "--for=8h"];
pub(crate) const SUDO: &[&str] = &["sudo", "--reason=test"];

/// Configures a gateway with the `sudo` role `admin`, which needs neither approval nor a recent
/// login.
fn with_role(setup: &IssuerSetup) {
    setup.enable_gateway();
    let role = json!({"role": "admin", "for": ["dev"], "login": {"maxAge": "off"}});
    setup.edit(|config| config["sudo"] = json!([role]));
}

/// Starts a gateway and logs Alice in. The returned fake clock affects only her machine, so
/// advancing it simulates a suspend.
fn logged_in(name: &'static str, configure: impl FnOnce(&IssuerSetup)) -> (World, Machine, Clock) {
    let world = World::with_setup(&DIRS, name, configure);
    world.cluster.allow_list_pods("dev");
    world.idp.set(&json!({"ttl": {"Interaction": 7200}}));
    let clock = Clock::new(&world.dir, 0);
    let alice =
        Machine::without_desktop(&world.dir.join("alice"), "alice", &world.idp, Some(&clock));
    alice.trust_issuer(&world.issuer);
    alice.write_kubeconfig(&kubeconfig(vec![world.issuer.gateway_entry("here")]));
    alice.configure(|config| config["browserWithoutTerminal"] = Value::Null);
    alice.whoami();
    (world, alice, clock)
}

/// Resets the plugin's rate limit of one login page per hour, which would otherwise hide an
/// unwanted login from the test.
fn reset_login_rate_limit(machine: &Machine) {
    let path = machine.dir.join("state/gatepass/attempts.json");
    let mut attempts: Value =
        serde_json::from_slice(&fs::read(&path).expect("a login wrote the file")).expect("JSON");
    for attempt in attempts.as_object_mut().expect("an object").values_mut() {
        attempt["asked"] = Value::Null;
    }
    fs::write(path, attempts.to_string()).expect("the test owns the file");
}

/// A `lend` or `sudo` process. Its program copies the credential directory and then waits until
/// stdin is closed.
pub(crate) struct ScopedCommand<'a> {
    machine: &'a Machine,
    process: Child,
    pub(crate) directory: PathBuf,
    copy: PathBuf,
}

impl<'a> ScopedCommand<'a> {
    pub(crate) fn start(machine: &'a Machine, command: &[&str]) -> Self {
        let script = r#"
            at=${KUBECONFIG%/*}; rm -rf copy; cp -r "$at" copy; sed -i "s|$at/||g" copy/config
            for signal in TERM HUP INT; do
              trap "kubectl get pods && echo $signal >cleaned-up; exit 7" $signal
            done
            echo "$at" >directory.new; mv directory.new directory
            exec 3<&0; cat <&3 & wait"#;
        let home = machine.dir.join("home");
        let _ = fs::remove_file(home.join("directory"));
        // Start the command with `setsid`, so that the test runner's terminal has no effect.
        let mut setsid = machine.command("setsid");
        setsid
            .args(["env", "--default-signal", "kubectl-gatepass"])
            .args(command)
            .args(["--", "sh", "-c", script]);
        setsid
            .stdin(Stdio::piped())
            .stderr(open_for_append(&home.join("stderr")));
        let mut process = setsid.spawn().expect("the program starts");
        let directory = until("the program has started", || {
            assert!(
                process.try_wait().expect("waitpid succeeds").is_none(),
                "see {}/stderr",
                home.display()
            );
            fs::read_to_string(home.join("directory")).ok()
        });
        Self {
            machine,
            process,
            directory: directory.trim().into(),
            copy: home.join("copy"),
        }
    }

    #[track_caller]
    fn wait_for_message(&self, message: &str) {
        until(message, || {
            let stderr = fs::read_to_string(self.machine.dir.join("home/stderr"));
            stderr.is_ok_and(|stderr| stderr.contains(message))
        });
    }

    fn token(&self) -> String {
        fs::read_to_string(self.directory.join("token")).expect("the command is running")
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).expect("the process is running");
    }
}

impl Drop for ScopedCommand<'_> {
    fn drop(&mut self) {
        // `wait` first closes stdin, which makes the program exit.
        let _ = self.process.wait();

        panics::assert_none_in_file("the plugin", &self.machine.dir.join("home/stderr"));
    }
}

fn list_pods(machine: &Machine, directory: &Path) -> CommandOutput {
    let kubeconfig = format!("--kubeconfig={}/config", directory.display());
    machine.kubectl_without_terminal(&[&kubeconfig, "get", "pods"])
}

#[track_caller]
fn wait_until_revoked(machine: &Machine, directory: &Path) {
    until("access is revoked", || {
        list_pods(machine, directory).stderr.contains("revoked")
    });
}

fn session_id(machine: &Machine) -> String {
    let status = machine
        .gatepass(&["status", "-o", "json"])
        .expect_ok()
        .json();
    status[0]["credential"]["session"]
        .as_str()
        .expect("a session")
        .to_owned()
}

#[test]
fn lend_renews_after_suspend() {
    let (_world, alice, clock) = logged_in("suspend", IssuerSetup::enable_gateway);
    let lend = ScopedCommand::start(&alice, LEND);
    let first_token = lend.token();
    clock.set(400);
    until("the token is renewed", || lend.token() != first_token);
    list_pods(&alice, &lend.directory).expect_ok();
}

#[test]
fn sudo_reports_expiry_after_suspend() {
    let (_world, alice, clock) = logged_in("sudo-suspend", with_role);
    let sudo = ScopedCommand::start(&alice, SUDO);
    clock.set(3700);
    sudo.wait_for_message("the role admin has expired");
}

fn assert_lend_stops_permanently(name: &'static str, end_session: impl FnOnce(&World, &Machine)) {
    let (world, alice, clock) = logged_in(name, IssuerSetup::enable_gateway);
    let lend = ScopedCommand::start(&alice, LEND);
    list_pods(&alice, &lend.directory).expect_ok();
    end_session(&world, &alice);
    reset_login_rate_limit(&alice);
    let opened_before = alice.opened_urls().len();
    clock.set(400);
    lend.wait_for_message("can no longer be renewed");
    wait_until_revoked(&alice, &lend.directory);
    assert_eq!(alice.opened_urls().len(), opened_before);
}

#[test]
fn lend_stops_after_a_logout() {
    assert_lend_stops_permanently("lend-logout", |_, alice| {
        alice.gatepass(&["logout"]).expect_ok();
    });
}

#[test]
fn lend_does_not_resume_in_a_new_session() {
    assert_lend_stops_permanently("lend-login", |_, alice| {
        alice.gatepass(&["logout"]).expect_ok();
        alice.gatepass(&["login"]).expect_ok();
    });
}

#[test]
fn lend_stops_after_a_revocation() {
    assert_lend_stops_permanently("lend-revoked", |world, alice| {
        Operator::new(world)
            .run(&["revoke", "--session", &session_id(alice)])
            .expect_ok();
    });
}

#[test]
fn logout_revokes_role_from_earlier_session() {
    let (_world, alice, _) = logged_in("role-logout", with_role);
    let sudo = ScopedCommand::start(&alice, SUDO);
    for _ in 0..2 {
        alice.gatepass(&["login"]).expect_ok();
    }
    list_pods(&alice, &sudo.copy).expect_ok();
    alice.gatepass(&["logout"]).expect_ok();
    wait_until_revoked(&alice, &sudo.copy);
}

#[test]
fn role_ends_with_command_after_account_switch() {
    let (_world, alice, _) = logged_in("role-exit", with_role);
    let sudo = ScopedCommand::start(&alice, SUDO);
    alice.set_browser_user("bob");
    alice.gatepass(&["login"]).expect_ok();
    let copy = sudo.copy.clone();
    list_pods(&alice, &copy).expect_ok();
    drop(sudo);
    wait_until_revoked(&alice, &copy);
}

#[test]
fn revoking_scoped_certificate_spares_the_session() {
    let (world, alice, _) = logged_in("revoke", with_role);
    let operator = Operator::new(&world);
    for command in [LEND, SUDO] {
        let scoped = ScopedCommand::start(&alice, command);
        list_pods(&alice, &scoped.copy).expect_ok();
        let certificate = format!("--certificate={}/tls.crt", scoped.copy.display());
        operator.run(&["revoke", &certificate]).expect_ok();
        wait_until_revoked(&alice, &scoped.copy);
        alice.kubectl(&["get", "pods"]).expect_ok();
    }
}

#[test]
fn signalled_program_keeps_access_for_cleanup() {
    let (_world, alice, _) = logged_in("signals", with_role);
    for (command, signal, name) in [
        (SUDO, Signal::TERM, "TERM"),
        (LEND, Signal::HUP, "HUP"),
        (LEND, Signal::INT, "INT"),
    ] {
        let mut scoped = ScopedCommand::start(&alice, command);
        scoped.signal(signal);
        let status = until("the command exits", || {
            scoped.process.try_wait().expect("waitpid succeeds")
        });
        assert_eq!(status.code(), Some(7), "{name}");
        let cleaned_up =
            fs::read_to_string(alice.dir.join("home/cleaned-up")).expect("the trap ran");
        assert_eq!(cleaned_up.trim(), name);
        wait_until_revoked(&alice, &scoped.copy);
    }
}

#[test]
fn lend_blocks_fallback_to_user_kubeconfig() {
    let (_world, alice, _) = logged_in("scrubbed", with_role);
    let user_kubeconfig_env = format!("KUBECONFIG={}/kubeconfig", alice.dir.display());
    let under_lend = |script: &str| {
        alice.gatepass(
            &[
                LEND,
                &["--", "env", &user_kubeconfig_env, "sh", "-c", script],
            ]
            .concat(),
        )
    };
    for script in [
        "kubectl get pods",
        "env -u XDG_STATE_HOME kubectl get pods",
        "kubectl gatepass sudo --reason=test -- true",
        "kubectl gatepass approve abcd2345",
        "kubectl gatepass ssh localhost",
    ] {
        under_lend(script).expect_refused(&["runs under `kubectl gatepass lend`", "-- SERVER"]);
    }
    // This is the command that the error recommends.
    under_lend("kubectl gatepass lend --read -- kubectl --context=here get pods").expect_ok();
    let _lend = ScopedCommand::start(&alice, LEND);
    alice.kubectl(&["get", "pods"]).expect_ok();
}

#[test]
fn no_background_login_after_logout_or_revocation() {
    let (world, alice, _) = logged_in("background", IssuerSetup::enable_gateway);
    let assert_no_login = || {
        reset_login_rate_limit(&alice);
        let opened_before = alice.opened_urls().len();
        alice
            .get_credential_without_terminal(&world.issuer)
            .expect_refused(&["in a terminal, run"]);
        assert_eq!(alice.opened_urls().len(), opened_before);
    };
    alice.gatepass(&["logout"]).expect_ok();
    assert_no_login();

    alice.whoami();
    Operator::new(&world)
        .run(&["revoke", "--session", &session_id(&alice)])
        .expect_ok();
    alice.forget_credential();
    assert_no_login();
}

#[test]
fn explicit_login_joins_pending_background_login() {
    let world = World::new(&DIRS, "editor");
    let alice = world.machine_with("alice", Browser::Idle);
    alice.configure(|config| config["browserWithoutTerminal"] = Value::Null);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            alice
                .get_credential_without_terminal(&world.issuer)
                .expect_ok()
        });
        let login_url = until("the background command opens the login page", || {
            alice.opened_urls().pop()
        });
        let mut terminal = Terminal::start(alice.command("kubectl-gatepass").arg("login"));
        terminal.wait_for(&login_url);
        until("the login page opens again", || {
            alice.opened_urls() == [&*login_url; 2]
        });
        alice.finish_login(&login_url);
        terminal.wait_for("logged in as alice");
    });
    assert_eq!(world.idp.stats().logins(), 1);
}

#[test]
fn warns_if_profiles_share_an_account() {
    let (_world, alice, _) = logged_in("profiles", IssuerSetup::enable_gateway);
    let warns = |profile| {
        let login = alice.gatepass(&["login", "--profile", profile]).expect_ok();
        login.stderr.contains("now use the same account")
    };
    assert!(!warns("default"));
    assert!(warns("admin"));
    alice.set_browser_user("bob");
    assert!(!warns("admin"));
}

#[test]
fn login_after_suspend_reports_timeout() {
    let world = World::with_clock(&DIRS, "late-login", 0);
    world.idp.set(&json!({"ttl": {"Interaction": 7200}}));
    let alice = world.machine_with("alice", Browser::Idle);
    let login = alice.start("kubectl-gatepass", &["login", &world.issuer.url]);
    let login_url = until("the login page opens", || alice.opened_urls().pop());
    world
        .clock
        .as_ref()
        .expect("the test has a fake clock")
        .set(900);
    alice.finish_login(&login_url);
    login
        .finish(&alice)
        .expect_refused(&["the login timed out after"]);
}

#[test]
fn does_not_forward_ctrl_c_from_terminal() {
    let (_world, alice, _) = logged_in("ctrl-c", IssuerSetup::enable_gateway);
    // A terminal sends SIGINT to the whole foreground process group, so forwarding it would
    // normally deliver it twice. This program leaves that group, so only a forwarded SIGINT could
    // reach it.
    let script = "trap 'echo forwarded' INT; trap 'exit 7' TERM; echo started $PPID.; while :; do \
        sleep 0.05; done";
    let mut command = alice.command("kubectl-gatepass");
    let mut terminal = Terminal::start(
        command
            .args(LEND)
            .args(["--", "setsid", "sh", "-c", script]),
    );
    terminal.wait_for("started ");
    let lend_pid = Pid::from_raw(terminal.wait_for(".").parse().expect("a number")).expect("a PID");
    terminal.press("\x03");
    terminal.wait_for("^C");
    kill_process(lend_pid, Signal::TERM).expect("the process is running");
    let finished = terminal.finish();
    assert_eq!(finished.status.code(), Some(7));
    assert!(
        !finished.output.contains("forwarded"),
        "{}",
        finished.output
    );
}

#[test]
fn kubectl_started_before_logout_does_not_log_in() {
    let (_world, alice, _) = logged_in("proxy", IssuerSetup::enable_gateway);
    let mut proxy = Terminal::start(alice.command("kubectl").args(["proxy", "--port=0"]));
    proxy.wait_for("Starting to serve on ");
    let url = format!("http://{}/api", proxy.wait_for("\n").trim());
    // Process start times are rounded, so the proxy must start several seconds before the logout
    // for the plugin to detect the order.
    let started = Instant::now();
    until("the proxy has run for four seconds", || {
        started.elapsed().as_secs() >= 4
    });
    alice.gatepass(&["logout"]).expect_ok();
    alice.run(
        alice
            .command("curl")
            .args(["--silent", "--noproxy", "*", &url]),
    );
    proxy.wait_for("in a terminal, run");
    assert_eq!(alice.opened_urls().len(), 1);
    alice.whoami();
}

#[test]
fn scoped_bearer_tokens_require_always_mode() {
    for (mode, expected_status) in [("whenNeeded", 401), ("always", 200)] {
        let (world, alice, clock) = logged_in(mode, |setup| {
            with_role(setup);
            setup.edit(|config| config["gateway"]["bearerTokens"] = mode.into());
        });
        let send_without_certificate = |scoped: &ScopedCommand<'_>, method: &str, path: &str| {
            let authorization = format!("Bearer {}", scoped.token());
            let headers = [
                ("authorization", authorization.as_str()),
                ("content-type", "application/json"),
            ];
            let url = format!("{}{path}", world.issuer.url);
            let response = Http::trusting(&world.issuer.serving_ca).send(
                method,
                &url,
                &headers,
                b"{}".to_vec(),
            );
            let response = response.expect("a response");
            (
                response.status,
                String::from_utf8_lossy(&response.body).into_owned(),
            )
        };
        let sudo = ScopedCommand::start(&alice, SUDO);
        let review_path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
        assert_eq!(
            send_without_certificate(&sudo, "POST", review_path)
                .1
                .contains("gatepass:sudo:admin"),
            expected_status == 200
        );
        drop(sudo);

        let lend = ScopedCommand::start(&alice, LEND);
        let first_token = lend.token();
        clock.set(400);
        until("the token is renewed", || lend.token() != first_token);
        assert_eq!(
            send_without_certificate(&lend, "GET", "/api/v1/namespaces/default/pods").0,
            expected_status
        );
        let secrets_response = send_without_certificate(&lend, "GET", "/api/v1/secrets").1;
        assert_eq!(
            secrets_response.contains("this access was lent"),
            expected_status == 200,
            "{secrets_response}"
        );
        list_pods(&alice, &lend.directory).expect_ok();
        let certificate = format!("--certificate={}/tls.crt", lend.copy.display());
        Operator::new(&world)
            .run(&["revoke", &certificate])
            .expect_ok();
        wait_until_revoked(&alice, &lend.directory);
    }
}

//! Clients in which the plugin cannot prompt: k9s, which uses the whole screen, and programs such
//! as Lens, which have no terminal.

use std::ffi::OsStr;
use std::io::Write as _;
use std::os::unix::fs::symlink;

use harness::client::machine::{Browser, CommandOutput, Context, Machine, kubeconfig};
use harness::system::paths;
use harness::system::process::{open_for_append, until, write_atomically};
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("k9s");

/// The machine of a user who may run k9s. It has the default `browserWithoutTerminal` setting, so a
/// login can start without a terminal.
fn user_machine(world: &World, name: &'static str, browser: Browser) -> Machine {
    for object in [
        "clusterrole k9s --verb=get,list,watch --resource=namespaces,pods",
        "clusterrolebinding k9s --clusterrole=k9s --group=k9s",
    ] {
        let arguments = ["create"].into_iter().chain(object.split(' '));
        // Another test may have created the object already.
        world.cluster.admin(&arguments.collect::<Vec<_>>());
    }
    world.idp.set_user(name, &json!({"groups": ["k9s"]}));
    let machine = world.machine_with(name, browser);
    machine.configure(|config| config["browserWithoutTerminal"] = Value::Null);
    machine
}

pub(crate) struct K9s<'a> {
    terminal: Terminal,
    machine: &'a Machine,
}

impl<'a> K9s<'a> {
    /// Starts k9s in the administrator's context, so that it has drawn its screen before it needs a
    /// Gatepass credential.
    fn start(world: &World, machine: &'a Machine) -> Self {
        let admin_kubeconfig = world.cluster.admin_kubeconfig();
        let kubeconfigs = format!(
            "{}:{}",
            admin_kubeconfig.display(),
            machine.dir.join("kubeconfig").display()
        );
        let k9s = Self::with_kubeconfig(machine, kubeconfigs);
        k9s.wait_for_text(&["pods(default)", "K8s Rev: v1"]);
        k9s
    }

    /// Starts k9s with this value of `KUBECONFIG`.
    pub(crate) fn with_kubeconfig(machine: &'a Machine, kubeconfigs: impl AsRef<OsStr>) -> Self {
        symlink(paths::k9s(), machine.dir.join("bin/k9s")).expect("k9s is started only once");
        let config = machine.dir.join("config/k9s");
        std::fs::create_dir_all(&config).expect("the test directory is writable");
        write_atomically(
            &config.join("config.yaml"),
            "k9s: {skipLatestRevCheck: true}",
        );
        let mut command = machine.command("k9s");
        command.arg("--splashless").env("KUBECONFIG", kubeconfigs);
        Self {
            terminal: Terminal::start(&command),
            machine,
        }
    }

    /// Waits until the screen contains all of `fragments`. Intermediate screens are appended to
    /// `screens.txt`.
    #[track_caller]
    pub(crate) fn wait_for_text(&self, fragments: &[&str]) -> String {
        let mut screen_log = open_for_append(&self.machine.dir.join("screens.txt"));
        let mut last_screen = String::new();
        until(&format!("k9s shows {fragments:?}"), || {
            let screen = self.terminal.screen();
            if screen != last_screen {
                writeln!(screen_log, "{screen}\n").expect("the test directory is writable");
                last_screen.clone_from(&screen);
            }
            fragments
                .iter()
                .all(|fragment| screen.contains(fragment))
                .then_some(screen)
        })
    }

    pub(crate) fn type_command(&mut self, command: &str) {
        self.terminal.press(&format!(":{command}\r"));
    }
}

#[test]
#[ignore = "tools: needs k9s"]
fn k9s_shows_setup_hint_for_untrusted_issuer() {
    let world = World::new(&DIRS, "untrusted");
    let alice = user_machine(&world, "alice", Browser::Fast);
    alice.configure(|config| config["issuers"] = json!([]));
    let mut k9s = K9s::start(&world, &alice);
    k9s.type_command("ctx here");
    k9s.wait_for_text(&["not trusted", "kubectl gatepass setup", "Dismiss"]);
    k9s.terminal.press("\r");
    k9s.type_command("ctx");
    k9s.wait_for_text(&["contexts(all)"]);
    assert!(alice.opened_urls().is_empty());
}

#[test]
#[ignore = "tools: needs k9s"]
fn k9s_logs_in_again_without_garbling_the_screen() {
    let world = World::with_clock(&DIRS, "expired", -20 * 3600);
    let alice = user_machine(&world, "alice", Browser::Fast);
    alice.get_credential(&world.issuer).expect_ok();
    world
        .clock
        .as_ref()
        .expect("the test has a fake clock")
        .set(0);
    alice.configure(|config| config["log"] = Value::Null);
    let mut k9s = K9s::start(&world, &alice);
    k9s.type_command("ctx here");
    k9s.wait_for_text(&["Context: here", "K8s Rev: v1"]);
    assert_eq!(alice.opened_urls().len(), 2);
    k9s.type_command("ns");
    let screen = k9s.wait_for_text(&["namespaces(all)", "kube-system"]);
    assert!(!screen.contains("gatepass:"), "{screen}");
}

#[test]
#[ignore = "tools: needs k9s"]
fn k9s_works_through_the_gateway() {
    let world = World::behind_gateway(&DIRS, "gateway");
    let alice = user_machine(&world, "alice", Browser::Fast);
    alice.write_kubeconfig(&kubeconfig(vec![world.issuer.gateway_entry("here")]));
    let mut k9s = K9s::start(&world, &alice);
    k9s.type_command("ctx here");
    k9s.wait_for_text(&["Context: here", "K8s Rev: v1"]);
    k9s.type_command("ns");
    k9s.wait_for_text(&["namespaces(all)", "kube-system"]);
}

#[test]
#[ignore = "tools: needs k9s"]
fn k9s_switches_clusters_without_another_login() {
    let world = World::new(&DIRS, "two-clusters");
    let other_issuer = world.another_issuer("other", &world.cluster);
    let alice = user_machine(&world, "alice", Browser::Fast);
    alice.trust_issuer(&other_issuer);
    let context = |name, issuer| Context {
        name,
        cluster: &world.cluster,
        issuer,
    };
    alice.write_contexts(&[
        context("here", &world.issuer),
        context("there", &other_issuer),
    ]);
    let mut k9s = K9s::start(&world, &alice);
    for (name, expected_issued) in [("here", (1, 0)), ("there", (1, 1))] {
        k9s.type_command(&format!("ctx {name}"));
        k9s.wait_for_text(&[&format!("Context: {name}"), "K8s Rev: v1"]);
        assert_eq!(
            (world.issuer.issued_count(), other_issuer.issued_count()),
            expected_issued
        );
    }
    k9s.type_command("ns");
    let screen = k9s.wait_for_text(&["namespaces(all)", "kube-system"]);
    assert!(
        !screen.contains("DEBUG"),
        "log lines must not appear on the screen: {screen}"
    );
    assert_eq!(alice.opened_urls().len(), 1);
}

/// Runs `kubectl auth whoami` the way Lens runs kubectl: with a display but no terminal.
fn whoami_on_desktop(machine: &Machine) -> CommandOutput {
    let mut kubectl = machine.command("kubectl");
    machine.run(kubectl.args(["auth", "whoami"]).env("DISPLAY", ":0"))
}

#[test]
fn opens_browser_without_terminal_only_on_desktop() {
    let world = World::new(&DIRS, "desktop");
    let alice = user_machine(&world, "alice", Browser::Fast);
    alice.configure(|config| config["browserCommand"] = Value::Null);
    symlink("browser", alice.dir.join("bin/xdg-open")).expect("the scratch directory is new");
    let login_hint = [
        "in a terminal, run: kubectl gatepass login",
        &world.issuer.url,
    ];
    alice
        .kubectl_without_terminal(&["auth", "whoami"])
        .expect_refused(&login_hint);
    alice.configure(|config| config["browserWithoutTerminal"] = json!(false));
    whoami_on_desktop(&alice).expect_refused(&login_hint);
    assert!(alice.opened_urls().is_empty());
    alice.configure(|config| config["browserWithoutTerminal"] = Value::Null);
    whoami_on_desktop(&alice).expect_ok();
    assert_eq!(alice.opened_urls().len(), 1);
}

#[test]
fn abandoned_login_does_not_open_another_tab() {
    let world = World::with_clock(&DIRS, "unfinished", 0);
    let alice = user_machine(&world, "alice", Browser::Idle);
    alice.configure(|config| config["loginTimeout"] = json!("10s"));
    whoami_on_desktop(&alice).expect_refused(&["login timed out after 10 s"]);
    let clock = world.clock.as_ref().expect("the test has a fake clock");
    for minutes in [1, 59] {
        clock.set(minutes * 60);
        whoami_on_desktop(&alice).expect_refused(&["in a terminal, run: kubectl gatepass login"]);
        assert_eq!(alice.opened_urls().len(), 1);
    }
    clock.set(0);
    let login = alice.start("kubectl", &["gatepass", "login", &world.issuer.url]);
    let login_url = until("the browser is opened", || {
        alice.opened_urls().get(1).cloned()
    });
    alice.finish_login(&login_url);
    login.finish(&alice).expect_ok();
    whoami_on_desktop(&alice).expect_ok();
    assert_eq!(alice.opened_urls().len(), 2);
}

#[test]
fn opens_three_login_pages_at_most() {
    let world = World::with_clock(&DIRS, "overnight", 0);
    let alice = user_machine(&world, "alice", Browser::Denying);
    let clock = world.clock.as_ref().expect("the test has a fake clock");
    for (hours, expected) in [
        (0, "access_denied"),
        (2, "access_denied"),
        (4, "access_denied"),
        (6, "in a terminal, run"),
    ] {
        clock.set(hours * 3600);
        whoami_on_desktop(&alice).expect_refused(&[expected]);
    }
    assert_eq!(alice.opened_urls().len(), 3);
}

//! An installation of the chart, its operator and its users.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use harness::break_glass::quorum::YES;
use harness::client::machine::{CommandOutput, Machine};
use harness::idp::Idp;
use harness::issuer::setup_command;
use harness::kubernetes::node::{ISSUER_IMAGE, Node};
use harness::net::addresses::node_address;
use harness::system::example::Example;
use harness::system::markdown::code_blocks;
use harness::system::paths::{helm4, root};
use harness::system::process::{until, write_atomically};
use harness::system::terminal::Terminal;
use serde_json::{Value, json};

use crate::deploy::manual::{BY_HAND_PAGE, VALUES_FILE, block_with, install_fake_docker};

const PORT: u16 = 30_443;

pub(super) struct Installation {
    /// Has the values, the backups and all break-glass shares.
    pub(super) operator: Machine,
    pub(super) entitled_user: Machine,
    pub(super) blocked_user: Machine,
    pub(super) idp: Idp,
    pub(super) url: String,
    /// The current kit's file, without its extension.
    kit: String,
    node: Node,
}

impl Installation {
    /// Starts a cluster without Gatepass, and fills in the quick start's values.
    pub(super) fn prepare(dir: &Path) -> Self {
        let node = Node::start(&dir.join("node"));
        let idp = Idp::start_for_pods(&dir.join("idp"));
        node.load_issuer(&idp.ca_file);
        idp.set_user("erin", &json!({"groups": ["dev"]}));

        let machine = |user| Machine::without_desktop(&dir.join(user), user, &idp, None);
        let operator = machine("bob");
        for (target, link) in [
            (helm4(), "bin/helm"),
            (root().join("deploy"), "home/deploy"),
        ] {
            symlink(target, operator.dir.join(link)).expect("the test directory is new");
        }
        install_fake_docker(&operator.dir.join("bin"), ISSUER_IMAGE);
        let installation = Self {
            operator,
            entitled_user: Machine::new(&dir.join("erin"), "erin", &idp),
            blocked_user: machine("alice"),
            idp,
            url: format!("https://{}:{PORT}", node_address()),
            kit: String::new(),
            node,
        };

        write_atomically(
            &installation.file(VALUES_FILE),
            &code_blocks("docs/quick-start.md", "yaml")[0],
        );
        installation.edit_values(|values| {
            values["url"] = json!(installation.url);
            values["image"] = json!(ISSUER_IMAGE);
            values["idp"]["issuer"] = json!(installation.idp.issuer);
            values["idp"]["parameters"] = json!({"prompt": "consent"});
            values["preStopSeconds"] = json!(1);
            values["service"] = json!({"type": "NodePort", "nodePort": PORT});
        });
        installation
    }

    fn file(&self, name: &str) -> PathBuf {
        self.operator.dir.join("home").join(name)
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).expect(name)
    }

    pub(super) fn edit_values(&self, change: impl FnOnce(&mut Value)) {
        let mut values = serde_saphyr::from_str(&self.read(VALUES_FILE)).expect("YAML");
        change(&mut values);
        write_atomically(&self.file(VALUES_FILE), &values.to_string());
    }

    /// Runs commands on the operator's machine, with an administrator's kubeconfig.
    pub(super) fn try_run(&self, commands: &str) -> CommandOutput {
        let mut bash = self.operator.command("bash");
        bash.args(["-ec", commands])
            .env("KUBECONFIG", self.node.admin_kubeconfig());
        self.operator.run(&mut bash)
    }

    #[track_caller]
    pub(super) fn run(&self, commands: &str) -> String {
        self.try_run(commands).expect_ok().stdout
    }

    #[track_caller]
    pub(super) fn run_twice(&self, commands: &str) -> String {
        self.run(commands);
        self.run(commands)
    }

    /// Runs commands that must refuse to be repeated, and returns the output of their first run.
    #[track_caller]
    pub(super) fn run_only_once(&self, commands: &str, refusal: &str) -> String {
        let output = self.run(commands);
        self.try_run(commands).expect_refused(&[refusal]);
        output
    }

    /// Returns a page's command and output, with this installation's URLs.
    pub(super) fn example(&self, page: &str, text: &str) -> Example {
        Example::find(page, text)
            .replace("https://gatepass.example.com", &self.url)
            .replace("https://idp.example.com", &self.idp.issuer)
    }

    /// Runs an example's command, and compares its output with the page's.
    #[track_caller]
    pub(super) fn follow(&self, example: &Example) {
        example.assert_output(&self.run(&example.command));
    }

    pub(super) fn get(&self, objects: &str) -> Value {
        let command = format!("kubectl --namespace gatepass get -o json {objects}");
        self.try_run(&command).expect_ok().json()
    }

    pub(super) fn keys(&self) -> Value {
        self.get("secret gatepass-keys")["data"].take()
    }

    pub(super) fn upgrade(&self) {
        self.run(&upgrade_commands());
    }

    /// Waits until only two ready pods are left and `check --online` passes, and returns its
    /// output.
    pub(super) fn check(&self) -> String {
        until("the rollout has finished", || {
            let pods = self.run("kubectl --namespace gatepass get pods --no-headers");
            let is_ready = |pod: &str| pod.contains(" 1/1 ") && pod.contains(" Running ");
            pods.lines().count() == 2 && pods.lines().all(is_ready)
        });

        // The node opens the port a moment after the pods are ready, and DNS may still list old
        // ones.
        let check = block_with("docs/quick-start.md", "check --online");
        until("the issuer is reachable", || {
            let output = self.run(&check);
            let warnings = ["WARNING  issuer", "WARNING  replicas"];
            (!warnings.iter().any(|text| output.contains(text))).then_some(output)
        })
    }

    /// Has every user run the command that `check` prints.
    pub(super) fn set_up_users(&self) {
        let output = self.check();
        for machine in [&self.operator, &self.entitled_user, &self.blocked_user] {
            in_terminal(machine, &format!("{0}\n{0}", setup_command(&output)));
        }
    }

    /// Creates a kit with the command `init`, adds it to the gateway's kits, and drills it.
    pub(super) fn add_kit(&mut self, init: &str) {
        in_terminal(&self.operator, init);
        let file = self.run("ls -t *.kit | head -n 1");
        self.kit = file.trim().replace(".kit", "");

        self.edit_values(|values| {
            let mut kits = values["breakGlass"].as_array().cloned().unwrap_or_default();
            kits.push(json!({"kit": self.read(file.trim())}));
            values["breakGlass"] = kits.into();
        });
        self.upgrade();
        self.check();
        self.hold_ceremony("drill");
    }

    pub(super) fn hold_ceremony(&self, command: &str) {
        let kit = &self.kit;
        let shares = format!(
            "--share {kit}.alice.share --identity alice --share {kit}.bob.share --identity bob"
        );
        in_terminal(
            &self.operator,
            &format!("kubectl gatepass break-glass {command} --kit {kit}.kit --as bob {shares}"),
        );
    }

    /// Runs a step of a manual rotation, in a new shell, and waits until both replicas have loaded
    /// it.
    pub(super) fn install_keys(&self, step: &str) -> String {
        let pods = self.run("kubectl --namespace gatepass get pods -o name");
        let reloads = |pod: &str| {
            let log = self.run(&format!("kubectl --namespace gatepass logs {pod}"));
            log.matches(r#""message":"reloaded""#).count()
        };
        let before: Vec<_> = pods.lines().map(reloads).collect();

        let prepare = block_with(BY_HAND_PAGE, "install_keys()");
        let output = self.run_twice(&format!("{prepare}\n{step}"));
        for (pod, count) in pods.lines().zip(before) {
            until("the replica has reloaded", || reloads(pod) > count);
        }
        output
    }

    /// Asserts that entitled users are in, blocked users are out, and break-glass is ready.
    pub(super) fn assert_guarantees(&self, after: &str) {
        eprintln!("checking the installation after: {after}");
        let output = self.check();
        let (_, kit_id) = self.kit.rsplit_once('-').expect("the name ends with an ID");
        assert!(
            output.contains(kit_id) && !output.contains("WARNING"),
            "{output}"
        );

        // A cached credential would hide that the plugin cannot get a new one.
        self.entitled_user.forget_credential();
        self.entitled_user.kubectl(&["get", "pods"]).expect_ok();
        assert_eq!(
            self.entitled_user.opened_urls().len(),
            1,
            "the session survives"
        );

        self.blocked_user
            .gatepass(&["login"])
            .expect_refused(&["revoked"]);

        self.hold_ceremony("open --reason test");
        self.operator
            .kubectl_without_terminal(&["get", "secrets"])
            .expect_ok();
        self.operator
            .gatepass(&["break-glass", "close"])
            .expect_ok();
    }
}

pub(super) fn upgrade_commands() -> String {
    block_with("docs/upgrades.md", "helm upgrade gatepass deploy/chart")
}

/// Runs commands with the machine's own kubeconfig, and confirms their prompts.
pub(super) fn in_terminal(machine: &Machine, commands: &str) -> String {
    let terminal = Terminal::start(machine.command("bash").args(["-ec", commands]));
    terminal.answer_prompts(&[YES]).expect_ok().output
}

impl Drop for Installation {
    fn drop(&mut self) {
        self.node.assert_no_panic_in("gatepass");
    }
}

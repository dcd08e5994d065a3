//! The manual's steps that keep or change the algorithm of an installation's keys.

use std::process::Command;
use std::thread;

use harness::kubernetes::helm::Release;
use harness::net::addresses::node_address;
use harness::net::pki::openssl;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::{binary, utilities_path};
use harness::system::process::{combined_output, until};
use serde_json::json;

use super::helm::{prepare, set_up_user};
use super::manual::{BY_HAND_PAGE, block_with, install_fake_docker};
use super::rotation::{CHECK, Clients, entry, rotation, skip_overlap};
use crate::assertions::assert_contains;

/// A release, and a user who has logged in to it.
struct Installation {
    release: Release<'static>,
    clients: Clients,
}

impl Installation {
    fn new() -> Self {
        let release = prepare("algorithms", 30_483);
        release.helm("install", "--wait --set config.session.maxAge=30m");

        release.idp.set_user("alma", &json!({"groups": []}));
        let clients = Clients {
            machine: set_up_user(&release, "alma", &release.kubectl(CHECK)),
            url: format!("https://{}:{}", node_address(), release.port),
            serving_ca: entry(&release.keys(), "serving-ca.crt"),
        };
        clients.machine.whoami();
        Self { release, clients }
    }

    /// Runs `change`, and asserts that none of the user's requests fails meanwhile.
    fn without_outage(&self, change: impl FnOnce(&Release<'_>) -> String + Send) {
        let Self { release, clients } = self;
        thread::scope(|scope| {
            let task = scope.spawn(|| change(release));
            clients.work_until("the command has finished", || task.is_finished());
        });
        clients.work_until("the old replicas have terminated", || {
            release.kubectl("get pods -o name").lines().count() == 2
        });
    }

    /// Runs a whole rotation that ends with keys on this curve.
    fn migrate(&self, command: &str, curve: &str) {
        self.without_outage(|release| release.shell(command));

        // In a real overlap, every credential from the old keys expires.
        self.clients.machine.forget_credential();
        skip_overlap(&self.release);
        self.wait_until_idle();
        self.assert_curve(curve);
    }

    fn wait_until_idle(&self) {
        self.clients.work_until("the old keys are removed", || {
            rotation(&self.release.keys())["step"] == "idle"
        });
    }

    #[track_caller]
    fn assert_curve(&self, curve: &str) {
        let ca = entry(&self.release.keys(), "ca.crt");
        assert_contains(&openssl(&["x509", "-noout", "-text"], &ca), curve);
    }

    #[track_caller]
    fn assert_refused(&self, command: &str, reason: &str) {
        let keys = self.release.keys();
        let output = self.release.try_shell(command);

        assert_contains(&combined_output(&output), reason);
        assert!(!output.status.success());
        assert_eq!(self.release.keys(), keys);
    }
}

#[test]
#[ignore = "node: needs a node and Helm"]
fn user_keeps_working_through_a_migration_to_p384_and_back() {
    let installation = Installation::new();
    let Installation { release, clients } = &installation;
    let migrate = block_with("docs/keys.md", "--algorithm ecdsa-p384")
        .replace("--namespace gatepass", "--namespace algorithms");
    let migrate_back = migrate.replace("ecdsa-p384", "ecdsa-p256");

    installation.migrate(&migrate_back, "P-256");
    assert_contains(&release.kubectl(CHECK), "P-256: client CA");

    // During the overlap, only an emergency rotation leads back.
    installation.without_outage(|release| release.shell(&migrate));
    installation.assert_curve("P-384");
    installation.assert_refused(&migrate_back, "--emergency --algorithm ecdsa-p256");
    release.shell(&format!("{migrate_back} --emergency"));
    installation.assert_curve("P-256");
    until("kubectl has renewed its credential", || {
        clients
            .machine
            .kubectl_without_terminal(&["get", "--raw=/api"])
            .ok
    });
    installation.wait_until_idle();

    installation.migrate(&migrate, "P-384");

    clients.machine.forget_credential();
    clients.machine.whoami();
    assert_eq!(
        clients.machine.opened_urls().len(),
        1,
        "one login is enough"
    );
}

/// Creates the keys of an installation in `current`, and stands in for its Secret.
const CURRENT_KEYS: &str = r#"
  gatepass-issuer() { "$ISSUER" "$@"; }
  gatepass-issuer init --dir current --algorithm "$CURRENT" >/dev/null
  kubectl() { jq -n --rawfile ca current/ca.crt '{data: {"ca.crt": ($ca | @base64)}}'; }
"#;

#[test]
#[ignore = "tools: needs jq"]
fn prepared_keys_keep_the_algorithm_unless_the_operator_chooses_one() {
    for page in [BY_HAND_PAGE, "docs/outside-the-cluster.md"] {
        let recipe = block_with(page, "install_keys()").replace("/etc/gatepass", "current");
        let script = format!("{CURRENT_KEYS}{recipe}\nopenssl x509 -noout -text -in new/ca.crt");

        for (current, chosen, curve) in [
            ("ecdsa-p256", "", "P-256"),
            ("ecdsa-p384", "", "P-384"),
            ("ecdsa-p256", "ecdsa-p384", "P-384"),
        ] {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let output = Command::new("bash")
                .args(["-euo", "pipefail", "-c", &script])
                .env("ISSUER", binary("gatepass-issuer"))
                .envs([("CURRENT", current), ("algorithm", chosen)])
                .current_dir(&dir)
                .checked_output();
            assert_contains(&combined_output(&output), curve);
        }
    }
}

#[test]
#[ignore = "tools: needs jq"]
fn keys_are_prepared_with_the_image_if_the_issuer_is_not_installed() {
    const CLUSTER: &str = r#"
      "$ISSUER" init --dir current >/dev/null
      kubectl() {
        [[ $* != *"get deployment gatepass"* ]] || { echo example.com/issuer:1; return; }
        jq -n --rawfile ca current/ca.crt '{data: {"ca.crt": ($ca | @base64)}}'
      }
    "#;
    let dir = tempfile::tempdir().expect("a temporary directory");
    install_fake_docker(dir.path(), "example.com/issuer:1");
    let prepare = block_with(BY_HAND_PAGE, "install_keys()");
    let switch = block_with(BY_HAND_PAGE, "gatepass-issuer check");
    let (_, print_hash) = switch.split_once("&&\n").expect("the step has two lines");

    let output = Command::new("bash")
        .args([
            "-euo",
            "pipefail",
            "-c",
            &format!("{CLUSTER}{prepare}\n{print_hash}"),
        ])
        .env("ISSUER", binary("gatepass-issuer"))
        .env(
            "PATH",
            format!("{}:{}", dir.path().display(), utilities_path()),
        )
        .current_dir(&dir)
        .checked_output();

    assert!(output.stdout.starts_with(b"sha256:"), "{output:?}");
}

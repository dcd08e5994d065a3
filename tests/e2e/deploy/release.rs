//! The chart across releases: publishing a release, and upgrading from an earlier release.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::client::client_go::GoClient;
use harness::kubernetes::node::ISSUER_IMAGE;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::{binary, helm4, registry, released, root};
use harness::system::process::{ManagedProcess, StopSignal, combined_output, until};
use harness::system::releases;
use harness::system::test_dirs::TestDirs;
use serde_json::{Value, json};

use super::helm::{prepare, set_up_user};
use super::manual::{VALUES_FILE, block_with};
use super::values::Rendered;

static DIRS: TestDirs = TestDirs::new("release");

const CHECK_COMMAND: &str =
    "exec deploy/gatepass -- /gatepass-issuer check --config /etc/gatepass/issuer.yaml";

/// Extracts the chart of a commit into `dir`, and returns its path.
pub(super) fn extract_chart(commit: &str, dir: &Path) -> PathBuf {
    let script = r#"git -c safe.directory="$PWD" archive "$0" deploy/chart | tar -xC "$1""#;
    let mut extract = Command::new("bash");
    extract
        .args(["-o", "pipefail", "-c", script, commit])
        .arg(dir);
    let output = extract.current_dir(root()).checked_output();
    assert!(output.status.success(), "{}", combined_output(&output));
    dir.join("deploy/chart")
}

#[test]
#[ignore = "release: needs Helm and git history"]
fn earlier_values_render_the_same_release() {
    let current = Rendered::new(&json!({}));
    let chart = extract_chart(releases::previous(), &DIRS.dir("previous"));
    let earlier = Rendered::try_new(&chart, &json!({}), &[]).expect("valid values");
    let selector = |rendered: &Rendered| rendered.get("Deployment")["spec"]["selector"].clone();
    assert_eq!(selector(&earlier), selector(&current));

    // Simulate `--reuse-values`, which replaces the new chart's values.yaml with the old one.
    let values = fs::read(chart.join("values.yaml")).expect("the chart has values.yaml");
    fs::remove_dir_all(&chart).expect("the test directory is writable");
    let mut copy = Command::new("cp");
    let status = copy
        .arg("-rT")
        .arg(root().join("deploy/chart"))
        .arg(&chart)
        .status();
    assert!(status.expect("cp runs").success());
    fs::write(chart.join("values.yaml"), values).expect("the test directory is writable");

    let reused = Rendered::try_new(&chart, &json!({}), &[]).expect("valid values");
    assert_eq!(reused, current);
}

#[test]
#[ignore = "node: needs a node, Helm and git history"]
fn upgrade_and_rollback_have_no_downtime() {
    let release = prepare("upgrade", 30_470);
    let dir = DIRS.dir("upgrade");
    let old_chart = extract_chart(releases::previous(), &dir)
        .display()
        .to_string();
    let (old_image, old_issuer) = ("gatepass-issuer:previous", released("gatepass-issuer"));
    release
        .node
        .load_issuer_as(old_image, &old_issuer, &release.idp.ca_file);
    let old_values = format!("--values {old_chart}/values.yaml {}", release.values());

    // Install the current CRDs, because the old chart's CRDs would affect the other tests on the
    // shared node.
    release.shell("kubectl apply --server-side --force-conflicts -f deploy/chart/crds");
    release.shell(&format!(
        "helm install gatepass {old_chart} --namespace upgrade --wait --skip-crds {old_values} \
         --set image={old_image}"
    ));

    release.kubectl("create clusterrolebinding upgrade-users --clusterrole=view --user=uma");
    let report = release.kubectl(CHECK_COMMAND);
    let [uma, ulf] = ["uma", "ulf"].map(|user| {
        release.idp.set_user(user, &json!({"groups": []}));
        set_up_user(&release, user, &report)
    });
    until("the binding takes effect", || {
        uma.kubectl(&["get", "pods"]).ok
    });
    let keys = release.keys();

    // The first upgrade changes only the chart. The second one changes the image, and adds a rule
    // that refuses a user and a value that the earlier chart lacks.
    let upgrade = "helm upgrade gatepass deploy/chart --namespace upgrade --wait";
    let later_values = "--set idp.requiredClaims.sub=uma,strategy.type=RollingUpdate";
    let [save_values, go_back] = ["helm get values", "EARLIER"].map(|text| {
        block_with("docs/upgrades.md", text)
            .replace("--namespace gatepass", "--namespace upgrade")
            .replace("EARLIER/", "")
    });
    let documented_return = format!(
        "cd '{}'
        {save_values}
        sed -i -e 's/^image:.*/image: {old_image}/' -e '/^strategy:/,+1d' {VALUES_FILE}
        {go_back}",
        dir.display()
    );

    let clients = GoClient::start(&uma, &["10"]);
    for (commands, image) in [
        (format!("{upgrade} --reuse-values"), old_image),
        (
            format!("{upgrade} {old_values} {later_values}"),
            ISSUER_IMAGE,
        ),
        (documented_return, old_image),
    ] {
        release.shell(&commands);

        release.wait_for_pods(2);
        let pods = release.get("pods --selector app.kubernetes.io/name=gatepass");
        for replica in 0..2 {
            assert_eq!(
                pods["items"][replica]["spec"]["containers"][0]["image"],
                image
            );
        }
    }

    clients.expect_no_failure();
    assert_eq!(release.keys(), keys);
    assert_eq!(uma.opened_urls().len(), 1, "one login is enough");
    ulf.kubectl(&["get", "pods"])
        .expect_refused(&["claim_rule_failed"]);
}

/// Starts the registry program `server` on a loopback port, with its files in `dir`.
pub(super) fn start_registry(mut server: Command, dir: &Path, port: u16) -> ManagedProcess {
    let config = json!({
        "version": "0.1",
        "http": {"addr": format!("127.0.0.1:{port}")},
        "storage": {"filesystem": {"rootdirectory": dir.join("registry")}},
    });
    fs::write(dir.join("registry.yaml"), config.to_string())
        .expect("the test directory is writable");
    server.arg("serve").arg(dir.join("registry.yaml"));
    let log = dir.join("registry.log");
    let process = ManagedProcess::spawn("the registry", &server, &log, None, StopSignal::Kill);
    until("the registry listens", || {
        fs::read_to_string(&log).is_ok_and(|log| log.contains("listening on"))
    });
    process
}

/// Publishes the issuer of this build and a placeholder for the other architecture, then copies the
/// image index out of the registry.
const PUBLISH_SCRIPT: &str = r#"
  mkdir -p built/linux-{amd64,arm64}
  echo placeholder |
    tee built/linux-{amd64,arm64}/{gatepass-issuer,THIRD-PARTY-NOTICES.txt} >/dev/null
  strip -o built/linux-$(dpkg --print-architecture)/gatepass-issuer "$ISSUER"
  # Imitate GitHub Actions artifacts, which lose their executable bit.
  chmod 644 built/*/gatepass-issuer
  "$ROOT/tests/scripts/unprivileged" deploy/release/publish built localhost:5000/Example >outputs
  digest=$(sed -n 's/^image-digest=sha256://p' outputs)
  cp registry/docker/registry/v2/blobs/sha256/*/$digest/data index.json
  for blob in registry/docker/registry/v2/blobs/sha256/*/*/data; do
    tar -tzf $blob 2>/dev/null || :
  done >image-files
  [ $(grep -c licenses/THIRD-PARTY-NOTICES.txt image-files) = 2 ]
"#;

#[test]
#[ignore = "node: needs a node, Helm, Buildah and a registry"]
fn published_chart_installs_its_image() {
    let (release, dir) = (prepare("published", 30_471), DIRS.dir("published"));
    // The registry listens on the node's loopback address, from which containerd pulls without TLS.
    let _registry = start_registry(release.node.command_in_network(&registry()), &dir, 5000);

    let version = env!("CARGO_PKG_VERSION");
    let run = |script: &str| {
        let mut bash = release.node.command_in_network(Path::new("bash"));
        bash.args(["-euo", "pipefail", "-c", script])
            .current_dir(&dir);
        bash.envs(release.environment()).env("ROOT", root());
        bash.env("HELM", helm4())
            .env("ISSUER", binary("gatepass-issuer"))
            .env("CA_BUNDLE", &release.idp.ca_file);
        let output = bash
            .env("REPOSITORY", "https://example.com/gatepass")
            .checked_output();
        assert!(output.status.success(), "{}", combined_output(&output));
        combined_output(&output)
    };
    run(PUBLISH_SCRIPT);
    let read = |name: &str| fs::read_to_string(dir.join(name)).expect("the script wrote the file");
    let index: Value = serde_json::from_str(&read("index.json")).expect("JSON");
    for (position, architecture) in ["amd64", "arm64"].into_iter().enumerate() {
        assert_eq!(
            index["manifests"][position]["platform"]["architecture"],
            architecture
        );
    }
    let outputs = read("outputs");
    let output_value = |key: &str| {
        outputs
            .lines()
            .find_map(|line| line.strip_prefix(key))
            .expect(key)
    };

    // Unlike a release binary, the test build needs the host's shared libraries.
    let libraries = ["lib", "lib64"]
        .into_iter()
        .filter(|name| Path::new("/").join(name).exists());
    let (volumes, mounts): (Vec<_>, Vec<_>) = libraries
        .map(|name| {
            let path = format!("/{name}");
            (
                json!({"name": name, "hostPath": {"path": path}}),
                json!({"name": name, "mountPath": path, "readOnly": true}),
            )
        })
        .unzip();
    let values = json!({"replicas": 1, "extraVolumes": volumes, "extraVolumeMounts": mounts});
    fs::write(dir.join("values.yaml"), values.to_string()).expect("the test directory is writable");
    let chart = format!(
        "oci://{} --version {version} --plain-http",
        output_value("chart=")
    );
    let values = release
        .values()
        .replace(&format!("image={ISSUER_IMAGE},"), "");
    let notes = run(&format!(
        "helm install gatepass {chart} --namespace published --wait --values values.yaml {values}"
    ));
    assert!(notes.contains(output_value("chart-digest=")), "{notes}");

    let image_id =
        release.get("pods")["items"][0]["status"]["containerStatuses"][0]["imageID"].take();
    assert_eq!(
        image_id,
        format!(
            "{}@{}",
            output_value("image="),
            output_value("image-digest=")
        )
    );
    release.idp.set_user("paula", &json!({"groups": []}));
    let paula = set_up_user(&release, "paula", &release.kubectl(CHECK_COMMAND));
    assert_eq!(paula.whoami()["username"], "paula");

    let rendered = run(&format!(
        "helm template {chart} {values} --set image.repository=mirror.example.com/issuer"
    ));
    assert!(
        rendered.contains(&format!("image: \"mirror.example.com/issuer:{version}\"")),
        "{rendered}"
    );
}

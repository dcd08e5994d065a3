//! The manual's Helm commands, with Helm 3 and Helm 4, against an API server and a registry.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::kubernetes::cluster::Cluster;
use harness::net::http::free_port;
use harness::system::markdown::code_blocks;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::{binary, control_plane, helm_versions, registry, root};
use harness::system::process::{combined_output, install_script, until};
use harness::system::releases;
use harness::system::test_dirs::TestDirs;

use super::release::{extract_chart, start_registry};

static DIRS: TestDirs = TestDirs::new("manual");

/// Adapts the commands to a registry without TLS, and to a cluster in which no pod becomes ready.
const PRELUDE: &str = r#"
  helm() {
    local argument arguments=()
    for argument; do
      case $argument in
        --wait | --atomic) ;;
        oci://*) arguments+=("$argument" --plain-http) ;;
        *) arguments+=("$argument") ;;
      esac
    done
    "$HELM" "${arguments[@]}"
  }
  kubectl() { [[ $* == *" exec "* ]] || "$KUBECTL" "$@"; }
"#;

const CRDS: &str = "crd revocations.gatepass.dev sudorequests.gatepass.dev";

pub(crate) const BY_HAND_PAGE: &str = "docs/rotating-keys-by-hand.md";
pub(crate) const VALUES_FILE: &str = "gatepass-values.yaml";

pub(super) fn write_quick_start_values(dir: &Path) -> PathBuf {
    let file = dir.join(VALUES_FILE);
    let values = format!("{}\n", code_blocks("docs/quick-start.md", "yaml")[0]);
    fs::write(&file, values).expect("the test directory is writable");
    file
}

/// The first shell block of a page that contains `text`.
pub(crate) fn block_with(page: &str, text: &str) -> String {
    let mut blocks = code_blocks(page, "sh").into_iter();
    blocks.find(|block| block.contains(text)).expect(text)
}

/// Stands in for Docker. When asked to run `image` in the working directory, it runs the issuer.
pub(crate) fn install_fake_docker(bin_dir: &Path, image: &str) {
    let script = format!(
        r#"#!/bin/sh
case "$*" in "run "*"--volume $PWD:/work --workdir /work {image} "*) ;; *) exit 125 ;; esac
while [ "$1" != {image} ]; do shift; done
shift
exec '{issuer}' "$@"
"#,
        issuer = binary("gatepass-issuer").display()
    );
    install_script(&bin_dir.join("docker"), &script);
}

/// Runs commands as the cluster's administrator, and returns their standard output.
pub(super) fn shell(cluster: &Cluster, helm: &Path, dir: &Path, commands: &str) -> String {
    let mut bash = Command::new("bash");
    bash.args(["-euo", "pipefail", "-c", &format!("{PRELUDE}{commands}")]);
    bash.current_dir(dir).env("HOME", dir).env("TMPDIR", dir);
    bash.env("HELM", helm)
        .env("KUBECTL", control_plane("kubectl"));
    bash.env("KUBECONFIG", cluster.admin_kubeconfig())
        .env("ROOT", root());
    let output = bash.checked_output();
    assert!(
        output.status.success(),
        "{}: {commands}: {}",
        helm.display(),
        combined_output(&output)
    );
    String::from_utf8(output.stdout).expect("text")
}

#[test]
#[ignore = "tools: needs Helm, Buildah and a registry"]
fn published_chart_installs_and_upgrades() {
    let dir = DIRS.dir("published");
    let cluster = Cluster::start(&dir.join("cluster"));
    let port = free_port();
    let _registry = start_registry(Command::new(registry()), &dir, port);
    for (owner, helm) in ["helm3", "helm4"].into_iter().zip(helm_versions()) {
        let run = |commands: &str| {
            let commands = commands.replace("ghcr.io/OWNER", &format!("127.0.0.1:{port}/{owner}"));
            shell(
                &cluster,
                &helm,
                &dir,
                &commands.replace("VERSION", env!("CARGO_PKG_VERSION")),
            )
        };
        let outputs = run(r#"mkdir -p built/linux-amd64 &&
              echo placeholder | tee built/linux-amd64/{gatepass-issuer,THIRD-PARTY-NOTICES.txt}
            REPOSITORY=https://example.com/gatepass "$ROOT/tests/scripts/unprivileged" \
              deploy/release/publish built ghcr.io/OWNER"#);
        let digest = outputs
            .lines()
            .find_map(|line| line.strip_prefix("image-digest="));

        write_quick_start_values(&dir);
        run(&format!("sed -i /^image:/d {VALUES_FILE}"));
        run(&block_with("docs/helm-chart.md", "helm install"));
        run(&format!("kubectl delete {CRDS}"));
        run(&block_with("docs/upgrades.md", "oci://"));
        run(&format!("kubectl get {CRDS}"));
        let deployment = run("kubectl --namespace gatepass get deployment gatepass -o yaml");
        assert!(
            deployment.contains(digest.expect("a digest")),
            "{deployment}"
        );

        // Helm 3 prints the files without a separator.
        let crds = run(
            r#"helm show crds "$ROOT/deploy/chart" | kubectl create --dry-run=client -o name -f -"#,
        );
        assert_eq!(crds.lines().count(), 2, "{crds}");
        run("helm uninstall gatepass --namespace gatepass");
    }
}

#[test]
#[ignore = "tools: needs Helm"]
fn source_chart_installs_upgrades_and_rolls_back() {
    let dir = DIRS.dir("source");
    let cluster = Cluster::start(&dir.join("cluster"));
    symlink(root().join("deploy"), dir.join("deploy")).expect("the test directory is new");
    let [save_values, upgrade, roll_back] = ["helm get values", "deploy/chart", "helm rollback"]
        .map(|text| block_with("docs/upgrades.md", text));

    for helm in helm_versions() {
        let run = |commands: &str| shell(&cluster, &helm, &dir, commands);
        let installed =
            || run("kubectl --namespace gatepass get deployment,configmap gatepass -o yaml");
        write_quick_start_values(&dir);
        let install = block_with("docs/quick-start.md", "helm install");
        run(&format!(
            "{install} --set 'breakGlass[0].kit=BEGIN GATEPASS KIT'"
        ));

        // A value that was set with a flag survives, and one that is removed from the file does
        // not.
        run(&save_values);
        for signer in [
            "vault: {url: 'https://vault', key: k, version: 1, role: r}",
            "aws: {key: arn}",
        ] {
            run(&format!(
                r#"sed -i /^signer:/d {VALUES_FILE}; echo "signer: {{{signer}}}" >>{VALUES_FILE}"#
            ));
            run(&upgrade);
        }
        let objects = installed();
        for expected in ["BEGIN GATEPASS KIT", "aws:"] {
            assert!(objects.contains(expected), "{expected}: {objects}");
        }
        assert!(!objects.contains("vault:"), "{objects}");

        run(&roll_back.replace("REVISION", "1"));
        assert!(!installed().contains("aws:"));
        run(&block_with("docs/uninstalling.md", "helm uninstall"));
        run("kubectl --namespace gatepass delete secret gatepass-keys");
    }
}

#[test]
#[ignore = "release: needs Helm and git history"]
fn return_to_the_earlier_release_keeps_later_values() {
    let dir = DIRS.dir("earlier");
    let cluster = Cluster::start(&dir.join("cluster"));
    symlink(root().join("deploy"), dir.join("deploy")).expect("the test directory is new");
    fs::create_dir(dir.join("EARLIER")).expect("the test directory is new");
    extract_chart(releases::previous(), &dir.join("EARLIER"));
    let [save_values, upgrade, go_back] = ["helm get values", "deploy/chart", "EARLIER"]
        .map(|text| block_with("docs/upgrades.md", text));

    for helm in helm_versions() {
        let run = |commands: &str| shell(&cluster, &helm, &dir, commands);
        let set_image = |tag| {
            run(&format!(
                "sed -i 's/^image:.*/image: issuer:{tag}/' {VALUES_FILE}"
            ))
        };
        write_quick_start_values(&dir);
        let install = block_with("docs/quick-start.md", "helm install");
        run(&install.replace("deploy/chart", "EARLIER/deploy/chart"));

        // The upgrade adds a rule that refuses users, and a value that the earlier chart lacks.
        set_image("later");
        let values = "--set idp.requiredClaims.team=later-rule,strategy.type=RollingUpdate";
        run(&upgrade.replace("--atomic", values));
        let crds = run(&format!("kubectl get {CRDS} -o yaml"));

        run(&save_values);
        set_image("earlier");
        let refusal = run(&format!("! ({go_back}) 2>&1"));
        assert!(refusal.contains("strategy"), "{refusal}");
        run(&format!("sed -i '/^strategy:/,+1d' {VALUES_FILE}"));
        run(&go_back);

        let objects = run("kubectl --namespace gatepass get deployment,configmap gatepass -o yaml");
        for expected in ["issuer:earlier", "later-rule"] {
            assert!(objects.contains(expected), "{expected}: {objects}");
        }
        assert_eq!(run(&format!("kubectl get {CRDS} -o yaml")), crds);
        run(&block_with("docs/uninstalling.md", "helm uninstall"));
        run("kubectl --namespace gatepass delete secret gatepass-keys");
    }
}

#[test]
#[ignore = "tools: needs Helm"]
fn quick_start_reserves_a_priority_level_for_reads_of_revocations() {
    let dir = DIRS.dir("priority");
    let cluster = Cluster::start_with(&dir.join("cluster"), &["--enable-priority-and-fairness"]);
    symlink(root().join("deploy"), dir.join("deploy")).expect("the test directory is new");
    write_quick_start_values(&dir);
    let [_, helm] = helm_versions();
    let run = |commands: &str| shell(&cluster, &helm, &dir, commands);
    run("kubectl create -f deploy/flowschema.yaml");
    run(&block_with("docs/quick-start.md", "helm install"));

    let account = cluster.issue_certificate("system:serviceaccount:gatepass:gatepass", &[]);
    let kubeconfig = cluster.kubeconfig_for(&account);
    let own_level = "prioritylevelconfiguration/gatepass.gatepass.gatepass";
    let other_schema = "flowschema/other.gatepass.gatepass.gatepass";
    for (verb, resource, expected) in [
        (&["get"][..], "revocations", own_level),
        (&["get"], "revocations?watch=1&timeoutSeconds=1", own_level),
        (&["get"], "sudorequests", other_schema),
        (&["create", "-f=/dev/null"], "sudorequests", other_schema),
        (&["create", "-f=/dev/null"], "revocations", other_schema),
    ] {
        let uid = cluster.admin_ok(&["get", expected, "-o=jsonpath={.metadata.uid}"]);
        let path = format!("--raw=/apis/gatepass.dev/v1alpha1/{resource}");
        until("a response header has the object's UID", || {
            let output = cluster.kubectl(&kubeconfig, &[verb, &[&path, "-v=8"]].concat());
            combined_output(&output).contains(&uid)
        });
    }
}

#[test]
#[ignore = "tools: needs Helm and jq"]
fn restore_overcomes_what_an_installation_left_behind() {
    let dir = DIRS.dir("restore");
    let cluster = Cluster::start(&dir.join("cluster"));
    symlink(root().join("deploy"), dir.join("deploy")).expect("the test directory is new");
    write_quick_start_values(&dir);
    let [stop, restore_keys] =
        ["replicas=0", "patch secret"].map(|text| block_with("docs/backup.md", text));

    for helm in helm_versions() {
        let run = |commands: &str| shell(&cluster, &helm, &dir, &format!("backup=.\n{commands}"));
        let kubectl = |command: &str| run(&format!("kubectl --namespace gatepass {command}"));
        run(&stop);

        // An evicted pod, and a CRD that differs from this release's.
        kubectl(
            r#"run evicted --image=none --labels=app.kubernetes.io/instance=gatepass \
            --overrides '{"spec": {"serviceAccountName": "gatepass"}}'"#,
        );
        kubectl(r#"patch pod evicted --subresource status -p '{"status": {"phase": "Failed"}}'"#);
        kubectl(
            r#"patch crd revocations.gatepass.dev --type json \
            -p '[{"op": "remove", "path": "/spec/versions/0/additionalPrinterColumns"}]'"#,
        );
        run(&block_with("docs/uninstalling.md", "helm uninstall"));
        run(&stop);

        // The replicas would prefer this set to a backup that lacks an entry.
        kubectl(r#"patch secret gatepass-keys-last-good -p '{"stringData": {"ca.key": "newer"}}'"#);
        run(r#"echo '{"data": {"ca.key": "b2xk"}}' >keys.json"#);
        run(&restore_keys);
        assert_eq!(
            kubectl("get secret gatepass-keys-last-good -o jsonpath={.data}"),
            ""
        );

        run("helm uninstall gatepass --namespace gatepass");
        kubectl("delete pod/evicted secret/gatepass-keys");
    }
}

#[test]
#[ignore = "tools: needs Helm"]
fn helm_4_overrides_kubectl_scale_with_the_documented_flag() {
    let dir = DIRS.dir("scaled");
    let cluster = Cluster::start(&dir.join("cluster"));
    symlink(root().join("deploy"), dir.join("deploy")).expect("the test directory is new");
    write_quick_start_values(&dir);
    let [_, helm] = helm_versions();
    let run = |commands: &str| shell(&cluster, &helm, &dir, &format!("backup=.\n{commands}"));
    run(&block_with("docs/quick-start.md", "helm install"));

    for (page, command, replicas) in [
        ("docs/upgrades.md", "helm upgrade", "2"),
        ("docs/upgrades.md", "helm rollback", "2"),
        ("docs/backup.md", "helm upgrade", "0"),
    ] {
        run("kubectl --namespace gatepass scale deployment gatepass --replicas=3");

        let block = block_with(page, command).replace("REVISION", "1");
        run(&block.replace(command, &format!("{command} --force-conflicts")));

        let query = "kubectl --namespace gatepass get deploy gatepass -o jsonpath={.spec.replicas}";
        assert_eq!(run(query), replicas);
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn documented_check_finds_a_broken_rule_without_a_cluster() {
    let dir = DIRS.dir("without-cluster");
    symlink(root().join("deploy"), dir.join("deploy")).expect("the test directory is new");
    let values = write_quick_start_values(&dir);
    let valid = fs::read_to_string(&values).expect("the file was written");
    let broken = valid.replace("idp:", "idp:\n  groupsExpression: claims.groups.map(");
    let commands = format!(
        "{PRELUDE} gatepass-issuer() {{ \"$ISSUER\" \"$@\"; }}\n{}",
        block_with("docs/upgrades.md", "--without-files")
    );

    for helm in helm_versions() {
        for (text, is_valid, expected) in [
            (&valid, true, "issuer.yaml is valid"),
            (&broken, false, "claimMappings.groups.expression"),
        ] {
            fs::write(&values, text).expect("the test directory is writable");
            let mut bash = Command::new("bash");
            bash.args(["-c", &commands]).current_dir(&dir);
            bash.env("HELM", &helm)
                .env("KUBECTL", control_plane("kubectl"));
            bash.env("ISSUER", binary("gatepass-issuer"))
                .env("KUBECONFIG", dir.join("none"));

            let output = bash.checked_output();

            let printed = combined_output(&output);
            assert_eq!(output.status.success(), is_valid, "{printed}");
            assert!(printed.contains(expected), "{printed}");
        }
    }
}

//! What a failed `init` leaves in the cluster and in its directory.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use harness::kubernetes::cluster::Cluster;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::binary;
use harness::system::process::{combined_output, until};
use harness::system::test_dirs::TestDirs;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("init");
const IDP: &str = "https://localhost:1";

fn init(kubeconfig: &Path, dir: &Path, idp: &str) -> Output {
    Command::new(binary("gatepass-issuer"))
        .args(["init", "--gateway", "--idp", idp])
        .args(["--client-id=gatepass", "--username-claim=email"])
        .arg(format!("--kubeconfig={}", kubeconfig.display()))
        .arg(format!("--dir={}", dir.display()))
        .checked_output()
}

/// The cluster-scoped objects that have Gatepass in their name.
pub(crate) fn gatepass_objects(cluster: &Cluster) -> Vec<String> {
    let kinds = "namespaces,crds,clusterroles,clusterrolebindings";
    let names = cluster.admin_ok(&["get", kinds, "-o", "name"]);
    let names = names.lines().filter(|name| name.contains("gatepass"));
    names.map(str::to_owned).collect()
}

#[test]
fn invalid_options_leave_the_cluster_unchanged() {
    let dir = DIRS.dir("options");
    let cluster = Cluster::start(&dir.join("cluster"));
    fs::write(dir.join("file"), "").expect("the test directory is writable");

    for (output_dir, idp, cause) in [
        (dir.join("new"), "http://localhost:1", "https"),
        (dir.join("file/new"), IDP, "Not a directory"),
        ("/proc/gatepass".into(), IDP, "/proc/gatepass"),
    ] {
        let output = init(&cluster.admin_kubeconfig(), &output_dir, idp);

        let error = combined_output(&output);
        assert!(!output.status.success() && error.contains(cause), "{error}");
        assert_eq!(gatepass_objects(&cluster), [""; 0], "{error}");
        assert!(!output_dir.exists());
    }
}

#[test]
fn later_error_names_what_remains_and_allows_a_repeat() {
    let dir = DIRS.dir("repeat");
    let cluster = Cluster::start(&dir.join("cluster"));
    // A binding's role is immutable, so `init` fails at this object, which is its last.
    cluster.apply(&json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
        "metadata": {"name": "gatepass-break-glass"},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
    }));
    let init = || init(&cluster.admin_kubeconfig(), &dir.join("new"), IDP);

    let error = combined_output(&init());
    let (_, remaining) = error.split_once("remain in the cluster").expect(&error);
    assert!(remaining.contains("gatepass:sudo:cluster-admin, which grants cluster-admin"));
    assert!(!remaining.contains("gatepass-break-glass"), "{error}");

    cluster.admin_ok(&["delete", "clusterrolebinding", "gatepass-break-glass"]);
    assert!(init().status.success());
    until("the issuer's kubeconfig works", || {
        let list = cluster.kubectl(&dir.join("new/issuer.kubeconfig"), &["get", "revocations"]);
        list.status.success()
    });
}

#[test]
fn grants_nothing_where_token_lifetimes_are_limited() {
    let dir = DIRS.dir("lifetime");
    let flag = "--service-account-max-token-expiration=24h";
    let cluster = Cluster::start_with(&dir.join("cluster"), &[flag]);

    let error = combined_output(&init(&cluster.admin_kubeconfig(), &dir.join("new"), IDP));

    assert!(error.contains("limits service account tokens"), "{error}");
    assert_eq!(gatepass_objects(&cluster), ["namespace/gatepass"]);
}

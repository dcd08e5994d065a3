//! `deploy/flowschema.yaml` separates the issuer's requests from those of other service accounts.

use harness::kubernetes::cluster::Cluster;
use harness::system::paths::root;
use harness::system::process::{combined_output, until};
use harness::system::test_dirs::TestDirs;

static DIRS: TestDirs = TestDirs::new("flow-schema");

#[test]
fn matches_the_accounts_of_init_and_the_chart() {
    let cluster = Cluster::start_with(&DIRS.dir("cluster"), &["--enable-priority-and-fairness"]);
    let file = root().join("deploy/flowschema.yaml").display().to_string();
    let uid = cluster.admin_ok(&["create", "-f", &file, "-o", "jsonpath={.metadata.uid}"]);

    let chart_account = cluster.issue_certificate("system:serviceaccount:gatepass:gatepass", &[]);
    let chart_kubeconfig = cluster.kubeconfig_for(&chart_account);
    for kubeconfig in [cluster.issuer_kubeconfig(), &chart_kubeconfig] {
        for path in [
            "/apis/gatepass.dev/v1alpha1/revocations",
            "/apis/gatepass.dev/v1alpha1/sudorequests",
            "/api/v1/namespaces/gatepass/secrets",
            "/version",
        ] {
            until("a response header names the schema", || {
                let output = cluster.kubectl(kubeconfig, &["get", "--raw", path, "-v=8"]);
                combined_output(&output).contains(&uid)
            });
        }
    }
}

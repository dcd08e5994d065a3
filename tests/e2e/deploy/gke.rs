//! `priority.enabled` with Helm 3 and Helm 4, in a cluster that checks FlowSchemas as GKE does.

use std::path::{Path, PathBuf};

use harness::kubernetes::cluster::Cluster;
use harness::kubernetes::gke::guard_flow_schemas;
use harness::system::paths::helm_versions;
use harness::system::test_dirs::TestDirs;

use super::manual::{VALUES_FILE, shell, write_quick_start_values};

static DIRS: TestDirs = TestDirs::new("gke");

struct Fixture {
    dir: PathBuf,
    cluster: Cluster,
}

impl Fixture {
    fn new(name: &'static str) -> Self {
        let dir = DIRS.dir(name);
        let cluster = Cluster::start(&dir.join("cluster"));
        guard_flow_schemas(&cluster);
        write_quick_start_values(&dir);
        Self { dir, cluster }
    }

    fn run(&self, helm: &Path, command: &str) -> String {
        let command = format!("export HELM_NAMESPACE=gatepass\n{command}");
        shell(&self.cluster, helm, &self.dir, &command)
    }

    /// The UIDs of the chart's priority level and FlowSchemas.
    fn uids(&self) -> Vec<String> {
        let uids = self.cluster.admin_ok(&[
            "get",
            "prioritylevelconfigurations,flowschemas",
            "--selector=app.kubernetes.io/name=gatepass",
            "--output=jsonpath={.items[*].metadata.uid}",
        ]);
        uids.split_whitespace().map(str::to_owned).collect()
    }
}

/// The command that installs the chart, or upgrades to it.
fn deploy(has_priority: bool) -> String {
    format!(
        "helm upgrade --install gatepass \"$ROOT/deploy/chart\" --create-namespace \
         --values {VALUES_FILE} --set priority.enabled={has_priority}"
    )
}

#[test]
#[ignore = "tools: needs Helm"]
fn installs_and_uninstalls() {
    let gke = Fixture::new("install");

    for helm in helm_versions() {
        gke.run(&helm, &deploy(true));
        assert_eq!(gke.uids().len(), 3);

        gke.run(&helm, "helm uninstall gatepass");
        assert_eq!(gke.uids(), [""; 0]);
    }
}

#[test]
#[ignore = "tools: needs Helm"]
fn upgrade_adds_the_objects_and_rollback_removes_them() {
    let gke = Fixture::new("enable");

    for helm in helm_versions() {
        gke.run(&helm, &deploy(false));
        gke.run(&helm, &deploy(true));
        assert_eq!(gke.uids().len(), 3);

        gke.run(&helm, "helm rollback gatepass 1");
        assert_eq!(gke.uids(), [""; 0]);

        gke.run(&helm, "helm rollback gatepass 2");
        assert_eq!(gke.uids().len(), 3);
        gke.run(&helm, "helm uninstall gatepass");
    }
}

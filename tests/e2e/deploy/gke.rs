//! `priority.enabled` with Helm 3 and Helm 4, in a cluster that checks FlowSchemas as GKE does.

use std::path::{Path, PathBuf};

use harness::kubernetes::cluster::Cluster;
use harness::kubernetes::gke::{UNKNOWN_LEVEL, guard_flow_schemas};
use harness::system::paths::helm_versions;
use harness::system::test_dirs::TestDirs;

use super::manual::{VALUES_FILE, shell, write_quick_start_values};
use super::release::extract_chart;
use crate::assertions::assert_contains;

static DIRS: TestDirs = TestDirs::new("gke");

/// 0.7.0, whose chart has the level and its schema as separate documents.
const OLD_RELEASE: &str = "a430a3d7";
const OLD_CHART: &str = "deploy/chart";
const NEW_CHART: &str = r#""$ROOT/deploy/chart""#;

struct Fixture {
    dir: PathBuf,
    cluster: Cluster,
}

impl Fixture {
    fn new(name: &'static str) -> Self {
        let dir = DIRS.dir(name);
        let cluster = Cluster::start(&dir.join("cluster"));
        guard_flow_schemas(&cluster);
        extract_chart(OLD_RELEASE, &dir);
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

/// The command that installs a chart, or upgrades to it.
fn deploy(chart: &str, has_priority: bool) -> String {
    format!(
        "helm upgrade --install gatepass {chart} --create-namespace --values {VALUES_FILE} \
         --set priority.enabled={has_priority}"
    )
}

#[test]
#[ignore = "tools: needs Helm and git history"]
fn installs_and_uninstalls() {
    let gke = Fixture::new("install");

    for helm in helm_versions() {
        gke.run(&helm, &deploy(NEW_CHART, true));
        assert_eq!(gke.uids().len(), 3);

        gke.run(&helm, "helm uninstall gatepass");
        assert_eq!(gke.uids(), [""; 0]);
    }
}

#[test]
#[ignore = "tools: needs Helm and git history"]
fn upgrade_adds_the_objects_and_rollback_removes_them() {
    let gke = Fixture::new("enable");

    for helm in helm_versions() {
        gke.run(&helm, &deploy(OLD_CHART, false));
        gke.run(&helm, &deploy(NEW_CHART, true));
        assert_eq!(gke.uids().len(), 3);

        gke.run(&helm, "helm rollback gatepass 1");
        assert_eq!(gke.uids(), [""; 0]);

        gke.run(&helm, "helm rollback gatepass 2");
        assert_eq!(gke.uids().len(), 3);
        gke.run(&helm, "helm uninstall gatepass");
    }
}

#[test]
#[ignore = "tools: needs Helm and git history"]
fn upgrade_repairs_a_failed_installation_and_rollback_keeps_the_objects() {
    let gke = Fixture::new("repair");

    for helm in helm_versions() {
        let failure = gke.run(&helm, &format!("! {} 2>&1", deploy(OLD_CHART, true)));
        assert_contains(&failure, UNKNOWN_LEVEL);
        gke.run(&helm, &deploy(NEW_CHART, true));
        let uids = gke.uids();
        assert_eq!(uids.len(), 3);

        for command in ["helm rollback gatepass 1", &deploy(NEW_CHART, true)] {
            gke.run(&helm, command);
            assert_eq!(gke.uids(), uids, "{command}");
        }

        gke.run(&helm, "helm uninstall gatepass");
        assert_eq!(gke.uids(), [""; 0]);
    }
}

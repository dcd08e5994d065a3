//! Minutes of ordinary control plane and user traffic must produce no findings.

use std::process::Command;
use std::time::{Duration, Instant};

use harness::client::cert_client::CertClient;
use harness::issuer::Issuer;
use harness::issuer::findings::{credential_id, findings, findings_for, set_expected_users};
use harness::system::paths::{controller_manager, env_var};
use harness::system::process::{ManagedProcess, StopSignal, until, within};
use harness::system::test_dirs::TestDirs;
use harness::world::World;

static DIRS: TestDirs = TestDirs::new("false_positives");

fn audit_event_count(issuer: &Issuer) -> u64 {
    let metrics = issuer.metrics();
    let line = metrics
        .lines()
        .find_map(|line| line.strip_prefix("gatepass_audit_events_total "));
    line.and_then(|count| count.parse().ok())
        .expect("a counter")
}

/// Starts the real kube-controller-manager, with a certificate like the one kubeadm issues.
fn start_controller_manager(world: &World) -> ManagedProcess {
    let identity = world
        .cluster
        .issue_certificate("system:kube-controller-manager", &[]);
    let mut command = Command::new(controller_manager());
    command
        .arg(format!(
            "--kubeconfig={}",
            world.cluster.kubeconfig_for(&identity).display()
        ))
        .args(["--leader-elect=true", "--secure-port=0"]);
    let log = world.dir.join("kube-controller-manager.log");
    ManagedProcess::spawn(
        "kube-controller-manager",
        &command,
        &log,
        None,
        StopSignal::Kill,
    )
}

/// Two minutes, unless `GATEPASS_TRAFFIC_SECONDS` is set.
fn traffic_duration() -> Duration {
    let seconds = env_var("GATEPASS_TRAFFIC_SECONDS").map(|text| {
        let text = text
            .into_string()
            .expect("GATEPASS_TRAFFIC_SECONDS is a number");
        text.parse().expect("GATEPASS_TRAFFIC_SECONDS is a number")
    });
    Duration::from_secs(seconds.unwrap_or(120))
}

#[test]
#[ignore = "tools: needs minutes of real time"]
fn ordinary_traffic_causes_no_findings() {
    let world = World::with_webhooks(&DIRS, "ordinary", |setup| setup.edit(set_expected_users));
    let (cluster, issuer) = (&world.cluster, &world.issuer);
    cluster.allow_list_pods("dev");

    let alice = CertClient::from_machine(&world.machine("alice"), issuer, cluster);
    let client_for = |name: &str, groups: &[&str]| {
        CertClient::new(cluster.issue_certificate(name, groups), cluster)
    };
    let requests = [
        (alice, "/api/v1/namespaces/default/pods"),
        (client_for("system:kube-scheduler", &[]), "/api/v1/pods"),
        (
            client_for("system:node:worker-1.example", &["system:nodes"]),
            "/api/v1/nodes/worker-1.example",
        ),
        (
            client_for("system:kube-proxy", &["system:node-proxier"]),
            "/api/v1/services",
        ),
    ];

    let controllers = start_controller_manager(&world);
    let start = Instant::now();
    let before = audit_event_count(issuer);
    within(
        traffic_duration() + Duration::from_secs(60),
        "the traffic has run for the whole duration",
        || {
            for (client, path) in &requests {
                client.get(path);
            }
            start.elapsed() >= traffic_duration()
        },
    );

    let log = std::fs::read_to_string(world.dir.join("kube-controller-manager.log"))
        .expect("the log file exists");
    assert!(
        log.contains("Started controller")
            || log.contains("Starting controller")
            || log.contains("Caches are synced"),
        "the controllers did not start: {log}"
    );
    drop(controllers);

    // End with a request that must cause findings. Once they appear, the issuer has processed all
    // earlier audit events.
    let mallory = client_for("mallory", &["dev"]);
    mallory.list_pods();
    let id = credential_id(&mallory.identity);
    until("Mallory's certificate causes two findings", || {
        findings_for(issuer, &id).len() == 2
    });

    let other_findings: Vec<_> = findings(issuer)
        .into_iter()
        .filter(|record| record["credential_id"] != id)
        .collect();
    assert!(other_findings.is_empty(), "{other_findings:#?}");
    let processed = audit_event_count(issuer) - before;
    assert!(
        processed > 1000,
        "too few audit events were processed: {processed}"
    );
}

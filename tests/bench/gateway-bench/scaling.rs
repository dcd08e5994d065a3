//! Compares a typical load with ten times that load. Time and memory should grow at most linearly.

use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use harness::demo::print_line;
use harness::kubernetes::cluster::revocation;
use harness::net::http::runtime;
use harness::system::process::within;
use harness::world::World;
use http_body_util::BodyExt as _;
use serde_json::json;

use crate::elapsed_seconds;
use crate::endpoint::Endpoint;
use crate::endpoint::Protocol::{Http1, Http2};

const TIMEOUT: Duration = Duration::from_secs(300);

/// Prints the results of `measure` at the typical load and at ten times that load.
fn compare<const N: usize>(
    load_label: &str,
    typical_load: usize,
    labels: [&str; N],
    mut measure: impl FnMut(usize) -> [f64; N],
) -> io::Result<()> {
    let (low, high) = (measure(typical_load), measure(10 * typical_load));
    print_line(format!(
        "\n{load_label:<44}{typical_load:>9}{:>9}  growth",
        10 * typical_load
    ))?;
    for ((label, low), high) in labels.into_iter().zip(low).zip(high) {
        print_line(format!(
            "  {label:<42}{low:>9.2}{high:>9.2}{:>8.1}",
            high / low
        ))?;
    }
    Ok(())
}

fn megabytes(kilobytes: u32) -> f64 {
    f64::from(kilobytes) / 1e3
}

/// Sends a request that exceeds the gateway's limit, and prints the rejection message.
fn print_rejection(endpoint: &Endpoint) -> io::Result<()> {
    let response = endpoint.connect(Http2).open("/small");
    assert!(response.status().is_client_error());
    let body = runtime()
        .block_on(response.collect())
        .expect("the body is complete");
    let status: serde_json::Value = serde_json::from_slice(&body.to_bytes())?;
    print_line(format!(
        "  one more request is rejected: {}",
        status["message"]
    ))
}

pub(crate) fn pods(world: &World) -> io::Result<()> {
    let gateway = Endpoint::through_gateway(world, &world.machine_via_gateway("alice"));
    let direct = Endpoint::direct(world, &gateway);
    let labels = [
        "list, s",
        "list without the gateway, s",
        "issuer memory, MB",
    ];
    compare("pods of 2 KB", 10_000, labels, |count| {
        world.cluster.add_pods(0..count, 1000);
        let best_of_two =
            |endpoint: &Endpoint| endpoint.time_list(Http2).min(endpoint.time_list(Http2));
        [
            best_of_two(&gateway),
            best_of_two(&direct),
            megabytes(world.issuer.memory()),
        ]
    })
}

pub(crate) fn watches(world: &World) -> io::Result<()> {
    world.cluster.add_pod("small", 0);
    let active_users = (0..11).map(|number| {
        let name = format!("user-{number}");
        world.idp.set_user(&name, &json!({"groups": ["dev"]}));
        Endpoint::through_gateway(world, &world.machine_without_desktop(&name))
    });
    let (active_users, mut open_watches) = (active_users.collect::<Vec<_>>(), Vec::new());
    let labels = [
        "opening the last 1,000 watches, s",
        "another user's GET, p50, ms",
        "issuer memory, MB",
    ];
    compare("watches, each with a connection", 1000, labels, |count| {
        let mut seconds = 0.0;
        // Each user opens 1,000 watches, the per-user limit. The first opens 999, so that one of
        // the gateway's 10,000 connections stays free for the latency measurement.
        for user in &active_users[open_watches.len()..count / 1000] {
            seconds = elapsed_seconds(|| {
                open_watches.push(
                    user.open_idle_watches(Http1, if open_watches.is_empty() { 999 } else { 1000 }),
                )
            });
        }
        [
            seconds,
            active_users[10].latency(Http2, 50),
            megabytes(world.issuer.memory()),
        ]
    })?;
    let _last_watch = active_users[10].open_idle_watches(Http1, 1);
    print_rejection(&active_users[10])?;
    world
        .cluster
        .revoke("all", &json!({"target": {"group": "dev"}}));
    let seconds = elapsed_seconds(|| {
        within(TIMEOUT, "all watches are closed", || {
            let metrics = world.issuer.metrics();
            metrics.contains("gatepass_gateway_open_requests 0\n")
        });
    });
    print_line(format!(
        "  a revocation closes all watches in {seconds:.2} s"
    ))
}

pub(crate) fn revocations(world: &World) -> io::Result<()> {
    world.cluster.add_pod("small", 0);
    let mut endpoint = Endpoint::through_gateway(world, &world.machine_via_gateway("alice"));
    let labels = ["replica startup, s", "GET, p50, ms", "issuer memory, MB"];
    compare("revocations", 10_000, labels, |count| {
        // Without the generation, a replica would take each revocation for a new one, and audit it.
        let accepted_status = json!({"conditions": [
            {"type": "Accepted", "status": "True", "reason": "Checked", "observedGeneration": 1},
        ]});
        let objects = (0..count).map(|number| {
            let name = format!("left-{number}");
            let mut object = revocation(
                &name,
                &json!({"target": {"user": name}, "reason": "left the company"}),
            );
            object["status"] = accepted_status.clone();
            object
        });
        let path = "/apis/gatepass.dev/v1alpha1/revocations";
        world
            .cluster
            .write_to_etcd("gatepass.dev/revocations", path, objects);
        let mut replica = None;
        let startup_seconds = elapsed_seconds(|| replica = Some(world.issuer.replica("fresh")));
        let replica = replica.expect("the replica has started");
        endpoint.port = replica.port;
        [
            startup_seconds,
            endpoint.latency(Http2, 50),
            megabytes(replica.memory()),
        ]
    })
}

pub(crate) fn groups(world: &World) -> io::Result<()> {
    world.cluster.add_pod("small", 0);
    let machine_with_groups = |count: usize| {
        // The names are as long as Entra ID's group IDs.
        let groups = (1..count).map(|number| format!("{number:036}"));
        let groups: Vec<_> = groups.chain(["dev".into()]).collect();
        let name = format!("in-{count}");
        world.idp.set_user(&name, &json!({"groups": groups}));
        world.machine_without_desktop(&name)
    };
    let labels = [
        "login, s",
        "GET, p50, ms",
        "opening 500 watches, s",
        "issuer memory with 500 watches, MB",
    ];
    compare("groups of a user", 100, labels, |count| {
        let machine = machine_with_groups(count);
        let login_seconds =
            elapsed_seconds(|| drop(machine.get_credential(&world.issuer).expect_ok()));
        let (endpoint, mut watches) = (Endpoint::through_gateway(world, &machine), Vec::new());
        let (latency, watch_seconds) = (
            endpoint.latency(Http2, 50),
            elapsed_seconds(|| watches = endpoint.open_idle_watches(Http2, 500)),
        );
        [
            login_seconds,
            latency,
            watch_seconds,
            megabytes(world.issuer.memory()),
        ]
    })?;
    let refused = machine_with_groups(2000)
        .get_credential(&world.issuer)
        .expect_refused(&["groups"]);
    let message = refused.stderr.lines().rfind(|line| line.contains("groups"));
    print_line(format!(
        "  login with 2,000 groups: {}",
        message.expect("the error mentions groups")
    ))
}

pub(crate) fn kubectls(world: &World) -> io::Result<()> {
    let alice = world.machine_via_gateway("alice");
    alice.configure(|config| config["log"] = "warn".into());
    alice.whoami();
    let run_concurrently = |count, kubeconfig: Option<PathBuf>| {
        // Each process waits for EOF on stdin, so that all start at the same time. At normal
        // priority, they would starve etcd on this machine until the gateway fails closed.
        let script = "read _; exec kubectl get --raw=/api >/dev/null";
        let mut kubectl = alice.command("nice");
        kubectl.args(["-n", "19", "sh", "-c", script]);
        kubectl
            .envs(kubeconfig.map(|file| ("KUBECONFIG", file)))
            .stdin(Stdio::piped());
        let mut children: Vec<_> = (0..count)
            .map(|_| kubectl.spawn().expect("sh runs"))
            .collect();
        elapsed_seconds(|| {
            children
                .iter_mut()
                .for_each(|child| drop(child.stdin.take()));
            for mut child in children {
                assert!(child.wait().is_ok_and(|status| status.success()));
            }
        })
    };
    let labels = [
        "time until all finish, s",
        "time without Gatepass, s",
        "certificates issued",
    ];
    compare(
        "concurrent kubectls, expired credential",
        50,
        labels,
        |count| {
            alice.forget_credential();
            let issued_before = world.issuer.issued_count();
            let gateway_seconds = run_concurrently(count, None);
            let direct_seconds = run_concurrently(count, Some(world.cluster.admin_kubeconfig()));
            [
                gateway_seconds,
                direct_seconds,
                (world.issuer.issued_count() - issued_before) as f64,
            ]
        },
    )
}

//! Part of `make bench`: measures the gateway's overhead. `gateway-bench PART…` runs only the named
//! [`PARTS`]. `ISSUERS=program:program` adds other builds of the issuer, and `GATEWAYS` adds other
//! gateways: see [`proxies`].

mod builds;
mod cgroup;
mod comparison;
mod cost;
mod distant;
mod endpoint;
mod neighbors;
mod proxies;
mod scaling;
mod vpn_drop;

use std::io;
use std::process::ExitCode;
use std::time::Instant;

use harness::demo::run;
use harness::issuer::Replica;
use harness::net::http::runtime;
use harness::system::paths::programs_from_env;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;

type Part = fn(&World) -> io::Result<()>;

/// Each part gets its own API server and issuer.
const PARTS: [(&str, Part); 15] = [
    ("beside", comparison::direct_access_and_proxies),
    ("distant", distant::requests),
    ("streaming", cost::streaming),
    ("cpu", cost::cpu_time),
    ("h2load", cost::under_h2load),
    ("writes", builds::audited_writes),
    ("instructions", builds::instructions),
    ("neighbors", neighbors::latency),
    ("idle", comparison::idle_watches),
    ("pods", scaling::pods),
    ("watches", scaling::watches),
    ("revocations", scaling::revocations),
    ("groups", scaling::groups),
    ("kubectls", scaling::kubectls),
    ("vpn-drop", vpn_drop::measure),
];
const PODS: &str = "/api/v1/namespaces/default/pods";
/// A dry run sends the same bytes as a write, and leaves etcd the same for every round.
const WRITE_PATH: &str = "/api/v1/namespaces/default/configmaps?dryRun=All";
static DIRS: TestDirs = TestDirs::new("gateway-bench");

fn main() -> ExitCode {
    let selected: Vec<_> = std::env::args().skip(1).collect();
    run(|| {
        let _runtime_guard = runtime().enter();
        let maximum = getrlimit(Resource::Nofile).maximum;
        let current = maximum;
        setrlimit(Resource::Nofile, Rlimit { current, maximum })?;
        for (name, measure) in PARTS {
            if selected.is_empty() || selected.iter().any(|part| part == name) {
                let mut world = World::behind_gateway_with(&DIRS, name, &[]);
                // Extend the credentials' lifetime, because a part never renews them and may run
                // for more than the default ten minutes.
                world.idp.set(&json!({"ttl": {"IdToken": 3600}}));
                world.issuer.edit(|config| {
                    config["certificate"]["ttl"] = "1h".into();
                    config["gateway"]["bearerTokens"] = "whenNeeded".into();
                });
                world.issuer.restart();
                world.cluster.allow_list_pods("dev");
                measure(&world)?;
            }
        }
        Ok(())
    })
}

/// Starts the issuer, followed by the other builds of it that the variable `ISSUERS` lists.
fn start_replicas(world: &World) -> Vec<(String, Replica)> {
    let mut replicas = vec![("gateway".to_owned(), world.issuer.replica("measured"))];
    for (number, program) in programs_from_env("ISSUERS").enumerate() {
        let name = program.display().to_string();
        let replica = world
            .issuer
            .replica_from_binary(program, &format!("other-{number}"), |_| {});
        replicas.push((name, replica));
    }
    replicas
}

fn allow_writes(world: &World) {
    let binding = "create clusterrolebinding writer --clusterrole=cluster-admin --user=alice";
    world
        .cluster
        .admin_ok(&binding.split(' ').collect::<Vec<_>>());
}

fn elapsed_seconds<T>(work: impl FnOnce() -> T) -> f64 {
    let start = Instant::now();
    work();
    start.elapsed().as_secs_f64()
}

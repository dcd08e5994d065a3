//! Compares the gateway with direct API server access and with other proxies.
//!
//! The two endpoints of a row are measured alternately, so machine noise affects both equally. Only
//! the ratio is meaningful.

use std::io;
use std::time::Duration;

use harness::demo::print_line;
use harness::rounds::{alternate, quartiles};
use harness::system::paths::programs_from_env;
use harness::world::World;

use crate::endpoint::{Endpoint, Protocol};
use crate::{proxies, start_replicas};

/// How long each row is measured.
const ROW_DURATION: Duration = Duration::from_secs(40);
const WATCHES: usize = 1000;

pub(crate) fn direct_access_and_proxies(world: &World) -> io::Result<()> {
    world.cluster.add_pods(0..10_000, 10_000);
    world.cluster.add_pod("small", 10_000);
    let gateway = Endpoint::through_gateway(world, &world.machine_via_gateway("alice"));
    let direct = Endpoint::direct(world, &gateway);
    let (_process, haproxy) = proxies::start_haproxy(world, &direct);
    for (protocol, name) in Protocol::BOTH {
        print_heading(&format!("{name} clients"))?;
        let p50 = |endpoint: &Endpoint| endpoint.latency(protocol, 50);
        let (list, watch) = (
            |endpoint: &Endpoint| endpoint.time_list(protocol),
            |endpoint: &Endpoint| endpoint.time_watch(protocol),
        );
        let throughput = |endpoint: &Endpoint| endpoint.throughput(protocol, 32);
        // With this many clients, the gateway multiplexes read requests over shared connections to
        // the API server.
        let burst = |endpoint: &Endpoint| endpoint.throughput(protocol, 200);
        let row = |label, baseline: (&str, &Endpoint), goal, measure: &dyn Fn(&Endpoint) -> f64| {
            print_row(label, &gateway, baseline, goal, measure)
        };
        row("GET, p50, ms", ("direct", &direct), "≤ 1.05", &p50)?;
        row("GET, p50, ms", ("haproxy", &haproxy), "", &p50)?;
        row("requests/s", ("haproxy", &haproxy), "≥ 1", &throughput)?;
        row("requests/s, 200 clients", ("haproxy", &haproxy), "", &burst)?;
        for program in programs_from_env("GATEWAYS").filter(|_| protocol == Protocol::Http2) {
            let (_process, name, third_party) =
                proxies::start_third_party(world, &direct, &program);
            row("GET, p50, ms", (&name, &third_party), "", &p50)?;
            row("requests/s", (&name, &third_party), "", &throughput)?;
            row("list of 10,000 pods, s", (&name, &third_party), "", &list)?;
            row("100 MB of a watch, s", (&name, &third_party), "", &watch)?;
        }
    }
    Ok(())
}

pub(crate) fn print_heading(title: &str) -> io::Result<()> {
    print_line(format!(
        "\n{title}. Columns: gateway median, baseline median, median ratio, its interquartile \
         range, rounds, goal"
    ))
}

pub(crate) fn print_row<E>(
    label: &str,
    gateway: &E,
    (name, baseline): (&str, &E),
    goal: &str,
    measure: &dyn Fn(&E) -> f64,
) -> io::Result<()> {
    let rounds = alternate(ROW_DURATION, &[gateway, baseline], |endpoint| {
        measure(endpoint)
    });
    let [gateway_median, baseline_median] =
        [0, 1].map(|index| quartiles(&rounds, |round| round[index])[1]);
    let ([low, ratio, high], round_count) = (
        quartiles(&rounds, |round| round[0] / round[1]),
        rounds.len(),
    );
    print_line(format!(
        "{label:<24}{gateway_median:>9.2} gateway{baseline_median:>9.2} {name:<16}{ratio:>5.2}  \
         {low:.2}–{high:.2}{round_count:>4}  {goal}"
    ))
}

/// Measures the memory and connections that idle watches cost a freshly started replica of each build.
pub(crate) fn idle_watches(world: &World) -> io::Result<()> {
    print_line("\n1,000 idle watches (goal: at most 40 KB each)")?;
    let mut endpoint = Endpoint::through_gateway(world, &world.machine_via_gateway("alice"));
    for (protocol, name) in Protocol::BOTH {
        // The watches stay open, so that no connection closes while the next build is measured.
        let (replicas, mut watches) = (start_replicas(world), Vec::new());
        for (build, replica) in &replicas {
            endpoint.port = replica.port;
            endpoint.time_list(protocol);
            let (memory_before, connections_before) =
                (replica.memory(), world.cluster.connections());

            watches.push(endpoint.open_idle_watches(protocol, WATCHES));

            let kb_per_watch = f64::from(replica.memory() - memory_before) / WATCHES as f64;
            let connections = world.cluster.connections() - connections_before;
            print_line(format!(
                "{name:<11}{kb_per_watch:>9.2} KB per watch, {connections} connections to the API \
                 server  {build}"
            ))?;
        }
    }
    Ok(())
}

//! The gateway beside direct access to the API server, and beside other proxies.
//!
//! Both ways of a row are measured in turn, so that noise on the machine meets them alike. What counts is the ratio.

use std::io;

use e2e::stage::say;
use e2e::world::World;

use crate::proxies;
use crate::way::{Protocol, Way};

const ROUNDS: usize = 7;
const WATCHES: usize = 1000;

pub(crate) fn direct_access_and_proxies(world: &World) -> io::Result<()> {
    world.cluster.add_pods(0..10_000, 10_000);
    world.cluster.add_pod("small", 10_000);
    let gateway = Way::through_gateway(world, &world.machine_at_gateway("alice"));
    let direct = Way::direct(world, &gateway);
    let (_running, haproxy) = proxies::haproxy(world, &direct);
    for (protocol, name) in Protocol::BOTH {
        say(format!(
            "\nClients with {name}: medians of {ROUNDS} rounds, their ratio, its spread, the goal"
        ))?;
        let p50 = |way: &Way| way.latency(protocol, 50);
        let (list, stream) = (|way: &Way| way.list(protocol), |way: &Way| way.stream(protocol));
        let throughput = |way: &Way| way.throughput(protocol);
        let row = |what, other: (&str, &Way), goal, measure: &dyn Fn(&Way) -> f64| {
            row(what, &gateway, other, goal, measure)
        };
        row("GET, p50, ms", ("direct", &direct), "≤ 1.05", &p50)?;
        row("GET, p50, ms", ("haproxy", &haproxy), "", &p50)?;
        row("requests/s", ("haproxy", &haproxy), "≥ 1", &throughput)?;
        row("list of 10,000 pods, s", ("direct", &direct), "≤ 1.05", &list)?;
        row("100 MB of a watch, s", ("direct", &direct), "≤ 1.05", &stream)?;
        for program in proxies::others().filter(|_| protocol == Protocol::Http2) {
            let (_running, name, other) = proxies::other(world, &direct, &program);
            row("GET, p50, ms", (&name, &other), "", &p50)?;
            row("requests/s", (&name, &other), "", &throughput)?;
            row("list of 10,000 pods, s", (&name, &other), "", &list)?;
            row("100 MB of a watch, s", (&name, &other), "", &stream)?;
        }
    }
    Ok(())
}

fn row(
    what: &str,
    gateway: &Way,
    (name, other): (&str, &Way),
    goal: &str,
    measure: &dyn Fn(&Way) -> f64,
) -> io::Result<()> {
    let rounds = [(); ROUNDS].map(|()| (measure(gateway), measure(other)));
    let sorted = |value: fn((f64, f64)) -> f64| {
        let mut values = rounds.map(value);
        values.sort_by(f64::total_cmp);
        values
    };
    let (ours, theirs) = (
        sorted(|round| round.0)[ROUNDS / 2],
        sorted(|round| round.1)[ROUNDS / 2],
    );
    let (ratio, [lowest, .., highest]) = (ours / theirs, sorted(|round| round.0 / round.1));
    say(format!(
        "{what:<24}{ours:>9.2} gateway{theirs:>9.2} {name:<16}{ratio:>5.2}  {lowest:.2}–{highest:.2}  {goal}"
    ))
}

/// What a replica that was just started needs for watches.
pub(crate) fn idle_watches(world: &World) -> io::Result<()> {
    say("\n1,000 idle watches (goals: 40 KB each, 20 connections to the API server)")?;
    let mut way = Way::through_gateway(world, &world.machine_at_gateway("alice"));
    for (protocol, name) in Protocol::BOTH {
        let replica = world.issuer.replica("fresh");
        way.port = replica.port;
        way.list(protocol);
        let (memory, connections) = (replica.memory(), world.cluster.connections());
        let _open = way.idle_watches(protocol, WATCHES);
        let each = f64::from(replica.memory() - memory) / WATCHES as f64;
        let connections = world.cluster.connections() - connections;
        say(format!(
            "clients with {name:<11}{each:>9.1} KB each, {connections} connections"
        ))?;
    }
    Ok(())
}

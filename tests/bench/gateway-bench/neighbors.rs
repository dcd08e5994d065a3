//! Measures how much other work on a replica delays a small GET, for the issuer and for the other
//! builds of it that `ISSUERS` lists.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use harness::demo::print_line;
use harness::issuer::exchange::ManualLogin;
use harness::rounds::{alternate, quartiles};
use harness::world::World;

use crate::endpoint::Endpoint;
use crate::endpoint::Protocol::Http2;
use crate::start_replicas;

const TABLE_DURATION: Duration = Duration::from_secs(45);

pub(crate) fn latency(world: &World) -> io::Result<()> {
    world.cluster.add_pods(0..2_000, 10_000);
    world.cluster.add_pod("small", 10_000);
    let gateway = Endpoint::through_gateway(world, &world.machine_via_gateway("alice"));
    let replicas = start_replicas(world);
    let mut routes = Vec::new();
    for (name, replica) in &replicas {
        let mut endpoint = gateway.clone();
        endpoint.port = replica.port;
        routes.push((name.as_str(), endpoint));
    }
    print_table("clients list pods", 4, &routes, |endpoint| {
        endpoint.time_list(Http2);
    })?;
    let login = ManualLogin::new(&world.idp, "alice");
    print_table("clients request certificates", 16, &routes, |endpoint| {
        let url = format!("https://localhost:{}", endpoint.port);
        let credential = login.credential_at(&url, &world.issuer);
        credential.expect("the issuer signs a certificate");
    })
}

/// Prints the latency while each of `clients` threads repeats `load`.
fn print_table(
    activity: &str,
    clients: usize,
    routes: &[(&str, Endpoint)],
    load: impl Fn(&Endpoint) + Sync,
) -> io::Result<()> {
    let rounds = alternate(TABLE_DURATION, routes, |(_, endpoint)| {
        let is_measured = AtomicBool::new(false);
        std::thread::scope(|scope| {
            for _ in 0..clients {
                scope.spawn(|| {
                    while !is_measured.load(Ordering::Relaxed) {
                        load(endpoint);
                    }
                });
            }
            let latency = endpoint.latency(Http2, 99);
            is_measured.store(true, Ordering::Relaxed);
            latency
        })
    });
    print_line(format!(
        "\nms per small GET at the 99th percentile while {clients} {activity}, {} rounds\n   \
         median  quartiles",
        rounds.len()
    ))?;
    for (index, (name, _)) in routes.iter().enumerate() {
        let [low, median, high] = quartiles(&rounds, |round| round[index]);
        print_line(format!("{median:>9.1}  {low:.1}–{high:.1}  {name}"))?;
    }
    Ok(())
}

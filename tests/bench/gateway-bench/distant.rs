//! Compares the gateway with direct API server access, each over a line with 100 ms round trips.

use std::io;
use std::time::Duration;

use harness::net::http2::Http2Client;
use harness::net::line::{Line, Speed};
use harness::world::World;
use serde_json::json;

use crate::comparison::{print_heading, print_row};
use crate::endpoint::Endpoint;
use crate::{PODS, WRITE_PATH, allow_writes, elapsed_seconds, start_replicas};

const SPEED: Speed = Speed::with_round_trip(Duration::from_millis(100));

pub(crate) fn requests(world: &World) -> io::Result<()> {
    world.cluster.add_pods(0..1000, 10_000);
    world.cluster.add_pod("small", 10_000);
    allow_writes(world);

    let gateway = Endpoint::through_gateway(world, &world.machine_via_gateway("alice"));
    let direct = connect(&Endpoint::direct(world, &gateway));

    for (name, replica) in start_replicas(world) {
        let endpoint = Endpoint {
            port: replica.port,
            ..gateway.clone()
        };
        print_heading(&format!("100 ms round trips on an open connection: {name}"))?;
        print_rows(&connect(&endpoint), &direct)?;
    }
    Ok(())
}

fn print_rows(gateway: &Http2Client, direct: &Http2Client) -> io::Result<()> {
    let read = |client: &Http2Client, path: &str| {
        assert_eq!(client.get(&format!("{PODS}{path}")).finish(), 200);
    };
    let config_map = json!({"metadata": {"name": "large"}, "data": {"text": "x".repeat(800_000)}});
    let config_map = config_map.to_string();
    let write = |client: &Http2Client, count: usize| {
        let writes: Vec<_> = (0..count)
            .map(|_| client.post(WRITE_PATH, &config_map))
            .collect();
        assert!(writes.into_iter().all(|write| write.finish() == 201));
    };
    let row = |label, request: &dyn Fn(&Http2Client)| {
        let seconds = |client: &Http2Client| elapsed_seconds(|| request(client));
        print_row(label, gateway, ("direct", direct), "≤ 1.1", &seconds)
    };

    row("GET, s", &|client| read(client, "/small"))?;
    row("list of 1,000 pods, s", &|client| read(client, ""))?;
    row("write of 800 KB, s", &|client| write(client, 1))?;
    row("ten such writes, s", &|client| write(client, 10))
}

fn connect(endpoint: &Endpoint) -> Http2Client {
    let identity = endpoint.identity.as_ref().expect("a client certificate");
    let line = Line::with_speed(endpoint.port, SPEED);
    Http2Client::connect(line.port, &endpoint.ca, identity)
}

//! Measurements that compare builds of the issuer with each other.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use harness::demo::print_line;
use harness::net::http2::Http2Client;
use harness::rounds::{alternate, quartiles};
use harness::system::paths::{binary, programs_from_env};
use harness::world::World;
use serde_json::json;

use crate::endpoint::{Endpoint, Protocol};
use crate::{WRITE_PATH, allow_writes, elapsed_seconds, start_replicas};

const WRITES_TABLE_DURATION: Duration = Duration::from_secs(30);
const WRITES_PER_ROUND: u32 = 100;
/// The difference between these two runs leaves out the start, the handshakes and the shutdown.
const GETS: [u64; 2] = [500, 5500];

/// Times small writes, each of which waits for its audit record.
pub(crate) fn audited_writes(world: &World) -> io::Result<()> {
    allow_writes(world);
    let gateway = Endpoint::through_gateway(world, &world.machine_via_gateway("alice"));
    let identity = gateway.identity.as_ref().expect("a client certificate");
    let replicas = start_replicas(world);
    let clients: Vec<_> = replicas
        .iter()
        .map(|(_, replica)| Http2Client::connect(replica.port, &gateway.ca, identity))
        .collect();

    let config_map = json!({"metadata": {"name": "small"}}).to_string();
    let rounds = alternate(WRITES_TABLE_DURATION, &clients, |client| {
        let seconds = elapsed_seconds(|| {
            for _ in 0..WRITES_PER_ROUND {
                assert_eq!(client.post(WRITE_PATH, &config_map).finish(), 201);
            }
        });
        1e3 * seconds / f64::from(WRITES_PER_ROUND)
    });

    print_line(format!(
        "\nAn audited write, {} rounds\n       ms  gateway / this row",
        rounds.len()
    ))?;
    for (index, (name, _)) in replicas.iter().enumerate() {
        let [_, median, _] = quartiles(&rounds, |round| round[index]);
        let [low, ratio, high] = quartiles(&rounds, |round| round[0] / round[index]);
        print_line(format!(
            "{median:>9.3}{ratio:>7.2}  {low:.2}–{high:.2}  {name}"
        ))?;
    }
    Ok(())
}

/// Counts each build's instructions for a small GET on one HTTP/2 connection, with callgrind.
pub(crate) fn instructions(world: &World) -> io::Result<()> {
    world.cluster.add_pod("small", 0);
    let gateway = Endpoint::through_gateway(world, &world.machine_via_gateway("alice"));

    let mut builds = vec![binary("gatepass-issuer")];
    builds.extend(programs_from_env("ISSUERS"));

    print_line("\nInstructions for a small GET")?;
    for build in builds {
        let [few, many] = GETS;
        let count = |gets| count_instructions(world, &gateway, &build, gets);
        let per_get = (count(many)? - count(few)?) / (many - few);
        print_line(format!("{per_get:>9}  {}", build.display()))?;
    }
    Ok(())
}

/// Runs a replica under callgrind for `gets` requests, and returns all of its instructions.
fn count_instructions(
    world: &World,
    gateway: &Endpoint,
    build: &Path,
    gets: u64,
) -> io::Result<u64> {
    let (wrapper, profile) = (world.dir.join("callgrind"), world.dir.join("profile"));
    let script = format!(
        "#!/bin/sh\nexec valgrind --tool=callgrind --callgrind-out-file='{}' '{}' \"$@\"\n",
        profile.display(),
        build.canonicalize()?.display()
    );
    fs::write(&wrapper, script)?;
    fs::set_permissions(&wrapper, Permissions::from_mode(0o755))?;

    let replica = world.issuer.replica_from_binary(wrapper, "counted", |_| {});
    let endpoint = Endpoint {
        port: replica.port,
        ..gateway.clone()
    };
    let mut connection = endpoint.connect(Protocol::Http2);
    for _ in 0..gets {
        connection.get("/small");
    }
    drop(connection);
    assert!(replica.stop().success());

    let report = fs::read_to_string(&profile)?;
    let total = report
        .lines()
        .find_map(|line| line.strip_prefix("totals: ")?.parse().ok());
    Ok(total.expect("callgrind reports a total"))
}

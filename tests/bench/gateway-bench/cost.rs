//! Compares the overhead of the gateway and HAProxy: the time that each adds to large responses,
//! and the CPU time that each uses.

use std::io;
use std::time::Duration;

use harness::demo::print_line;
use harness::issuer::Replica;
use harness::rounds::{alternate, quartiles};
use harness::world::World;

use crate::endpoint::{Endpoint, Protocol};
use crate::{elapsed_seconds, proxies, start_replicas};

/// How long each table is measured.
const STREAMING_TABLE_DURATION: Duration = Duration::from_secs(60);
const CPU_TABLE_DURATION: Duration = Duration::from_secs(40);
/// The values of `get-credential --credential` other than `both`, which kubectl uses.
const OTHER_CREDENTIAL_FORMS: [&str; 2] = ["certificate", "token"];
/// The idle watches that share a connection to the API server with the measured one.
const MANY_WATCHES: usize = 50;
const CLIENTS: usize = 32;
const REQUESTS_PER_CLIENT: usize = 25;

/// One way to reach the API server.
struct Route<'a> {
    name: String,
    endpoint: Endpoint,
    /// Returns the CPU time that the proxy has used so far.
    cpu_time: Box<dyn Fn() -> Duration + 'a>,
}

impl<'a> Route<'a> {
    fn new(
        name: impl Into<String>,
        endpoint: Endpoint,
        cpu_time: impl Fn() -> Duration + 'a,
    ) -> Self {
        Self {
            name: name.into(),
            endpoint,
            cpu_time: Box::new(cpu_time),
        }
    }

    fn via_replica(name: impl Into<String>, replica: &'a Replica, mut endpoint: Endpoint) -> Self {
        endpoint.port = replica.port;
        Self::new(name, endpoint, || replica.cpu_time())
    }

    /// Returns the proxy's CPU seconds per unit of work. `work` returns the number of units.
    fn cpu_per_unit(&self, work: impl FnOnce() -> f64) -> f64 {
        let before = (self.cpu_time)();
        let units = work();
        (self.cpu_time)().saturating_sub(before).as_secs_f64() / units
    }
}

/// Times a large list and a watch through HAProxy, directly, and through each build of the issuer.
pub(crate) fn streaming(world: &World) -> io::Result<()> {
    world.cluster.add_pods(0..10_000, 10_000);
    world.cluster.add_pod("small", 10_000);
    let gateway = Endpoint::through_gateway(world, &world.machine_via_gateway("alice"));
    let direct = Endpoint::direct(world, &gateway);
    let (process, haproxy) = proxies::start_haproxy(world, &direct);
    let replicas = start_replicas(world);
    let crowded = world.issuer.replica("crowded");
    let mut routes = vec![
        Route::new("haproxy", haproxy, || process.cpu_time()),
        Route::new("direct", direct, Duration::default),
    ];
    for (name, replica) in &replicas {
        routes.push(Route::via_replica(name, replica, gateway.clone()));
    }
    let route = Route::via_replica("gateway with many open watches", &crowded, gateway.clone());
    let mut connection = route.endpoint.connect(Protocol::Http2);
    let _idle_watches: Vec<_> = (0..MANY_WATCHES)
        .map(|_| connection.open("?watch=true&fieldSelector=metadata.name=none"))
        .collect();
    routes.push(route);
    for (protocol, name) in Protocol::BOTH {
        let title = format!("List of 10,000 pods over {name}");
        print_streaming_table(world, &title, &routes, |endpoint| {
            endpoint.connect(protocol).get("")
        })?;
        let title = format!("100 MB of a watch over {name}");
        print_streaming_table(world, &title, &routes, |endpoint| {
            endpoint.connect(protocol).read_watch()
        })?;
    }
    Ok(())
}

/// The first route is the baseline. `download` returns the number of bytes read.
fn print_streaming_table(
    world: &World,
    title: &str,
    routes: &[Route<'_>],
    download: impl Fn(&Endpoint) -> usize,
) -> io::Result<()> {
    let rounds = alternate(STREAMING_TABLE_DURATION, routes, |route| {
        let (cpu_before, mut seconds, mut bytes) = (world.cluster.cpu_time(), 0.0, 0);
        let proxy_cpu = route.cpu_per_unit(|| {
            seconds = elapsed_seconds(|| bytes = download(&route.endpoint));
            gigabytes(bytes)
        });
        let api_server_cpu = world.cluster.cpu_time().saturating_sub(cpu_before);
        [
            seconds,
            proxy_cpu,
            api_server_cpu.as_secs_f64() / gigabytes(bytes),
        ]
    });
    print_line(format!(
        "\n{title}, {} rounds\n  seconds  ratio  quartiles  CPU s/GB: proxy  API server",
        rounds.len()
    ))?;
    for (index, Route { name, .. }) in routes.iter().enumerate() {
        let [seconds, proxy_cpu, api_server_cpu] =
            [0, 1, 2].map(|column| quartiles(&rounds, |round| round[index][column])[1]);
        let [low, ratio, high] = quartiles(&rounds, |round| round[index][0] / round[0][0]);
        print_line(format!(
            "{seconds:>9.2}{ratio:>7.2}  \
             {low:.2}–{high:.2}{proxy_cpu:>17.2}{api_server_cpu:>12.2}  {name}"
        ))?;
    }
    Ok(())
}

/// Measures the CPU time of HAProxy, of each build of the issuer, and of the gateway with each
/// credential form. Handshakes are not included.
pub(crate) fn cpu_time(world: &World) -> io::Result<()> {
    world.cluster.add_pods(0..2_000, 10_000);
    world.cluster.add_pod("small", 10_000);
    let alice = world.machine_via_gateway("alice");
    let gateway = Endpoint::through_gateway(world, &alice);
    let (process, haproxy) = proxies::start_haproxy(world, &Endpoint::direct(world, &gateway));
    let replicas = start_replicas(world);
    let mut routes = vec![Route::new("haproxy", haproxy, || process.cpu_time())];
    for (name, replica) in &replicas {
        routes.push(Route::via_replica(name, replica, gateway.clone()));
    }
    for form in OTHER_CREDENTIAL_FORMS {
        let name = format!("gateway, --credential {form}");
        let endpoint = Endpoint::with_credential(world, &alice, form);
        routes.push(Route::via_replica(name, &replicas[0].1, endpoint));
    }
    for (protocol, name) in Protocol::BOTH {
        let title = format!("µs per small GET over {name}, {CLIENTS} clients");
        print_cpu_table(&title, &routes, |route| {
            let connections = route.endpoint.connect_all(protocol, CLIENTS);
            1e6 * route.cpu_per_unit(|| connections.get_concurrently(REQUESTS_PER_CLIENT) as f64)
        })?;
        let title = format!("seconds per GB of a list over {name}");
        print_cpu_table(&title, &routes, |route| {
            let mut connection = route.endpoint.connect(protocol);
            route.cpu_per_unit(|| gigabytes(connection.get("")))
        })?;
    }
    Ok(())
}

/// Measures the CPU time of small requests from a few fast clients that have only a bearer token.
pub(crate) fn under_h2load(world: &World) -> io::Result<()> {
    world.cluster.add_pod("small", 0);
    let gateway = Endpoint::with_credential(world, &world.machine_via_gateway("alice"), "token");
    let (process, haproxy) = proxies::start_haproxy(world, &Endpoint::direct(world, &gateway));
    let replicas = start_replicas(world);
    let mut routes = vec![Route::new("haproxy", haproxy, || process.cpu_time())];
    for (name, replica) in &replicas {
        routes.push(Route::via_replica(name, replica, gateway.clone()));
    }
    for (protocol, name) in Protocol::BOTH {
        let title = format!("µs per GET from h2load over {name}");
        print_cpu_table(&title, &routes, |route| {
            1e6 * route.cpu_per_unit(|| route.endpoint.run_h2load(protocol) as f64)
        })?;
    }
    Ok(())
}

/// The first route is the baseline.
fn print_cpu_table(
    title: &str,
    routes: &[Route<'_>],
    measure: impl Fn(&Route<'_>) -> f64,
) -> io::Result<()> {
    let rounds = alternate(CPU_TABLE_DURATION, routes, measure);
    print_line(format!(
        "\nCPU {title}, {} rounds\n   median  ratio  quartiles",
        rounds.len()
    ))?;
    for (index, Route { name, .. }) in routes.iter().enumerate() {
        let [_, median, _] = quartiles(&rounds, |round| round[index]);
        let [low, ratio, high] = quartiles(&rounds, |round| round[index] / round[0]);
        print_line(format!(
            "{median:>9.2}{ratio:>7.2}  {low:.2}–{high:.2}  {name}"
        ))?;
    }
    Ok(())
}

fn gigabytes(bytes: usize) -> f64 {
    bytes as f64 / 1e9
}

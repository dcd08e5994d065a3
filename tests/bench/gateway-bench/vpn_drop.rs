//! A company's VPN drops: its clients stop reading their busy watches, but their connections stay
//! open. The replica must stay within the chart's memory limit, and serve another user throughout.
//!
//! This happens twice in one process, because the allocator keeps memory that was freed.
//! `STALLED_WATCHES` changes the number of watches.

use std::io;
use std::process::Command;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use harness::demo::print_line;
use harness::issuer::Replica;
use harness::net::http::{Http, runtime};
use harness::system::paths::{binary, env_var};
use harness::system::process::until;
use harness::world::World;
use http_body_util::BodyExt as _;
use hyper::Response;
use hyper::body::Incoming;
use serde_json::json;
use tokio::runtime::Runtime;
use tokio::time::{sleep, timeout};

use crate::PODS;
use crate::cgroup::Cgroup;
use crate::endpoint::Protocol::Http2;
use crate::endpoint::{Connection, Endpoint};

/// The chart's memory limit.
const MEMORY_LIMIT: u64 = 1 << 30;
const DEFAULT_WATCHES: usize = 4000;
const WATCHES_PER_CONNECTION: usize = 4;
/// The connections share a few logins, because a login takes long. Each user stays within the
/// gateway's limit.
const CONNECTIONS_PER_USER: usize = 100;
const EVENTS: usize = 30;
/// The size of a typical pod.
const EVENT_LEN: usize = 15_000;
/// The name of each drop, and the pause after each of its events.
const DROPS: [(&str, Duration); 2] = [
    ("first, an event every 2 s", Duration::from_secs(2)),
    ("second, all events at once", Duration::ZERO),
];
/// How long the measurement continues after the last event.
const SETTLING_TIME: Duration = Duration::from_secs(20);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
const REQUEST_INTERVAL: Duration = Duration::from_millis(500);
/// A request of the working user fails if it takes longer than this.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

struct Scenario<'a> {
    world: &'a World,
    replica: &'a Replica,
    working_user: Endpoint,
    /// One for each connection that stalls.
    stalling_clients: Vec<Endpoint>,
}

/// Clients that read from their sockets only while their runtime runs, which it does only while
/// they connect.
struct StalledClients {
    _watches: Vec<(Connection, Vec<Response<Incoming>>)>,
    _runtime: Runtime,
}

/// The largest samples, in bytes. Each can be from a different moment.
#[derive(Default)]
struct Peaks {
    heap: u64,
    sockets: u64,
    total: u64,
}

struct Outcome {
    peaks: Peaks,
    requests: usize,
    failed_requests: usize,
    has_received_all_events: bool,
}

pub(crate) fn measure(world: &World) -> io::Result<()> {
    let watches = match env_var("STALLED_WATCHES") {
        Some(count) => count.to_string_lossy().parse().map_err(io::Error::other)?,
        None => DEFAULT_WATCHES,
    };
    world.cluster.add_pod("small", EVENT_LEN);
    print_line(format!(
        "\nVPN drop: {watches} stalled watches, each with {EVENTS} events of {} KB",
        EVENT_LEN / 1000
    ))?;

    // The replica is dropped first, so that the cgroup is empty when it is removed.
    let (cgroup, replica) = start_replica(world)?;
    let scenario = Scenario::new(world, &replica, watches);
    let mut is_goal_met = true;
    for (name, pause) in DROPS {
        let outcome = scenario.run_drop(pause)?;
        print_outcome(name, &outcome, &replica)?;

        let fits = cgroup
            .as_ref()
            .is_none_or(|cgroup| outcome.peaks.charged_to(cgroup) < MEMORY_LIMIT);
        is_goal_met &= fits && outcome.failed_requests == 0 && outcome.has_received_all_events;
    }

    if !is_goal_met {
        return Err(io::Error::other(
            "the replica exceeded its memory limit, or the working user was disturbed",
        ));
    }
    Ok(())
}

/// Starts a replica in a cgroup of its own if the machine allows that, and says whether it did.
fn start_replica(world: &World) -> io::Result<(Option<Cgroup>, Replica)> {
    let launcher = world.dir.join("limited-issuer");
    let cgroup = Cgroup::create(MEMORY_LIMIT).and_then(|cgroup| {
        cgroup.install_launcher(&launcher, &binary("gatepass-issuer"))?;
        Ok(cgroup)
    });

    match cgroup {
        Ok(cgroup) => {
            print_line(format!(
                "  in a real cgroup of {} MiB ({})",
                MEMORY_LIMIT >> 20,
                cgroup.version.name
            ))?;
            let issuer = &world.issuer;
            let replica = issuer.replica_from_binary(launcher, "limited", |_| {});
            Ok((Some(cgroup), replica))
        }
        Err(error) => {
            print_line(format!(
                "  WITHOUT a cgroup of its own ({error}), so the peak does not show what a limit \
                 would allow"
            ))?;
            Ok((None, world.issuer.replica("unlimited")))
        }
    }
}

fn print_outcome(name: &str, outcome: &Outcome, replica: &Replica) -> io::Result<()> {
    let Outcome { peaks, .. } = outcome;
    let watch = if outcome.has_received_all_events {
        "received all events"
    } else {
        "MISSED events"
    };

    print_line(format!(
        "  {name}\n    peaks: {} MiB in the heap, {} MiB in sockets, {} MiB in both\n    working \
         user: {} of {} requests failed, and the watch {watch}\n    so far: {} watches shed, {} \
         audit records lost",
        peaks.heap >> 20,
        peaks.sockets >> 20,
        peaks.total >> 20,
        outcome.failed_requests,
        outcome.requests,
        metric(
            replica,
            r#"gateway_closed_requests_total{reason="stalled"}"#
        ),
        metric(replica, "audit_records_lost_total"),
    ))
}

fn metric(replica: &Replica, name: &str) -> String {
    let (metrics, prefix) = (replica.metrics(), format!("gatepass_{name} "));
    let value = metrics.lines().find_map(|line| line.strip_prefix(&prefix));
    value.unwrap_or("unknown").to_owned()
}

impl<'a> Scenario<'a> {
    fn new(world: &'a World, replica: &'a Replica, watches: usize) -> Self {
        let log_in = |name: &str| {
            world.idp.set_user(name, &json!({"groups": ["dev"]}));
            Endpoint {
                port: replica.port,
                ..Endpoint::through_gateway(world, &world.machine_without_desktop(name))
            }
        };

        let stalling_clients = (0..)
            .map(|number| log_in(&format!("remote-{number}")))
            .flat_map(|user| std::iter::repeat_n(user, CONNECTIONS_PER_USER))
            .take(watches.div_ceil(WATCHES_PER_CONNECTION));
        Self {
            world,
            replica,
            working_user: log_in("in-the-office"),
            stalling_clients: stalling_clients.collect(),
        }
    }

    fn run_drop(&self, pause: Duration) -> io::Result<Outcome> {
        until("the replica has no open request", || {
            metric(self.replica, "gateway_open_requests") == "0"
        });
        let _stalled_clients = StalledClients::connect(&self.stalling_clients)?;
        let mut connection = self.working_user.connect(Http2);
        let watch = runtime().spawn(receives_all_events(connection.watch()));

        let (peaks, results) = std::thread::scope(|scope| {
            let [(sampling, sampling_end), (working, working_end)] = [channel(), channel()];
            let peaks = scope.spawn(move || self.sample_peaks(&sampling_end));
            let results = scope.spawn(move || {
                let request = |()| runtime().block_on(request_succeeds(&mut connection));
                let results = ticks(REQUEST_INTERVAL, &working_end).map(request);
                results.collect::<Vec<_>>()
            });

            self.write_events(pause);
            runtime().block_on(sleep(SETTLING_TIME));
            drop((sampling, working));
            (peaks.join(), results.join())
        });

        let has_exited = |_| io::Error::other("the replica has exited, probably out of memory");
        let (peaks, results) = (peaks.map_err(has_exited)??, results.map_err(has_exited)?);
        watch.abort();
        Ok(Outcome {
            peaks,
            requests: results.len(),
            failed_requests: results.iter().filter(|succeeded| !**succeeded).count(),
            has_received_all_events: runtime().block_on(watch).unwrap_or(false),
        })
    }

    fn write_events(&self, pause: Duration) {
        let cluster = &self.world.cluster;
        let admin = cluster.issue_certificate("operator", &["system:masters"]);
        let http = Http::with_client_cert(&cluster.ca, &admin.certificate, &admin.key);
        let url = format!("{}{PODS}/small", cluster.url);
        let headers = [("content-type", "application/merge-patch+json")];

        for number in 0..EVENTS {
            let patch = json!({"metadata": {"labels": {"event": number.to_string()}}});
            let response = http.send("PATCH", &url, &headers, patch.to_string().into());
            assert_eq!(response.expect("the API server responds").status, 200);
            runtime().block_on(sleep(pause));
        }
    }

    fn sample_peaks(&self, end: &Receiver<()>) -> io::Result<Peaks> {
        let mut peaks = Peaks::default();
        for () in ticks(SAMPLE_INTERVAL, end) {
            let heap = u64::from(self.replica.memory()) << 10;
            let sockets = self.socket_memory()?;

            peaks.heap = peaks.heap.max(heap);
            peaks.sockets = peaks.sockets.max(sockets);
            peaks.total = peaks.total.max(heap + sockets);
        }
        Ok(peaks)
    }

    /// Selects the sockets by port, because a closed socket keeps its unsent data, but belongs to no
    /// process.
    fn socket_memory(&self) -> io::Result<u64> {
        let (own_port, api_port) = (self.replica.port, self.world.cluster.port());
        let filter = format!("sport = {own_port} or dport = {api_port}");
        let output = Command::new("ss").args(["-Htmn", &filter]).output()?;
        if !output.status.success() {
            return Err(io::Error::other(format!("ss failed: {output:?}")));
        }

        // In `skmem:(r0,rb131072,t0,tb87040,f0,w0,…)`, `r` and `w` are the memory of the two queues.
        let listing = String::from_utf8_lossy(&output.stdout);
        let queued = |field: &str| field.strip_prefix(['r', 'w'])?.parse::<u64>().ok();
        Ok(listing.split(['(', ',']).filter_map(queued).sum())
    }
}

impl StalledClients {
    fn connect(clients: &[Endpoint]) -> io::Result<Self> {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let own_runtime = builder.enable_all().build()?;

        let open_watches = async |client: &Endpoint| {
            let mut connection = client.dial(Http2).await?;
            let mut watches = Vec::new();
            for _ in 0..WATCHES_PER_CONNECTION {
                let watch = connection.send("?watch=true&resourceVersion=0").await?;
                assert_eq!(watch.status(), 200);
                watches.push(watch);
            }
            Ok::<_, axum::BoxError>((connection, watches))
        };
        let watches = clients
            .iter()
            .map(|client| own_runtime.block_on(open_watches(client)))
            .collect::<Result<_, _>>();

        Ok(Self {
            _watches: watches.map_err(io::Error::other)?,
            _runtime: own_runtime,
        })
    }
}

impl Peaks {
    /// Returns the peak of the memory that counts against the cgroup's limit.
    fn charged_to(&self, cgroup: &Cgroup) -> u64 {
        if cgroup.version.counts_sockets {
            self.total
        } else {
            self.heap
        }
    }
}

/// Yields after each interval, until the sender of `end` is dropped.
fn ticks(interval: Duration, end: &Receiver<()>) -> impl Iterator<Item = ()> {
    let tick = move || (end.recv_timeout(interval) == Err(RecvTimeoutError::Timeout)).then_some(());
    std::iter::from_fn(tick)
}

async fn request_succeeds(connection: &mut Connection) -> bool {
    let request = async {
        let response = connection.send("/small").await.ok()?;
        let status = response.status();
        response.collect().await.ok().map(|_body| status)
    };
    let status = timeout(REQUEST_TIMEOUT, request).await.ok().flatten();
    status.is_some_and(|status| status.is_success())
}

/// Each event is a line, and the first one describes the existing pod.
async fn receives_all_events(mut watch: Response<Incoming>) -> bool {
    let mut lines = 0;
    while lines <= EVENTS {
        let Some(Ok(frame)) = watch.frame().await else {
            return false;
        };
        let data = frame.into_data().unwrap_or_default();
        lines += data.iter().filter(|byte| **byte == b'\n').count();
    }
    true
}

//! Part of `make bench`: compares `setup --fleet` and `revoke --all-contexts` for 10 and 100
//! issuers, each with 50 ms of latency.
//!
//! The issuers are gateways to one API server. Each round uses a new machine with a desktop
//! keyring, and the two sizes alternate, so machine noise affects both equally. Only the ratio is
//! meaningful. Running 100 issuers needs an idle machine; pass a number as the argument to change
//! that count.

use std::error::Error;
use std::path::Path;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use harness::client::machine::Machine;
use harness::demo::{print_line, require_success, run};
use harness::fleet::{fleet_entry, write_fleet};
use harness::idp::Idp;
use harness::issuer::{Issuer, IssuerSetup};
use harness::net::http::runtime;
use harness::system::test_dirs::TestDirs;
use serde_json::json;
use tokio::io::{self, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

static DIRS: TestDirs = TestDirs::new("fleet-bench");
const ROUNDS: usize = 3;
const ROUND_TRIP: Duration = Duration::from_millis(50);
/// The pause after each `revoke`. Every issuer tries to write the status of a new revocation, some
/// after two seconds, and those writes would disturb the next measurement.
const SETTLE_INTERVAL: Duration = Duration::from_millis(2500);

/// The label and command line of each timed step, in the order in which they run.
const STEPS: [(&str, &str); 3] = [
    ("setup --fleet", "setup --fleet fleet.yaml --yes"),
    (
        "revoke, including the login",
        "revoke --user alice --all-contexts",
    ),
    (
        "revoke, already logged in",
        "revoke --user alice --all-contexts",
    ),
];

fn main() -> ExitCode {
    run(measure)
}

fn measure() -> Result<(), Box<dyn Error>> {
    let issuer_count: usize = std::env::args()
        .nth(1)
        .map_or(Ok(100), |text| text.parse())?;
    let sizes = [issuer_count.div_ceil(10), issuer_count];
    let (dir, cluster) = (DIRS.dir("world"), DIRS.shared_cluster());
    let idp = Idp::start(&dir.join("idp"));
    idp.set_user("bob", &json!({"groups": ["security"]}));
    cluster.issuer_kubeconfig();
    cluster.admin_ok(&[
        "create",
        "clusterrolebinding",
        "revokers",
        "--clusterrole=gatepass-revoker",
        "--group=security",
    ]);
    let issuers: Vec<_> = thread::scope(|scope| {
        let (dir, idp, half) = (&dir, &idp, issuer_count / 2);
        let spawn_issuers = |range: std::ops::Range<usize>| {
            scope.spawn(move || {
                range
                    .map(|number| start_issuer(dir, idp, number))
                    .collect::<Vec<_>>()
            })
        };
        let threads = [spawn_issuers(0..half), spawn_issuers(half..issuer_count)].into_iter();
        threads
            .flat_map(|thread| thread.join().expect("the issuers start"))
            .collect()
    });
    let entries: Vec<_> = issuers
        .iter()
        .map(|issuer| fleet_entry(issuer, &[]))
        .collect();
    // Log Alice in first. An issuer delays confirming a revocation by another second if it has not
    // seen the revoked user.
    let alice = Machine::without_desktop(&dir.join("alice"), "alice", &idp, None);
    alice.trust_issuer(&issuers[0]);
    require_success(alice.get_credential(&issuers[0]))?;

    let mut times = STEPS.map(|_| sizes.map(|_| Vec::new()));
    for round in 0..ROUNDS {
        for (column, size) in sizes.into_iter().enumerate() {
            let bob = Machine::new(&dir.join(format!("bob-{size}-{round}")), "bob", &idp);
            bob.configure(|config| {
                (config["log"], config["browserWithoutTerminal"]) = ("warn".into(), true.into())
            });
            write_fleet(&bob, &entries[..size]);
            for ((_, line), times) in STEPS.iter().zip(&mut times) {
                let start = Instant::now();
                require_success(bob.gatepass(&line.split(' ').collect::<Vec<_>>()))?;
                times[column].push(start.elapsed().as_secs_f64() * 1e3);
                if line.starts_with("revoke") {
                    runtime().block_on(async { sleep(SETTLE_INTERVAL).await });
                }
            }
            if bob.opened_urls().len() != 1 {
                return Err("expected exactly one browser login for the whole fleet".into());
            }
        }
    }
    let [small_heading, large_heading] = sizes.map(|size| format!("{size} issuers"));
    print_line(format!(
        "{:<30}{small_heading:>22}{large_heading:>22}{:>8}",
        "median (min-max), ms", "ratio"
    ))?;
    for ((name, _), times) in STEPS.iter().zip(times) {
        let [(small_median, small_text), (large_median, large_text)] = times.map(|mut times| {
            times.sort_by(f64::total_cmp);
            let median = times[ROUNDS / 2];
            (
                median,
                format!("{median:.0} ({:.0}-{:.0})", times[0], times[ROUNDS - 1]),
            )
        });
        print_line(format!(
            "{name:<30}{small_text:>22}{large_text:>22}{:>8.2}",
            large_median / small_median
        ))?;
    }
    // Stop all issuers in parallel. Dropping them would wait for each one to exit before stopping
    // the next.
    for issuer in &issuers {
        issuer.signal("TERM");
    }
    Ok(())
}

fn start_issuer(dir: &Path, idp: &Idp, number: usize) -> Issuer {
    let name = format!("cluster-{number}");
    let setup = IssuerSetup::init(&dir.join(&name), &name, idp).for_cluster(DIRS.shared_cluster());
    setup.enable_gateway();
    let port = start_latency_proxy(setup.direct_url().replace("https://localhost", "127.0.0.1"));
    setup.edit(|config| config["cluster"]["url"] = format!("https://localhost:{port}").into());
    setup.serve()
}

/// Returns a loopback port that forwards to `upstream` with the latency of a distant host,
/// including that of the TCP handshake.
fn start_latency_proxy(upstream: String) -> u16 {
    let listener = runtime().block_on(TcpListener::bind("127.0.0.1:0"));
    let listener = listener.expect("loopback has a free port");
    let port = listener
        .local_addr()
        .expect("a bound listener has an address")
        .port();
    runtime().spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let upstream = upstream.clone();
            tokio::spawn(async move {
                sleep(ROUND_TRIP).await;
                let server = TcpStream::connect(upstream).await?;
                client.set_nodelay(true).and(server.set_nodelay(true))?;
                let ((from_client, to_client), (from_server, to_server)) =
                    (client.into_split(), server.into_split());
                tokio::try_join!(
                    relay_with_delay(from_client, to_server),
                    relay_with_delay(from_server, to_client)
                )
            });
        }
    });
    port
}

/// Delivers each chunk half a round trip after it was sent.
async fn relay_with_delay(mut reader: OwnedReadHalf, mut writer: OwnedWriteHalf) -> io::Result<()> {
    let (sender, mut in_flight) = mpsc::unbounded_channel();
    let read = async move {
        let mut buffer = vec![0; 16 * 1024];
        while let Ok(count @ 1..) = reader.read(&mut buffer).await {
            let _ = sender.send((Instant::now() + ROUND_TRIP / 2, buffer[..count].to_vec()));
        }
    };
    let write = async {
        while let Some((arrival, chunk)) = in_flight.recv().await {
            sleep_until(arrival).await;
            writer.write_all(&chunk).await?;
        }
        Ok(())
    };
    tokio::join!(read, write).1
}

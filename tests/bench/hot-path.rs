//! Part of `make bench`: compares `/bin/true` with the hot path, `get-credential` with a credential
//! cached in the kernel keyring.
//!
//! The processes are started alternately, so machine noise affects both equally. Only the ratio is
//! meaningful.

use std::error::Error;
use std::io::{self, Write as _};
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use harness::client::machine::Machine;
use harness::demo::run;
use harness::idp::Idp;
use harness::issuer::IssuerSetup;
use harness::system::test_dirs::TestDirs;

static DIRS: TestDirs = TestDirs::new("hot-path");
const ROUNDS: usize = 400;

fn main() -> ExitCode {
    run(measure)
}

fn measure() -> Result<(), Box<dyn Error>> {
    let dir = DIRS.dir("world");
    let idp = Idp::start(&dir.join("idp"));
    let issuer = IssuerSetup::init(&dir.join("issuer"), "bench", &idp)
        .for_cluster(DIRS.shared_cluster())
        .serve();
    let alice = Machine::new(&dir.join("alice"), "alice", &idp);
    alice.configure(|config| config["log"] = "warn".into());
    alice.trust_issuer(&issuer);
    if !alice.get_credential(&issuer).ok {
        return Err("the login failed".into());
    }
    let connections_before = (idp.stats().connections(), issuer.connections());
    let mut variants = [
        (
            "/bin/true",
            alice.command("true"),
            Vec::with_capacity(ROUNDS),
        ),
        (
            "kubectl-gatepass version",
            alice.command("kubectl-gatepass"),
            Vec::with_capacity(ROUNDS),
        ),
        (
            "get-credential",
            alice.get_credential_command(&issuer),
            Vec::with_capacity(ROUNDS),
        ),
    ];
    variants[1].1.arg("version");
    for _ in 0..ROUNDS {
        for (_, command, times) in &mut variants {
            times.push(time_command(command)?);
        }
    }
    if (idp.stats().connections(), issuer.connections()) != connections_before {
        return Err(
            "get-credential used the network, so the measurement is not of a cached credential"
                .into(),
        );
    }
    let mut out = io::stdout();
    writeln!(
        out,
        "{:<28}{:>10}{:>10}{:>10}{:>14}",
        "process run time, ms", "p10", "median", "p90", "x /bin/true"
    )?;
    let mut baseline = None;
    for (name, _, times) in &mut variants {
        times.sort_unstable();
        let percentile = |percent: usize| times[times.len() * percent / 100].as_secs_f64() * 1e3;
        let baseline = *baseline.get_or_insert(percentile(50));
        writeln!(
            out,
            "{name:<28}{:>10.2}{:>10.2}{:>10.2}{:>14.2}",
            percentile(10),
            percentile(50),
            percentile(90),
            percentile(50) / baseline
        )?;
    }
    Ok(())
}

fn time_command(command: &mut Command) -> io::Result<Duration> {
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let start = Instant::now();
    let status = command.status()?;
    let elapsed = start.elapsed();
    if status.success() {
        Ok(elapsed)
    } else {
        Err(io::Error::other(format!("{command:?} failed")))
    }
}

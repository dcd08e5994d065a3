//! Part of `make bench`: the cost of session recording. Usage:
//! `recording-bench [--small] [PART...]`, which runs all parts by default.
//!
//! | part | measures |
//! |---|---|
//! | `shell` | the latency of a keystroke, and the gateway's memory |
//! | `copy` | the time and the storage that `kubectl cp` of random bytes takes |
//! | `list` | the time to list one day out of a year of recordings; needs no node |
//!
//! One gateway serves a recorded and an unrecorded pod on a real node. Measurements alternate
//! between them, so machine noise affects both equally. `--small` gives `copy` and `list` a
//! twentieth of their data, to try the benchmark with unoptimized programs.

use std::error::Error;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ExitCode, Stdio};
use std::time::{Duration, Instant};

use harness::client::machine::{Machine, kubeconfig};
use harness::demo::{print_line, require_success, run};
use harness::idp::Idp;
use harness::issuer::{Issuer, IssuerSetup};
use harness::kubernetes::node::Node;
use harness::recordings::Auditor;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use serde_json::json;
use time::macros::datetime;

static DIRS: TestDirs = TestDirs::new("recording-bench");
/// How long keystrokes are sent: long enough for the issuer to store several recording segments.
const TYPING_TIME: Duration = Duration::from_secs(10);
/// The goal for the ratio of recorded to unrecorded median latency.
const MAX_RATIO: f64 = 1.1;
/// The amounts of output after which memory is compared.
const OUTPUT_MEGABYTES: [u32; 3] = [10, 100, 1000];
const COPY_BYTES: usize = 100_000_000;
const COPY_ROUNDS: usize = 9;
const RECORDING_COUNTS: [usize; 2] = [10_000, 100_000];
const PARTS: [&str; 3] = ["shell", "copy", "list"];

fn main() -> ExitCode {
    run(measure)
}

fn measure() -> Result<(), Box<dyn Error>> {
    let (small, parts): (Vec<_>, Vec<_>) = std::env::args()
        .skip(1)
        .partition(|argument| argument == "--small");
    if parts.iter().any(|part| !PARTS.contains(&part.as_str())) {
        return Err(format!("usage: recording-bench [--small] [{}]...", PARTS.join("|")).into());
    }
    let is_selected = |name: &str| parts.is_empty() || parts.iter().any(|part| part == name);
    let divisor = if small.is_empty() { 1 } else { 20 };
    if is_selected("shell") || is_selected("copy") {
        let world = World::start();
        if is_selected("shell") {
            measure_shell(&world)?;
        }
        if is_selected("copy") {
            measure_copy(&world, COPY_BYTES / divisor)?;
        }
        fs::remove_dir_all(world.dir.join("store"))?;
    }
    if is_selected("list") {
        measure_list(RECORDING_COUNTS.map(|count| count / divisor))?;
    }
    Ok(())
}

/// A gateway that records shells only in the namespace `recorded`. That namespace and `default`
/// each have a pod named `shell`.
struct World {
    dir: PathBuf,
    alice: Machine,
    auditor: Auditor,
    issuer: Issuer,
    _idp: Idp,
}

impl World {
    fn start() -> Self {
        let (dir, node) = (DIRS.dir("world"), Node::shared());
        for command in [
            "create clusterrolebinding alice --clusterrole=edit --user=alice",
            "create namespace recorded",
            "wait -n recorded --for=create serviceaccount/default",
            "run -n default shell --image=busybox:1",
            "run -n recorded shell --image=busybox:1",
            "wait -n default --for=condition=Ready pod/shell --timeout=120s",
            "wait -n recorded --for=condition=Ready pod/shell --timeout=120s",
        ] {
            node.admin_ok(&command.split(' ').collect::<Vec<_>>());
        }
        let (idp, auditor) = (
            Idp::start(&dir.join("idp")),
            Auditor::new(&dir, &dir.join("store").to_string_lossy()),
        );
        let setup = IssuerSetup::init(&dir.join("issuer"), "bench", &idp);
        setup.enable_gateway();
        setup.edit(|config| {
            config["recording"] = auditor.config_section();
            config["recording"]["only"] = json!({"namespaces": ["recorded"]});
            config["recording"]["maxSize"] = json!("2Gi");
        });
        let issuer = setup.for_cluster(node).serve();
        let alice = Machine::new(&dir.join("alice"), "alice", &idp);
        alice.trust_issuer(&issuer);
        alice.write_kubeconfig(&kubeconfig(vec![issuer.gateway_entry("here")]));
        alice.whoami();
        Self {
            dir,
            alice,
            auditor,
            issuer,
            _idp: idp,
        }
    }
}

fn measure_shell(
    World {
        alice,
        auditor,
        issuer,
        ..
    }: &World,
) -> Result<(), Box<dyn Error>> {
    let [unrecorded, recorded] = echo_times(alice)?;
    for (name, percent) in [("median", 50), ("99th percentile", 99)] {
        let [unrecorded, recorded] =
            [&unrecorded, &recorded].map(|times| times[times.len() * percent / 100]);
        let ratio = recorded.div_duration_f64(unrecorded);
        print_line(format!(
            "keystroke echo, {name}: {unrecorded:.0?} unrecorded, {recorded:.0?} recorded: \
             {ratio:.2} x"
        ))?;
    }
    let idle_kb = issuer.memory();
    print_line(format!("the issuer's memory when idle: {idle_kb} KB"))?;
    let peaks = peak_memory(alice, issuer)?;
    for (megabytes, peak_kb) in OUTPUT_MEGABYTES.iter().zip(&peaks) {
        let ratio = f64::from(*peak_kb) / f64::from(peaks[0]);
        print_line(format!(
            "peak memory after {megabytes} MB of output: {peak_kb} KB: {ratio:.2} x"
        ))?;
    }
    print_line(format!(
        "goals: at most {MAX_RATIO} x for the median, and no growth of memory with the output"
    ))?;
    // Check that the shells were really recorded, or the figures would be meaningless.
    auditor.wait_for_end("typing");
    auditor.wait_for_end("printing");
    Ok(())
}

fn measure_copy(world: &World, len: usize) -> Result<(), Box<dyn Error>> {
    let mut bytes = vec![0; len];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system provides random numbers");
    let [original, copy] =
        ["original", "copy"].map(|name| world.dir.join(name).display().to_string());
    fs::write(&original, &bytes)?;
    for (direction, from, to) in [
        ("to", &*original, "shell:/tmp/data"),
        ("from", "shell:/tmp/data", &*copy),
    ] {
        let stored_before = directory_size(&world.dir.join("store"))?;
        let mut times = [Vec::new(), Vec::new()];
        for _ in 0..COPY_ROUNDS {
            for (namespace, times) in ["default", "recorded"].into_iter().zip(&mut times) {
                let start = Instant::now();
                require_success(world.alice.kubectl(&[
                    "cp",
                    "--retries=3",
                    "-n",
                    namespace,
                    from,
                    to,
                ]))?;
                times.push(start.elapsed());
                if to == copy {
                    assert!(fs::read(&copy)? == bytes, "the copy differs");
                    fs::remove_file(&copy)?;
                }
            }
        }
        until("all recordings are stored", || {
            let sessions = world.auditor.list(&[]);
            sessions.iter().all(|session| !session["end"].is_null())
        });
        let stored = directory_size(&world.dir.join("store"))? - stored_before;
        let stored_per_byte = stored as f64 / (COPY_ROUNDS * len) as f64;
        assert!(stored_per_byte >= 1.0, "the copies were not recorded");
        let [unrecorded, recorded] = times.map(|mut times| {
            times.sort();
            times[COPY_ROUNDS / 2]
        });
        let megabytes = len as f64 / 1e6;
        let describe =
            |time: Duration| format!("{time:.2?} ({:.1} MB/s)", megabytes / time.as_secs_f64());
        print_line(format!(
            "kubectl cp of {megabytes} MB {direction} a pod: {} unrecorded, {} recorded: {:.2} x; \
             {stored_per_byte:.2} bytes stored for each byte",
            describe(unrecorded),
            describe(recorded),
            recorded.div_duration_f64(unrecorded),
        ))?;
    }
    print_line("goals: at most 2 x the time, and 1.5 bytes stored for each byte")?;
    Ok(fs::remove_file(original)?)
}

/// The total length of the files under `dir`, which need not exist.
fn directory_size(dir: &Path) -> io::Result<u64> {
    if !dir.exists() {
        return Ok(0);
    }
    let mut size = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        size += if entry.file_type()?.is_dir() {
            directory_size(&entry.path())?
        } else {
            entry.metadata()?.len()
        };
    }
    Ok(size)
}

/// Spreads the recordings evenly over a year, and lists its last day. That search also examines the
/// 30 days before it for open shells.
fn measure_list(counts: [usize; 2]) -> Result<(), Box<dyn Error>> {
    const DAYS: usize = 365;
    let dir = DIRS.dir("list");
    let store = dir.join("store");
    let auditor = Auditor::new(&dir, &store.to_string_lossy());
    let events = auditor.encrypt(&format!(
        "{}\n{}\n",
        json!([0.1, "o", "done\n"]),
        json!([0.2, "e", r#"{"exitCode":0}"#])
    ));
    let mut stored = 0;
    for count in counts {
        for number in stored..count {
            let started =
                datetime!(2025-12-31 12:00 UTC) - time::Duration::days((number % DAYS) as i64);
            let id = format!("{}T120000Z-{number:012x}", started.date());
            let session = json!({
                "id": id,
                "username": "alice",
                "namespace": "shop",
                "pod": "web",
                "command": ["sh"],
            });
            let header = json!({
                "version": 2,
                "width": 80,
                "height": 24,
                "timestamp": started.unix_timestamp(),
                "gatepass": session,
            });
            let recording = store.join(started.date().to_string()).join(id);
            fs::create_dir_all(&recording)?;
            fs::write(
                recording.join("00000000.age"),
                auditor.encrypt(&format!("{header}\n")),
            )?;
            fs::write(recording.join("00000001.age"), &events)?;
        }
        stored = count;
        let start = Instant::now();
        let sessions = auditor.list(&["--since", "2025-12-31", "--until", "2025-12-31"]);
        let one_day = start.elapsed();
        assert_eq!(sessions.len(), count.div_ceil(DAYS));
        let start = Instant::now();
        auditor.run(&["list"]);
        print_line(format!(
            "list out of {count} recordings: {one_day:.2?} for one day ({} sessions), {:.2?} \
             without a filter",
            sessions.len(),
            start.elapsed(),
        ))?;
    }
    Ok(fs::remove_dir_all(store)?)
}

/// Starts `script` in a pod with `kubectl exec`. `label` identifies the recording.
fn exec(user: &Machine, namespace: &str, script: &str, label: &str) -> io::Result<Child> {
    let mut kubectl = user.command("kubectl");
    kubectl.args([
        "exec", "-i", "-n", namespace, "shell", "--", "sh", "-c", script, label,
    ]);
    kubectl
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
}

/// Returns the sorted round-trip times of single bytes, unrecorded and recorded. Without a
/// terminal, both directions are recorded.
fn echo_times(user: &Machine) -> io::Result<[Vec<Duration>; 2]> {
    let mut shells = [
        exec(user, "default", "cat", "typing")?,
        exec(user, "recorded", "cat", "typing")?,
    ];
    let echo = |shell: &mut Child| -> io::Result<Duration> {
        let start = Instant::now();
        shell.stdin.as_mut().expect("a pipe").write_all(b"x")?;
        shell
            .stdout
            .as_mut()
            .expect("a pipe")
            .read_exact(&mut [0])?;
        Ok(start.elapsed())
    };
    for shell in &mut shells {
        echo(shell)?;
    }
    let (start, mut times) = (Instant::now(), [Vec::new(), Vec::new()]);
    while start.elapsed() < TYPING_TIME {
        for (shell, times) in shells.iter_mut().zip(&mut times) {
            times.push(echo(shell)?);
        }
    }
    for (shell, times) in shells.iter_mut().zip(&mut times) {
        shell.wait()?;
        times.sort();
    }
    Ok(times)
}

/// Returns the issuer's highest memory use so far, in KB, when one recorded shell has printed each
/// of [`OUTPUT_MEGABYTES`].
fn peak_memory(user: &Machine, issuer: &Issuer) -> io::Result<Vec<u32>> {
    let [.., total] = OUTPUT_MEGABYTES;
    // `cat` keeps the stream open. Once the kubelet has closed it, a ping from kubectl resets it
    // and discards unread output.
    let script = format!("yes {} | head -c {total}000000; cat", "x".repeat(79));
    let mut shell = exec(user, "recorded", &script, "printing")?;
    let (mut output, mut chunk) = (shell.stdout.take().expect("a pipe"), vec![0; 100_000]);
    let (mut peak, mut peaks) = (0, Vec::new());
    for megabytes in 1..=total {
        for _ in 0..10 {
            output.read_exact(&mut chunk)?;
            peak = peak.max(issuer.memory());
        }
        if OUTPUT_MEGABYTES.contains(&megabytes) {
            peaks.push(peak);
        }
    }
    shell.wait()?;
    Ok(peaks)
}

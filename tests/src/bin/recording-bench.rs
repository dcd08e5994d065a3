//! Part of `make bench`: what session recording adds to the latency of a keystroke, and to the gateway's memory.
//!
//! One gateway serves a recorded and an unrecorded shell on a real node. Keystrokes alternate between them, so machine noise affects both
//! equally.

use std::error::Error;
use std::io::{self, Read as _, Write as _};
use std::process::{Child, ExitCode, Stdio};
use std::time::{Duration, Instant};

use e2e::client::machine::{Machine, kubeconfig};
use e2e::demo::{print_line, run};
use e2e::idp::Idp;
use e2e::issuer::{Issuer, IssuerSetup};
use e2e::kubernetes::node::Node;
use e2e::recordings::Auditor;
use e2e::system::test_dirs::TestDirs;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("recording-bench");
/// How long keystrokes are sent: long enough for the issuer to store several recording segments.
const TYPING_TIME: Duration = Duration::from_secs(10);
/// The goal for the ratio of recorded to unrecorded median latency.
const MAX_RATIO: f64 = 1.1;
/// The amounts of output after which memory is compared.
const OUTPUT_MEGABYTES: [u32; 3] = [10, 100, 1000];

fn main() -> ExitCode {
    run(measure)
}

fn measure() -> Result<(), Box<dyn Error>> {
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

    let [unrecorded, recorded] = echo_times(&alice)?;
    for (name, percent) in [("median", 50), ("99th percentile", 99)] {
        let [unrecorded, recorded] = [&unrecorded, &recorded].map(|times| times[times.len() * percent / 100]);
        let ratio = recorded.div_duration_f64(unrecorded);
        print_line(format!(
            "keystroke echo, {name}: {unrecorded:.0?} unrecorded, {recorded:.0?} recorded: {ratio:.2} x"
        ))?;
    }
    let idle_kb = issuer.memory();
    print_line(format!("the issuer's memory when idle: {idle_kb} KB"))?;
    let peaks = peak_memory(&alice, &issuer)?;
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
    Ok(std::fs::remove_dir_all(dir.join("store"))?)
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

/// Returns the sorted round-trip times of single bytes, unrecorded and recorded. Without a terminal, both directions are recorded.
fn echo_times(user: &Machine) -> io::Result<[Vec<Duration>; 2]> {
    let mut shells = [
        exec(user, "default", "cat", "typing")?,
        exec(user, "recorded", "cat", "typing")?,
    ];
    let echo = |shell: &mut Child| -> io::Result<Duration> {
        let start = Instant::now();
        shell.stdin.as_mut().expect("a pipe").write_all(b"x")?;
        shell.stdout.as_mut().expect("a pipe").read_exact(&mut [0])?;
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

/// Returns the issuer's highest memory use so far, in KB, when one recorded shell has printed each of [`OUTPUT_MEGABYTES`].
fn peak_memory(user: &Machine, issuer: &Issuer) -> io::Result<Vec<u32>> {
    let [.., total] = OUTPUT_MEGABYTES;
    // `cat` keeps the stream open. Once the kubelet has closed it, a ping from kubectl resets it and discards unread output.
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

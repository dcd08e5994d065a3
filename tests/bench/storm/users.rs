//! Simulated legitimate users. Each repeats one command and logs in when prompted.

use std::fmt;
use std::process::Stdio;
use std::time::{Duration, Instant};

use harness::client::machine::{CommandOutput, Machine};
use harness::system::clock::Clock;
use harness::system::paths::node_program;

use crate::{Scenario, pause};

type Job = fn(&Machine) -> CommandOutput;

const JOBS: [(&str, Job); 5] = [
    ("reads", |machine| kubectl(machine, "get pods")),
    ("writes", |machine| {
        kubectl(machine, "annotate --overwrite pod shell seen=yes")
    }),
    ("watches", |machine| {
        kubectl(machine, "get pods --watch --request-timeout=5s")
    }),
    ("opens-shells", |machine| {
        kubectl(machine, "exec shell -- sleep 2")
    }),
    ("logs-out-and-in", |machine| {
        machine.gatepass(&["logout"]);
        kubectl(machine, "get pods")
    }),
];

pub(crate) struct UserStats {
    name: &'static str,
    successes: usize,
    failures: usize,
    /// The longest gap between two successes.
    pub(crate) longest_gap: Duration,
}

/// Runs kubectl, and presses Ctrl-C if it still runs after 30 seconds, because the plugin waits for
/// minutes after a failed browser login.
fn kubectl(machine: &Machine, line: &str) -> CommandOutput {
    let (start, mut kubectl) = (
        Instant::now(),
        machine.start_kubectl(&line.split(' ').collect::<Vec<_>>()),
    );
    while kubectl.exit_status().is_none() {
        if start.elapsed() > Duration::from_secs(30) {
            kubectl.press("\x03");
            break;
        }
        pause(0.05);
    }
    kubectl.finish(machine)
}

pub(crate) fn simulate(scenario: &Scenario, client_clock: &Clock) -> Vec<UserStats> {
    // Background load: a client-go program with an informer and twenty requests per second.
    let machine = scenario.new_user("programs", None);
    machine.whoami();
    let mut client = machine.command(&node_program("client").display().to_string());
    client.arg(machine.dir.join("kubeconfig")).args(["2", ""]);
    client
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let mut client = client.spawn().expect("the program runs");
    let all_stats = std::thread::scope(|scope| {
        let threads = JOBS
            .map(|(name, job)| scope.spawn(move || repeat_job(scenario, name, job, client_clock)));
        threads.map(|thread| thread.join().expect("the thread does not panic"))
    });
    client.wait().expect("the client exits when stdin closes");
    all_stats.into()
}

fn repeat_job(
    scenario: &Scenario,
    name: &'static str,
    job: Job,
    client_clock: &Clock,
) -> UserStats {
    let machine = scenario.new_user(name, Some(client_clock));
    let mut stats = UserStats {
        name,
        successes: 0,
        failures: 0,
        longest_gap: Duration::ZERO,
    };
    let (mut last_success, mut last_error) = (Instant::now(), String::new());
    while scenario.is_running() {
        let run = job(&machine);
        stats.longest_gap = stats.longest_gap.max(last_success.elapsed());
        if run.ok {
            if last_success.elapsed() > Duration::from_secs(15) {
                scenario.log(&format!(
                    "  user {name}: recovered after {:.0?}. Last error: {last_error:?}",
                    last_success.elapsed()
                ));
            }
            (last_success, last_error) = (Instant::now(), String::new());
            stats.successes += 1;
        } else {
            last_error = run
                .stderr
                .chars()
                .take_while(|c| *c != '\n')
                .take(140)
                .collect();
            stats.failures += 1;
        }
        pause(4.0);
    }
    stats
}

impl fmt::Display for UserStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            name,
            successes,
            failures,
            longest_gap,
        } = self;
        write!(
            f,
            "{name:<26}{successes:>10}{failures:>10}  {longest_gap:.0?}"
        )
    }
}

//! Fuzz targets for every parser of untrusted input. `tests/fuzz/run` runs them, and the `FUZZ`
//! environment variable selects one. Without that variable, the program prints the targets' names.
//!
//! No input may cause a panic or take a long time. Each target also asserts the invariants of
//! accepted input.
#![no_main]

mod api_server;
mod break_glass;
mod client;
mod cluster;
mod exchange;
mod gateway;
mod shell;

use std::fs;
use std::sync::LazyLock;

struct Target {
    name: &'static str,
    /// Valid inputs for the initial corpus.
    seeds: fn() -> Vec<Vec<u8>>,
    /// Parses one input and asserts the invariants.
    run: fn(&[u8]),
}

const TARGETS: [Target; 14] = [
    exchange::TOKENS,
    exchange::PROOFS,
    exchange::REQUESTS,
    exchange::CERTIFICATE_REQUESTS,
    gateway::CREDENTIALS,
    gateway::URLS,
    shell::FRAMES,
    api_server::AUDIT_EVENTS,
    api_server::REVIEWS,
    client::KUBECONFIGS,
    client::METADATA,
    client::AGENT_RESPONSES,
    break_glass::APPROVALS,
    break_glass::MESSAGES,
];

#[expect(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "libFuzzer owns `main` and the command line, so an environment variable selects the \
              target"
)]
static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = std::env::var("FUZZ").unwrap_or_default();
    let target = TARGETS.into_iter().find(|target| target.name == name);
    target.unwrap_or_else(|| {
        println!("{}", TARGETS.map(|target| target.name).join(" "));
        std::process::exit((!name.is_empty()).into())
    })
});

libfuzzer_sys::fuzz_target!(init: write_seeds(), |input: &[u8]| (TARGET.run)(input));

/// Rewrites the seeds on every start, because some depend on newly generated keys.
fn write_seeds() {
    let corpus = format!("target/fuzz/{}", TARGET.name);
    fs::create_dir_all(&corpus).expect("target/ is writable");
    for (number, seed) in (TARGET.seeds)().into_iter().enumerate() {
        fs::write(format!("{corpus}/seed-{number}"), seed).expect("target/ is writable");
    }
}

fn to_seeds<T: ToString>(seeds: impl IntoIterator<Item = T>) -> Vec<Vec<u8>> {
    seeds
        .into_iter()
        .map(|seed| seed.to_string().into())
        .collect()
}

/// Asserts that text shown to users has no control characters, which could manipulate their
/// terminal. Newlines are allowed.
#[track_caller]
fn assert_terminal_safe(text: &str) {
    assert!(
        !text.contains(|c: char| c.is_control() && c != '\n'),
        "{text:?}"
    );
}

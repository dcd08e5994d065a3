//! Fuzz targets for everything that reads foreign bytes. `tests/fuzz/run` runs them; the variable `FUZZ` names one.
//!
//! No input may cause a panic or take long. Each target also asserts what must hold if its input is accepted.
#![no_main]

mod api_server;
mod break_glass;
mod cluster;
mod exchange;
mod gateway;
mod laptop;

use std::fs;
use std::sync::LazyLock;

struct Target {
    name: &'static str,
    /// Honest inputs to begin with.
    seeds: fn() -> Vec<Vec<u8>>,
    read: fn(&[u8]),
}

const TARGETS: [Target; 12] = [
    exchange::TOKENS,
    exchange::PROOFS,
    exchange::REQUESTS,
    exchange::CERTIFICATE_REQUESTS,
    gateway::PASSES,
    gateway::URLS,
    api_server::AUDIT_EVENTS,
    api_server::REVIEWS,
    laptop::KUBECONFIGS,
    laptop::METADATA,
    laptop::AGENT_ANSWERS,
    break_glass::TEXTS,
];

#[expect(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "libFuzzer has the program's arguments and its main function"
)]
static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = std::env::var("FUZZ").unwrap_or_default();
    let target = TARGETS.into_iter().find(|target| target.name == name);
    target.unwrap_or_else(|| {
        println!("{}", TARGETS.map(|target| target.name).join(" "));
        std::process::exit((!name.is_empty()).into())
    })
});

libfuzzer_sys::fuzz_target!(init: write_seeds(), |input: &[u8]| (TARGET.read)(input));

/// Keys are made anew at each start, and so are the seeds that depend on them.
fn write_seeds() {
    let corpus = format!("target/fuzz/{}", TARGET.name);
    fs::create_dir_all(&corpus).expect("target/ is writable");
    for (number, seed) in (TARGET.seeds)().into_iter().enumerate() {
        fs::write(format!("{corpus}/seed-{number}"), seed).expect("target/ is writable");
    }
}

/// Seeds that are texts.
fn texts<T: ToString>(seeds: impl IntoIterator<Item = T>) -> Vec<Vec<u8>> {
    seeds.into_iter().map(|seed| seed.to_string().into()).collect()
}

/// What people read must not steer their terminal.
#[track_caller]
fn assert_plain(shown: &str) {
    assert!(
        !shown.contains(|c: char| c.is_control() && c != '\n'),
        "{shown:?}"
    );
}

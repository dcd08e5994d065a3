//! Checks over generated histories that exactly the right users are out.
//!
//! `generator` strings `event`s together, and `history` applies each to the real components in
//! `world` and to the `model` of the manual. A failure prints the shortest history that still
//! fails, in words and as a test for `regressions`.

mod event;
mod generator;
mod history;
mod model;
mod regressions;
mod world;

use std::fmt::Write as _;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use event::Event;
use generator::Generator;
use history::{History, Tally};
use model::Truth;
use proptest::test_runner::{Config, RngSeed, TestCaseError, TestError, TestRunner};
use proptest_state_machine::ReferenceStateMachine as _;

/// The number of histories for each seed.
const HISTORIES: u32 = 64;
const MAX_EVENTS: usize = 40;

/// Runs the seed `SIMULATION_SEED`. With `SIMULATION_MINUTES`, each core runs further seeds for
/// that long.
#[test]
fn generated_histories_agree_with_the_manual() {
    #[expect(
        clippy::disallowed_methods,
        reason = "these variables configure only this test"
    )]
    let number = |name| std::env::var(name).map_or(0, |value| value.parse::<u64>().unwrap());
    let minutes = number("SIMULATION_MINUTES");
    let deadline = Instant::now() + Duration::from_mins(minutes);
    let threads = if minutes == 0 {
        1
    } else {
        thread::available_parallelism().unwrap().get()
    };

    let next_seed = AtomicU64::new(number("SIMULATION_SEED"));
    let totals = Mutex::new(Totals::default());
    let run_seeds = || loop {
        run_seed(next_seed.fetch_add(1, Ordering::Relaxed), &totals);
        if Instant::now() >= deadline {
            break;
        }
    };
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(run_seeds);
        }
    });

    totals.lock().unwrap().print();
}

fn run_seed(seed: u64, totals: &Mutex<Totals>) {
    let mut runner = TestRunner::new(Config {
        cases: HISTORIES,
        rng_seed: RngSeed::Fixed(seed),
        failure_persistence: None,
        ..Config::default()
    });
    let histories = Generator::sequential_strategy(MAX_EVENTS / 2..=MAX_EVENTS);
    let result = runner.run(&histories, |(_, events, progress)| {
        let tally = run(&events, progress.as_deref()).map_err(TestCaseError::fail)?;
        totals.lock().unwrap().add(events.len(), tally);
        Ok(())
    });

    if let Err(TestError::Fail(_, (_, events, _))) = &result {
        panic!("seed {seed}: {}", describe(&shrink(events.clone())));
    }
    result.unwrap();
}

/// Runs a history on a paused clock, and counts in `progress` the events that it reaches.
fn run(events: &[Event], progress: Option<&AtomicUsize>) -> Result<Tally, String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    runtime.unwrap().block_on(async {
        let mut history = History::new().await;
        for event in events {
            if let Some(progress) = progress {
                progress.fetch_add(1, Ordering::SeqCst);
            }
            history.step(*event).await?;
        }
        Ok(history.into_tally())
    })
}

/// Removes events until each one is needed. proptest tries each only once, but removing one can
/// make another unnecessary. An event that is needed only because it takes time becomes a wait.
fn shrink(events: Vec<Event>) -> Vec<Event> {
    let replace =
        |index: usize, new: &[Event]| [&events[..index], new, &events[index + 1..]].concat();
    let removals = (0..events.len()).map(|index| replace(index, &[]));
    let actions = (0..events.len()).filter(|index| !matches!(events[*index], Event::Wait(_)));
    let waits = actions.map(|index| replace(index, &[Event::Wait(12)]));
    let simpler = removals
        .chain(waits)
        .find(|simpler| run(simpler, None).is_err());
    simpler.map_or(events, shrink)
}

fn describe(events: &[Event]) -> String {
    let mut text = "this history contradicts the manual:\n".to_owned();
    for (number, event) in (1..).zip(events) {
        writeln!(text, "{number:>4}. {event}").unwrap();
    }
    let failure = run(events, None)
        .err()
        .unwrap_or("it fails only sometimes".into());
    format!("{text}Now {failure}.\nAs a test: replay(&{events:?});")
}

#[derive(Default)]
struct Totals {
    histories: usize,
    events: usize,
    tally: Tally,
}

impl Totals {
    fn add(&mut self, events: usize, tally: Tally) {
        self.histories += 1;
        self.events += events;
        for (key, count) in tally {
            *self.tally.entry(key).or_default() += count;
        }
    }

    fn print(&self) {
        println!("{} histories, {} events", self.histories, self.events);
        for ((kind, is_refused), count) in &self.tally {
            let verdict = match is_refused {
                Truth::No => "must work",
                Truth::Maybe => "either",
                Truth::Yes => "must be refused",
            };
            println!("{count:>10}  {kind}: {verdict}");
        }
    }
}

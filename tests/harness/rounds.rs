//! Measures several subjects in turn, so that machine noise affects all of them equally.

use std::time::{Duration, Instant};

/// On a shared machine, the median of fewer rounds can be wrong by half.
const MIN_ROUNDS: usize = 24;

/// Measures all subjects repeatedly, for at least `duration` and [`MIN_ROUNDS`]. Returns the
/// rounds, each with one result per subject.
pub fn alternate<S, T>(
    duration: Duration,
    subjects: &[S],
    measure: impl Fn(&S) -> T,
) -> Vec<Vec<T>> {
    let (start, mut rounds) = (Instant::now(), Vec::new());
    while start.elapsed() < duration || rounds.len() < MIN_ROUNDS {
        // Use both orders: a run can be affected by the previous one, for example by garbage left
        // in the API server.
        rounds.push(subjects.iter().map(&measure).collect());
        let mut reverse_round: Vec<_> = subjects.iter().rev().map(&measure).collect();
        reverse_round.reverse();
        rounds.push(reverse_round);
    }
    rounds
}

/// Returns the lower quartile, the median and the upper quartile of `value` over all rounds.
pub fn quartiles<T>(rounds: &[Vec<T>], value: impl Fn(&[T]) -> f64) -> [f64; 3] {
    let mut values: Vec<_> = rounds.iter().map(|round| value(round)).collect();
    values.sort_by(f64::total_cmp);
    [1, 2, 3].map(|quarters| values[values.len() * quarters / 4])
}

//! Time limits for revocation tests. A revocation must take effect within two seconds. `make bench`
//! measures that on an idle machine. Tests run on busy machines, so they use a looser limit.

use std::time::Duration;

/// The limit that tests enforce. An operation that takes this long has waited for a timer, such as
/// the expiry of an API server cache or the issuer's timeout for an unresponsive API server.
pub const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Prints the duration of an operation with a two-second target, and fails if it was slow enough to
/// have waited for a timer.
#[track_caller]
pub fn assert_no_long_delay(operation: &str, elapsed: Duration) {
    #[expect(clippy::print_stdout, reason = "`make bench` reports this duration")]
    {
        println!("{operation}: {elapsed:.2?} (target: 2 s)");
    }
    assert!(
        elapsed < PROPAGATION_TIMEOUT,
        "{operation}: took {elapsed:?}, but the limit is {PROPAGATION_TIMEOUT:?}"
    );
}

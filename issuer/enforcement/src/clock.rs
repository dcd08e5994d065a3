//! Only this module reads the clock. Everything else is given a [`Clock`], or `now`.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use gatepass_core::timestamp::Timestamp;

/// Returns the current time.
pub type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// Returns the system time.
#[expect(
    clippy::disallowed_methods,
    reason = "this is the only place that reads the clock"
)]
pub fn now() -> Timestamp {
    // A clock before 1970 makes every token "not yet valid".
    Timestamp::from_unix(0)
        + SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
}

/// Returns [`now`] in the standard library's type.
pub fn system_time() -> SystemTime {
    UNIX_EPOCH + now().since(Timestamp::from_unix(0))
}

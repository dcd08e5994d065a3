//! The message in the status of a revocation whose target no replica has seen.

use std::fmt;

use gatepass_core::timestamp::Timestamp;

/// Introduces the similar names. A replica also looks for it in the messages of other releases, so
/// it must not change.
const SIMILAR_NAMES_MARKER: &str = "Similar names:";

pub(super) struct NotSeen<'a> {
    pub(super) since: Timestamp,
    /// Whether the target's account may have been dropped from a full record.
    pub(super) may_be_dropped: bool,
    pub(super) similar_names: &'a [String],
}

/// Whether a message that any replica has written lists similar names.
pub(super) fn lists_similar_names(message: &str) -> bool {
    message.contains(SIMILAR_NAMES_MARKER)
}

impl fmt::Display for NotSeen<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Not seen here since {}.", self.since.to_rfc3339())?;
        if self.may_be_dropped {
            f.write_str(
                " The record of accounts is full, so the issuer may have forgotten an idle user.",
            )?;
        }
        if !self.similar_names.is_empty() {
            let names = self.similar_names.join(", ");
            write!(f, " {SIMILAR_NAMES_MARKER} {names}.")?;
        }
        Ok(())
    }
}

//! The rules about a revocation and time. All times are Unix seconds.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::revocation::{LOGIN_LEEWAY, MAX_SESSION_SECONDS, RevocationSpec, Target};

/// When a revocation applies, and to which logins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifetime {
    pub(super) is_block: bool,
    pub(super) is_of_session: bool,
    pub(super) created_at: Option<i64>,
    pub(super) logged_in_before: Option<i64>,
    pub(super) expires_at: Option<i64>,
}

impl Lifetime {
    /// `created_at` is the object's creation time. A time that does not parse counts as absent.
    pub fn new(spec: &RevocationSpec, created_at: Option<i64>) -> Self {
        Self {
            is_block: spec.block_issuance,
            is_of_session: matches!(spec.target, Target::Session(_)),
            created_at,
            logged_in_before: spec.logged_in_before.as_deref().and_then(parse_time),
            expires_at: spec.expires_at.as_deref().and_then(parse_time),
        }
    }

    /// `loggedInBefore`, which defaults to the creation time.
    pub fn logged_in_before(&self) -> Option<i64> {
        self.logged_in_before.or(self.created_at)
    }

    /// The latest login that a revocation denies unless it is a block. This includes the leeway for
    /// clock skew.
    pub fn login_cutoff(&self) -> Option<i64> {
        Some(self.logged_in_before()?.saturating_add(LOGIN_LEEWAY))
    }

    /// When the revocation expires; `None` if it lasts until it is deleted. By default, a session's
    /// revocation expires after the longest possible session, regardless of `session.maxAge`.
    pub fn expires_at(&self) -> Option<i64> {
        let session_start = self.created_at.filter(|_| self.is_of_session);
        self.expires_at.or(session_start.map(longest_session_end))
    }

    /// Whether the revocation has expired at `now`.
    pub fn is_expired(&self, now: i64) -> bool {
        self.expires_at().is_some_and(|expiry| expiry <= now)
    }

    /// When the revocation denies nothing any longer. After a block has expired, the earlier logins
    /// stay denied for as long as they can last, unless the block expired before it began.
    pub fn obsolete_at(&self) -> Option<i64> {
        let expiry = self.expires_at()?;

        // A restore gives the object a new creation time.
        let began_at = self.logged_in_before.into_iter().chain(self.created_at);
        let has_blocked = self.is_block && began_at.min().is_some_and(|start| start < expiry);
        if has_blocked {
            return Some(longest_session_end(expiry));
        }
        Some(expiry)
    }

    /// The latest login, until `now`, that a replacement of this revocation must deny.
    pub fn last_denied_login(&self, now: i64) -> Option<i64> {
        if self.is_block {
            // A block that has expired has already admitted the later logins.
            return Some(self.expires_at().map_or(now, |expiry| expiry.min(now)));
        }
        if self.is_expired(now) {
            return None;
        }

        Some(self.login_cutoff()?.min(now))
    }
}

fn longest_session_end(login_time: i64) -> i64 {
    login_time.saturating_add_unsigned(MAX_SESSION_SECONDS)
}

pub(super) fn parse_time(text: &str) -> Option<i64> {
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    Some(time.unix_timestamp())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const THIRTY_DAYS: i64 = 30 * 24 * 3600;
    /// The time 120.
    const EXPIRY: &str = "1970-01-01T00:02:00Z";

    fn lifetime(spec: Value, created_at: i64) -> Lifetime {
        Lifetime::new(&serde_json::from_value(spec).unwrap(), Some(created_at))
    }

    #[test]
    fn only_the_revocation_of_a_session_expires_by_default() {
        let session = json!({"session": "s"});

        for (spec, expiry) in [
            (json!({"target": session}), Some(60 + THIRTY_DAYS)),
            (json!({"target": session, "expiresAt": EXPIRY}), Some(120)),
            (json!({"target": {"user": "alice"}}), None),
        ] {
            assert_eq!(lifetime(spec, 60).expires_at(), expiry);
        }
    }

    #[test]
    fn only_a_block_that_has_begun_outlasts_its_expiry() {
        for (is_block, logged_in_before, created_at, obsolete_at) in [
            (false, None, 60, 120),
            (true, None, 60, 120 + THIRTY_DAYS),
            (true, None, 120, 120),
            // This block was restored after its expiry.
            (true, Some("1970-01-01T00:01:00Z"), 180, 120 + THIRTY_DAYS),
        ] {
            let spec = json!({
                "target": {"user": "alice"},
                "blockIssuance": is_block,
                "loggedInBefore": logged_in_before,
                "expiresAt": EXPIRY,
            });

            assert_eq!(lifetime(spec, created_at).obsolete_at(), Some(obsolete_at));
        }
    }
}

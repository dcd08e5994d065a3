//! Explains why a session cannot be renewed, if the platform team can fix that. The explanation is
//! derived from the stored session, because the first process to notice may be the background
//! process, which has no terminal.

use std::cmp::Ordering;

use gatepass_api::sudo::duration;

use crate::config::trusted_issuers::PinnedIdp;
use crate::session::{CannotRefresh, Session};

const ENABLE_REFRESH_TOKENS: &str = "enable refresh tokens for public clients there (which may \
    need the scope `offline_access`, or `parameters: {prompt: consent}` under `idp` in the chart \
    values)";

/// Returns the problem and the next step.
pub fn for_session(session: &Session, idp: &PinnedIdp) -> Option<(String, String)> {
    let (missing, fix) = if session.refresh_token.is_none() {
        ("refresh token", ENABLE_REFRESH_TOKENS)
    } else if session.cannot_refresh == Some(CannotRefresh::NoIdToken) {
        (
            "ID token when refreshing",
            "enable ID tokens on refresh there",
        )
    } else {
        return None;
    };

    let lifetime = session.id_token_lifetime();
    let limit = match lifetime.cmp(&idp.max_token_age()) {
        Ordering::Less => "the provider's ID token lifetime",
        Ordering::Equal => "both the provider's ID token lifetime and the issuer's maxTokenAge",
        Ordering::Greater => "the issuer's maxTokenAge",
    };
    let age = lifetime.min(idp.max_token_age()).whole_seconds();
    let age = duration(age.try_into().unwrap_or_default());

    let consequence = format!("so you must log in each time the ID token is {age} old");
    let problem = format!("the identity provider returned no {missing}, {consequence}");
    let hint = format!("ask your platform team to {fix}, or to raise {limit}");
    Some((problem, hint))
}

#[cfg(test)]
mod tests {
    use gatepass_api::Token;
    use time::{Duration, OffsetDateTime};

    use super::*;
    use crate::testing::fixtures::{pinned, test_id_token, test_session};

    /// The advice at an issuer whose `maxTokenAge` is ten minutes.
    fn advice(lifetime: Duration, change: impl FnOnce(&mut Session)) -> String {
        let now = OffsetDateTime::UNIX_EPOCH;
        let mut id_token = test_id_token("alice", now, "t");
        id_token.exp = Some(now + lifetime);
        let mut session = test_session("alice", now, "t");
        session.apply_refresh(Some(id_token), Some(Token::new("r".into())));
        change(&mut session);
        let (problem, hint) =
            for_session(&session, &pinned().identity_provider).unwrap_or_default();
        problem + &hint
    }

    #[test]
    fn names_the_limit_that_applies() {
        for (seconds, age, limit) in [
            (45, "is 45s old", "raise the provider's ID token lifetime"),
            (600, "is 10m old", "raise both"),
            (3600, "is 10m old", "raise the issuer's maxTokenAge"),
        ] {
            let advice = advice(Duration::seconds(seconds), |session| {
                session.cannot_refresh = Some(CannotRefresh::NoIdToken)
            });
            assert!(advice.contains(age) && advice.contains(limit), "{advice}");
        }
    }

    #[test]
    fn reports_missing_refresh_token_without_offline_access() {
        let advice = advice(Duration::HOUR, |session| session.refresh_token = None);
        assert!(advice.contains("no refresh token"), "{advice}");
    }

    #[test]
    fn has_nothing_for_working_or_refused_session() {
        for state in [None, Some(CannotRefresh::refused("disabled"))] {
            assert_eq!(
                advice(Duration::HOUR, |session| session.cannot_refresh = state),
                ""
            );
        }
    }
}

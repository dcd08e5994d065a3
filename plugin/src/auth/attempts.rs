//! Records the result of the last login or renewal attempt for each issuer, identity provider and profile.
//!
//! client-go runs a failing plugin five times per command and shows every message, and dozens of processes may need the same
//! login. Each process checks these records first, so that it does not repeat a message, wait for the same timeout or open
//! another browser.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use time::{Duration, OffsetDateTime};

use crate::{
    error::Error, keys::sha256_base64url, os::state_file::StateFile, session::Session, store::Entry,
};

/// The time after a failed login during which no process opens another browser.
const LOGIN_RETRY_INTERVAL: Duration = Duration::seconds(10);

/// After a browser was opened for an issuer, processes without a terminal do not open another one for this long, whether or not
/// the login succeeded. Such processes may request a credential every few seconds.
const BROWSER_INTERVAL: Duration = Duration::hours(1);

/// After they have opened this many login pages for a session, processes without a terminal open no more until the next login.
const MAX_UNANSWERED_PAGES: u8 = 3;

/// After a failure is reported to a calling process, such as kubectl, the plugin neither retries nor repeats the message for that caller
/// for this long. The interval covers client-go's five consecutive runs of the plugin, but lets a long-lived caller retry soon.
const REPORT_INTERVAL: Duration = Duration::seconds(5);

/// How long login prompts are suppressed after the issuer has rejected a new login. They must resume eventually, because a later rejection
/// may have a cause that a new login fixes, such as session expiry.
const REJECTED_LOGIN_MAX_AGE: Duration = Duration::hours(8);

/// The last attempts in one home directory, keyed by the keyring entry that each tried to obtain: a credential from an issuer, or
/// a session from an identity provider.
pub struct Attempts {
    file: StateFile<BTreeMap<String, Attempt>>,
    state_dir: PathBuf,
    now: OffsetDateTime,
}

/// The stored record for one keyring entry. It contains no secrets.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Attempt {
    failure: Option<Failure>,
    /// The calling processes that the failure was reported to, with the time of each report.
    #[serde(rename = "told")]
    reported: BTreeMap<String, OffsetDateTime>,
    /// The last login, if the issuer rejected the first certificate request after it. The plugin keeps trying that session, because the
    /// cause of the rejection may be fixed, but does not prompt the user to log in again.
    #[serde(rename = "useless")]
    rejected_login: Option<RejectedLogin>,
    /// When a browser was last opened.
    #[serde(rename = "asked")]
    browser_opened: Option<OffsetDateTime>,
    /// The number of login pages that processes without a terminal have opened since the last login.
    unanswered_pages: u8,
    /// The time and account of the last login, used to detect a stale session. If the keyring could neither store the new session nor
    /// delete the old one, it still holds the old session, which may belong to another account.
    login: Option<LastLogin>,
    /// When the session was logged out or found revoked. The next login clears it.
    ended: Option<OffsetDateTime>,
}

#[derive(Serialize, Deserialize)]
struct Failure {
    at: OffsetDateTime,
    /// Whether the user was prompted to log in.
    was_login: bool,
    message: String,
    hint: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct RejectedLogin {
    at: OffsetDateTime,
    /// The [`Session::fingerprint`] of the rejected session.
    login: String,
    /// The time after which a new login can succeed, as reported in the rejection. Unix seconds by the issuer's clock.
    login_after: Option<i64>,
}

#[derive(Serialize, Deserialize)]
struct LastLogin {
    /// Unix seconds by the issuer's clock.
    time: i64,
    /// A digest of the account's `sub`.
    account: String,
}

impl LastLogin {
    fn from_session(session: &Session) -> Self {
        Self {
            time: session.login_time(),
            account: sha256_base64url(session.subject.as_bytes()),
        }
    }
}

impl Attempts {
    /// Uses `attempts.json` in the state directory. `now` is by the local clock.
    pub fn new(state_dir: &Path, now: OffsetDateTime) -> Self {
        Self {
            file: StateFile::new(state_dir.join("attempts.json")),
            state_dir: state_dir.to_owned(),
            now,
        }
    }

    /// Returns a failure that another process recorded since `started`, while the current process was waiting. Earlier failures are
    /// ignored, so that a process that starts after a failure makes its own attempt.
    pub fn failure_since(&self, entry: &Entry<'_>, started: OffsetDateTime) -> Option<Error> {
        let failure = self.last_attempt(entry).failure?;
        // Ignore a failure dated in the future: the clock has been set back since.
        (started <= failure.at && failure.at <= self.now).then_some(Error::RecentFailure {
            message: failure.message,
            hint: failure.hint,
        })
    }

    pub fn last_failure(&self, entry: &Entry<'_>) -> Option<String> {
        Some(self.last_attempt(entry).failure?.message)
    }

    /// Returns the last failure if it was a failed login within `LOGIN_RETRY_INTERVAL`.
    pub fn recent_login_failure(&self, entry: &Entry<'_>) -> Option<Error> {
        let was_login = self.last_attempt(entry).failure?.was_login;
        was_login.then(|| self.failure_since(entry, self.now - LOGIN_RETRY_INTERVAL))?
    }

    pub fn opened_browser_recently(&self, entry: &Entry<'_>) -> bool {
        let browser_opened = self.last_attempt(entry).browser_opened;
        browser_opened.is_some_and(|at| self.is_within(BROWSER_INTERVAL, at))
    }

    /// Whether the user seems to be away, because they have ignored several login pages for this session.
    pub fn is_unattended(&self, session: &Entry<'_>) -> bool {
        self.last_attempt(session).unanswered_pages >= MAX_UNANSWERED_PAGES
    }

    /// Records that a process without a terminal opened a login page. The page counts as unanswered until [`Self::record_login`].
    pub fn record_unanswered_page(&self, session: &Entry<'_>) {
        self.update(session, |attempt| {
            attempt.unanswered_pages = attempt.unanswered_pages.saturating_add(1)
        });
    }

    /// Whether prompting for a new login is pointless, because the issuer already rejected `session` immediately after its login.
    /// `login_after` is the time after which a login can succeed, according to the issuer's latest response.
    pub fn would_reject_login(&self, entry: &Entry<'_>, session: &Session, login_after: Option<i64>) -> bool {
        self.last_attempt(entry)
            .rejected_login
            .is_some_and(|rejected_login| {
                // If the login was rejected only because it happened before `login_after`, a new login may succeed. But if the issuer has
                // since moved `login_after` forward, it may do so after every login, and no login would ever succeed.
                let was_early = login_after.is_some() && login_after <= rejected_login.login_after;
                rejected_login.login == session.fingerprint()
                    && !was_early
                    && self.is_within(REJECTED_LOGIN_MAX_AGE, rejected_login.at)
            })
    }

    /// Whether another account has logged in since `stored` began.
    pub fn is_superseded_by_other_account(&self, entry: &Entry<'_>, stored: &Session) -> bool {
        let stored = LastLogin::from_session(stored);
        let last = self.last_attempt(entry).login;
        last.is_some_and(|last| stored.time <= last.time && stored.account != last.account)
    }

    /// Whether the failure was reported to this caller within `REPORT_INTERVAL`.
    pub fn was_reported(&self, entry: &Entry<'_>, caller: &str) -> bool {
        let reported = self.last_attempt(entry).reported;
        reported
            .get(caller)
            .is_some_and(|at| self.is_within(REPORT_INTERVAL, *at))
    }

    /// Records that this caller was shown the failure.
    pub fn record_reported(&self, entry: &Entry<'_>, caller: &str) {
        self.update(entry, |attempt| {
            attempt
                .reported
                .retain(|_, at| self.is_within(REPORT_INTERVAL, *at));
            attempt.reported.insert(caller.to_owned(), self.now);
        });
    }

    /// Records that a browser is being opened, or clears the record if `is_opening` is false. Returns whether the write succeeded.
    pub fn record_browser_opened(&self, entry: &Entry<'_>, is_opening: bool) -> bool {
        self.update(entry, |attempt| {
            attempt.browser_opened = is_opening.then_some(self.now)
        })
    }

    /// Records a failure. `was_login` is true if the user was prompted to log in.
    pub fn record_failure(&self, entry: &Entry<'_>, error: &Error, was_login: bool) {
        // This error only repeats a failure that is already recorded.
        if matches!(error, Error::RecentFailure { .. }) {
            return;
        }
        let failure = Failure {
            at: self.now,
            was_login,
            message: error.to_string(),
            hint: error.hint(),
        };
        self.update(entry, |attempt| attempt.failure = Some(failure));
    }

    /// Records that the issuer rejected a new login immediately.
    pub fn record_rejected_login(&self, entry: &Entry<'_>, session: &Session, login_after: Option<i64>) {
        self.update(entry, |attempt| {
            // A stored `login_after` lets `would_reject_login` allow another login. Store it only for the first rejection, so that the user
            // is not prompted a third time after two consecutive logins were rejected as too early.
            let last = attempt.rejected_login.take();
            let is_first = last.is_none_or(|last| !self.is_within(REJECTED_LOGIN_MAX_AGE, last.at));
            attempt.rejected_login = Some(RejectedLogin {
                at: self.now,
                login: session.fingerprint(),
                login_after: login_after.filter(|_| is_first),
            });
        });
    }

    /// Records a login and clears earlier failures.
    pub fn record_login(&self, entry: &Entry<'_>, session: &Session) {
        let login = Some(LastLogin::from_session(session));
        self.update(entry, |attempt| {
            *attempt = Attempt {
                login,
                ..Attempt::default()
            }
        });
    }

    /// Records that the session was logged out or revoked.
    pub fn record_session_ended(&self, entry: &Entry<'_>) {
        self.update(entry, |attempt| {
            attempt.ended.get_or_insert(self.now);
        });
    }

    /// The time since the session was logged out or found revoked. `None` if the user has logged in since.
    pub fn since_session_ended(&self, entry: &Entry<'_>) -> Option<Duration> {
        Some(self.now - self.last_attempt(entry).ended?)
    }

    /// Clears the last failure and the rejected login.
    pub fn record_success(&self, entry: &Entry<'_>) {
        let last = self.last_attempt(entry);
        if last.failure.is_some() || last.rejected_login.is_some() {
            self.update(entry, |attempt| {
                (attempt.failure, attempt.rejected_login) = (None, None)
            });
        }
    }

    fn is_within(&self, interval: Duration, at: OffsetDateTime) -> bool {
        (Duration::ZERO..interval).contains(&(self.now - at))
    }

    fn last_attempt(&self, entry: &Entry<'_>) -> Attempt {
        let mut attempts = self.file.read().unwrap_or_default();
        attempts.remove(&entry.key(&self.state_dir)).unwrap_or_default()
    }

    /// Updates an attempt and returns whether the write succeeded. A write error is only logged, so that it does not hide the
    /// error that the user needs to see.
    fn update(&self, entry: &Entry<'_>, update: impl FnOnce(&mut Attempt)) -> bool {
        let key = entry.key(&self.state_dir);
        let result = self
            .file
            .update(|attempts| update(attempts.entry(key).or_default()))
            .inspect_err(|error| tracing::warn!(%error, "failed to record the result of the last attempt"));
        result.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use time::macros::datetime;

    use super::*;
    use crate::session::test_session;

    const START: OffsetDateTime = datetime!(2026-11-22 00:00:10 UTC);
    const ISSUER: Entry<'_> = Entry::Credential {
        issuer: "https://a",
        profile: "default",
    };
    const IDP: Entry<'_> = Entry::Session {
        idp: "https://idp",
        client_id: "c",
        profile: "default",
    };

    /// A temporary directory, and a function that returns the attempts in it as seen the given number of seconds after [`START`].
    fn temp_attempts() -> (tempfile::TempDir, impl Fn(i64) -> Attempts) {
        let dir = tempfile::tempdir().unwrap();
        let state = dir.path().join("state");
        (dir, move |seconds| {
            Attempts::new(&state, START + Duration::seconds(seconds))
        })
    }

    #[test]
    fn shares_recent_failures_between_processes() {
        let (_dir, attempts) = temp_attempts();
        let time_at = |seconds| START + Duration::seconds(seconds);
        attempts(0).record_failure(&ISSUER, &Error::LoginTimeout(5), false);
        assert!(
            attempts(20).failure_since(&ISSUER, time_at(-20)).is_some(),
            "a waiting process gets the failure"
        );
        assert!(
            attempts(1).failure_since(&ISSUER, time_at(1)).is_none(),
            "a later process retries"
        );
        assert!(
            attempts(1).recent_login_failure(&ISSUER).is_none(),
            "the failure was not a login failure"
        );
        assert!(
            attempts(1).failure_since(&IDP, time_at(-20)).is_none(),
            "failures are per entry"
        );
        attempts(0).record_failure(&IDP, &Error::LoginTimeout(5), true);
        assert!(
            attempts(9).recent_login_failure(&IDP).is_some()
                && attempts(11).recent_login_failure(&IDP).is_none()
        );
        assert!(attempts(60).failure_since(&IDP, time_at(-60)).is_some());
        assert!(
            attempts(-60).failure_since(&IDP, time_at(-60)).is_none(),
            "a record dated in the future is ignored"
        );
        attempts(1).record_success(&IDP);
        assert!(attempts(1).recent_login_failure(&IDP).is_none());
        assert!(attempts(1).failure_since(&ISSUER, time_at(0)).is_some());
    }

    #[test]
    fn remembers_opened_browser_for_an_hour() {
        let (_dir, attempts) = temp_attempts();
        assert!(!attempts(0).opened_browser_recently(&ISSUER));
        attempts(0).record_browser_opened(&ISSUER, true);
        attempts(1).record_success(&ISSUER);
        assert!(
            attempts(3599).opened_browser_recently(&ISSUER)
                && !attempts(3600).opened_browser_recently(&ISSUER)
        );
    }

    #[test]
    fn three_unanswered_pages_mean_unattended_until_login() {
        let (_dir, attempts) = temp_attempts();
        for _ in 0..3 {
            assert!(!attempts(0).is_unattended(&IDP));
            attempts(0).record_unanswered_page(&IDP);
        }
        assert!(attempts(86_400).is_unattended(&IDP));
        attempts(86_400).record_login(&IDP, &test_session("a", 1000, "t"));
        assert!(!attempts(86_400).is_unattended(&IDP));
    }

    #[test]
    fn suppresses_repeated_report_to_same_caller() {
        let (_dir, attempts) = temp_attempts();
        assert!(!attempts(0).was_reported(&ISSUER, "kubectl 7"));
        attempts(0).record_reported(&ISSUER, "kubectl 7");
        let was_reported = |seconds, entry, caller| attempts(seconds).was_reported(entry, caller);
        assert!(was_reported(0, &ISSUER, "kubectl 7") && was_reported(4, &ISSUER, "kubectl 7"));
        assert!(!was_reported(5, &ISSUER, "kubectl 7") && !was_reported(-1, &ISSUER, "kubectl 7"));
        assert!(!was_reported(0, &ISSUER, "kubectl 8") && !was_reported(0, &IDP, "kubectl 7"));
        attempts(60).record_reported(&ISSUER, "kubectl 8");
        assert!(
            !was_reported(0, &ISSUER, "kubectl 7"),
            "the first caller is forgotten"
        );
    }

    #[test]
    fn rejected_login_suppresses_prompts_until_expiry_or_success() {
        let (_dir, attempts) = temp_attempts();
        let (rejected_session, other_session) = (test_session("a", 1000, "t"), test_session("a", 1000, "t"));
        attempts(0).record_rejected_login(&ISSUER, &rejected_session, None);
        let would_reject = |seconds, session| attempts(seconds).would_reject_login(&ISSUER, session, None);
        let max_age = REJECTED_LOGIN_MAX_AGE.whole_seconds();
        assert!(would_reject(0, &rejected_session) && would_reject(max_age - 1, &rejected_session));
        assert!(!would_reject(0, &other_session) && !would_reject(max_age, &rejected_session));
        assert!(
            !would_reject(-1, &rejected_session),
            "a record dated in the future is ignored"
        );
        attempts(1).record_success(&ISSUER);
        assert!(!would_reject(1, &rejected_session));
    }

    #[test]
    fn stops_after_two_logins_rejected_as_too_early() {
        let (_dir, attempts) = temp_attempts();
        let gives_up_after_rejection = |seconds| {
            let session = test_session("a", 1000, "t");
            attempts(seconds).record_rejected_login(&ISSUER, &session, Some(5000));
            attempts(seconds + 1).would_reject_login(&ISSUER, &session, Some(5000))
        };
        assert!(!gives_up_after_rejection(0), "a second login may still succeed");
        assert!(gives_up_after_rejection(60) && gives_up_after_rejection(120));
        attempts(121).record_success(&ISSUER);
        assert!(!gives_up_after_rejection(180));
    }
}

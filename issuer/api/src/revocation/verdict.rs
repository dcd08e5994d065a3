//! Decides whether a revocation had the effect that the operator wanted. `revoke` and the web page
//! both report this verdict.

use std::time::Duration;

use super::reported::ReportedAccount;
use super::status::{ACCEPTED, ACCOUNTS_REVOKED, Account, PROBE_FAILED, STREAMS_CLOSED, Status};
use super::{CHECKED, Revocation, RevocationSpec, Target, is_credential_id};

/// How long to wait for an issuer to write a revocation's [`ACCEPTED`] condition.
pub const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(20);
/// How long to wait after that condition appears, so that the other replicas can add what they know
/// to the status.
pub const SETTLE_TIME: Duration = Duration::from_secs(1);

/// The note for a block on a username whose accounts were all renamed before it.
pub const NAME_GIVEN_UP: &str = "No account has this name any longer.";

/// The result of a revocation that has succeeded.
pub const IN_EFFECT: &str = "The revocation is in effect.";
/// The error or warning if no selected cluster has seen the target.
pub const NOT_SEEN: &str = "no issuer has seen the target, so check its spelling";

const BREAK_GLASS_PREFIX: &str = "break-glass:";
const IGNORED_WARNING: &str = "the accounts from other clusters are not blocked, so the user can \
    log in again if their account is renamed. Repeat the revocation";

/// The result of one `revoke` command in one cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Report {
    /// The combined verdict on the command's revocations.
    pub verdict: Verdict,
    /// The accounts that the revocation extends to.
    pub accounts: Vec<Account>,
    /// Whether an account from another cluster is not blocked, and has access under another name.
    pub has_skipped_account: bool,
    /// What to tell the operator about the accounts.
    pub account_report: AccountReport,
    /// Why open watches and shells outlast the revocation, if they do.
    pub open_streams: Option<String>,
    /// Why an API server may ignore the revocation, although a replica has confirmed it.
    pub enforcement_warning: Option<String>,
}

impl Report {
    /// Judges at least one revocation by the settled statuses. The last one was created with the
    /// accounts in `reported`.
    pub fn new(
        revocations: &[Revocation],
        statuses: &[Status],
        reported: &[ReportedAccount],
        is_exact: bool,
    ) -> Self {
        let no_status = Status::default();
        let status = |index: usize| statuses.get(index).unwrap_or(&no_status);
        let last = status(revocations.len() - 1);

        // The issuer lists a skipped account's name among the spellings until that is blocked too.
        // `--exact` must not hide it.
        let lacks_account = reported
            .iter()
            .any(|account| !account.is_among(&last.accounts));
        let has_skipped_account = lacks_account && !last.other_spellings().is_empty();
        let is_exact = is_exact && !has_skipped_account;

        let verdicts = revocations.iter().enumerate().map(|(index, revocation)| {
            Verdict::new(&revocation.spec.target, status(index), is_exact)
        });
        let open_streams = statuses
            .iter()
            .find_map(|status| status.condition(STREAMS_CLOSED));
        let failed_probe = statuses
            .iter()
            .filter(|status| status.is_enforced())
            .find_map(|status| status.condition(PROBE_FAILED));
        Self {
            verdict: verdicts
                .reduce(Verdict::and)
                .expect("a command has a target"),
            accounts: last.accounts.clone(),
            has_skipped_account,
            // Only `--certificate` has several targets, and it cannot block.
            account_report: AccountReport::new(&revocations[0].spec, last)
                .with_reported(reported, last),
            open_streams: open_streams.map(|condition| condition.message.clone()),
            enforcement_warning: failed_probe.map(|condition| condition.message.clone()),
        }
    }

    /// The verdict in words. It may contain usernames, so escape it for display.
    pub fn describe(&self) -> String {
        match &self.verdict {
            Verdict::Revoked => IN_EFFECT.into(),
            Verdict::NotSeen(note) => format!("{NOT_SEEN}. {note}"),
            Verdict::ProbablyMissed(others) => self.describe_miss(others),
            Verdict::Unconfirmed(why) => format!("the user may still have access: {why}"),
            Verdict::Refused(why) => format!("nothing was revoked: {why}"),
        }
    }

    fn describe_miss(&self, others: &[Target]) -> String {
        let names = others.iter().map(|other| match other {
            Target::Subject(subject) => format!("{} at {}", subject.subject, subject.issuer),
            _ => other.value().to_owned(),
        });
        let cause = if self.has_skipped_account {
            "a reported account is not blocked here, so "
        } else {
            ""
        };

        format!(
            "{cause}the user may still have access as {}, which is not revoked as strictly",
            names.collect::<Vec<_>>().join(", ")
        )
    }
}

/// The command that deletes the named revocations, and no others of their targets. The name of an
/// object needs no quotes.
pub fn undo_command(names: &[&str]) -> String {
    format!("kubectl gatepass unrevoke {}", names.join(" "))
}

/// The result of a revocation in one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The revocation is enforced, and an issuer has seen its target.
    Revoked,
    /// The revocation is enforced, but no issuer has seen its target. The message lists similar
    /// names.
    NotSeen(String),
    /// The revocation is enforced, but these other spellings of its target still have access.
    ProbablyMissed(Vec<Target>),
    /// Nothing is known to enforce the revocation in full, for this reason.
    Unconfirmed(String),
    /// The revocation could never have an effect, for this reason.
    Refused(String),
}

impl Verdict {
    /// Judges a revocation by its status, read [`SETTLE_TIME`] after an issuer first wrote it. If
    /// `is_exact`, other spellings are taken to be other users.
    pub fn new(target: &Target, status: &Status, is_exact: bool) -> Self {
        if let Some(why) = Self::refusal(target) {
            return Self::Refused(why);
        }

        let Some(accepted) = status.condition(ACCEPTED) else {
            return Self::Unconfirmed("no issuer has confirmed the revocation".into());
        };
        if !status.is_enforced() {
            return Self::Unconfirmed(accepted.message.clone());
        }

        if let Some(accounts) = status.condition(ACCOUNTS_REVOKED)
            && accounts.status != "True"
        {
            return Self::Unconfirmed(accounts.message.clone());
        }

        let other_spellings = status.other_spellings();
        // One replica may confirm the name before another reports that its account was renamed.
        let is_given_up = status.accounts.is_empty() && !status.renamed_accounts.is_empty();

        if !is_exact && !other_spellings.is_empty() {
            Self::ProbablyMissed(other_spellings)
        } else if is_given_up {
            Self::NotSeen(NAME_GIVEN_UP.into())
        } else if accepted.reason == CHECKED {
            Self::Revoked
        } else {
            Self::NotSeen(accepted.message.clone())
        }
    }

    /// The reason for [`Self::Refused`]. It needs no status, so check it before creating a
    /// revocation.
    pub fn refusal(target: &Target) -> Option<String> {
        let is_break_glass = match target {
            Target::User(user) => user.starts_with(BREAK_GLASS_PREFIX),
            Target::Group(group) => group == "gatepass:break-glass",
            // The list of active users shows the credential ID as the session of a break-glass
            // certificate.
            Target::Session(session) => is_credential_id(session),
            Target::Subject(_) | Target::Uid(_) | Target::CredentialId(_) => false,
        };
        if is_break_glass {
            return Some(
                "break-glass access can be revoked only by its certificate. Run `kubectl gatepass \
                 revoke --credential-id ID` with the ID that `kubectl gatepass who -o json` shows \
                 as its session"
                    .into(),
            );
        }
        target.check().err().map(|error| error.to_string())
    }

    /// Combines the verdicts on revocations that together revoke one credential. A failure takes
    /// precedence, and the credential was seen if any of the targets was.
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::ProbablyMissed(mut names), Self::ProbablyMissed(mut more)) => {
                more.retain(|name| !names.contains(name));
                names.append(&mut more);
                Self::ProbablyMissed(names)
            }
            (first, second) if second.severity() > first.severity() => second,
            (first, _) => first,
        }
    }

    /// Whether nothing is left to do in this cluster. `revoke` exits with 0 only if that holds in
    /// every cluster, and by default only if one of them has also seen the name.
    pub fn is_success(&self) -> bool {
        matches!(self, Self::Revoked | Self::NotSeen(_))
    }

    /// Whether the revocation is enforced, even if it has probably missed.
    pub fn is_enforced(&self) -> bool {
        self.is_success() || matches!(self, Self::ProbablyMissed(_))
    }

    fn severity(&self) -> u8 {
        match self {
            Self::NotSeen(_) => 0,
            Self::Revoked => 1,
            Self::ProbablyMissed(_) => 2,
            Self::Unconfirmed(_) => 3,
            Self::Refused(_) => 4,
        }
    }
}

/// What a block on a username did about the user's accounts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccountReport {
    /// One sentence for each blocked account, or one that says that none was found. Empty for other
    /// kinds of revocation.
    Notes(Vec<String>),
    /// The accounts could not be blocked, for this reason.
    Warning(&'static str),
}

impl AccountReport {
    /// Describes the accounts in the status of an enforced revocation.
    pub fn new(spec: &RevocationSpec, status: &Status) -> Self {
        if !spec.blocks_username() {
            Self::Notes(Vec::new())
        } else if status.accounts.is_empty() {
            Self::Notes(vec![
                "No account was found for this name. One that tries to log in with it is then \
                 blocked too. If the user could have changed their name already, also block \
                 them with `revoke --uid`."
                    .into(),
            ])
        } else {
            let notes = status.accounts.iter();
            Self::Notes(
                notes
                    .map(|account| format!("Also blocked under any other name: {account}."))
                    .collect(),
            )
        }
    }

    /// Adds the accounts from other clusters that this one has not blocked.
    fn with_reported(self, reported: &[ReportedAccount], status: &Status) -> Self {
        let Self::Notes(mut notes) = self else {
            return self;
        };
        for skipped in reported
            .iter()
            .filter(|account| !account.is_among(&status.accounts))
        {
            if !skipped.is_among(&status.renamed_accounts) {
                return Self::Warning(IGNORED_WARNING);
            }
            notes.push(format!(
                "Not blocked, because it has another name here: {}.",
                skipped.account()
            ));
        }
        Self::Notes(notes)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn status(conditions: &[(&str, &str, &str, &str)]) -> Status {
        let conditions = conditions.iter().map(|(kind, status, reason, message)| {
            json!({
                "type": kind,
                "status": status,
                "reason": reason,
                "message": message,
            })
        });
        serde_json::from_value(json!({"conditions": conditions.collect::<Value>()})).unwrap()
    }

    fn user(name: &str) -> Target {
        Target::User(name.into())
    }

    #[test]
    fn verdict_follows_status() {
        let checked = ("Accepted", "True", "Checked", "");
        let unknown = ("Accepted", "True", "UnknownName", "note");
        let not_asked = ("Accepted", "True", "NotAsked", "no calls");
        let spellings = (
            "OtherSpellings",
            "True",
            "NotRevoked",
            r#"[{"user":"Bob"}]"#,
        );
        let too_many = ("AccountsRevoked", "False", "TooManyAccounts", "too many");
        let missed = Verdict::ProbablyMissed(vec![user("Bob")]);
        let unconfirmed = |why: &str| Verdict::Unconfirmed(why.into());

        for (conditions, is_exact, expected) in [
            (&[checked][..], false, Verdict::Revoked),
            (&[unknown], false, Verdict::NotSeen("note".into())),
            (&[checked, spellings], false, missed.clone()),
            (&[unknown, spellings], false, missed),
            (&[checked, spellings], true, Verdict::Revoked),
            (
                &[],
                false,
                unconfirmed("no issuer has confirmed the revocation"),
            ),
            (&[not_asked], true, unconfirmed("no calls")),
            (
                &[("Accepted", "False", "Refused", "invalid")],
                false,
                unconfirmed("invalid"),
            ),
            (&[checked, too_many], true, unconfirmed("too many")),
        ] {
            let verdict = Verdict::new(&user("bob"), &status(conditions), is_exact);
            assert_eq!(verdict, expected, "{conditions:?}");
        }
    }

    #[test]
    fn refuses_targets_without_effect() {
        let checked = status(&[("Accepted", "True", "Checked", "")]);
        for (target, advice) in [
            (user("break-glass:alice"), "--credential-id"),
            (
                Target::Group("gatepass:break-glass".into()),
                "--credential-id",
            ),
            (
                Target::Session(format!("X509SHA256={:064}", 0)),
                "--credential-id",
            ),
            (user("system:admin"), "cannot be revoked"),
            (Target::Session("abc".into()), "a session ID must be"),
        ] {
            let verdict = Verdict::new(&target, &checked, true);
            assert!(
                matches!(&verdict, Verdict::Refused(why) if why.contains(advice)),
                "{verdict:?}"
            );
        }
    }

    #[test]
    fn reports_accounts_from_other_clusters_that_are_not_blocked() {
        let reported: [ReportedAccount; 1] = ["s,https://i,u".parse().unwrap()];
        let report = |field: &str| {
            let status = serde_json::from_value(json!({field: [reported[0].account()]})).unwrap();
            AccountReport::Notes(Vec::new()).with_reported(&reported, &status)
        };
        assert_eq!(report("accounts"), AccountReport::Notes(Vec::new()));
        assert!(matches!(
            report("renamedAccounts"),
            AccountReport::Notes(notes) if notes[0].starts_with("Not blocked")
        ));
        assert_eq!(report("unknown"), AccountReport::Warning(IGNORED_WARNING));
    }

    #[test]
    fn failure_outweighs_success() {
        let not_seen = || Verdict::NotSeen(String::new());
        let unconfirmed = || Verdict::Unconfirmed(String::new());
        assert_eq!(not_seen().and(Verdict::Revoked), Verdict::Revoked);
        assert_eq!(Verdict::Revoked.and(unconfirmed()), unconfirmed());
        assert_eq!(unconfirmed().and(not_seen()), unconfirmed());
    }

    #[test]
    fn exact_does_not_hide_a_skipped_account() {
        let spec = json!({"target": {"user": "bob"}, "blockIssuance": true});
        let block = [Revocation::new(
            "r".into(),
            serde_json::from_value(spec).unwrap(),
        )];
        let reported: [ReportedAccount; 1] = ["s,https://i,u".parse().unwrap()];
        let verdict = |status| Report::new(&block, &[status], &reported, true).verdict;
        let checked = ("Accepted", "True", "Checked", "");
        let other_name = (
            "OtherSpellings",
            "True",
            "NotRevoked",
            r#"[{"user":"rob"}]"#,
        );

        let mut skipped = status(&[checked, other_name]);
        assert_eq!(
            verdict(skipped.clone()),
            Verdict::ProbablyMissed(vec![user("rob")])
        );

        skipped.accounts.push(reported[0].account().clone());
        assert_eq!(verdict(skipped), Verdict::Revoked, "the account is blocked");
        assert_eq!(
            verdict(status(&[checked])),
            Verdict::Revoked,
            "its other name is blocked"
        );
    }

    #[test]
    fn combined_verdict_keeps_every_missed_name() {
        let both = Verdict::ProbablyMissed(vec![user("Bob"), user("rob")]);
        assert_eq!(
            Verdict::ProbablyMissed(vec![user("Bob")]).and(both.clone()),
            both
        );
    }

    #[test]
    fn describes_each_verdict() {
        let spec = serde_json::from_value(json!({"target": {"user": "dan"}})).unwrap();
        let revocation = [Revocation::new("r".into(), spec)];
        let unknown = ("Accepted", "True", "UnknownName", "Similar names: dana.");
        let spellings = ("OtherSpellings", "True", "", r#"[{"user":"Dan"}]"#);

        for (conditions, expected) in [
            (
                &[unknown][..],
                "no issuer has seen the target, so check its spelling. Similar names: dana.",
            ),
            (
                &[unknown, spellings],
                "the user may still have access as Dan, which is not revoked as strictly",
            ),
            (
                &[],
                "the user may still have access: no issuer has confirmed the revocation",
            ),
        ] {
            let report = Report::new(&revocation, &[status(conditions)], &[], false);
            assert_eq!(report.describe(), expected);
        }
    }
}

//! Tells the operator what `revoke` achieved in a cluster, and what to do next. One context and
//! many share this wording.

use gatepass_api::revocation::Target;
use gatepass_api::revocation::spread::ReportedAccount;
use gatepass_api::revocation::verdict::Verdict;

use crate::break_glass::hints::API_SERVER_IGNORES_REVOCATION;
use crate::cli::{RevocationTargetArgs, RevokeArgs};
use crate::command_line::CommandLine;
use crate::fleet::receipt::Outcome;

/// Whether the revocation is enforced somewhere, but no cluster has seen its target in any
/// spelling. `verdicts` has one for each cluster that enforces it.
pub fn is_unknown_everywhere(verdicts: &[&Verdict]) -> bool {
    let is_not_seen = |verdict: &&Verdict| matches!(verdict, Verdict::NotSeen(_));
    !verdicts.is_empty() && verdicts.iter().all(is_not_seen)
}

/// A cluster's outcome, which decides the exit code. `fails_if_not_seen` is true if no selected
/// cluster has seen the target, and the command does not allow that.
pub fn outcome(verdict: &Verdict, fails_if_not_seen: bool) -> Outcome {
    match verdict {
        Verdict::NotSeen(_) if fails_if_not_seen => Outcome::NotSeen,
        Verdict::Revoked | Verdict::NotSeen(_) => Outcome::Revoked,
        Verdict::ProbablyMissed(_) => Outcome::ProbablyMissed,
        Verdict::Unconfirmed(_) => Outcome::Unconfirmed,
        Verdict::Refused(_) => Outcome::Refused,
    }
}

/// The next step if no selected cluster has seen the target. `undo` deletes the revocation.
pub fn not_seen_hint(command: &RevokeArgs, undo: &str) -> String {
    let if_right = if command.requires_known_target() && !command.require_known {
        "If the name is right, add --allow-unknown to accept this result. "
    } else {
        ""
    };

    format!(
        "the revocation is stored. {if_right}If the target is wrong, revoke the right one, and undo \
         this revocation: {undo}"
    )
}

/// The next step after a probable miss. `select_context` adds the flags that select the cluster.
pub fn missed_hint(
    command: &RevokeArgs,
    others: &[Target],
    has_skipped_account: bool,
    select_context: impl Fn(CommandLine) -> CommandLine,
) -> String {
    let commands = others.iter().map(|other| {
        let line = command_line(command, &target_args(other))
            .flag("exact", true)
            .flag("allow-unknown", command.allow_unknown);
        select_context(line).to_string()
    });
    let commands = commands.collect::<Vec<_>>().join(" && ");

    if has_skipped_account {
        return format!(
            "if that is another user, the cluster that reported the account may be compromised. \
             Otherwise run: {commands}"
        );
    }
    format!("if that is another user, repeat your command with --exact. Otherwise run: {commands}")
}

/// The `revoke` command for `target`, as strict as `command`.
pub fn command_line(command: &RevokeArgs, target: &RevocationTargetArgs) -> CommandLine {
    let seconds = command.duration.map(|duration| duration.whole_seconds());
    with_target_flags(CommandLine::new("revoke"), target)
        .flag("block", command.block)
        .option("for", seconds.map(|seconds| format!("{seconds}s")))
        .option("reason", command.reason.as_ref())
}

pub fn with_accounts(line: CommandLine, accounts: &[ReportedAccount]) -> CommandLine {
    let arguments = accounts.iter().map(ReportedAccount::to_argument);
    arguments.fold(line, |line, account| line.option("account", Some(account)))
}

pub fn with_target_flags(line: CommandLine, target: &RevocationTargetArgs) -> CommandLine {
    let RevocationTargetArgs {
        user,
        subject,
        subject_issuer,
        uid,
        group,
        session,
        credential_id,
        certificate,
    } = target;

    line.option("user", user.as_ref())
        .option("subject", subject.as_ref())
        .option("subject-issuer", subject_issuer.as_ref())
        .option("uid", uid.as_ref())
        .option("group", group.as_ref())
        .option("session", session.as_ref())
        .option("credential-id", credential_id.as_ref())
        .option(
            "certificate",
            certificate.as_ref().map(|path| path.to_string_lossy()),
        )
}

fn target_args(target: &Target) -> RevocationTargetArgs {
    let mut args = RevocationTargetArgs::default();
    let field = match target {
        Target::User(_) => &mut args.user,
        Target::Uid(_) => &mut args.uid,
        Target::Group(_) => &mut args.group,
        Target::Session(_) => &mut args.session,
        Target::CredentialId(_) => &mut args.credential_id,
        Target::Subject(subject) => {
            args.subject_issuer = Some(subject.issuer.clone());
            &mut args.subject
        }
    };
    *field = Some(target.value().to_owned());
    args
}

/// Tells the operator which access the targets may still have, and how to end it.
pub fn remaining_access(targets: &[Target], block: bool) -> Vec<&'static str> {
    let mut notes = vec![new_logins_note(targets, block)];
    if may_include_emergency_session(targets) {
        notes.push(API_SERVER_IGNORES_REVOCATION);
    }
    notes
}

/// A credential ID does not show what kind of certificate it names. With `--certificate`, the ID of
/// a certificate from a login is followed by its session.
fn may_include_emergency_session(targets: &[Target]) -> bool {
    targets.iter().enumerate().any(|(index, target)| {
        let has_session = matches!(targets.get(index + 1), Some(Target::Session(_)));
        matches!(target, Target::CredentialId(_)) && !has_session
    })
}

fn new_logins_note(targets: &[Target], block: bool) -> &'static str {
    if block {
        return "New logins are blocked.";
    }

    match targets.last() {
        Some(Target::Session(_)) => {
            "New logins still work. To block them: kubectl gatepass revoke --user NAME --block"
        }
        Some(Target::CredentialId(_)) => {
            "An emergency session cannot get a new certificate, but a login can. If this \
             certificate is from a login, also run: kubectl gatepass revoke --session ID"
        }
        Some(Target::User(_) | Target::Subject(_) | Target::Uid(_) | Target::Group(_)) | None => {
            "New logins (kubectl gatepass login) are allowed again after one minute. To block \
             them, repeat the command with --block"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_api_servers_for_each_certificate_that_may_be_an_emergency_sessions() {
        let certificate = || Target::CredentialId("X509SHA256=0".into());
        let session = || Target::Session("session".into());

        for (targets, names_api_servers) in [
            (vec![certificate()], true),
            (vec![certificate(), certificate(), session()], true),
            (vec![certificate(), session(), certificate()], true),
            (vec![certificate(), session()], false),
            (vec![Target::User("alice".into())], false),
        ] {
            let notes = remaining_access(&targets, false);
            assert_eq!(
                notes.contains(&API_SERVER_IGNORES_REVOCATION),
                names_api_servers,
                "{targets:?}"
            );
        }
    }
}

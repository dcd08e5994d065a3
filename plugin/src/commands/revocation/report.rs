//! Tells the operator what `revoke` achieved in a cluster, and what to do next. One context and
//! many share this wording.

use gatepass_api::revocation::Target;
use gatepass_api::revocation::spread::ReportedAccount;

use crate::cli::{RevocationTargetArgs, RevokeArgs};
use crate::command_line::CommandLine;

/// The warning or, with `--require-known`, the error if no selected cluster has seen the target.
pub const NOT_SEEN: &str = "no issuer has seen the target, so check its spelling";

/// Describes a probable miss. The result is not escaped.
pub fn missed_message(others: &[Target], has_skipped_account: bool) -> String {
    let names = others.iter().map(|other| match other {
        Target::Subject(subject) => format!("{} at {}", subject.subject, subject.issuer),
        _ => other.value().to_owned(),
    });
    let cause = if has_skipped_account {
        "a reported account is not blocked here, and "
    } else {
        ""
    };

    format!(
        "the user may still have access: {cause}the issuer has also seen {}, which is not revoked \
         as strictly",
        names.collect::<Vec<_>>().join(", ")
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
        let line = command_line(command, &target_args(other)).flag("exact", true);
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

/// Tells the operator whether the target can still log in or get a certificate, and how to prevent
/// that.
pub fn new_logins_note(targets: &[Target], block: bool) -> &'static str {
    if block {
        return "New logins are blocked.";
    }

    match targets.last() {
        Some(Target::Session(_)) => {
            "New logins still work. To block them: kubectl gatepass revoke --user NAME --block"
        }
        Some(Target::CredentialId(_)) => {
            "The certificate's session can still get a new certificate. To prevent that: kubectl \
             gatepass revoke --session ID"
        }
        Some(Target::User(_) | Target::Subject(_) | Target::Uid(_) | Target::Group(_)) | None => {
            "New logins (kubectl gatepass login) are allowed again after one minute. To block \
             them, repeat the command with --block"
        }
    }
}

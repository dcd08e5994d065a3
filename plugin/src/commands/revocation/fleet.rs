//! `revoke`, `unrevoke` and `revocations` in many contexts.

mod accounts;
mod deletion;
mod list;
mod self_revocation;

use std::io::Write;
use std::time::Duration;

pub use deletion::unrevoke;
use gatepass_api::pruned::PrunedJson;
use gatepass_api::revocation::spread::{ReportedAccount, to_object};
use gatepass_api::revocation::status::{ACCEPTED, Account, Status};
use gatepass_api::revocation::verdict::{
    AccountReport, CONFIRMATION_TIMEOUT, Report, SETTLE_TIME, Verdict,
};
use gatepass_api::revocation::{Revocation, Target, UNKNOWN_NAME};
use gatepass_client::error::{Error, with_hint};
use gatepass_escape::Escaped;
pub use list::revocations;
use reqwest::{Method, StatusCode};
use serde::{Deserialize as _, Serialize};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::cli::{ConnectionArgs, OutputFormat, RevokeArgs};
use crate::command_line::CommandLine;
use crate::commands::revocation::report::{self, NOT_SEEN, with_accounts};
use crate::commands::revocation::{build_revocation, own_session, summary, targets, typed};
use crate::fleet;
use crate::fleet::receipt::{
    Outcome, Receipt, Reply, Row, clusters_by, output_format, print_outcomes,
};
use crate::kubernetes::api::{Api, ApiError, revocations_path};
use crate::screen::Footnotes;
use crate::system::System;

/// The interval between polls of a revocation's status starts at this value, and doubles up to
/// [`MAX_POLL_INTERVAL`].
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The revocations that were created or deleted in one cluster.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct AffectedRevocations {
    revocations: Vec<String>,
    /// The revocations that `unrevoke` created in the place of blocks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    replacements: Vec<String>,
    /// `UnknownName` if the cluster has not seen the target.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<&'static str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    accounts: Vec<Account>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    other_spellings: Vec<Target>,
    /// Why the accounts could not be blocked.
    #[serde(skip_serializing_if = "Option::is_none")]
    accounts_warning: Option<&'static str>,
    #[serde(skip)]
    report: Option<Report>,
    /// The operator's own IDs that were reported, and not blocked.
    #[serde(skip)]
    own_ids: Vec<Target>,
}

impl AffectedRevocations {
    fn has_skipped_account(&self) -> bool {
        !self.own_ids.is_empty()
            || self
                .report
                .as_ref()
                .is_some_and(|report| report.has_skipped_account)
    }
}

/// Creates the same revocations, with the same names, in every cluster.
pub fn revoke(
    command: &RevokeArgs,
    system: &System<'_>,
    out: &mut impl Write,
) -> Result<(), Error> {
    let output = output_format(command.output.as_deref())?;
    let targets = targets(&command.target)?;
    let revocations = targets
        .iter()
        .map(|target| build_revocation(command, target, system.clock.now()))
        .collect::<Result<Vec<_>, _>>()?;
    let is_own_session = own_session::is_target(&targets, system.env, system.clock.now());

    let task = async |api: &Api| {
        revoke_in_cluster(api, command, &targets, &revocations, is_own_session).await
    };
    let mut results = fleet::run(system, &command.selection, &command.connection, task)?;
    let accounts = accounts::spread(command, &revocations[0], system, &mut results.rows)?;

    let is_unknown = is_unknown_everywhere(&results.rows);
    for row in &mut results.rows {
        finish_row(row, command, is_own_session, is_unknown);
    }

    let command_line = report::command_line(command, &command.target)
        .flag("exact", command.exact)
        .flag("dry-run", command.dry_run);
    // A retry covers only some clusters, so it must carry the accounts that the others have found,
    // and must not require the target to be known there if another cluster knows it.
    let is_known = results.rows.iter().any(has_seen_target);
    let retry = with_accounts(command_line.clone(), &accounts)
        .flag("allow-unknown", command.allow_unknown || is_known)
        .flag("require-known", command.require_known && !is_known);
    let mut receipt = Receipt::new(retry, &command.connection, output, results);
    receipt.command = with_accounts(command_line, &command.accounts)
        .flag("allow-unknown", command.allow_unknown)
        .flag("require-known", command.require_known)
        .to_string();
    let result = receipt.print(system.ui, out, |rows, out| print_outcomes(rows, out));

    let mut footnotes = Footnotes::new(system.ui);
    if is_unknown {
        let undo = undo_command(&revocations, &receipt.clusters, &command.connection);
        let hint = report::not_seen_hint(command, &undo.to_string());
        footnotes.say(&format!("WARNING: {}", with_hint(NOT_SEEN, Some(hint))));
    }
    let warnings = clusters_by(&receipt.clusters, |reply| {
        reply.details.as_ref()?.accounts_warning
    });
    for (warning, clusters) in warnings {
        let clusters = Escaped(clusters.join(", "));
        footnotes.say(&format!("WARNING, for {clusters}: {warning}"));
    }

    let is_partial = result.is_err()
        && receipt
            .clusters
            .iter()
            .any(|row| row.reply.outcome == Outcome::Revoked);
    if revocations[0].spec.blocks_username() && is_partial && accounts.is_empty() {
        footnotes.say(
            "If the retry finds an account, repeat the original command to block it in all \
                  clusters.",
        );
    }

    if result.is_ok() && !command.dry_run && output == OutputFormat::Text {
        let verdict = "The revocation is in effect in every cluster above.";
        let summary = summary::describe(verdict, command, &targets, &revocations[0], &[]);
        system.ui.say(&summary);
    }
    result
}

async fn revoke_in_cluster(
    api: &Api,
    command: &RevokeArgs,
    targets: &[Target],
    revocations: &[Revocation],
    is_own_session: bool,
) -> Result<Reply<AffectedRevocations>, ApiError> {
    if let Some(why) = typed::refusal(command, targets) {
        return Ok(Reply::failure(Outcome::Refused, why, None));
    }

    let creation = create(api, revocations, &[], command.dry_run);
    if command.dry_run {
        creation.await?;
        return Ok(Reply::new(Outcome::Validated, affected(revocations)));
    }

    if is_own_session {
        let was_accepted = self_revocation::create(api, creation).await?;
        if !was_accepted {
            let message = own_session::ALREADY_REFUSED.into();
            return Ok(Reply::failure(Outcome::Forbidden, message, None));
        }
    } else {
        creation.await?;
    }

    let report = confirm(api, revocations, &[], command.exact, CONFIRMATION_TIMEOUT).await;
    Ok(reply(revocations, report))
}

/// Sets a cluster's final outcome and next step, once all clusters have responded.
fn finish_row(
    row: &mut Row<AffectedRevocations>,
    command: &RevokeArgs,
    is_own_session: bool,
    is_unknown: bool,
) {
    let Row { cluster, reply, .. } = row;

    if is_own_session
        && reply.outcome == Outcome::Unconfirmed
        && reply
            .message
            .as_deref()
            .is_some_and(own_session::says_revoked)
    {
        reply.outcome = Outcome::Revoked;
        reply.message = Some("the cluster now refuses this emergency session".into());
    }

    if is_unknown && command.requires_known_target() && reply.outcome == Outcome::Revoked {
        reply.outcome = Outcome::NotSeen;
    }

    if reply.outcome == Outcome::ProbablyMissed
        && let Some(details) = &reply.details
    {
        let select_context = |line: CommandLine| line.for_contexts(&[cluster], &command.connection);
        reply.next = Some(report::missed_hint(
            command,
            &[&*details.other_spellings, &details.own_ids].concat(),
            details.has_skipped_account(),
            select_context,
        ));
    }
}

/// The command that deletes the new revocations in each cluster that has them.
fn undo_command(
    revocations: &[Revocation],
    rows: &[Row<AffectedRevocations>],
    connection: &ConnectionArgs,
) -> CommandLine {
    let stored = rows.iter().filter(|row| row.reply.details.is_some());
    let contexts: Vec<_> = stored.map(|row| row.cluster.as_str()).collect();

    CommandLine::new("unrevoke")
        .arguments(&affected(revocations).revocations)
        .for_contexts(&contexts, connection)
}

fn has_seen_target(row: &Row<AffectedRevocations>) -> bool {
    let details = row.reply.details.as_ref();
    row.reply.outcome == Outcome::Revoked && details.is_some_and(|it| it.warning.is_none())
}

/// Whether the revocation is in effect somewhere, but no cluster has seen its target in any
/// spelling.
fn is_unknown_everywhere(rows: &[Row<AffectedRevocations>]) -> bool {
    let mut enforced = rows
        .iter()
        .filter(|row| {
            matches!(
                row.reply.outcome,
                Outcome::Revoked | Outcome::ProbablyMissed
            )
        })
        .filter_map(|row| row.reply.details.as_ref())
        .peekable();
    enforced.peek().is_some() && enforced.all(|details| details.warning == Some(UNKNOWN_NAME))
}

fn affected(revocations: &[Revocation]) -> AffectedRevocations {
    let names = revocations
        .iter()
        .map(|revocation| &revocation.metadata.name);
    AffectedRevocations {
        revocations: names.cloned().collect(),
        ..AffectedRevocations::default()
    }
}

async fn create(
    api: &Api,
    revocations: &[Revocation],
    accounts: &[ReportedAccount],
    is_dry_run: bool,
) -> Result<(), ApiError> {
    let dry_run = if is_dry_run { "&dryRun=All" } else { "" };
    let path = revocations_path(&format!("?fieldValidation=Strict{dry_run}"));

    for revocation in revocations {
        let object = to_object(revocation, accounts);
        match api.send(Method::POST, &path, Some(&object)).await {
            Ok(_) => {}
            // The name is random, so a conflict means that this command already created the object,
            // either in an earlier attempt or through another context for the same cluster.
            Err(error) if error.has_status(StatusCode::CONFLICT) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Waits for the issuer's response to the new revocations, the last of which was created with
/// `accounts`.
async fn confirm(
    api: &Api,
    revocations: &[Revocation],
    accounts: &[ReportedAccount],
    is_exact: bool,
    timeout: Duration,
) -> Report {
    let statuses = settled_statuses(api, revocations, timeout).await;
    let mut report = Report::new(
        revocations,
        statuses.as_deref().unwrap_or_default(),
        accounts,
        is_exact,
    );
    if let Err(why) = statuses {
        report.verdict = Verdict::Unconfirmed(why);
    }
    report
}

/// A cluster's row in the receipt.
fn reply(revocations: &[Revocation], report: Report) -> Reply<AffectedRevocations> {
    let mut details = AffectedRevocations {
        accounts: report.accounts.clone(),
        report: Some(report.clone()),
        ..affected(revocations)
    };

    let mut notes = Vec::new();
    match report.account_report {
        AccountReport::Notes(lines) => notes = lines,
        AccountReport::Warning(warning) if report.verdict.is_enforced() => {
            details.accounts_warning = Some(warning)
        }
        AccountReport::Warning(_) => {}
    }
    notes.extend(report.open_streams);
    if let Some(warning) = report.enforcement_warning {
        notes.insert(0, format!("WARNING: {warning}"));
    }

    let (outcome, notes) = match report.verdict {
        Verdict::Revoked => (Outcome::Revoked, notes),
        Verdict::NotSeen(note) => {
            details.warning = Some(UNKNOWN_NAME);
            (Outcome::Revoked, [vec![note], notes].concat())
        }
        Verdict::ProbablyMissed(others) => {
            let message = report::missed_message(&others, report.has_skipped_account);
            details.other_spellings = others;
            (Outcome::ProbablyMissed, vec![message])
        }
        Verdict::Unconfirmed(why) => (
            Outcome::Unconfirmed,
            vec![format!("the user may still have access: {why}")],
        ),
        Verdict::Refused(why) => (Outcome::Refused, vec![why]),
    };

    let mut reply = Reply::new(outcome, details);
    if !notes.is_empty() {
        reply.message = Some(notes.join(" "));
    }
    reply
}

/// Reads the statuses once the replicas have written them. This polls, because some proxies buffer
/// watches.
async fn settled_statuses(
    api: &Api,
    revocations: &[Revocation],
    timeout: Duration,
) -> Result<Vec<Status>, String> {
    let deadline = Instant::now() + timeout;
    let mut interval = MIN_POLL_INTERVAL;
    loop {
        let statuses = read_statuses(api, revocations).await?;
        if statuses
            .iter()
            .all(|status| status.condition(ACCEPTED).is_some())
        {
            sleep(SETTLE_TIME).await;
            return read_statuses(api, revocations).await;
        }
        if Instant::now() >= deadline {
            return Ok(statuses);
        }

        sleep(interval).await;
        interval = MAX_POLL_INTERVAL.min(interval * 2);
    }
}

async fn read_statuses(api: &Api, revocations: &[Revocation]) -> Result<Vec<Status>, String> {
    let mut statuses = Vec::new();
    for Revocation { metadata, spec, .. } in revocations {
        let path = revocations_path(&format!("/{}", metadata.name));
        let PrunedJson(stored) = api.get(&path).await.map_err(|error| error.to_string())?;

        let blocks_issuance = stored["spec"]["blockIssuance"] == true;
        if stored["spec"]["target"] != json!(spec.target) || blocks_issuance != spec.block_issuance
        {
            return Err("the cluster has a different revocation with the same name".into());
        }
        statuses.push(Status::deserialize(&stored["status"]).unwrap_or_default());
    }
    Ok(statuses)
}

#[cfg(test)]
mod tests {
    use gatepass_api::revocation::RevocationSpec;
    use serde_json::Value;

    use super::*;
    use crate::kubernetes::api::tests::fake_api;

    /// A stored revocation with these conditions, each a type and a reason.
    fn stored(user: &str, conditions: &[(&str, &str)]) -> (u16, Value) {
        let conditions = conditions.iter().map(|(kind, reason)| {
            let message = r#"[{"user": "Alice"}]"#;
            json!({"type": kind, "status": "True", "reason": reason, "message": message})
        });
        let status = json!({"conditions": conditions.collect::<Value>()});
        (
            200,
            json!({"spec": {"target": {"user": user}}, "status": status}),
        )
    }

    fn revocations() -> [Revocation; 1] {
        let spec: RevocationSpec =
            serde_json::from_value(json!({"target": {"user": "alice"}})).unwrap();
        [Revocation::new("r".into(), spec)]
    }

    async fn outcome(responses: Vec<(u16, Value)>, timeout: Duration) -> Outcome {
        let (api, _fake) = fake_api(responses);
        let report = confirm(&api, &revocations(), &[], false, timeout).await;
        reply(&revocations(), report).outcome
    }

    const NO_TIMEOUT: Duration = Duration::from_secs(180);

    #[tokio::test]
    async fn waits_for_the_issuer() {
        let pending = stored("alice", &[]);
        let checked = stored("alice", &[("Accepted", "Checked")]);
        let responses = vec![pending.clone(), checked.clone(), checked];
        assert_eq!(outcome(responses, NO_TIMEOUT).await, Outcome::Revoked);
        assert_eq!(
            outcome(vec![pending], Duration::ZERO).await,
            Outcome::Unconfirmed
        );
    }

    #[tokio::test]
    async fn includes_what_a_slower_replica_adds() {
        let first = stored("alice", &[("Accepted", "Checked")]);
        let later = stored(
            "alice",
            &[("Accepted", "Checked"), ("OtherSpellings", "NotRevoked")],
        );
        assert_eq!(
            outcome(vec![first, later], NO_TIMEOUT).await,
            Outcome::ProbablyMissed
        );
    }

    #[tokio::test]
    async fn foreign_or_unreadable_object_is_unconfirmed() {
        for response in [stored("bob", &[("Accepted", "Checked")]), (401, json!({}))] {
            assert_eq!(
                outcome(vec![response], NO_TIMEOUT).await,
                Outcome::Unconfirmed
            );
        }
    }

    #[test]
    fn receipt_says_that_direct_mode_leaves_streams_open() {
        for reason in ["Checked", "UnknownName"] {
            let conditions = json!([
                {"type": "Accepted", "reason": reason},
                {"type": "StreamsClosed", "message": "not closed"},
                {"type": "ProbeFailed", "message": "one replica disagrees"},
            ]);
            let status = serde_json::from_value(json!({"conditions": conditions})).unwrap();
            let reply = reply(
                &revocations(),
                Report::new(&revocations(), &[status], &[], false),
            );
            assert_eq!(reply.outcome, Outcome::Revoked);
            let message = reply.message.unwrap();
            assert!(message.ends_with("not closed") && message.contains("one replica disagrees"));
        }
    }

    #[tokio::test]
    async fn creation_tolerates_only_a_conflict() {
        for (code, expected) in [
            (409, None),
            (403, Some(Outcome::Forbidden)),
            (422, Some(Outcome::Failed)),
        ] {
            let (api, _fake) = fake_api(vec![(code, json!({}))]);
            let error = create(&api, &revocations(), &[], false).await.err();
            assert_eq!(
                error.map(|error| Reply::<()>::from(error).outcome),
                expected
            );
        }
    }
}

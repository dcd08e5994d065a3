//! `revoke` and `unrevoke` in many contexts.

use std::{io::Write, time::Duration};

use gatepass_api::revocation::{CHECKED, NOT_ASKED, Revocation, UNKNOWN_NAME};
use reqwest::{Method, StatusCode};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{
    Fleet,
    api::{Api, ApiError, revocations_path},
    list::List,
    receipt::{CommandLine, Outcome, Receipt, Reply, output_format, print_outcomes},
};
use crate::{
    cli::{OutputFormat, RevocationTargetArgs, RevokeArgs, UnrevokeArgs},
    commands::revocation::{build_revocation, new_logins_note, targets},
    error::Error,
};

/// How long to wait for an issuer to confirm a revocation.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(20);
/// The interval between polls of a revocation's status starts at this value, and doubles up to [`MAX_POLL_INTERVAL`].
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The revocations that were created or deleted in one cluster.
#[derive(Serialize)]
struct AffectedRevocations {
    revocations: Vec<String>,
    /// The issuer's reason for a warning, such as `UnknownName`.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

/// Creates the same revocations, with the same names, in every cluster.
pub fn revoke(command: &RevokeArgs, fleet: &Fleet<'_>, out: &mut impl Write) -> Result<(), Error> {
    let output = output_format(command.output.as_deref())?;
    let targets = targets(&command.target)?;
    let revocations = targets
        .iter()
        .map(|target| build_revocation(command, target, fleet.clock.now()));
    let revocations: Vec<_> = revocations.collect::<Result<_, _>>()?;
    let results = fleet.run(&command.selection, &command.connection, async |api: &Api| {
        create(api, &revocations, command.dry_run, CONFIRMATION_TIMEOUT).await
    })?;
    let command_line = with_target_flags(CommandLine::new("revoke"), &command.target)
        .flag("block", command.block)
        .option(
            "for",
            command
                .duration
                .map(|duration| format!("{}s", duration.whole_seconds())),
        )
        .option("reason", command.reason.as_ref())
        .flag("dry-run", command.dry_run);
    let receipt = Receipt::new(command_line, &command.connection, output, results);
    let result = receipt.print(fleet.ui, out, |rows, out| print_outcomes(rows, out));

    let revoked = receipt
        .clusters
        .iter()
        .filter(|row| row.reply.outcome == Outcome::Revoked);
    let warnings: Vec<_> = revoked
        .map(|row| row.reply.details.as_ref()?.warning.as_deref())
        .collect();
    if !warnings.is_empty() && warnings.iter().all(|warning| *warning == Some(UNKNOWN_NAME)) {
        fleet
            .ui
            .say("WARNING: no cluster has recently issued a certificate for the revoked name; check its spelling and prefix");
    }
    if result.is_ok() && !command.dry_run && output == OutputFormat::Text {
        let login_note = new_logins_note(&targets, command.block);
        fleet.ui.say(&format!(
            "The revocation is in effect in every cluster above. {login_note}"
        ));
    }
    result
}

async fn create(
    api: &Api,
    revocations: &[Revocation],
    is_dry_run: bool,
    timeout: Duration,
) -> Result<Reply<AffectedRevocations>, ApiError> {
    let dry_run = if is_dry_run { "&dryRun=All" } else { "" };
    let path = revocations_path(&format!("?fieldValidation=Strict{dry_run}"));
    for revocation in revocations {
        match api.send(Method::POST, &path, Some(&json!(revocation))).await {
            // The name is random, so a conflict means that this command already created the object, either in an earlier attempt or through
            // another context for the same cluster.
            Err(error) if error.has_status(StatusCode::CONFLICT) => {}
            created => drop(created?),
        }
    }
    let names = revocations
        .iter()
        .map(|revocation| revocation.metadata.name.clone());
    let mut affected = AffectedRevocations {
        revocations: names.collect(),
        warning: None,
    };
    if is_dry_run {
        return Ok(Reply::new(Outcome::Validated, affected));
    }
    let (deadline, mut outcome, mut message) = (Instant::now() + timeout, Outcome::Revoked, None);
    for revocation in revocations {
        match wait_until_accepted(api, revocation, deadline).await {
            Ok(condition) if condition["reason"] == CHECKED => {}
            Ok(condition) => {
                affected.warning = condition["reason"].as_str().map(str::to_owned);
                message = condition["message"].as_str().map(str::to_owned);
            }
            Err(problem) => {
                (outcome, message) = (
                    Outcome::Unconfirmed,
                    Some(format!("the user may still have access: {problem}")),
                );
                break;
            }
        }
    }
    let mut reply = Reply::new(outcome, affected);
    reply.message = message;
    Ok(reply)
}

/// Waits until an issuer accepts the revocation, and returns its `Accepted` condition. This polls, because some proxies buffer watches.
async fn wait_until_accepted(api: &Api, revocation: &Revocation, deadline: Instant) -> Result<Value, String> {
    let (path, spec) = (
        revocations_path(&format!("/{}", revocation.metadata.name)),
        &revocation.spec,
    );
    let mut interval = MIN_POLL_INTERVAL;
    loop {
        let stored: Value = api.get(&path).await.map_err(|error| error.to_string())?;
        let blocks_issuance = stored["spec"]["blockIssuance"] == true;
        if stored["spec"]["target"] != json!(spec.target) || blocks_issuance != spec.block_issuance {
            return Err("the cluster has a different revocation with the same name".into());
        }
        let mut conditions = stored["status"]["conditions"].as_array().into_iter().flatten();
        match conditions.find(|condition| condition["type"] == "Accepted") {
            // The issuer replica that wrote this condition has had no webhook call from an API server. Keep waiting, because another
            // replica may be receiving the calls.
            Some(condition) if condition["reason"] == NOT_ASKED => {
                if Instant::now() >= deadline {
                    return Err(condition["message"].as_str().unwrap_or(NOT_ASKED).into());
                }
                sleep(interval).await;
            }
            Some(condition) if condition["status"] == "True" => return Ok(condition.clone()),
            Some(condition) if condition["status"] == "False" => {
                let reason = condition["message"].as_str().unwrap_or_default();
                return Err(format!("the issuer ignores the revocation: {reason}"));
            }
            _ if Instant::now() >= deadline => return Err("no issuer has confirmed the revocation".into()),
            _ => sleep(interval).await,
        }
        interval = MAX_POLL_INTERVAL.min(interval * 2);
    }
}

/// Deletes the named revocations, or all revocations of one target. A cluster without a matching revocation is reported as a success, so
/// that the command is safe to repeat.
pub fn unrevoke(command: &UnrevokeArgs, fleet: &Fleet<'_>, out: &mut impl Write) -> Result<(), Error> {
    let targets: Vec<_> = targets(&command.target)?
        .iter()
        .map(|target| json!(target))
        .collect();
    let matches = |name: &String, item: &Value| {
        command.names.contains(name) || targets.contains(&item["spec"]["target"])
    };
    let results = fleet.run(&command.selection, &command.connection, async |api: &Api| {
        delete(api, matches).await
    })?;
    if results
        .rows
        .iter()
        .all(|row| row.reply.outcome == Outcome::NotFound)
    {
        fleet
            .ui
            .say("WARNING: nothing was deleted, because no cluster has a matching revocation");
    }
    let command_line =
        with_target_flags(CommandLine::new("unrevoke"), &command.target).arguments(&command.names);
    let output = command.output.unwrap_or(OutputFormat::Text);
    Receipt::new(command_line, &command.connection, output, results)
        .print(fleet.ui, out, |rows, out| print_outcomes(rows, out))
}

async fn delete(
    api: &Api,
    matches: impl Fn(&String, &Value) -> bool,
) -> Result<Reply<AffectedRevocations>, ApiError> {
    let List { items } = api.get(&revocations_path("")).await?;
    let mut revocations = Vec::new();
    for item in &items {
        let name = item["metadata"]["name"].as_str().map(str::to_owned);
        let Some(name) = name.filter(|name| matches(name, item)) else {
            continue;
        };
        match api
            .send(Method::DELETE, &revocations_path(&format!("/{name}")), None)
            .await
        {
            Err(error) if error.has_status(StatusCode::NOT_FOUND) => {}
            deleted => drop(deleted?),
        }
        revocations.push(name);
    }
    let outcome = if revocations.is_empty() {
        Outcome::NotFound
    } else {
        Outcome::Unrevoked
    };
    let warning = None;
    Ok(Reply::new(outcome, AffectedRevocations { revocations, warning }))
}

fn with_target_flags(line: CommandLine, target: &RevocationTargetArgs) -> CommandLine {
    line.option("user", target.user.as_ref())
        .option("subject", target.subject.as_ref())
        .option("subject-issuer", target.subject_issuer.as_ref())
        .option("uid", target.uid.as_ref())
        .option("group", target.group.as_ref())
        .option("session", target.session.as_ref())
        .option("credential-id", target.credential_id.as_ref())
        .option(
            "certificate",
            target.certificate.as_ref().map(|path| path.to_string_lossy()),
        )
}

#[cfg(test)]
mod tests {
    use gatepass_api::revocation::{RevocationSpec, Target};

    use super::*;
    use crate::commands::fleet::api::tests::fake_api;

    fn revocation_response(user: &str, status: Option<&str>) -> (u16, Value) {
        let conditions =
            status.map(|status| [json!({"type": "Accepted", "status": status, "reason": CHECKED})]);
        (
            200,
            json!({"spec": {"target": {"user": user}}, "status": {"conditions": conditions}}),
        )
    }

    async fn revoke_outcome(responses: Vec<(u16, Value)>, timeout: Duration) -> Outcome {
        let spec = RevocationSpec {
            target: Target::User("alice".into()),
            logged_in_before: None,
            block_issuance: false,
            reason: None,
            expires_at: None,
        };
        let (api, _fake) = fake_api(responses);
        let reply = create(&api, &[Revocation::new("r".into(), spec)], false, timeout).await;
        reply.unwrap_or_else(Reply::from).outcome
    }

    #[tokio::test]
    async fn revoked_only_after_issuer_confirms() {
        let (created, conflict) = ((201, json!({})), (409, json!({})));
        let (pending, accepted) = (
            revocation_response("alice", None),
            revocation_response("alice", Some("True")),
        );
        for (responses, expected) in [
            (
                vec![created.clone(), pending.clone(), accepted.clone()],
                Outcome::Revoked,
            ),
            (vec![conflict.clone(), accepted], Outcome::Revoked),
            (
                vec![conflict, revocation_response("bob", Some("True"))],
                Outcome::Unconfirmed,
            ),
            (
                vec![created.clone(), revocation_response("alice", Some("False"))],
                Outcome::Unconfirmed,
            ),
            (vec![created.clone(), (401, json!({}))], Outcome::Unconfirmed),
            (vec![(403, json!({}))], Outcome::Forbidden),
            (vec![(422, json!({}))], Outcome::Failed),
        ] {
            assert_eq!(
                revoke_outcome(responses.clone(), Duration::from_secs(180)).await,
                expected,
                "{responses:?}"
            );
        }
        assert_eq!(
            revoke_outcome(vec![created, pending], Duration::ZERO).await,
            Outcome::Unconfirmed
        );
    }

    #[tokio::test]
    async fn unenforced_revocation_is_unconfirmed() {
        let mut unenforced = revocation_response("alice", Some("True"));
        unenforced.1["status"]["conditions"][0]["reason"] = NOT_ASKED.into();
        let responses = vec![(201, json!({})), unenforced];
        assert_eq!(
            revoke_outcome(responses, Duration::ZERO).await,
            Outcome::Unconfirmed
        );
    }

    #[tokio::test]
    async fn malformed_list_is_not_reported_as_empty() {
        let (api, _fake) = fake_api(vec![(200, json!({"hello": "world"}))]);
        assert!(matches!(
            delete(&api, |_, _| true).await,
            Err(ApiError::Malformed(_))
        ));
    }
}

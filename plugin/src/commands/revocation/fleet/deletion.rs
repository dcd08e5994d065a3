//! `unrevoke` in many contexts.

use std::collections::BTreeSet;
use std::io::Write;

use gatepass_api::pruned::PrunedJson;
use gatepass_api::revocation::spread::companion_name;
use gatepass_client::error::{CommandError as _, Error};
use gatepass_escape::{Escaped, check_typed_name};
use reqwest::{Method, StatusCode};
use serde::de::Error as _;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{AffectedRevocations, affected, create};
use crate::cli::{OutputFormat, UnrevokeArgs};
use crate::command_line::CommandLine;
use crate::commands::revocation::deletion::wait_until_gone;
use crate::commands::revocation::lift::{self, Replacements, name_of};
use crate::commands::revocation::overview::ObjectList;
use crate::commands::revocation::report::with_target_flags;
use crate::commands::revocation::{RevocationError, targets, typed};
use crate::fleet;
use crate::fleet::receipt::{Outcome, Receipt, Reply, Row, print_outcomes};
use crate::kubernetes::api::{Api, ApiError, revocations_path};
use crate::system::System;

/// Deletes the named revocations, or all revocations of one target. A cluster without a matching
/// revocation is reported as a success, so that the command is safe to repeat.
pub fn unrevoke(
    command: &UnrevokeArgs,
    system: &System<'_>,
    out: &mut impl Write,
) -> Result<(), Error> {
    for name in &command.names {
        check_typed_name(name).map_err(RevocationError::MistypedTarget)?;
    }

    let targets = targets(&command.target)?;
    let matches = |item: &Value| {
        let name = name_of(item);
        let is_named = |given: &String| given == name || companion_name(given) == name;
        command.names.iter().any(is_named) || lift::has_target(item, &targets)
    };
    let replacement_name = lift::new_name()?;

    let results = fleet::run(
        system,
        &command.selection,
        &command.connection,
        async |api: &Api| delete(api, matches, &replacement_name).await,
    )?;

    let found_nothing = results
        .rows
        .iter()
        .all(|row| row.reply.outcome == Outcome::NotFound);
    if found_nothing {
        typed::check_targets(&targets).map_err(RevocationError::MistypedTarget)?;
        system
            .ui
            .say("WARNING: nothing was deleted, because no cluster has a matching revocation");
    } else {
        for name in command
            .names
            .iter()
            .filter(|name| !was_deleted(name, &results.rows))
        {
            system.ui.say(&format!(
                "WARNING: no revocation named {} was deleted in any cluster",
                Escaped(name)
            ));
        }
    }

    let command_line =
        with_target_flags(CommandLine::new("unrevoke"), &command.target).arguments(&command.names);
    let output = command.output.unwrap_or(OutputFormat::Text);
    let receipt = Receipt::new(command_line, &command.connection, output, results);
    receipt.print(system.ui, out, |rows, out| print_outcomes(rows, out))?;

    if output == OutputFormat::Text
        && let Some(undo) = undo_command(command, &receipt.clusters)
    {
        system.ui.say(&lift::describe(&undo));
    }
    Ok(())
}

/// The command that deletes the replacements of the lifted blocks, if there are any.
fn undo_command(command: &UnrevokeArgs, rows: &[Row<AffectedRevocations>]) -> Option<CommandLine> {
    let mut names = BTreeSet::new();
    let mut contexts = Vec::new();
    for Row { cluster, reply, .. } in rows {
        let replacements = &reply.details.as_ref()?.replacements;
        if !replacements.is_empty() {
            names.extend(replacements.iter().cloned());
            contexts.push(cluster.as_str());
        }
    }

    let line = CommandLine::new("unrevoke").arguments(&Vec::from_iter(names));
    (!contexts.is_empty()).then(|| line.for_contexts(&contexts, &command.connection))
}

fn was_deleted(name: &String, rows: &[Row<AffectedRevocations>]) -> bool {
    let mut deleted = rows.iter().filter_map(|row| row.reply.details.as_ref());
    deleted.any(|deleted| deleted.revocations.contains(name))
}

async fn delete(
    api: &Api,
    matches: impl Fn(&Value) -> bool,
    replacement_name: &str,
) -> Result<Reply<AffectedRevocations>, ApiError> {
    let ObjectList { mut items } = api.get(&revocations_path("")).await?;
    items.retain(matches);
    let mut revocations: Vec<_> = items.iter().map(|item| name_of(item).to_owned()).collect();
    if revocations.is_empty() {
        return Ok(Reply::new(
            Outcome::NotFound,
            AffectedRevocations::default(),
        ));
    }

    let replacements = match Replacements::new(replacement_name, &items) {
        Some(replacements) => replace(api, &replacements).await?,
        None => Vec::new(),
    };

    let mut kept = Vec::new();
    for name in &revocations {
        let response = send_delete(api, name, "").await?;
        if response.as_deref().is_some_and(has_finalizer) {
            kept.push(name.clone());
        }
    }
    let remaining = wait_until_gone(kept, async |names| existing(api, names).await).await?;

    revocations.retain(|name| !remaining.contains(name));
    let details = AffectedRevocations {
        revocations,
        replacements,
        ..AffectedRevocations::default()
    };
    if remaining.is_empty() {
        return Ok(Reply::new(Outcome::Unrevoked, details));
    }

    let error = RevocationError::NotDeleted(remaining.join(", "));
    let mut reply = Reply::failure(Outcome::Failed, error.to_string(), error.hint().as_deref());
    reply.details = Some(details);
    Ok(reply)
}

/// Creates the replacements, and returns their names.
async fn replace(api: &Api, replacements: &Replacements) -> Result<Vec<String>, ApiError> {
    let probe = json!(replacements.clock_probe());
    let path = revocations_path("?dryRun=All");
    let response = api.send(Method::POST, &path, Some(&probe)).await?;
    let revocations = replacements
        .build(&serde_json::from_slice(&response)?)
        .ok_or(serde_json::Error::missing_field("creationTimestamp"))?;

    create(api, &revocations, &[], false).await?;
    sleep(lift::RESOLUTION).await;
    Ok(affected(&revocations).revocations)
}

fn has_finalizer(response: &[u8]) -> bool {
    let PrunedJson(object) = serde_json::from_slice(response).unwrap_or_default();
    object["metadata"]["finalizers"][0].is_string()
}

/// Repeats the deletions as dry runs, because the operator may lack permission to `get`.
async fn existing(api: &Api, names: Vec<String>) -> Result<Vec<String>, ApiError> {
    let mut found = Vec::new();
    for name in names {
        if send_delete(api, &name, "?dryRun=All").await?.is_some() {
            found.push(name);
        }
    }
    Ok(found)
}

/// Returns the response, or `None` if the revocation does not exist.
async fn send_delete(api: &Api, name: &str, query: &str) -> Result<Option<Vec<u8>>, ApiError> {
    let path = revocations_path(&format!("/{name}{query}"));
    match api.send(Method::DELETE, &path, None).await {
        Err(error) if error.has_status(StatusCode::NOT_FOUND) => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubernetes::api::tests::fake_api;

    #[tokio::test]
    async fn malformed_list_is_not_reported_as_empty() {
        let (api, _fake) = fake_api(vec![(200, json!({"hello": "world"}))]);
        assert!(matches!(
            delete(&api, |_| true, "lifted-x").await,
            Err(ApiError::Malformed(_))
        ));
    }

    fn deep_revocation() -> Value {
        let fields = (0..150).fold(json!({}), |inner, _| json!({"f:a": inner}));
        json!({"metadata": {
            "name": "deep",
            "finalizers": ["example.com/hold"],
            "managedFields": [{"fieldsV1": fields}],
        }})
    }

    #[tokio::test]
    async fn deletes_a_revocation_with_deep_metadata() {
        let list = json!({"items": [deep_revocation()]});
        let (api, _fake) = fake_api(vec![(200, list), (200, json!({}))]);

        let reply = delete(&api, |_| true, "lifted-x").await.unwrap();

        assert_eq!(reply.details.unwrap().revocations, ["deep"]);
    }

    #[tokio::test]
    async fn keeps_a_block_that_cannot_be_replaced() {
        let spec = json!({"target": {"user": "alice"}, "blockIssuance": true});
        let list = json!({"items": [{"metadata": {"name": "block"}, "spec": spec}]});
        let probe = json!({"metadata": {"creationTimestamp": "2027-01-05T12:00:00Z"}});
        let (api, _fake) = fake_api(vec![(200, list), (201, probe), (403, json!({}))]);

        let result = delete(&api, |_| true, "lifted-x").await;

        assert!(result.is_err_and(|error| error.has_status(StatusCode::FORBIDDEN)));
    }

    #[test]
    fn finds_a_finalizer_beside_deep_metadata() {
        assert!(has_finalizer(deep_revocation().to_string().as_bytes()));
    }
}

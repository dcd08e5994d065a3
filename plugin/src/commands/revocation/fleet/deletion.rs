//! `unrevoke` in many contexts.

use std::io::Write;

use gatepass_api::pruned::PrunedJson;
use gatepass_api::revocation::spread::companion_name;
use gatepass_client::error::{CommandError as _, Error};
use gatepass_escape::{Escaped, check_typed_name};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use super::AffectedRevocations;
use crate::cli::{OutputFormat, UnrevokeArgs};
use crate::command_line::CommandLine;
use crate::commands::revocation::deletion::wait_until_gone;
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
    let wanted: Vec<_> = targets.iter().map(|target| json!(target)).collect();
    let matches = |name: &String, item: &Value| {
        let is_named = |given: &String| given == name || companion_name(given) == *name;
        command.names.iter().any(is_named) || wanted.contains(&item["spec"]["target"])
    };

    let results = fleet::run(
        system,
        &command.selection,
        &command.connection,
        async |api: &Api| delete(api, matches).await,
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
    receipt.print(system.ui, out, |rows, out| print_outcomes(rows, out))
}

fn was_deleted(name: &String, rows: &[Row<AffectedRevocations>]) -> bool {
    let mut deleted = rows.iter().filter_map(|row| row.reply.details.as_ref());
    deleted.any(|deleted| deleted.revocations.contains(name))
}

async fn delete(
    api: &Api,
    matches: impl Fn(&String, &Value) -> bool,
) -> Result<Reply<AffectedRevocations>, ApiError> {
    let ObjectList { items } = api.get(&revocations_path("")).await?;
    let matching_name = |item: &Value| {
        let name = item["metadata"]["name"].as_str()?.to_owned();
        matches(&name, item).then_some(name)
    };
    let mut revocations: Vec<_> = items.iter().filter_map(matching_name).collect();
    if revocations.is_empty() {
        return Ok(Reply::new(
            Outcome::NotFound,
            AffectedRevocations::default(),
        ));
    }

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
            delete(&api, |_, _| true).await,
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

        let reply = delete(&api, |_, _| true).await.unwrap();

        assert_eq!(reply.details.unwrap().revocations, ["deep"]);
    }

    #[test]
    fn finds_a_finalizer_beside_deep_metadata() {
        assert!(has_finalizer(deep_revocation().to_string().as_bytes()));
    }
}

//! `unrevoke` in many contexts.

use std::collections::BTreeSet;
use std::io::Write;

use gatepass_api::revocation::stored::StoredRevocation;
use gatepass_client::error::{CommandError as _, Error};
use gatepass_escape::{Escaped, check_typed_name};

use super::AffectedRevocations;
use crate::cli::{OutputFormat, UnrevokeArgs};
use crate::command_line::CommandLine;
use crate::commands::revocation::deletion::{self, with_companions};
use crate::commands::revocation::report::with_target_flags;
use crate::commands::revocation::store::Store as _;
use crate::commands::revocation::{RevocationError, lift, targets, typed};
use crate::fleet;
use crate::fleet::receipt::{Outcome, Receipt, Reply, Row, print_outcomes};
use crate::kubernetes::api::{Api, ApiError};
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
    let names = with_companions(&command.names);
    let matches =
        |item: &StoredRevocation| names.contains(&item.name) || lift::has_target(item, &targets);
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

    let rows = &receipt.clusters;
    let all_replacements =
        |it: &AffectedRevocations| [&it.replacements[..], &it.earlier_replacements].concat();
    if output == OutputFormat::Text
        && let Some(undo) = unrevoke_command(command, rows, all_replacements)
    {
        let details = rows.iter().filter_map(|row| row.reply.details.as_ref());
        let earlier = BTreeSet::from_iter(details.flat_map(|it| it.earlier_replacements.clone()));
        let lift_others = unrevoke_command(command, rows, |it| it.remaining_blocks.clone());
        let text = lift::describe(&undo, &Vec::from_iter(earlier), lift_others.as_ref());
        system.ui.say(&text);
    }
    Ok(())
}

/// The command that deletes the revocations that `select` finds in the rows, if there are any.
fn unrevoke_command(
    command: &UnrevokeArgs,
    rows: &[Row<AffectedRevocations>],
    select: fn(&AffectedRevocations) -> Vec<String>,
) -> Option<CommandLine> {
    let mut names = BTreeSet::new();
    let mut contexts = Vec::new();
    for Row { cluster, reply, .. } in rows {
        let selected = select(reply.details.as_ref()?);
        if !selected.is_empty() {
            names.extend(selected);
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
    matches: impl Fn(&StoredRevocation) -> bool,
    replacement_name: &str,
) -> Result<Reply<AffectedRevocations>, ApiError> {
    let mut items = api.list().await?;
    items.retain(matches);
    let mut revocations: Vec<_> = items.iter().map(|item| item.name.clone()).collect();
    if revocations.is_empty() {
        return Ok(Reply::new(
            Outcome::NotFound,
            AffectedRevocations::default(),
        ));
    }

    let deletion = deletion::delete(api, &items, &revocations, replacement_name).await?;

    revocations.retain(|name| !deletion.kept.contains(name));
    let details = AffectedRevocations {
        revocations,
        replacements: deletion.replacements,
        earlier_replacements: deletion.earlier_replacements,
        remaining_blocks: deletion.remaining_blocks,
        ..AffectedRevocations::default()
    };
    if deletion.kept.is_empty() {
        return Ok(Reply::new(Outcome::Unrevoked, details));
    }

    let error = RevocationError::NotDeleted(deletion.kept.join(", "));
    let mut reply = Reply::failure(Outcome::Failed, error.to_string(), error.hint().as_deref());
    reply.details = Some(details);
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use reqwest::StatusCode;
    use serde_json::json;

    use super::*;
    use crate::kubernetes::api::tests::fake_api;

    #[tokio::test]
    async fn keeps_a_block_that_cannot_be_replaced() {
        let spec = json!({"target": {"user": "alice"}, "blockIssuance": true});
        let list = json!({"items": [{"metadata": {"name": "block"}, "spec": spec}]});
        let probe = json!({"metadata": {"creationTimestamp": "2027-01-05T12:00:00Z"}});
        let (api, _fake) = fake_api(vec![(200, list), (201, probe), (403, json!({}))]);

        let result = delete(&api, |_| true, "lifted-x").await;

        assert!(result.is_err_and(|error| error.has_status(StatusCode::FORBIDDEN)));
    }
}

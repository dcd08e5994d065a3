//! `unrevoke`: replaces blocks, deletes revocations, and confirms that they are gone.

use std::io::Write;
use std::time::Duration;

use gatepass_api::revocation::spread::companion_name;
use gatepass_api::revocation::stored::StoredRevocation;
use gatepass_client::error::Error;
use gatepass_client::os::runtime::block_on;
use gatepass_terminal::Screen;
use serde_json::json;
use time::OffsetDateTime;
use tokio::time::{Instant, sleep};

use super::store::{Kubectl, Store};
use super::{RevocationError, lift, targets, typed};
use crate::cli::UnrevokeArgs;
use crate::command_line::CommandLine;

/// How long a finalizer may keep a deleted revocation.
const FINALIZER_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// What `unrevoke` has left in one cluster.
#[derive(Default)]
pub(super) struct Deletion {
    /// The revocations that were created in the place of blocks.
    pub(super) replacements: Vec<String>,
    /// The revocations that earlier blocks of the same targets have left.
    pub(super) earlier_replacements: Vec<String>,
    /// The revocations that still exist, although they were deleted.
    pub(super) kept: Vec<String>,
    /// The other blocks of the deleted blocks' targets.
    pub(super) remaining_blocks: Vec<String>,
}

/// Deletes the named revocations, or all revocations of one target.
pub fn unrevoke(command: &UnrevokeArgs, out: &mut impl Write) -> Result<(), Error> {
    let kubectl = Kubectl::new(&command.connection);
    let replacement_name = lift::new_name()?;
    let deletion = block_on(async {
        let objects = find(&kubectl, command).await?;

        // kubectl reports a given name that does not exist.
        let found = objects.iter().map(|object| object.name.clone());
        let mut names = Vec::from_iter(found.filter(|name| !command.names.contains(name)));
        names.extend_from_slice(&command.names);
        delete(&kubectl, &objects, &names, &replacement_name).await
    })??;

    if !deletion.kept.is_empty() {
        return Err(RevocationError::NotDeleted(deletion.kept.join(", ")).into());
    }
    if deletion.replacements.is_empty() {
        return Ok(());
    }

    let unrevoke = |names: &[String]| {
        let line = CommandLine::new("unrevoke").arguments(names);
        line.with_connection(&command.connection)
    };
    let others = &deletion.remaining_blocks;
    let lift_others = (!others.is_empty()).then(|| unrevoke(others));
    let earlier = &deletion.earlier_replacements;
    let undo = unrevoke(&[&deletion.replacements[..], earlier].concat());
    let text = lift::describe(&undo, earlier, lift_others.as_ref());
    let text = Screen::stdout().map_or(text.clone(), |screen| screen.wrap_message(&text));
    writeln!(out, "{text}").map_err(Error::Output)
}

async fn find(
    kubectl: &Kubectl<'_>,
    command: &UnrevokeArgs,
) -> Result<Vec<StoredRevocation>, RevocationError> {
    if !command.names.is_empty() {
        // A script named kubectl could return more than it was asked for.
        let names = with_companions(&command.names);
        let mut objects = kubectl.get(&names).await?;
        objects.retain(|object| names.contains(&object.name));
        return Ok(objects);
    }

    let targets = targets(&command.target)?;
    let mut objects = kubectl.list().await?;
    objects.retain(|object| lift::has_target(object, &targets));
    if objects.is_empty() {
        typed::check_targets(&targets).map_err(RevocationError::MistypedTarget)?;
        return Err(RevocationError::NothingMatches);
    }
    Ok(objects)
}

/// A block in several clusters may have left a second revocation, which would keep the user out.
pub(super) fn with_companions(names: &[String]) -> Vec<String> {
    let companions = names.iter().map(|name| companion_name(name));
    companions.chain(names.iter().cloned()).collect()
}

/// Replaces the blocks among `objects`, and then deletes the named revocations.
pub(super) async fn delete<S: Store>(
    store: &S,
    objects: &[StoredRevocation],
    names: &[String],
    replacement_name: &str,
) -> Result<Deletion, S::Error> {
    // Any replacement serves to ask for the API server's time. With a local clock that is behind,
    // the replacements would let the earlier logins in.
    let drafts = lift::replacements(replacement_name, objects, OffsetDateTime::UNIX_EPOCH);
    let Some(probe) = drafts.first() else {
        return Ok(Deletion {
            kept: delete_and_wait(store, names).await?,
            ..Deletion::default()
        });
    };
    let now = store.server_time(probe).await?;

    let replacements = lift::replacements(replacement_name, objects, now);
    let new_objects = Vec::from_iter(replacements.iter().map(|it| json!(it)));
    store.create(&new_objects, false).await?;
    sleep(lift::RESOLUTION).await;

    let kept = delete_and_wait(store, names).await?;
    let stored = store.try_list().await.unwrap_or_default();
    Ok(Deletion {
        earlier_replacements: lift::earlier_replacements(&replacements, &stored, now),
        replacements: replacements
            .into_iter()
            .map(|it| it.metadata.name)
            .collect(),
        kept,
        remaining_blocks: lift::remaining_blocks(objects, &stored, now),
    })
}

async fn delete_and_wait<S: Store>(store: &S, names: &[String]) -> Result<Vec<String>, S::Error> {
    let may_remain = store.delete(names).await?;
    wait_until_gone(may_remain, async |names| store.existing(names).await).await
}

/// Waits for the finalizers of deleted revocations, and returns the names that remain.
/// `existing` selects the names that still exist.
async fn wait_until_gone<E>(
    mut names: Vec<String>,
    existing: impl AsyncFn(Vec<String>) -> Result<Vec<String>, E>,
) -> Result<Vec<String>, E> {
    let deadline = Instant::now() + FINALIZER_TIMEOUT;
    loop {
        names = existing(names).await?;
        if names.is_empty() || Instant::now() >= deadline {
            return Ok(names);
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn waits_thirty_seconds_for_a_finalizer() {
        for (seconds, is_gone) in [(29, true), (32, false)] {
            let removal = Instant::now() + Duration::from_secs(seconds);
            let existing = async |mut names: Vec<String>| {
                names.retain(|_| Instant::now() < removal);
                Ok::<_, ()>(names)
            };

            let remaining = wait_until_gone(vec!["kept".into()], existing).await;
            assert_eq!(remaining.unwrap().is_empty(), is_gone);
        }
    }
}

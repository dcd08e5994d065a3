//! `unrevoke`: replaces blocks, deletes revocations, and confirms that they are gone.

use std::io::Write;
use std::time::Duration;

use gatepass_api::revocation::spread::companion_name;
use gatepass_api::revocation::{KIND, Revocation, Target};
use gatepass_client::error::Error;
use gatepass_client::os::runtime::block_on;
use gatepass_terminal::Screen;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::lift::{self, Replacements, name_of};
use super::{RESOURCE, RevocationError, targets, typed, write_temp_file};
use crate::cli::{ConnectionArgs, UnrevokeArgs};
use crate::command_line::CommandLine;
use crate::kubernetes::kubectl::{self, Failure, KubectlError, Show};

/// How long a finalizer may keep a deleted revocation.
const FINALIZER_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Deletes the named revocations, or all revocations of one target.
pub fn unrevoke(command: &UnrevokeArgs, out: &mut impl Write) -> Result<(), Error> {
    let connection = &command.connection;
    // A block in several clusters may have left a second revocation here, which would keep the user
    // out.
    let companions: Vec<_> = command
        .names
        .iter()
        .map(|name| companion_name(name))
        .collect();

    let mut names = command.names.clone();
    let objects = if names.is_empty() {
        let objects = find_by_target(&targets(&command.target)?, connection)?;
        names.extend(objects.iter().map(|object| name_of(object).to_owned()));
        objects
    } else {
        get(&[&*companions, &names].concat(), connection)?
    };

    let mut replacement_names = Vec::new();
    if let Some(replacements) = Replacements::new(&lift::new_name()?, &objects) {
        replacement_names = replace(&replacements, connection)?;
        block_on(async { sleep(lift::RESOLUTION).await })?;
    }

    let deletion = async {
        if !companions.is_empty() {
            delete(
                &companions,
                &["--ignore-not-found"],
                connection,
                Show::Everything,
            )
            .await?;
        }
        delete(&names, &[], connection, Show::Everything).await?;

        let deleted = [companions, names].concat();
        wait_until_gone(deleted, async |names| existing(names, connection).await).await
    };

    let remaining = block_on(deletion)?.map_err(RevocationError::from)?;
    if !remaining.is_empty() {
        return Err(RevocationError::NotDeleted(remaining.join(", ")).into());
    }
    if replacement_names.is_empty() {
        return Ok(());
    }

    let undo = CommandLine::new("unrevoke")
        .arguments(&replacement_names)
        .with_connection(connection);
    let text = lift::describe(&undo);
    let text = Screen::stdout().map_or(text.clone(), |screen| screen.wrap_message(&text));
    writeln!(out, "{text}").map_err(Error::Output)
}

/// Creates the replacements, and returns their names.
fn replace(
    replacements: &Replacements,
    connection: &ConnectionArgs,
) -> Result<Vec<String>, RevocationError> {
    let create = |revocations: &[Revocation], flags: &[&str]| {
        let objects: Vec<_> = revocations.iter().map(|it| json!(it).to_string()).collect();
        let file = write_temp_file(&objects.join("\n"))?;
        let path = file.path().to_string_lossy();
        let args = [&["create", "--validate=strict", "-f", &path], flags].concat();
        Ok::<_, RevocationError>(kubectl::run(connection, &args, Show::Messages)?)
    };

    let probe = [replacements.clock_probe()];
    let stdout = create(&probe, &["--dry-run=server", "--output=json"])?;
    let revocations = kubectl::find_json(&stdout, |object| object["kind"] == KIND)
        .and_then(|probe| replacements.build(&probe))
        .ok_or(RevocationError::UnreadableOutput)?;

    create(&revocations, &[])?;
    Ok(revocations.into_iter().map(|it| it.metadata.name).collect())
}

/// Waits for the finalizers of deleted revocations, and returns the names that remain.
/// `existing` selects the names that still exist.
pub async fn wait_until_gone<E>(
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

/// Repeats the deletion as a dry run, because the operator may lack permission to `get`.
async fn existing(
    mut names: Vec<String>,
    connection: &ConnectionArgs,
) -> Result<Vec<String>, KubectlError> {
    let flags = ["--dry-run=server", "--ignore-not-found", "--output=name"];
    let stdout = delete(&names, &flags, connection, Show::Messages).await?;

    let found = String::from_utf8_lossy(&stdout);
    names.retain(|name| {
        found
            .lines()
            .any(|line| line.ends_with(&format!("/{name}")))
    });
    Ok(names)
}

async fn delete(
    names: &[String],
    flags: &[&str],
    connection: &ConnectionArgs,
    show: Show,
) -> Result<Vec<u8>, KubectlError> {
    let run = async |defaults: &[&str]| {
        // kubectl's own wait confirms nothing, because it treats Forbidden as a success.
        let mut args = [
            &["delete", "--wait=false"],
            defaults,
            flags,
            &[RESOURCE, "--"],
        ]
        .concat();
        args.extend(names.iter().map(String::as_str));
        kubectl::run_with_retry(connection, &args, show).await
    };

    // This flag overrides a kuberc. An old kubectl has neither.
    match run(&["--interactive=false"]).await {
        Err(error) if error.failure() == Failure::UnknownFlag => run(&[]).await,
        result => result,
    }
}

fn find_by_target(
    targets: &[Target],
    connection: &ConnectionArgs,
) -> Result<Vec<Value>, RevocationError> {
    let mut objects = get(&[], connection)?;
    objects.retain(|object| lift::has_target(object, targets));

    if objects.is_empty() {
        typed::check_targets(targets).map_err(RevocationError::MistypedTarget)?;
        return Err(RevocationError::NothingMatches);
    }
    Ok(objects)
}

/// Reads those of the named revocations that exist, or all revocations if there is no name.
fn get(names: &[String], connection: &ConnectionArgs) -> Result<Vec<Value>, RevocationError> {
    let mut args = vec!["get", RESOURCE, "--output=json"];
    if !names.is_empty() {
        args.extend(["--ignore-not-found", "--"]);
        args.extend(names.iter().map(String::as_str));
    }

    let stdout = kubectl::run(connection, &args, Show::Messages)?;
    if stdout.is_empty() {
        return Ok(Vec::new());
    }

    // A block must never be deleted unread, because it would then have no replacement.
    let list = kubectl::find_json(&stdout, |list| list["items"].is_array());
    let list = list.and_then(|mut list| serde_json::from_value(list["items"].take()).ok());
    list.ok_or(RevocationError::UnreadableOutput)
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

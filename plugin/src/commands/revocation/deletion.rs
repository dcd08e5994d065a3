//! `unrevoke`: deletes revocations, and confirms that they are gone.

use std::time::Duration;

use gatepass_api::revocation::Target;
use gatepass_api::revocation::spread::companion_name;
use gatepass_client::error::Error;
use gatepass_client::os::runtime::block_on;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{RESOURCE, RevocationError, targets, typed};
use crate::cli::{ConnectionArgs, UnrevokeArgs};
use crate::kubernetes::kubectl::{self, Failure, KubectlError, Show};

/// How long a finalizer may keep a deleted revocation.
const FINALIZER_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Deletes the named revocations, or all revocations of one target.
pub fn unrevoke(command: &UnrevokeArgs) -> Result<(), Error> {
    let connection = &command.connection;
    let names = match command.names.as_slice() {
        [] => find_revocation_names(&targets(&command.target)?, connection)?,
        names => names.to_vec(),
    };
    // A block in several clusters may have left a second revocation here, which would keep the user
    // out.
    let companions: Vec<_> = command
        .names
        .iter()
        .map(|name| companion_name(name))
        .collect();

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
    Ok(())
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

fn find_revocation_names(
    targets: &[Target],
    connection: &ConnectionArgs,
) -> Result<Vec<String>, RevocationError> {
    let get = ["get", RESOURCE, "--output=json"];
    let stdout = kubectl::run(connection, &get, Show::Messages)?;
    let list: Value = serde_json::from_slice(&stdout).unwrap_or_default();

    let wanted: Vec<_> = targets.iter().map(|target| json!(target)).collect();
    let items = list["items"].as_array().into_iter().flatten();
    let names: Vec<_> = items
        .filter(|item| wanted.contains(&item["spec"]["target"]))
        .filter_map(|item| item["metadata"]["name"].as_str().map(str::to_owned))
        .collect();

    if names.is_empty() {
        typed::check_targets(targets).map_err(RevocationError::MistypedTarget)?;
        return Err(RevocationError::NothingMatches);
    }
    Ok(names)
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

//! The `rotate` command, and what `check` reports about rotations.

use std::time::Duration;

use gatepass_core::policy::key_rotation::Step;
use gatepass_core::timestamp::Timestamp;
use gatepass_terminal::wait::wait_for;

use super::check::CheckResult;
use super::{CommandError, quantity, write_stdout};
use crate::cli::RotateArgs;
use crate::config::Configuration;
use crate::config::sections::key_rotation::LoadedKeys;
use crate::key_rotation::{Installation, RotationError};

const EMERGENCY_NOTICE: &str = "\
Replacing the client CA and the marker key. This ends every credential, open shell, watch and sudo grant, except for break-glass.
Sessions stay valid: users recover within certificate.ttl, or at once with `kubectl gatepass login`.
Use a kubeconfig that does not go through the gateway, or this command is cut off before it reports the result.
The serving CA is not replaced, because users pin it. If the Secret was stolen, also follow docs/keys.md#after-a-theft.
";

pub(super) async fn rotate(args: &RotateArgs, now: Timestamp) -> Result<(), CommandError> {
    let configuration = Configuration::read(&args.from.config)?;
    configuration
        .rotatable_keys()
        .map_err(RotationError::from)?;
    let installation = Installation::of_this_pod()?;
    let start = installation.start(args.emergency, args.algorithm, now);
    let new = wait_for("the API server", start).await?;
    if args.emergency {
        write_stdout(EMERGENCY_NOTICE.as_bytes())?;
    }
    write_stdout(b"Waiting for every replica to load the new keys.\n")?;
    let timeout = Duration::from_secs(args.timeout);
    let step = installation.finish(&new, args.emergency, timeout).await?;

    let result = match step.overlap_end(configuration.session.max_age.0) {
        Some(end) => format!(
            "Every replica signs with the new keys. The replicas remove the old keys at {}.\n",
            end.to_rfc3339()
        ),
        None => "Every replica signs with the new keys, and rejects the old ones.\n".into(),
    };
    write_stdout(result.as_bytes())
}

/// One line with the keys' age and the step of the rotation.
pub(super) fn describe(keys: &LoadedKeys, now: Timestamp) -> String {
    let step = &keys.rotation.step;
    let state = match (
        step,
        step.overlap_end(keys.timing.session_max_age),
        keys.timing.due_at,
    ) {
        _ if keys.fingerprint.is_err() => "rotated by hand".into(),
        (Step::Idle, _, None) => "no rotation is scheduled".into(),
        (Step::Idle, _, Some(due_at)) => {
            format!("the next rotation is due at {}", due_at.to_rfc3339())
        }
        (_, Some(end), _) => format!(
            "rotation is at the step `overlap` until {}",
            end.to_rfc3339()
        ),
        (_, None, _) => format!("rotation is at the step `{}`", step.name()),
    };
    let age = match keys.age(now).as_secs() / (24 * 3600) {
        0 => "less than a day".into(),
        days => quantity(days, "day"),
    };
    format!("Keys: {age} old, {state}")
}

/// Fails if the configuration schedules a rotation that it does not allow.
pub(super) fn check_schedule(keys: &LoadedKeys) -> Option<CheckResult> {
    let (_, reason) = keys.timing.due_at.zip(keys.fingerprint.as_ref().err())?;
    Some(CheckResult::Failed(format!("keyRotation: {reason}")))
}

/// Names the replicas that a rotation waits for, and a tool that prevents a scheduled one.
pub(super) async fn check_online(keys: &LoadedKeys) -> Option<CheckResult> {
    keys.fingerprint.as_ref().ok()?;
    let is_scheduled = keys.timing.due_at.is_some();
    if !is_scheduled && keys.rotation.step == Step::Idle {
        return None;
    }
    let outcome = async { Installation::of_this_pod()?.check(is_scheduled).await };
    Some(match outcome.await {
        Ok(()) => CheckResult::Passed("key rotation: nothing delays it".into()),
        Err(error @ RotationError::Waiting { .. }) => {
            CheckResult::Warning(format!("key rotation: {error}"))
        }
        Err(error) => CheckResult::Failed(format!("key rotation: {error}")),
    })
}

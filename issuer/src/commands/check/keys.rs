//! What `check` reports about certificates that expire, and about the Secret that holds the keys.

use std::path::Path;
use std::time::Duration;

use gatepass_core::timestamp::Timestamp;

use super::CheckResult::{self, Failed, Warning};
use crate::ca::keys::secret::dropped::DroppedKeys;
use crate::ca::keys::secret::{self, KeyLoader as _};
use crate::config::Configuration;
use crate::config::expiry::Expiry;
use crate::config::key_loader::ConfiguredLoader;
use crate::key_rotation::Installation;
use crate::kubernetes::store::error_message;

pub(crate) fn check_expiries(expiries: &[Expiry], now: Timestamp) -> Vec<CheckResult> {
    let near = expiries.iter().filter(|expiry| expiry.is_near(now));
    near.map(|expiry| {
        Warning(format!(
            "{}: a certificate expires at {}, and the issuer does not renew it. Replace it: see \
             docs/keys.md",
            expiry.setting,
            expiry.time().to_rfc3339()
        ))
    })
    .collect()
}

/// Warns for a day after the replicas have undone a change to the Secret.
pub(crate) fn check_undone_changes(record: &DroppedKeys, now: Timestamp) -> Vec<CheckResult> {
    let is_recent = |(time, _): &(Timestamp, &str)| now.since(*time) < Duration::from_hours(24);
    let mut warnings = Vec::new();

    if let Some((time, writer)) = record.last_write_back().filter(is_recent) {
        warnings.push(Warning(format!(
            "keys: around {}, the Secret held keys that `rotate --emergency` dropped, written by \
             {writer:?}. The replicas replaced them. Remove them from that writer's source: see \
             docs/reference/keys.md#dropped-keys",
            time.to_rfc3339()
        )));
    }

    if let Some((time, reason)) = record.last_refusal().filter(is_recent) {
        warnings.push(Warning(format!(
            "keys: around {}, the replicas refused a change to the Secret ({reason}), and restored \
             all of the previous keys. Unless you have done so since, correct the change and \
             repeat it: see docs/reference/keys.md#the-secret",
            time.to_rfc3339()
        )));
    }
    warnings
}

/// In a pod of the chart, fails if the Secret is missing or unusable. The other checks see only the
/// pod's copy of it.
pub(super) async fn check_secret(
    configuration: &Configuration,
    now: Timestamp,
) -> Option<CheckResult> {
    let installation = Installation::of_this_pod().ok()?;
    let outcome = async {
        let stored = installation.stored_entries().await;
        let stored = stored.map_err(|error| error_message(&error))?;
        let loader = ConfiguredLoader::new(&configuration.file, Path::new(secret::DIRECTORY));
        loader
            .map_err(|error| error.to_string())?
            .load(&stored, now)
    };

    let reason = outcome.await.err()?;
    Some(Failed(format!(
        "keys: the replicas cannot load the Secret ({reason}), so they keep their previous keys. \
         Correct it before you restart them: see docs/reference/keys.md#the-secret"
    )))
}

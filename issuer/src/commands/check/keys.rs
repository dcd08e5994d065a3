//! What `check` reports about certificates, and about the Secret that holds the keys.

use std::path::Path;
use std::time::Duration;

use gatepass_core::cluster::Cluster;
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::kubernetes::failure::error_message;

use super::CheckResult::{self, Failed, Warning};
use crate::ca::keys::secret::dropped::DroppedKeys;
use crate::ca::keys::secret::{self, KeyLoader as _};
use crate::commands::quantity;
use crate::config::expiry::{self, Expiry};
use crate::config::key_loader::ConfiguredLoader;
use crate::config::{Configuration, RuntimeConfig};
use crate::key_rotation::Installation;

/// A little under a year, so that a CA for one year passes.
const MIN_PINNED_CA_DAYS: u64 = 360;

pub(crate) fn check_expiries(expiries: &[Expiry], now: Timestamp) -> Vec<CheckResult> {
    let near = expiries.iter().filter(|expiry| expiry.is_near(now));
    near.map(|expiry| {
        let advice = if expiry.needs_restart() {
            "Replace it, and then restart the issuer"
        } else {
            "Replace it"
        };
        Warning(format!(
            "{}: a certificate expires at {}, and the issuer does not renew it. {advice}: see \
             docs/keys.md",
            expiry.setting,
            expiry.time().to_rfc3339()
        ))
    })
    .collect()
}

pub(crate) fn check_serving_chain(config: &RuntimeConfig, now: Timestamp) -> Option<CheckResult> {
    let problem = config.serving_chain.as_ref()?.verify(now).err()?;
    Some(Warning(problem.to_string()))
}

pub(crate) fn check_cas(config: &RuntimeConfig) -> impl Iterator<Item = CheckResult> {
    config.ca_problems.iter().map(|problem| {
        let result = if problem.is_certain { Failed } else { Warning };
        result(problem.message.clone())
    })
}

/// Warns if users pin a short-lived CA. Tools replace such a CA before it is near its expiry, so no
/// other warning would precede the outage.
pub(crate) fn check_pinned_ca(cluster: &Cluster) -> Option<CheckResult> {
    let lifetime = expiry::longest_lifetime(cluster.issuer_ca.as_deref()?)?;
    let days = lifetime.as_secs() / (24 * 3600);

    (days < MIN_PINNED_CA_DAYS).then(|| {
        Warning(format!(
            "serving CA: users pin a CA whose lifetime is only {}. When it expires or \
             gets a new key, kubectl and the break-glass kits that pin it stop working. Use a CA \
             that lasts for years: see docs/helm-chart.md#use-cert-manager",
            quantity(days, "day")
        ))
    })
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

//! The `recording` section: which shells the gateway records, and where it stores them.

use std::path::Path;
use std::sync::Arc;

use gatepass_enforcement::gateway::{Only, Recording, RecordingMode};
use gatepass_recordings::keys::Recipient;
use gatepass_recordings::storage::{Location, Storage};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::config::{InvalidSetting, at_key};

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RecordingSection {
    /// Where recordings are stored: a directory, `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX` or
    /// `az://CONTAINER/PREFIX`. An s3 URL accepts the query parameters `region`, `endpoint` and
    /// `checksum_algorithm`, and an az URL accepts `account_name` and `endpoint`. Credentials come
    /// from the cloud provider's standard environment variables or from workload identity.
    storage: String,
    /// The public keys of the auditors: `age1…` from age-keygen, or SSH public keys. Each can
    /// decrypt every recording. Keep the private keys out of the cluster.
    recipients: Vec<String>,
    /// Records only the shells that match at least one of these conditions. By default, all shells
    /// are recorded.
    only: Option<Only>,
    /// The failure policy for a shell that cannot be recorded because the storage fails or
    /// `maxSize` is reached. Defaults to `required`. Break-glass sessions are always `bestEffort`.
    #[serde(default)]
    mode: RecordingMode,
    /// The maximum amount of input and output that is recorded per session, from 1Mi to 100Gi.
    /// Defaults to 256Mi.
    max_size: Option<String>,
}

impl RecordingSection {
    /// Relative paths are resolved against `directory`, which contains the configuration file.
    pub(crate) fn build(
        &self,
        directory: &Path,
        has_gateway: bool,
    ) -> Result<Arc<Recording>, InvalidSetting> {
        let (location, recipients, max_size) = self.check(has_gateway)?;

        Ok(Arc::new(Recording {
            storage: Storage::open(&location, directory).map_err(at_key("recording.storage"))?,
            recipients,
            max_size,
            only: self.only.clone(),
            mode: self.mode,
        }))
    }

    /// The settings that decide whether an open shell may stay open.
    pub(in crate::config) fn requirements(&self) -> Value {
        json!({"recipients": self.recipients, "only": self.only, "mode": self.mode})
    }

    /// Validates the section without opening the storage. Returns the storage's location, the
    /// recipients and the maximum size.
    pub(in crate::config) fn check(
        &self,
        has_gateway: bool,
    ) -> Result<(Location, Vec<Recipient>, u64), InvalidSetting> {
        if !has_gateway {
            return Err(InvalidSetting::new(
                "recording",
                "requires `gateway`, because without it `exec` and `attach` sessions do not pass \
                 through the issuer",
            ));
        }
        if let Some(only) = &self.only {
            validate_conditions(only)?;
        }

        let recipients =
            Recipient::parse_all(&self.recipients).map_err(at_key("recording.recipients"))?;

        let max_size =
            parse_size(self.max_size.as_deref().unwrap_or("256Mi")).ok_or_else(|| {
                InvalidSetting::new(
                    "recording.maxSize",
                    "expected a whole number of Mi or Gi, from 1Mi to 100Gi",
                )
            })?;

        let location = self.storage.parse().map_err(at_key("recording.storage"))?;
        Ok((location, recipients, max_size))
    }
}

/// Rejects conditions that can never match, because the operator would otherwise not notice
/// that nothing is recorded.
fn validate_conditions(only: &Only) -> Result<(), InvalidSetting> {
    if *only == Only::default() {
        return Err(InvalidSetting::new(
            "recording.only",
            "has no condition, so nothing would be recorded: set `sudo`, `breakGlass` or \
                 `namespaces`, or remove `only` to record all sessions",
        ));
    }

    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_namespace_name =
        |name: &str| (1..=63).contains(&name.len()) && name.bytes().all(is_allowed);
    match only.namespaces.iter().find(|name| !is_namespace_name(name)) {
        Some(name) => Err(InvalidSetting::new(
            "recording.only.namespaces",
            format!("{name:?} is not the name of a namespace"),
        )),
        None => Ok(()),
    }
}

fn parse_size(text: &str) -> Option<u64> {
    let (number, unit) = match text.strip_suffix("Gi") {
        Some(number) => (number, 1 << 30),
        None => (text.strip_suffix("Mi")?, 1 << 20),
    };
    let size = number.parse::<u64>().ok()?.checked_mul(unit)?;
    (1..=100 << 30).contains(&size).then_some(size)
}

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret as _;
    use serde_json::{Value, json};

    use super::*;

    fn build(key: &str, value: Value, has_gateway: bool) -> Result<Arc<Recording>, InvalidSetting> {
        let recipient = age::pq::Identity::generate().to_public().to_string();
        let mut section = json!({"storage": "recordings", "recipients": [recipient]});
        section[key] = value;
        let section: RecordingSection = serde_json::from_value(section).unwrap();
        section.build(Path::new("/nonexistent"), has_gateway)
    }

    #[test]
    fn rejects_invalid_settings() {
        let private_key = age::pq::Identity::generate().to_string();
        for (key, value) in [
            ("recipients", json!([])),
            ("recipients", json!([private_key.expose_secret()])),
            ("only", json!({})),
            ("only", json!({"sudo": false, "namespaces": []})),
            ("only", json!({"namespaces": ["prod-*"]})),
            ("maxSize", json!("0Mi")),
            ("maxSize", json!("100")),
            ("maxSize", json!("101Gi")),
            ("storage", json!("ftp://shells")),
        ] {
            let error = build(key, value, true).unwrap_err().to_string();
            assert!(error.starts_with(&format!("recording.{key}")), "{error}");
            assert!(!error.contains("AGE-SECRET-KEY"));
        }
        let without_gateway = build("maxSize", json!("1Gi"), false).unwrap_err();
        assert_eq!(without_gateway.key.unwrap(), "recording");
        assert_eq!(
            build("maxSize", json!("1Gi"), true).unwrap().max_size,
            1 << 30
        );
    }

    #[test]
    fn error_for_two_keys_on_one_line_names_the_correction() {
        let keys = [(); 2].map(|()| age::pq::Identity::generate().to_public().to_string());

        let error = build("recipients", json!([keys.join(" ")]), true).unwrap_err();

        let error = error.to_string();
        assert!(error.starts_with("recording.recipients"), "{error}");
        assert!(error.ends_with("each on its own line"), "{error}");
    }
}

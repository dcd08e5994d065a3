//! The `notifications` section, and the webhook that it describes.
//!
//! Unlike other files, the webhook's secrets are read for each delivery attempt. A missing or
//! invalid one therefore fails only notifications, and cannot keep the issuer from starting or
//! reloading.

use std::path::Path;

use aws_lc_rs::hmac;
use data_encoding::BASE64;
use gatepass_api::Token;
use serde::Deserialize;
use url::Url;
use zeroize::Zeroizing;

use crate::config::referenced_file::{File, FileKind};
use crate::config::values;
use crate::config::{InvalidSetting, at_key};

const URL_SETTING: &str = "notifications.urlFile";
const SIGNING_KEY_SETTING: &str = "notifications.signingKeyFile";
/// The shortest signing key that the Standard Webhooks specification allows.
const MIN_KEY_BYTES: usize = 24;

/// A webhook that receives notifications.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Notifications {
    /// The message format that the receiver expects.
    pub(crate) format: NotificationFormat,
    /// Path to a file that contains the webhook's HTTPS URL. It is read for each message. If it is
    /// missing or invalid, only notifications fail.
    url_file: File,
    /// Path to a file that contains the key that signs messages: at least 24 random bytes in
    /// base64, optionally prefixed with `whsec_`. Required for the format `json`, and not allowed
    /// for the others.
    signing_key_file: Option<File>,
    /// Inline PEM CA certificates that verify the receiver. Defaults to the system's CAs.
    #[serde(default, deserialize_with = "values::certificates")]
    pub(crate) certificate_authority: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(crate) enum NotificationFormat {
    /// A Slack incoming webhook, or a compatible one such as Mattermost's.
    Slack,
    /// An Adaptive Card for a Microsoft Teams workflow.
    Teams,
    /// JSON that is signed as the Standard Webhooks specification describes.
    Json,
}

/// The contents of the webhook's files.
pub(crate) struct WebhookSecrets {
    /// A valid HTTPS URL. Anyone who knows it can post to the channel.
    pub(crate) url: Token,
    pub(crate) signing_key: Option<hmac::Key>,
}

impl Notifications {
    /// Validates the section, and resolves its paths against the configuration's `directory`.
    pub(in crate::config) fn build(&self, directory: &Path) -> Result<Self, InvalidSetting> {
        match (
            self.format == NotificationFormat::Json,
            &self.signing_key_file,
        ) {
            (true, None) => Err(InvalidSetting::new(
                SIGNING_KEY_SETTING,
                "is required for the format `json`",
            )),
            (false, Some(_)) => Err(InvalidSetting::new(
                SIGNING_KEY_SETTING,
                "is allowed only with the format `json`, because messages in other formats are not \
                 signed",
            )),
            _ => {
                let resolve = |file: &File| File::from(directory.join(&file.path));
                Ok(Self {
                    url_file: resolve(&self.url_file),
                    signing_key_file: self.signing_key_file.as_ref().map(resolve),
                    ..self.clone()
                })
            }
        }
    }

    /// Reads the webhook's files. Errors quote neither their contents nor their paths.
    pub(crate) fn read_secrets(&self) -> Result<WebhookSecrets, InvalidSetting> {
        let url = read_trimmed(URL_SETTING, &self.url_file)?;
        let is_https = Url::parse(url.expose()).is_ok_and(|url| url.scheme() == "https");
        // Also reject whitespace, because the URL parser would silently join several lines.
        if !is_https || url.expose().contains(char::is_whitespace) {
            return Err(InvalidSetting::new(
                URL_SETTING,
                "the file must contain one https URL",
            ));
        }
        let signing_key = self
            .signing_key_file
            .as_ref()
            .map(read_signing_key)
            .transpose()?;
        Ok(WebhookSecrets { url, signing_key })
    }
}

fn read_trimmed(setting: &str, file: &File) -> Result<Token, InvalidSetting> {
    let mut file = file.clone();
    file.read(Path::new(""), FileKind::Secret)
        .map_err(at_key(setting))?;
    Ok(Token::new(file.text.trim().to_owned()))
}

fn read_signing_key(file: &File) -> Result<hmac::Key, InvalidSetting> {
    let line = read_trimmed(SIGNING_KEY_SETTING, file)?;
    let encoded = line.expose().trim_start_matches("whsec_");
    match BASE64.decode(encoded.as_bytes()).map(Zeroizing::new) {
        Ok(key) if key.len() >= MIN_KEY_BYTES => Ok(hmac::Key::new(hmac::HMAC_SHA256, &key)),
        _ => Err(InvalidSetting::new(
            SIGNING_KEY_SETTING,
            format!(
                "the file must contain one line of base64 that encodes at least {MIN_KEY_BYTES} \
                 bytes: `openssl rand -base64 32` generates one"
            ),
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt as _;

    use serde_json::{Value, from_value, json};

    use super::*;

    const URL: &str = "https://chat.test/hooks/s3cret";

    fn build(section: Value, directory: &Path) -> Result<Notifications, InvalidSetting> {
        from_value::<Notifications>(section)
            .unwrap()
            .build(directory)
    }

    fn read_secrets(url: &str, key: &str, mode: u32) -> Result<WebhookSecrets, InvalidSetting> {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [("url", url), ("key", key)] {
            fs::write(dir.path().join(name), text).unwrap();
            fs::set_permissions(dir.path().join(name), Permissions::from_mode(mode)).unwrap();
        }
        let section = json!({"format": "json", "urlFile": "url", "signingKeyFile": "key"});
        build(section, dir.path()).unwrap().read_secrets()
    }

    #[test]
    fn only_json_has_a_signing_key() {
        for section in [
            json!({"format": "json", "urlFile": "url"}),
            json!({"format": "slack", "urlFile": "url", "signingKeyFile": "key"}),
        ] {
            assert_eq!(
                build(section, Path::new("")).unwrap_err().key.unwrap(),
                SIGNING_KEY_SETTING
            );
        }
    }

    #[test]
    fn ignores_bom_line_ending_and_key_prefix() {
        let key = BASE64.encode(&[7; MIN_KEY_BYTES]);
        for key in [format!("{key}\n"), format!("whsec_{key}")] {
            let secrets = read_secrets(&format!("\u{feff}{URL}\r\n"), &key, 0o640).unwrap();
            assert_eq!(secrets.url.expose(), URL);
        }
    }

    #[test]
    fn rejects_invalid_secrets_without_quoting_them() {
        let key = BASE64.encode(&[7; MIN_KEY_BYTES]);
        let url_as_path = build(json!({"format": "slack", "urlFile": URL}), Path::new(""));
        for (result, expected) in [
            (url_as_path.unwrap().read_secrets(), URL_SETTING),
            (
                read_secrets("http://chat.test/s3cret", &key, 0o600),
                URL_SETTING,
            ),
            (read_secrets("chat.test/s3cret", &key, 0o600), URL_SETTING),
            (
                read_secrets(&format!("{URL}\n{URL}"), &key, 0o600),
                URL_SETTING,
            ),
            (read_secrets("", &key, 0o600), URL_SETTING),
            (read_secrets(URL, &key, 0o644), URL_SETTING),
            (read_secrets(URL, "s3cret!", 0o600), SIGNING_KEY_SETTING),
            (read_secrets(URL, "s3cretAA", 0o600), SIGNING_KEY_SETTING),
        ] {
            let error = result.err().unwrap();
            assert!(!error.reason.contains("s3cret"), "{error}");
            assert_eq!(error.key.unwrap(), expected);
        }
    }
}

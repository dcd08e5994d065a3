//! Finds the settings of a user entry that keep kubectl from running its credential plugin.

use gatepass_client::error::with_hint;
use gatepass_client::text::escape::Escaped;
use serde_json::Value;

use super::{User, remove_unset};

impl User {
    /// Returns the problem and its remedy, if this user of `context` has such settings.
    ///
    /// client-go skips the plugin for a token, a username or a certificate, and rejects an entry
    /// that also has an auth provider. A password or a key alone has no effect.
    pub fn other_credentials(&self, context: &str) -> Option<(String, String)> {
        const CERTIFICATE: &str = "a client certificate";

        let settings = [
            ("token", "a token", self.token.is_some()),
            ("tokenFile", "a token file", self.token_file.is_some()),
            ("username", "a username", self.username.is_some()),
            (
                "client-certificate",
                CERTIFICATE,
                self.client_certificate.is_some(),
            ),
            (
                "client-certificate-data",
                CERTIFICATE,
                self.client_certificate_data.is_some(),
            ),
            (
                "auth-provider",
                "an auth provider",
                self.auth_provider.is_some(),
            ),
        ];
        let (keys, descriptions): (Vec<_>, Vec<_>) = settings
            .into_iter()
            .filter(|(_, _, is_set)| *is_set)
            .map(|(key, description, _)| (format!("`{key}`"), description))
            .unzip();
        if keys.is_empty() {
            return None;
        }

        let problem = format!(
            "context {}: its user also has {}, so kubectl does not run kubectl-gatepass",
            Escaped(context),
            descriptions.join(" and ")
        );
        let remedy = format!(
            "remove {} from the context's user entry in the kubeconfig",
            keys.join(" and ")
        );
        Some((problem, remedy))
    }

    /// [`Self::other_credentials`] as a warning, for the unparsed `settings` of a user entry.
    pub fn other_credentials_warning(settings: &Value, context: &str) -> Option<String> {
        let mut settings = settings.clone();
        remove_unset(&mut settings);

        let user: Self = serde_json::from_value(settings).ok()?;
        let (problem, remedy) = user.other_credentials(context)?;
        Some(format!("WARNING: {}", with_hint(problem, Some(remedy))))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_every_setting_but_no_value() {
        let settings = json!({
            "token": "secret",
            "tokenFile": "secret",
            "username": "secret",
            "client-certificate": "secret",
            "client-certificate-data": "secret",
            "auth-provider": {"name": "secret"},
        });

        let warning = User::other_credentials_warning(&settings, "prod").unwrap();

        for key in settings.as_object().unwrap().keys() {
            assert!(warning.contains(&format!("`{key}`")), "{warning}");
        }
        assert!(!warning.contains("secret"), "{warning}");
    }

    #[test]
    fn ignores_settings_with_which_kubectl_runs_the_plugin() {
        let settings = json!({
            "token": "",
            "auth-provider": null,
            "password": "secret",
            "client-key": "old.key",
            "as": "bob",
        });

        assert_eq!(User::other_credentials_warning(&settings, "prod"), None);
    }
}

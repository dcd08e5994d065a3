//! The `web` section, and the runtime settings that are built from it.

use std::path::{Path, PathBuf};

use gatepass_api::{Flow, Token, asks_for_refresh_token};
use gatepass_core::cluster::{BrowserAuth, JwtAuthenticator};
use serde::Deserialize;

use crate::config::InvalidSetting;
use crate::config::headlamp::Headlamp;
use crate::config::referenced_file::File;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct WebSection {
    /// The directory that contains Headlamp's frontend files. If omitted, only the active-users and
    /// approval pages are served.
    headlamp: Option<PathBuf>,
    /// The OIDC issuer URL of the provider for browser logins. Defaults to the first provider that
    /// has a client with the `browser` flow.
    identity_provider: Option<String>,
    /// A separate OAuth client ID for browser logins. Defaults to the plugin's client. The redirect
    /// URI is `cluster.url` followed by /v1/callback.
    client_id: Option<String>,
    /// Path to a file that contains the client secret, if the client has one.
    pub(in crate::config) client_secret_file: Option<File>,
}

/// The dashboard's files and the OAuth client secret for browser access. The login rules are in
/// [`BrowserAuth`].
#[derive(Debug, Default)]
pub struct Web {
    pub(crate) headlamp: Option<Headlamp>,
    pub(crate) client_secret: Option<Token>,
}

impl WebSection {
    /// Selects the provider and the client for browser logins.
    pub(in crate::config) fn browser_auth(
        &self,
        authenticators: &[JwtAuthenticator],
    ) -> Result<BrowserAuth, InvalidSetting> {
        let is_selected = |authenticator: &JwtAuthenticator| {
            self.identity_provider
                .as_ref()
                .is_none_or(|url| *url == authenticator.idp.issuer)
        };
        let browser_client = authenticators
            .iter()
            .enumerate()
            .filter(|(_, authenticator)| is_selected(authenticator))
            .find_map(|(position, authenticator)| {
                let client = authenticator
                    .idp
                    .clients
                    .iter()
                    .find(|client| client.flows.contains(&Flow::Browser))?;
                Some((position, authenticator.clone(), client.clone()))
            });

        let (provider, mut authenticator, mut client) = browser_client.ok_or_else(|| {
            InvalidSetting::new(
                "web.identityProvider",
                "no matching identity provider in authentication.jwt has a client with the \
                 `browser` flow",
            )
        })?;

        if let Some(id) = self.client_id.clone().filter(|id| *id != client.id) {
            (client.id, client.public_secret) = (id, None);
        }
        client
            .parameters
            .retain(|name, value| !asks_for_refresh_token(name, value));
        authenticator.idp.clients = vec![client];

        Ok(BrowserAuth {
            provider,
            authenticator,
        })
    }

    /// Relative paths are resolved against `directory`, which contains the configuration file.
    pub(in crate::config) fn build(
        &self,
        authenticators: &[JwtAuthenticator],
        directory: &Path,
    ) -> Result<(BrowserAuth, Web), InvalidSetting> {
        let mut browser_auth = self.browser_auth(authenticators)?;

        let client = &mut browser_auth.authenticator.idp.clients[0];
        let secret = self
            .client_secret_file
            .as_ref()
            .map(|file| file.text.trim().to_owned());
        let client_secret = secret.or(client.public_secret.take()).map(Token::new);

        let headlamp = self.headlamp.as_ref().map(|path| {
            let path = directory.join(path);
            Headlamp::open(&path).map_err(|error| {
                InvalidSetting::new("web.headlamp", format!("{}: {error}", path.display()))
            })
        });
        Ok((
            browser_auth,
            Web {
                headlamp: headlamp.transpose()?,
                client_secret,
            },
        ))
    }
}

//! Sources of a workload's ID token.

use data_encoding::BASE64URL_NOPAD;
use gatepass_api::Token;
use serde_json::Value;

use super::{ConfigFile, Environment, SettingsError, read_text};
use crate::keys::sha256_base64url;

#[derive(Debug)]
pub enum TokenSource {
    /// The GitHub Actions token endpoint, which issues tokens for any audience.
    GitHubActions {
        url: String,
        /// Authenticates the job's requests to `url`.
        token: Token,
    },
    /// A single token that the platform issued in advance, for a fixed audience.
    Static(Token),
    /// A program, with its arguments, that prints a token for any audience.
    Command(Vec<String>),
}

impl TokenSource {
    /// Returns the first available source.
    pub fn find(env: &Environment, file: &ConfigFile) -> Result<Option<Self>, SettingsError> {
        let token = |text: &str| Token::new(text.trim().into());
        let url = env.var("ACTIONS_ID_TOKEN_REQUEST_URL");
        if let Some((url, request_token)) = url.zip(env.var("ACTIONS_ID_TOKEN_REQUEST_TOKEN")) {
            return Ok(Some(Self::GitHubActions {
                url: url.into(),
                token: token(request_token),
            }));
        }
        if let Some(id_token) = env.var("GATEPASS_ID_TOKEN") {
            return Ok(Some(Self::Static(token(id_token))));
        }
        if let Some(path) = env.var("GATEPASS_ID_TOKEN_FILE") {
            return Ok(Some(Self::Static(token(&read_text(path.as_ref())?))));
        }
        Ok(file.id_token_command.clone().map(Self::Command))
    }

    /// What selects this source, for messages.
    pub fn origin(&self) -> &'static str {
        match self {
            Self::GitHubActions { .. } => "ACTIONS_ID_TOKEN_REQUEST_URL",
            Self::Static(_) => "GATEPASS_ID_TOKEN or GATEPASS_ID_TOKEN_FILE",
            Self::Command(_) => "the setting idTokenCommand",
        }
    }

    /// Derives a profile name from a static token's `iss` and `sub` claims, so that service
    /// accounts never share a cached credential. Returns `None` for other sources, where each run
    /// may belong to a different job.
    pub(crate) fn job_profile(&self) -> Option<String> {
        let Self::Static(token) = self else {
            return None;
        };
        let payload = BASE64URL_NOPAD
            .decode(token.expose().split('.').nth(1)?.as_bytes())
            .ok()?;
        let claims: Value = serde_json::from_slice(&payload).ok()?;
        let identity = format!("{} {}", claims["iss"], claims["sub"]);
        Some(format!("job-{}", sha256_base64url(identity.as_bytes())))
    }
}

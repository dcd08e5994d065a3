//! The issuer's bearer token. kube does not trim a token file, and panics if an inline token is not
//! valid in a header.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use axum::http::HeaderValue;
use gatepass_text::Reader;
use kube::client::AuthError;
use kube::config::AuthInfo;
use secrecy::ExposeSecret as _;
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::sync::lock;

/// As in client-go.
const REREAD_INTERVAL: Duration = Duration::from_secs(50);

/// A token that is replaced while the issuer runs, such as a pod's.
pub(super) struct TokenFile {
    path: PathBuf,
    /// The `Authorization` header, and when the file was last read.
    cached: Mutex<(HeaderValue, Instant)>,
}

impl TokenFile {
    /// Returns `None` if the user has no token file, or a credential that kube prefers to it.
    pub(super) fn of(user: &AuthInfo) -> kube::Result<Option<Self>> {
        let has_password = user.username.is_some() && user.password.is_some();
        if has_password || user.auth_provider.is_some() || user.token.is_some() {
            return Ok(None);
        }
        let Some(path) = user.token_file.as_ref().map(PathBuf::from) else {
            return Ok(None);
        };

        let cached = Mutex::new((bearer_header(&read(&path)?)?, Instant::now()));
        Ok(Some(Self { path, cached }))
    }

    /// Keeps the last token while the file is missing, empty or invalid.
    pub(super) fn header(&self) -> HeaderValue {
        let mut cached = lock(&self.cached);
        let (header, read_at) = &mut *cached;

        if read_at.elapsed() >= REREAD_INTERVAL {
            *read_at = Instant::now();
            if let Ok(token) = read(&self.path)
                && !token.is_empty()
                && let Ok(new_header) = bearer_header(&token)
            {
                *header = new_header;
            }
        }
        header.clone()
    }
}

pub(super) fn check_inline(user: &AuthInfo) -> kube::Result<()> {
    if let Some(token) = &user.token {
        bearer_header(token.expose_secret())?;
    }
    Ok(())
}

fn read(path: &Path) -> kube::Result<Zeroizing<String>> {
    let text = Reader::SMALL
        .read(path)
        .map_err(|error| kube::Error::Auth(AuthError::ReadTokenFile(error, path.into())))?;
    Ok(Zeroizing::new(text.trim().to_owned()))
}

fn bearer_header(token: &str) -> kube::Result<HeaderValue> {
    const INVALID: &str = "the token has a line break or another character that is not printable \
                           ASCII; correct the kubeconfig's `token` or `tokenFile`";

    let mut header = HeaderValue::try_from(format!("Bearer {token}"))
        .map_err(|_| kube::Error::Service(INVALID.into()))?;
    header.set_sensitive(true);
    Ok(header)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn rereads_the_file_and_keeps_the_last_usable_token() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "old\n").unwrap();
        let user = AuthInfo {
            token_file: Some(file.path().display().to_string()),
            ..AuthInfo::default()
        };
        let token = TokenFile::of(&user).unwrap().unwrap();

        for (text, expected) in [
            ("\n", "Bearer old"),
            ("ä", "Bearer old"),
            (" new\r\n", "Bearer new"),
        ] {
            std::fs::write(&file, text).unwrap();
            tokio::time::advance(REREAD_INTERVAL).await;

            assert_eq!(token.header().to_str().unwrap(), expected, "{text:?}");
        }
    }
}

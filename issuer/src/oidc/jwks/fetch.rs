use gatepass_core::encoding::strict_json;
use gatepass_core::token::id_token::{KeySet, KeySetError};
use gatepass_http::oauth;
use gatepass_transport::https;
use serde_json::{Map, Value};

/// The maximum document size in bytes, far above any realistic document.
const MAX_DOCUMENT_LEN: usize = 512 * 1024;

/// Fetches one provider's keys over HTTPS, without following redirects.
#[derive(Debug)]
pub struct Fetcher {
    pub(crate) client: reqwest::Client,
    issuer: String,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot set up TLS for the identity provider {issuer}: {source}")]
pub struct TlsSetupError {
    issuer: String,
    source: https::ClientError,
}

/// Errors from fetching a provider's metadata or keys.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("{0}")]
    Http(String),
    #[error("{url} returned HTTP {status}")]
    Status { url: String, status: u16 },
    #[error("{0} is larger than 512 KiB")]
    TooLarge(String),
    #[error("the OIDC discovery document is malformed: {0}")]
    Metadata(strict_json::Error),
    #[error(
        "the OIDC discovery document's `issuer` is {0}; the configured OIDC issuer URL must match \
         it exactly"
    )]
    WrongIssuer(Value),
    #[error("the OIDC discovery document's `jwks_uri` is missing or not an https URL")]
    KeysUrl,
    #[error(transparent)]
    Keys(#[from] KeySetError),
}

/// The scopes that a login may request by default: `scopes_supported` from the provider's metadata,
/// if present.
///
/// Keycloak gives a refresh token without `offline_access`. With that scope, the token would outlast
/// a sign-out and the realm's limits on sessions.
pub(crate) fn supported_scopes(metadata: &Map<String, Value>) -> Option<Vec<String>> {
    let token_endpoint = metadata.get("token_endpoint").and_then(Value::as_str);
    let is_keycloak = token_endpoint.is_some_and(oauth::is_keycloak);

    let scopes = metadata.get("scopes_supported")?.as_array()?;
    let scopes = scopes.iter().filter_map(Value::as_str);
    let scopes = scopes.filter(|scope| !(is_keycloak && *scope == "offline_access"));
    Some(scopes.map(str::to_owned).collect())
}

impl Fetcher {
    /// Trusts only the CAs in `ca_pem` (PEM), or the system's CAs if it is `None`.
    pub fn new(issuer: &str, ca_pem: Option<&str>) -> Result<Self, TlsSetupError> {
        let client = https::client(ca_pem).map_err(|source| TlsSetupError {
            issuer: issuer.to_owned(),
            source,
        })?;
        Ok(Self {
            client,
            issuer: issuer.to_owned(),
        })
    }

    pub(super) fn metadata_url(&self) -> String {
        // OpenID Connect Discovery section 4: remove any trailing slash first.
        let base = self.issuer.strip_suffix('/').unwrap_or(&self.issuer);
        format!("{base}/.well-known/openid-configuration")
    }

    pub(crate) async fn metadata(&self) -> Result<Map<String, Value>, FetchError> {
        let metadata = self.get(&self.metadata_url()).await?;
        let metadata = strict_json::parse_object(&metadata).map_err(FetchError::Metadata)?;
        // Section 4.3 requires `issuer` to match. Otherwise, another provider on the same host
        // could supply its own keys.
        match metadata.get("issuer") {
            Some(issuer) if *issuer == self.issuer => Ok(metadata),
            other => Err(FetchError::WrongIssuer(other.cloned().unwrap_or_default())),
        }
    }

    pub(crate) async fn keys(&self, metadata: &Map<String, Value>) -> Result<KeySet, FetchError> {
        let keys_url = metadata
            .get("jwks_uri")
            .and_then(Value::as_str)
            .filter(|url| url.starts_with("https://"))
            .ok_or(FetchError::KeysUrl)?;
        Ok(KeySet::parse(&self.get(keys_url).await?)?)
    }

    async fn get(&self, url: &str) -> Result<Vec<u8>, FetchError> {
        let http_error = |error: reqwest::Error| {
            FetchError::Http(format!("{url}: {}", https::root_cause(&error)))
        };

        let mut response = self.client.get(url).send().await.map_err(http_error)?;
        if response.status() != reqwest::StatusCode::OK {
            return Err(FetchError::Status {
                url: url.to_owned(),
                status: response.status().as_u16(),
            });
        }

        let mut document = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(http_error)? {
            if document.len() + chunk.len() > MAX_DOCUMENT_LEN {
                return Err(FetchError::TooLarge(url.to_owned()));
            }
            document.extend_from_slice(&chunk);
        }
        Ok(document)
    }
}

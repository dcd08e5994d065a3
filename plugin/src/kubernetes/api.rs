//! A minimal Kubernetes client: JSON requests to one API server or gateway.

use gatepass_api::gateway::SUDO_COMMAND;
use gatepass_api::revocation::{API_VERSION, PLURAL};
use gatepass_client::exec_credential::ExecCredential;
use gatepass_client::http::{Connector, HttpError, Request};
use gatepass_client::issuer::RETRY_DELAYS;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, WARNING};
use reqwest::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use zeroize::Zeroizing;

use super::endpoint::Endpoint;

/// Enough for about 20,000 revocations.
const MAX_RESPONSE_BYTES: usize = 32 * 1024 * 1024;

/// The connection settings of a context.
pub struct ApiSettings {
    pub endpoint: Endpoint,
    /// Headers for every request.
    pub headers: HeaderMap,
}

pub struct Api {
    client: Connector,
    token: Option<Zeroizing<String>>,
    /// Whether the server is the API server itself, rather than a gateway.
    pub is_direct: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    #[error("the cluster cannot be reached: {0}")]
    Unreachable(#[from] HttpError),
    #[error("{message}")]
    Status {
        code: StatusCode,
        message: String,
        /// `Some` if the gateway's response suggests `sudo`. The list is empty unless there are
        /// several roles to choose from.
        sudo_roles: Option<Vec<String>>,
    },
    #[error("the cluster's response is malformed: {0}")]
    Malformed(#[from] serde_json::Error),
}

impl ApiError {
    pub fn has_status(&self, status: StatusCode) -> bool {
        matches!(self, Self::Status { code, .. } if *code == status)
    }

    fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable(error) => error.is_transient(),
            Self::Status { code, .. } => matches!(code.as_u16(), 429 | 502..=504),
            Self::Malformed(_) => false,
        }
    }
}

/// The API path of the Revocation collection, with `suffix` appended.
pub fn revocations_path(suffix: &str) -> String {
    format!("/apis/{API_VERSION}/{PLURAL}{suffix}")
}

impl Api {
    pub fn new(
        server: &ApiSettings,
        credential: &ExecCredential,
        is_direct: bool,
    ) -> Result<Self, ApiError> {
        let identity = credential
            .identity
            .as_ref()
            .map(|identity| (identity.certificate.as_str(), identity.key.as_str()));
        let mut client = server.endpoint.client(identity)?;
        client.headers.extend(server.headers.clone());
        client.max_response_bytes = MAX_RESPONSE_BYTES;

        Ok(Self {
            client,
            token: credential.token.clone().map(Zeroizing::new),
            is_direct,
        })
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        let body = self.send(Method::GET, path, None).await?;
        Ok(serde_json::from_slice(&body)?)
    }

    /// Returns the response body. The request must be safe to repeat, because it is retried after a
    /// transient error.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Vec<u8>, ApiError> {
        for delay in RETRY_DELAYS {
            match self.send_once(method.clone(), path, body).await {
                Err(error) if error.is_transient() => tokio::time::sleep(delay).await,
                result => return result,
            }
        }
        self.send_once(method, path, body).await
    }

    async fn send_once(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Vec<u8>, ApiError> {
        let mut request = Request::builder().method(method).uri(path);
        if let Some(token) = &self.token {
            request = request.header(AUTHORIZATION, format!("Bearer {}", token.as_str()));
        }
        if body.is_some() {
            request = request.header(CONTENT_TYPE, "application/json");
        }

        let body = body.map(Value::to_string).unwrap_or_default();
        let response = self
            .client
            .send(request, body.as_bytes())
            .await
            .map_err(HttpError::from)?;
        let code = response.status();
        let sudo_roles = parse_sudo_roles(response.headers());
        let body = response.into_body();
        if code.is_success() {
            return Ok(body);
        }

        let status: Value = serde_json::from_slice(&body).unwrap_or_default();
        let message = status["message"].as_str();
        Err(ApiError::Status {
            code,
            message: message.map_or_else(|| format!("HTTP status {code}"), str::to_owned),
            sudo_roles,
        })
    }
}

/// Parses the roles from the `Warning` header in which the gateway suggests `sudo`. Every gateway
/// version uses the format `… kubectl  gatepass sudo [--role A|B] --reason …`.
fn parse_sudo_roles(headers: &HeaderMap) -> Option<Vec<String>> {
    let mut warnings = headers
        .get_all(WARNING)
        .iter()
        .filter_map(|value| value.to_str().ok());
    let (_, flags) = warnings.find_map(|warning| warning.split_once(SUDO_COMMAND))?;

    let Some(arguments) = flags.strip_prefix("--role ") else {
        return Some(Vec::new());
    };
    let roles = arguments.split(' ').next()?;
    Some(roles.split('|').map(str::to_owned).collect())
}

#[cfg(test)]
pub mod tests {
    use gatepass_client::testing::fake_issuer::{FakeServer, fake_server};
    use serde_json::json;
    use time::OffsetDateTime;

    use super::*;

    /// Starts a fake server that sends these responses in order, and returns it with a client.
    pub fn fake_api(responses: Vec<(u16, Value)>) -> (Api, FakeServer) {
        let fake = fake_server(responses);
        let server = ApiSettings {
            endpoint: Endpoint::new(&fake.url, Some(&fake.ca)),
            headers: HeaderMap::new(),
        };
        let credential = ExecCredential {
            identity: None,
            token: Some("token".into()),
            expires: OffsetDateTime::UNIX_EPOCH,
        };
        (Api::new(&server, &credential, false).unwrap(), fake)
    }

    #[tokio::test]
    async fn retries_outage_but_not_denial() {
        let (api, _fake) = fake_api(vec![
            (503, Value::Null),
            (403, json!({"message": "no"})),
            (200, json!({})),
        ]);
        let error = api.get::<Value>("/").await.unwrap_err();
        assert!(error.has_status(StatusCode::FORBIDDEN), "{error}");
    }

    #[test]
    fn finds_offered_sudo_roles() {
        let roles = |warning: &str| {
            parse_sudo_roles(&HeaderMap::from_iter([(WARNING, warning.parse().unwrap())]))
        };
        assert_eq!(roles("299 - \"deprecated\""), None);
        assert_eq!(
            roles("299 - \"kubectl gatepass sudo --reason WHY\""),
            Some(vec![])
        );
        assert_eq!(
            roles("299 - \"kubectl gatepass sudo --role a|b --reason WHY\"").unwrap(),
            ["a", "b"]
        );
    }
}

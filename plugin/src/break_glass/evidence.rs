//! The requests that `open` makes with a new certificate. It sends a gateway the proof of who signed and why, for its audit log, and checks
//! that the certificate grants access. Access does not depend on either request.

use std::time::Duration;

use gatepass_api::{Code, Problem, path};
use gatepass_break_glass::log::Event;
use reqwest::{Client, RequestBuilder, StatusCode, header::CONTENT_TYPE};
use serde_json::Value;

use super::route::{Route, Verdict};
use crate::{
    http::{self, HttpError, Trust},
    text::escape::Escaped,
};

/// The session is already usable, but the user is waiting for the prompt.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a gateway that has already failed its probe.
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);

/// The ceremony's `Granted` event, and the certificate and key (both PEM) to send it with.
pub struct Evidence<'a> {
    pub event: Event,
    pub certificate: &'a str,
    pub key: &'a str,
}

#[derive(Debug, thiserror::Error)]
pub enum GatewayError {
    #[error("the gateway cannot be reached: {0}")]
    Unreachable(#[from] HttpError),
    #[error("the gateway did not respond in time")]
    Timeout,
    #[error("the issuer is too old to keep this record")]
    Unsupported,
    #[error("{} ({status})", Escaped(message))]
    Refused { status: StatusCode, message: String },
}

impl Evidence<'_> {
    /// Succeeds only if the gateway has written the record.
    pub async fn send(&self, gateway: &Route) -> Result<(), GatewayError> {
        let body = serde_json::to_vec(&self.event).expect("an event serializes to JSON");
        self.request(gateway, |client, base| {
            let request = client.post(format!("{base}{}", path::BREAK_GLASS_EVIDENCE));
            request.header(CONTENT_TYPE, "application/json").body(body)
        })
        .await
    }

    /// Succeeds only if a request with the certificate reaches the API server behind the gateway.
    pub async fn check_access(&self, gateway: &Route) -> Result<(), GatewayError> {
        self.request(gateway, |client, base| client.get(format!("{base}/version")))
            .await
    }

    async fn request(
        &self,
        gateway: &Route,
        build: impl FnOnce(&Client, &str) -> RequestBuilder,
    ) -> Result<(), GatewayError> {
        let endpoint = &gateway.endpoint;
        let trust = Trust::only(endpoint.ca.as_deref());
        let identity = Some((self.certificate, self.key));
        let (client, base) =
            http::client_with_identity(&endpoint.url, endpoint.route.as_ref(), trust, identity)?;
        let exchange = async {
            let response = build(&client, &base).send().await?;
            Ok::<_, HttpError>((response.status(), http::read(response).await?))
        };
        let timeout = if gateway.verdict == Verdict::Accepts {
            TIMEOUT
        } else {
            RETRY_TIMEOUT
        };
        let (status, body) = tokio::time::timeout(timeout, exchange)
            .await
            .map_err(|_| GatewayError::Timeout)??;
        if status.is_success() {
            return Ok(());
        }
        let message = match serde_json::from_slice::<Problem>(&body) {
            Ok(problem) if problem.code == Code::NotFound => return Err(GatewayError::Unsupported),
            Ok(problem) => problem.detail,
            Err(_) => {
                let kubernetes_status: Value = serde_json::from_slice(&body).unwrap_or_default();
                kubernetes_status["message"]
                    .as_str()
                    .unwrap_or("the request failed")
                    .to_owned()
            }
        };
        Err(GatewayError::Refused { status, message })
    }
}

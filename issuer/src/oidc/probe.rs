//! Tests whether an identity provider can refresh its users' tokens. The fetches of its keys do not
//! show that, because a CDN may serve them during an outage.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, RequestBuilder, StatusCode};

const TIMEOUT: Duration = Duration::from_secs(8);
/// Names no client and no grant type, so that it counts against no client's limits.
const MEANINGLESS_FORM: &str = "gatepass=probe";

/// Probes one provider. A `token_endpoint` is `None` if no discovery document has named it.
pub(super) struct Probe {
    client: Client,
    discovery_url: String,
    has_token_endpoint_responded: AtomicBool,
}

impl Probe {
    pub(super) fn new(client: Client, discovery_url: String) -> Self {
        Self {
            client,
            discovery_url,
            has_token_endpoint_responded: AtomicBool::new(false),
        }
    }

    /// Finds out whether this replica can reach the token endpoint, unless it has done so before.
    /// Only then can the endpoint's silence show an outage.
    pub(super) async fn prepare(&self, token_endpoint: Option<&str>) {
        if !self.has_token_endpoint_responded() {
            self.token_status(token_endpoint).await;
        }
    }

    /// Status 429 is no outage, because a user could cause it.
    pub(super) async fn is_down(&self, token_endpoint: Option<&str>) -> bool {
        let (token_status, discovery_status) = tokio::join!(
            self.token_status(token_endpoint),
            status_of(self.client.get(&self.discovery_url))
        );
        let is_discovery_down = discovery_status
            .is_none_or(|status| status.is_server_error() || status == StatusCode::NOT_FOUND);

        match token_status {
            // Traefik drops the route of a stopped server. But a running provider may also respond
            // like this, because the request names no client.
            Some(StatusCode::NOT_FOUND) => is_discovery_down,
            Some(status) => status.is_server_error(),
            // A firewall may let the issuer reach only the host of the keys. That must not look
            // like a permanent outage.
            None => self.has_token_endpoint_responded() || is_discovery_down,
        }
    }

    pub(super) fn has_token_endpoint_responded(&self) -> bool {
        self.has_token_endpoint_responded.load(Ordering::Relaxed)
    }

    async fn token_status(&self, token_endpoint: Option<&str>) -> Option<StatusCode> {
        let request = (self.client.post(token_endpoint?))
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(MEANINGLESS_FORM);

        let status = status_of(request).await?;
        self.has_token_endpoint_responded
            .store(true, Ordering::Relaxed);
        Some(status)
    }
}

async fn status_of(request: RequestBuilder) -> Option<StatusCode> {
    let response = request.timeout(TIMEOUT).send().await;
    Some(response.ok()?.status())
}

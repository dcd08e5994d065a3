//! Tests whether an identity provider can refresh its users' tokens. The fetches of its keys do not
//! show that, because a CDN may serve them during an outage.

use std::sync::atomic::Ordering;
use std::time::Duration;

use reqwest::header::CONTENT_TYPE;
use reqwest::{RequestBuilder, StatusCode};

use super::{JwksSources, Source};

const TIMEOUT: Duration = Duration::from_secs(8);
/// Names no client and no grant type, so that it counts against no client's limits.
const MEANINGLESS_FORM: &str = "gatepass=probe";

impl JwksSources {
    /// Whether the provider with this OIDC issuer URL responds with a server error, or not at all.
    /// Status 429 is no outage, because a user could cause it.
    pub(crate) async fn is_provider_down(&self, issuer: &str) -> bool {
        let Some(source) = self.sources.iter().find(|source| source.issuer == issuer) else {
            return false;
        };

        let status = source.probe().await;
        status.is_none_or(|status| status.is_server_error())
    }
}

impl Source {
    async fn probe(&self) -> Option<StatusCode> {
        if self.has_token_endpoint_responded.load(Ordering::Relaxed) {
            return self.probe_token_endpoint().await;
        }

        // A firewall may let the issuer reach only the host of the keys. That must not look like a
        // permanent outage, so the discovery document decides until the token endpoint responds.
        let discovery = status_of(self.fetcher.client.get(self.fetcher.metadata_url()));
        let (token_status, discovery_status) = tokio::join!(self.probe_token_endpoint(), discovery);
        token_status.or(discovery_status)
    }

    async fn probe_token_endpoint(&self) -> Option<StatusCode> {
        let cache = self.cache.load_full()?;
        let url = cache.metadata.get("token_endpoint")?.as_str()?;
        let request = (self.fetcher.client.post(url))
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

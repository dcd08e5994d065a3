//! Tests whether the `Impersonate-*` headers reach the API server. If a proxy drops or replaces
//! them, requests still succeed, but with the permissions of the issuer or of that proxy.

use std::time::Duration;

use gatepass_transport::api_server::ApiServer;
use k8s_openapi::api::authentication::v1::SelfSubjectReview;
use kube::Client;
use kube::api::{Api, PostParams};

use super::{NAME, Probe, client, request_flow_schema, with_timeout};

pub const REMEDY: &str = "`server` in revocation.kubeconfig must be the API server's own \
    address, or a proxy that passes the Impersonate-* headers on";
/// A review can wait for an admission webhook that does not respond.
const REVIEW_TIMEOUT: Duration = Duration::from_secs(10);

/// How a request as the test user reaches the API server.
#[must_use]
pub enum Arrival {
    Unchanged,
    /// Under this name, as through a proxy that adds a prefix on purpose.
    Renamed(String),
    /// Under this name, which a request without impersonation has too.
    Lost(String),
}

/// Whether the probe shows that the headers arrive. Unlike a review, this involves no admission
/// webhook and no further permission. `false` proves nothing.
pub async fn is_evident(probe: &Probe, api_server: &ApiServer) -> bool {
    match &probe.0 {
        // The API server chooses the FlowSchema after impersonation. By default, service accounts
        // have another one than users.
        Ok(Some(schema)) => {
            let issuer = api_server.without_impersonation().into_client();
            matches!(request_flow_schema(issuer).await, Ok(Some(own)) if own != *schema)
        }
        Ok(None) => false,
        Err(error) => names_test_user(error),
    }
}

/// The server can have learned that name only from the headers.
pub fn names_test_user(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 403 && status.message.contains(NAME))
}

/// Asks the API server whom it takes the test user for.
pub async fn review(api_server: &ApiServer) -> kube::Result<Arrival> {
    let name = username(client(api_server, NAME, &[])?).await?;
    if name == NAME {
        return Ok(Arrival::Unchanged);
    }

    let own_name = username(api_server.without_impersonation().into_client()).await?;
    if name == own_name {
        return Ok(Arrival::Lost(name));
    }
    Ok(Arrival::Renamed(name))
}

async fn username(client: Client) -> kube::Result<String> {
    let reviews = Api::all(client);
    let (parameters, review) = (PostParams::default(), SelfSubjectReview::default());
    let review = with_timeout(REVIEW_TIMEOUT, reviews.create(&parameters, &review)).await?;

    let name = review.status.and_then(|status| status.user_info?.username);
    name.ok_or_else(|| kube::Error::Service("the response names no user".into()))
}

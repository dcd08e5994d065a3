//! Asks the cluster whether it rejects a credential.

use std::time::Duration;

use gatepass_client::auth::context::AuthContext;
use gatepass_client::exec_credential::{ExecCredential, ExecInfo};
use gatepass_client::http::{self, Request, Trust};
use gatepass_client::issuer::Fallback;
use reqwest::StatusCode;
use reqwest::header::AUTHORIZATION;
use tokio::time::timeout;

use crate::kubernetes::endpoint::Endpoint;

/// kubectl waits for the probe, which is usually needless. A silent name server or a dead address
/// can use up most of this time.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the server responds to a request for `/api` with a 401. A failure is no rejection.
pub(super) async fn is_rejected(
    ctx: &AuthContext<'_>,
    info: &ExecInfo,
    credential: &ExecCredential,
) -> bool {
    let request = async {
        // Trust no more than kubectl does. Where it needs a proxy's CA, the kubeconfig has it.
        if let Some(server) = kubectl_server(info) {
            return request_api(server, None, credential).await;
        }

        request_published_api(ctx, credential).await
    };

    let status = timeout(TIMEOUT, request).await.unwrap_or_else(|_| {
        ctx.attempts().record_probe_timeout();
        None
    });
    tracing::debug!(
        ?status,
        "checked whether the cluster rejects the credential"
    );
    status == Some(StatusCode::UNAUTHORIZED)
}

/// Whether the server that the issuer publishes accepts the credential.
pub(super) async fn works_at_published_server(
    ctx: &AuthContext<'_>,
    credential: &ExecCredential,
) -> bool {
    let status = timeout(TIMEOUT, request_published_api(ctx, credential)).await;
    matches!(status, Ok(Some(StatusCode::OK)))
}

async fn request_published_api(
    ctx: &AuthContext<'_>,
    credential: &ExecCredential,
) -> Option<StatusCode> {
    let server = published_server(ctx).await?;
    request_api(server, ctx.settings.proxy_ca.as_deref(), credential).await
}

/// The server that kubectl names, if it can be verified. The kubeconfig's CA is good enough for
/// this request, because kubectl sends the same credential to the same server.
fn kubectl_server(info: &ExecInfo) -> Option<Endpoint> {
    let cluster = &info.cluster;
    if cluster.insecure_skip_tls_verify == Some(true) {
        return None;
    }

    Endpoint::for_cluster(cluster)
}

async fn published_server(ctx: &AuthContext<'_>) -> Option<Endpoint> {
    let fallback = Fallback::Never;
    let ctx = AuthContext { fallback, ..*ctx }.pinned().ok()?;
    let (cluster, _) = ctx.client().ok()?.cluster().await.ok()?;
    let server = cluster.api_server?;
    Some(Endpoint::new(
        &server.url,
        server.certificate_authority.as_deref(),
    ))
}

async fn request_api(
    server: Endpoint,
    proxy_ca: Option<&str>,
    credential: &ExecCredential,
) -> Option<StatusCode> {
    let ca = server.ca.as_deref();
    let identity = credential
        .identity
        .as_ref()
        .map(|identity| (identity.certificate.as_str(), identity.key.as_str()));
    let client = http::connector(
        &server.url,
        server.route.as_ref(),
        Trust { ca, proxy_ca },
        identity,
    )
    .ok()?;

    let mut request = Request::get("/api");
    if let Some(token) = &credential.token {
        request = request.header(AUTHORIZATION, format!("Bearer {token}"));
    }
    Some(client.send(request, &[]).await.ok()?.status())
}
